//! Fixture that runs reconcile rounds against a simulated API server and store, one per simulated second.

use std::sync::Arc;

use annulus_crds::security::SecurityStatus;
use annulus_crds::{StorageCluster, StorageClusterStatus};
use annulus_fake_kubernetes::{Cluster, Session};
use annulus_operator::clusters::{Error, Round, reconcile};
use annulus_operator::context::{Context, Defaults};
use annulus_operator::kubernetes::caches::Caches;
use annulus_operator::kubernetes::snapshot::Snapshots;
use annulus_operator::metrics::Metrics;
use annulus_operator::queue::Key;
use annulus_operator::security::{self, discovery};
use annulus_operator::stores::Stores;
use annulus_operator::{backups, keyspaces};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::events::{Recorder, Reporter};
use serde_json::{Value, json};

use crate::nodes::{NAMESPACE, Nodes};

pub const NAME: &str = "demo";
pub const OPERATOR_NAMESPACE: &str = "annulus-system";

/// A cluster, its nodes, and an operator that can be replaced.
pub struct Scene {
    pub cluster: Cluster,
    pub nodes: Arc<Nodes>,
    pub session: Session,
    pub fence: u64,
    /// Number of rounds by which the operator's caches lag.
    pub lag: usize,
    /// `None`: the operator runs no security rounds, as an older release.
    pub security: Option<Arc<security::State>>,
    /// Whether each round has a new operator that crashes after its first write.
    pub crashes: bool,
    /// Time by which the operator's clock is ahead of the API server's.
    pub clock_lead_s: i64,
    pub omits_user: bool,
    /// Further names that get security and keyspace rounds. Their stores have no members.
    pub others: Vec<&'static str>,
    pub metrics: Arc<Metrics>,
    snapshots: Snapshots,
    past: Vec<Caches>,
    /// The resource as it was first created.
    pub created: StorageCluster,
}

