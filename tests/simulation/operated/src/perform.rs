//! Applies user actions and faults to Kubernetes, the machines and the operator.

use std::time::Duration;

use annulus_crds::{StorageCluster, annotations};
use annulus_fake_kubernetes::{Fault, Rule};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::actions::Action;
use crate::machines::NODES;
use crate::names::{NAME, NAMESPACE};
use crate::run::Run;

impl Run {
    /// Performs and counts the action, if it is currently possible.
    pub fn perform(&mut self, action: &Action) {
        let done = self.try_perform(action);
        self.store.record(format_args!("{action:?}{}", if done { "" } else { ": skipped" }));
        if done {
            *self.counts.entry(action.kind()).or_default() += 1;
        }
    }

    fn try_perform(&mut self, action: &Action) -> bool {
        match action {
            Action::Scale(replicas) => self.scale(*replicas),
            Action::Replicas(factor) => {
                let is_valid = self.resource().is_some_and(|resource| *factor <= resource.spec.replicas);
                is_valid && self.change(&json!({"spec": {"replicationFactor": factor}}))
            }
            Action::ScaleAndRevert => {
                let now = self.resource().map_or(3, |resource| i64::from(resource.spec.replicas));
                let soon = self.after_seconds(1, 8);
                self.schedule(soon, Action::Scale(now));
                self.scale(if now == 5 { 3 } else { 5 })
            }
            Action::Roll => {
                self.images += 1;
                self.change(&json!({"spec": {"image": format!("annulus/node:{}", self.images)}}))
            }
            Action::Drain => {
                let Some(pod) = self.some_pod() else { return false };
                self.change(&json!({"metadata": {"annotations": {annotations::DRAIN: pod.name_any()}}}))
            }
            Action::Undrain => self.change(&json!({"metadata": {"annotations": {annotations::DRAIN: Value::Null}}})),
            Action::LosePod => {
                let Some(pod) = self.some_pod() else { return false };
                self.cluster.remove::<Pod>(NAMESPACE, &pod.name_any()).is_ok()
            }
            Action::LoseVolume => self.lose_volume(false),
            Action::EmptyVolume => self.lose_volume(true),
            Action::KillNode | Action::CutNode => self.break_node(*action == Action::CutNode),
            Action::RestoreNode(node) => {
                self.cluster.restore_node(node);
                self.machines.dead.remove(node) || self.machines.cut.remove(node)
            }
            Action::CrashAfter(writes) => self.operator_mut().is_some_and(|operator| {
                operator.session.cut_after(*writes);
                true
            }),
            Action::Crash => self.operator_mut().is_some_and(|operator| {
                operator.kill();
                true
            }),
            Action::Pause(seconds) => self.pause_operator(Duration::from_secs(*seconds)),
            Action::ApiFault => {
                self.cluster.lift_all();
                let rule = match self.rng.below(4) {
                    0 => Rule::new(Fault::internal_error()).one_in(3),
                    1 => Rule::new(Fault::conflict()).writes().one_in(2),
                    2 => Rule::new(Fault::LoseRequest).one_in(3),
                    _ => Rule::new(Fault::LoseAnswer).writes().one_in(2),
                };
                self.cluster.inject(rule);
                let until = self.after_seconds(3, 20);
                self.schedule(until, Action::RestoreApi);
                true
            }
            Action::RestoreApi => {
                self.cluster.lift_all();
                true
            }
            Action::Lag(seconds) => {
                self.lag = *seconds;
                true
            }
        }
    }

    /// The schema refuses fewer members than replicas of each key.
    fn scale(&self, replicas: i64) -> bool {
        let is_valid = self.resource().is_some_and(|resource| i64::from(resource.spec.replication_factor) <= replicas);
        is_valid && self.change(&json!({"spec": {"replicas": replicas}}))
    }

    fn change(&self, patch: &Value) -> bool {
        self.cluster.patch::<StorageCluster>(NAMESPACE, NAME, patch).is_ok()
    }

    fn some_pod(&mut self) -> Option<Pod> {
        let pods = self.cluster.list::<Pod>(Some(NAMESPACE));
        (!pods.is_empty()).then(|| self.rng.pick(&pods).clone())
    }

    /// Loses a volume only if all data has three running replicas. The store is not designed to survive more.
    fn lose_volume(&mut self, keeps_claim: bool) -> bool {
        if !self.store.may_lose_volume() || !self.machines.dead.is_empty() {
            return false;
        }
        let Some(name) = self.some_pod().map(|pod| pod.name_any()) else { return false };
        if keeps_claim {
            self.cluster.empty_volume(NAMESPACE, &name);
            return true;
        }
        let pod = self.cluster.remove::<Pod>(NAMESPACE, &name);
        self.cluster.remove::<PersistentVolumeClaim>(NAMESPACE, &name).is_ok() && pod.is_ok()
    }

    /// Fails at most one node at a time.
    fn break_node(&mut self, is_cut: bool) -> bool {
        if !self.machines.dead.is_empty() || !self.machines.cut.is_empty() {
            return false;
        }
        let node = format!("node-{}", 1 + self.rng.index(NODES));
        let seconds = *self.rng.pick(&[3, 8, 40]);
        if is_cut {
            self.cluster.cut_node(&node);
            for slot in self.machines.on(&node) {
                self.store.isolate(slot, seconds * 1_000_000);
            }
            self.machines.cut.insert(node.clone());
        } else {
            self.cluster.kill_node(&node);
            self.machines.dead.insert(node.clone());
        }
        let then = self.after_seconds(seconds, seconds);
        self.schedule(then, Action::RestoreNode(node));
        true
    }
}
