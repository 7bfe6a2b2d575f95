//! Fixture that observes, plans and applies against the fake Kubernetes. Unlike a whole round, it returns each plan, and
//! checks its safety before it is applied. The spec and the status are fields, which tests read and change directly.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use annulus_core::map::Map;
use annulus_crds::{StorageCluster, StorageClusterSpec, StorageClusterStatus, annotations};
use annulus_fake_kubernetes::{ClassOptions, Cluster};
use annulus_operator::clusters::apply::{Executor, apply};
use annulus_operator::clusters::model::Observed;
use annulus_operator::clusters::observe::{Freshness, facts, observe};
use annulus_operator::clusters::plan::{Action, Plan, plan, without};
use annulus_operator::clusters::status::status;
use annulus_operator::context::Defaults;
use annulus_operator::kubernetes::caches::Caches;
use annulus_operator::kubernetes::snapshot::Snapshots;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use crate::nodes::{NAMESPACE, Nodes, Usage};
use crate::plan_safety::Safety;
use crate::scene::{NAME, OPERATOR_NAMESPACE};

/// Enough for each pod to have its own node, so that a node fails for only one member.
const NODES: usize = 18;
const FENCE: u64 = 7;

/// A cluster, its members, and the inputs of the operator.
pub struct World {
    pub spec: StorageClusterSpec,
    /// Another text changes the template of the pods.
    pub template: String,
    pub drain: BTreeSet<String>,
    pub remove: Vec<String>,
    pub usage: Usage,
    /// The last status that the operator computed.
    pub status: StorageClusterStatus,
    /// History for failure messages.
    pub log: Vec<String>,
    cluster: Cluster,
    nodes: Arc<Nodes>,
    safety: Safety,
    snapshots: RefCell<Snapshots>,
    client: kube::Client,
    runtime: Runtime,
}

impl World {
    pub fn new(spec: Value) -> Self {
        let cluster = Cluster::new(1);
        for number in 0..NODES {
            cluster.add_node(&node(number), ["a", "b", "c"][number % 3]);
            cluster
                .patch_status::<Node>("", &node(number), &json!({"status": {"allocatable": {"pods": "1"}}}))
                .unwrap();
        }
        cluster.add_storage_class("zonal", &ClassOptions { is_default: true, can_grow: true, by_zone: true });
        cluster.add_storage_class("other", &ClassOptions { is_default: false, can_grow: true, by_zone: true });
        // The planner must not count on a pod that is deleted and still ready.
        cluster.set_stop_steps(2);
        let resource = cluster.create(&StorageCluster::new(NAME, serde_json::from_value(spec).unwrap())).unwrap();
        let nodes = Nodes::new(&cluster);
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        Self {
            spec: resource.spec,
            template: "t1".to_owned(),
            drain: BTreeSet::new(),
            remove: Vec::new(),
            usage: Usage::default(),
            status: StorageClusterStatus::default(),
            log: Vec::new(),
            safety: Safety::new(&cluster, &nodes),
            snapshots: RefCell::default(),
            client: runtime.block_on(async { cluster.client() }),
            cluster,
            nodes,
            runtime,
        }
    }

    /// Returns the names of all pods and claims.
    pub fn names(&self) -> Vec<String> {
        let mut names = BTreeSet::from_iter(self.cluster.names::<Pod>(NAMESPACE));
        names.extend(self.cluster.names::<PersistentVolumeClaim>(NAMESPACE));
        Vec::from_iter(names)
    }

    pub fn has_volume(&self, name: &str) -> bool {
        self.cluster.names::<PersistentVolumeClaim>(NAMESPACE).iter().any(|claim| claim == name)
    }

    pub fn map(&self) -> Map {
        self.nodes.with_store(|store| store.map.clone()).expect("there is a store")
    }

    pub fn set_format_level(&self, level: u16) {
        self.nodes.with_store(|store| store.map.level = level).expect("there is a store");
    }

    pub fn recover_without(&self, name: &str) {
        self.nodes.with_store(|store| store.recover_without(name)).expect("there is a store");
    }