impl Scene {
    /// The store is open, unless the spec sets `security.clients`. With `null`, the field is absent.
    pub fn new(seed: u64, mut spec: Value) -> Self {
        if spec["security"].get("clients").is_none() {
            spec["security"]["clients"] = json!("Open");
        }
        let cluster = Cluster::with_nodes(seed, 6);
        let resource = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": "StorageCluster",
            "metadata": {"name": NAME, "namespace": NAMESPACE}, "spec": spec,
        });
        let created: StorageCluster = serde_json::from_value(resource).unwrap();
        cluster.create::<StorageCluster>(&created).unwrap();
        let nodes = Nodes::new(&cluster);
        let session = cluster.session();
        Self {
            cluster,
            nodes,
            session,
            fence: 1,
            lag: 0,
            security: None,
            crashes: false,
            clock_lead_s: 0,
            omits_user: false,
            others: Vec::new(),
            metrics: Arc::default(),
            snapshots: Snapshots::default(),
            past: Vec::new(),
            created,
        }
    }

    /// A scene with security rounds.
    pub fn with_security(mut spec: Value) -> Self {
        spec["partitions"] = json!(2);
        Self { security: Some(Arc::default()), ..Self::new(1, spec) }
    }

    /// Like [`Self::with_security`], but waits until the spec is in effect.
    pub async fn secured(spec: Value) -> Self {
        let mut scene = Self::with_security(spec);
        scene.until_secure().await;
        scene
    }

    pub fn security_status(&self) -> SecurityStatus {
        self.status().security.unwrap_or_default()
    }

    /// Runs at least one round.
    pub async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..200 {
            self.round().await;
            if holds(self) {
                return;
            }
        }
        panic!("timed out: {what}: {:#?}", self.status());
    }

    pub async fn until_secure(&mut self) {
        self.until("SecurityReady", |scene| {
            let is_ready =
                scene.status().conditions.iter().any(|it| it.type_ == "SecurityReady" && it.status == "True");
            let status = scene.security_status();
            is_ready && scene.is_settled() && status.waits_for.is_empty() && status.ca_rotation.is_none()
        })
        .await;
    }

    pub async fn until_waiting_for(&mut self, reason: &str) -> String {
        self.until(reason, |scene| {
            scene.status().conditions.iter().any(|it| it.type_ == "SecurityReady" && it.reason == reason)
        })
        .await;
        self.security_status().message
    }

    /// Moves the clock, and runs a few rounds.
    pub async fn skip(&mut self, seconds: i64) {
        self.cluster.advance(seconds);
        for _ in 0..3 {
            self.round().await;
        }
    }

    pub fn annotate(&self, key: &str, value: &str) {
        self.cluster
            .patch::<StorageCluster>(NAMESPACE, NAME, &json!({"metadata": {"annotations": {key: value}}}))
            .unwrap();
    }

    pub fn pod_uids(&self) -> Vec<Option<String>> {
        self.pods().iter().map(ResourceExt::uid).collect()
    }

    /// Another operator takes over.
    pub fn replace_operator(&mut self) {
        self.session.cut();
        self.session = self.cluster.session();
        self.fence += 1;
        self.past.clear();
        self.security = self.security.as_ref().map(|_| Arc::default());
    }

    pub fn resource(&self) -> Option<StorageCluster> {
        self.cluster.get(NAMESPACE, NAME)
    }

    pub fn status(&self) -> StorageClusterStatus {
        self.resource().and_then(|resource| resource.status).unwrap_or_default()
    }

    pub fn change(&self, spec: Value) {
        self.cluster.patch::<StorageCluster>(NAMESPACE, NAME, &json!({"spec": spec})).unwrap();
    }

    pub fn delete(&self) {
        self.cluster.delete::<StorageCluster>(NAMESPACE, NAME).unwrap();
    }

    /// Deletes the resource, waits for the teardown, and creates it again.
    pub async fn recreate(&mut self, change: impl FnOnce(&mut StorageCluster)) {
        self.delete();
        self.settle(100).await;
        assert!(self.resource().is_none());
        // Run the garbage collector.
        self.cluster.settle();
        let mut created = self.created.clone();
        change(&mut created);
        self.cluster.create::<StorageCluster>(&created).unwrap();
    }

    pub fn pods(&self) -> Vec<Pod> {
        let mut pods = self.cluster.list::<Pod>(Some(NAMESPACE));
        pods.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        pods
    }

    pub fn claims(&self) -> Vec<PersistentVolumeClaim> {
        let mut claims = self.cluster.list::<PersistentVolumeClaim>(Some(NAMESPACE));
        claims.retain(|claim| claim.metadata.deletion_timestamp.is_none());
        claims
    }

    fn caches(&mut self) -> Caches {
        let now = self.snapshots.take(NAMESPACE, &|plural, namespace| self.cluster.list_json(plural, namespace));
        self.past.push(now);
        let excess = self.past.len().saturating_sub(self.lag + 1);
        self.past.drain(..excess);
        self.past[0].clone()
    }

    /// Advances one second and runs one round. Returns `None` if the cache has no cluster.
    pub async fn round(&mut self) -> Option<Result<Round, Error>> {
        self.cluster.advance(1);
        let needed: Vec<String> = self.volumes();
        self.cluster.step();
        self.nodes.round();
        let caches = self.caches();
        let resource = caches.clusters.find(|it| it.name_any() == NAME);
        if self.crashes {
            self.session = self.cluster.session();
            self.session.cut_after(1);
        }
        let client = self.session.client();
        let (clock, lead_s) = (self.cluster.clone(), self.clock_lead_s);
        let context = Context {
            recorder: Recorder::new(client.clone(), Reporter { controller: "annulus-operator".into(), instance: None }),
            client,
            caches,
            stores: Arc::clone(&self.nodes) as Arc<dyn Stores>,
            defaults: Defaults {
                node_image: "annulus/node:1".to_owned(),
                operator_namespace: OPERATOR_NAMESPACE.to_owned(),
                isolates_members: self.security.is_some(),
                omits_user: self.omits_user,
                clock: Arc::new(move || Timestamp::from_second(clock.now_seconds() + lead_s).unwrap()),
            },
            fence: self.fence,
            metrics: Arc::clone(&self.metrics),
        };
        let (key, security) = (Key::new(NAMESPACE, NAME), self.security.clone().unwrap_or_default());
        backups::reconcile(&context, &key).await;
        keyspaces::reconcile(&context, &security, &key).await;
        let resource = resource?;
        if let Some(state) = &self.security {
            state.set_signer(discovery::read(&context.client).await);
            for other in self.others.iter().map(|name| Key::new(NAMESPACE, *name)) {
                security::reconcile(&context, state, &other).await;
                keyspaces::reconcile(&context, state, &other).await;
            }
            security::reconcile(&context, state, &key).await;
        }
        let ended = reconcile(&context, &security, &resource).await;
        self.nothing_is_lost(&needed);
        Some(ended)
    }

    fn volumes(&self) -> Vec<String> {
        self.lasting("persistentvolumeclaims")
    }

    /// Returns the names of the objects of a resource that are not being deleted.
    fn lasting(&self, plural: &str) -> Vec<String> {
        let objects = self.cluster.list_json(plural, Some(NAMESPACE));
        let lasting = objects.iter().map(|it| &it["metadata"]).filter(|it| it["deletionTimestamp"].is_null());
        lasting.map(|it| it["name"].as_str().unwrap().to_owned()).collect()
    }

    /// Asserts that no volume that the store needs was deleted, unless the cluster is being deleted.
    fn nothing_is_lost(&self, before: &[String]) {
        if !self.lasting("storageclusters").iter().any(|name| name == NAME) {
            return;
        }
        let now = self.volumes();
        for name in before.iter().filter(|name| !now.contains(name)) {
            if let Some(volume) = self.cluster.volume(NAMESPACE, name) {
                assert!(!self.nodes.is_needed(&volume), "the volume of {name} was deleted while the store needs it");
            }
        }
    }

    /// Returns whether the status matches the spec.
    pub fn is_settled(&self) -> bool {
        let Some(resource) = self.resource() else { return true };
        let status = resource.status.clone().unwrap_or_default();
        status.observed_generation == resource.metadata.generation.unwrap_or_default()
            && status.phase == "Running"
            && status.ready_replicas == resource.spec.replicas
            && status.plan.is_none()
    }

    /// Runs rounds until the cluster has settled. Retries after errors, like the queue.
    pub async fn settle(&mut self, max_rounds: usize) {
        let mut last = None;
        for _ in 0..max_rounds {
            last = self.round().await.map(|ended| ended.map(|round| round.acted));
            if self.is_settled() {
                return;
            }
        }
        let writes: Vec<String> = self.cluster.writes().iter().map(ToString::to_string).collect();
        panic!("the cluster did not settle: {last:?}\n{:#?}\n{}", self.status(), writes.join("\n"));
    }

    /// Returns the final state without the parts that may differ between runs: names, versions and times.
    pub fn outcome(&self) -> Value {
        let spec = |pod: &Pod| {
            let mut spec = serde_json::to_value(&pod.spec).unwrap();
            // These fields depend on the pod's name and node.
            for field in ["hostname", "nodeName", "volumes", "containers"] {
                spec.as_object_mut().unwrap().remove(field);
            }
            spec
        };
        let mut pods: Vec<Value> = self.pods().iter().map(spec).collect();
        pods.sort_by_key(ToString::to_string);
        let mut claims: Vec<Value> = self
            .claims()
            .iter()
            .map(|claim| {
                json!([claim.spec.as_ref().unwrap().resources, claim.annotations().contains_key("annulus.dev/retired")])
            })
            .collect();
        claims.sort_by_key(ToString::to_string);
        let status = self.status();
        let conditions: Vec<Value> =
            status.conditions.iter().map(|it| json!([it.type_, it.status, it.reason])).collect();
        json!({
            "exists": self.resource().is_some(), "pods": pods, "claims": claims, "conditions": conditions,
            "services": self.cluster.list::<Service>(Some(NAMESPACE)).iter().map(|it| json!([it.name_any(), it.spec.as_ref().unwrap().selector])).collect::<Vec<_>>(),
            "budgets": self.cluster.list::<PodDisruptionBudget>(Some(NAMESPACE)).iter().map(|it| json!(it.spec)).collect::<Vec<_>>(),
            "phase": status.phase, "replicas": status.replicas, "ready": status.ready_replicas, "ring": status.ring,
        })
    }
}