    pub fn delete(&self) {
        self.cluster.delete::<StorageCluster>(NAMESPACE, NAME).unwrap();
    }

    pub fn is_gone(&self) -> bool {
        self.cluster.names::<StorageCluster>(NAMESPACE).is_empty()
    }

    pub fn observe(&self) -> Observed {
        self.read().expect("the resource exists").2
    }

    fn read(&self) -> Option<(Caches, StorageCluster, Observed)> {
        let list = |plural: &str, namespace: Option<&str>| self.cluster.list_json(plural, namespace);
        let caches = self.snapshots.borrow_mut().take(NAMESPACE, &list);
        let metadata = caches.clusters.state().first()?.metadata.clone();
        let mut resource = StorageCluster { metadata, spec: self.spec.clone(), status: Some(self.status.clone()) };
        resource.annotations_mut().extend([
            (annotations::RESTARTED_AT.to_owned(), self.template.clone()),
            (annotations::DRAIN.to_owned(), Vec::from_iter(self.drain.iter().cloned()).join(",")),
            (annotations::REMOVE.to_owned(), self.remove.join(",")),
        ]);
        self.nodes.set_usage(self.usage.clone());
        let now = Timestamp::from_second(self.cluster.now_seconds()).unwrap();
        let defaults = Defaults {
            node_image: "annulus/node:1".to_owned(),
            operator_namespace: OPERATOR_NAMESPACE.to_owned(),
            isolates_members: false,
            omits_user: false,
            clock: Arc::new(move || now),
        };
        let observing = observe(&self.client, &caches, &*self.nodes, &defaults, &resource, Freshness::Cached);
        let (observed, _) = self.runtime.block_on(observing).unwrap();
        Some((caches, resource, observed))
    }

    /// Advances only the clock.
    pub fn skip(&self, seconds: i64) {
        self.cluster.advance(seconds);
    }

    /// Advances everything except the operator by one second.
    pub fn round(&mut self) {
        self.cluster.advance(1);
        self.cluster.step();
        self.nodes.round();
        self.safety.note_members();
    }

    /// Runs one round of the operator and returns its plan.
    pub fn operate(&mut self) -> Plan {
        let Some((caches, resource, mut observed)) = self.read() else { return Plan::default() };
        let executor = Executor { client: &self.client, caches: &caches, stores: &*self.nodes, fence: FENCE };
        let mut planned = plan(&observed);
        let mut pending = planned.clone();
        while !pending.is_empty() {
            let now_s = observed.now_s;
            self.log.extend(pending.actions.iter().map(|action| format!("{now_s} {action:?}")));
            self.log.extend(pending.step.iter().map(|step| format!("{now_s} {step:?}")));
            self.safety.check(&observed, &pending);
            let facts = facts(&observed.cluster, &resource);
            let applied = self.runtime.block_on(apply(&executor, &resource, &facts, &observed, &pending));
            self.cluster.schedule();
            let Err(error) = applied else { break };
            self.log.push(format!("{now_s} rejected: {error}"));
            let Some(((reason, message), step)) = error.refused_by_store().zip(pending.step.as_ref()) else {
                // Kubernetes does not resize a claim that has no volume yet.
                let resizes = pending.actions.iter().any(|action| matches!(action, Action::ResizeVolume { .. }));
                assert!(resizes && error.is_refusal(), "{error:?}\n{}", self.log.join("\n"));
                break;
            };
            let Some(rest) = without(&mut observed, step, reason, message) else { break };
            pending = Plan { actions: Vec::new(), ..rest.clone() };
            planned = rest;
        }
        self.status = status(&observed, &planned, &[], None, &self.status);
        planned
    }

    /// Clears the status. Names without a pod, claim or map entry may then be reused.
    pub fn lose_status(&mut self) {
        self.status = StorageClusterStatus::default();
        self.safety.forget_names_except(self.names());
    }

    /// Fails or restores a member's node.
    pub fn set_down(&mut self, name: &str, is_down: bool) {
        let Some(node) = self.cluster.get::<Pod>(NAMESPACE, name).and_then(|pod| pod.spec?.node_name) else { return };
        if is_down {
            self.cluster.kill_node(&node);
        } else {
            self.cluster.restore_node(&node);
        }
        self.cluster.step();
    }

    pub fn restore_all_nodes(&mut self) {
        (0..NODES).for_each(|number| self.cluster.restore_node(&node(number)));
    }

    /// Returns the names of pods that have not joined the map.
    pub fn fresh(&self) -> Vec<String> {
        let mut pods = self.cluster.names::<Pod>(NAMESPACE);
        pods.retain(|pod| self.cluster.volume(NAMESPACE, pod).is_none_or(|volume| !self.nodes.has_joined(&volume)));
        pods
    }

    /// The names of the store's members.
    pub fn members(&self) -> Vec<String> {
        let observed = self.observe();
        let view = observed.store_view().expect("the store is reachable");
        view.plan.members.iter().map(|member| member.name.clone()).collect()
    }

    /// Moves all pods to one node.
    pub fn gather(&mut self, number: usize) {
        for pod in self.cluster.names::<Pod>(NAMESPACE) {
            let to_node = |pod: &mut Pod| pod.spec.as_mut().unwrap().node_name = Some(node(number));
            self.cluster.edit(NAMESPACE, &pod, to_node).unwrap();
        }
    }

    /// Removes a pod immediately, as after the deletion of its node. The member may have none.
    pub fn lose_pod(&mut self, name: &str) {
        drop(self.cluster.remove::<Pod>(NAMESPACE, name));
    }

    /// Erases a member's volume and restarts its process, if it has one.
    pub fn wipe(&mut self, name: &str) {
        self.cluster.empty_volume(NAMESPACE, name);
        drop(self.cluster.crash_pod(NAMESPACE, name));
    }

    /// Deletes a claim, which remains until its pod is gone. The member may have none.
    pub fn delete_claim(&mut self, name: &str) {
        drop(self.cluster.delete::<PersistentVolumeClaim>(NAMESPACE, name));
    }

    /// Returns the status, reason and message of a condition.
    pub fn condition(&self, kind: &str) -> (String, String, String) {
        let found = self
            .status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind)
            .expect("the status has every condition");
        (found.status.clone(), found.reason.clone(), found.message.clone())
    }

    /// Runs `count` rounds of the cluster and the operator. Returns the last plan.
    pub fn rounds(&mut self, count: usize) -> Plan {
        let mut planned = Plan::default();
        for _ in 0..count {
            self.round();
            planned = self.operate();
        }
        planned
    }

    /// Removes the annotation that marks a claim as retired.
    pub fn unretire(&mut self, name: &str) {
        let patch = json!({"metadata": {"annotations": {annotations::RETIRED: null}}});
        self.cluster.patch::<PersistentVolumeClaim>(NAMESPACE, name, &patch).unwrap();
    }

    /// Removes a member's claim and pod.
    pub fn lose_volume(&mut self, name: &str) {
        self.lose_pod(name);
        drop(self.cluster.remove::<PersistentVolumeClaim>(NAMESPACE, name));
    }

    /// Runs rounds until the cluster matches the spec and the plan is empty.
    pub fn settle(&mut self, max_rounds: usize) {
        for _ in 0..max_rounds {
            let planned = self.rounds(1);
            if !planned.is_empty() || planned.wait.is_some() {
                continue;
            }
            let observed = self.observe();
            let view = observed.store_view().filter(|view| view.plan.settled).unwrap_or_else(|| {
                panic!("the plan has neither a change nor a gate: {planned:?}\n{}", self.log.join("\n"))
            });
            let (next, wanted) = (plan(&observed), usize::try_from(observed.cluster.spec.replicas).expect("small"));
            if next.is_empty() && next.wait.is_none() && view.plan.members.len() == wanted {
                return;
            }
        }
        let observed = self.observe();
        let planned = plan(&observed);
        panic!(
            "the cluster did not settle: {planned:#?}\n{}\n{:?}",
            self.log.join("\n"),
            observed.store_view().map(|view| &view.plan)
        );
    }
}

fn node(number: usize) -> String {
    format!("node-{number}")
}
