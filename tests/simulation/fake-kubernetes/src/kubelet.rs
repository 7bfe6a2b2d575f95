//! Simulates kubelets, the node controller and the garbage collector, one transition per step.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::fields::{is_deleting, items, node_of, text};
use crate::machines::NodeState;
use crate::resources::{Key, Kind};
use crate::server::Server;
use crate::verbs::{CONTROLLER, Deletion, Part, Writer};

const KUBELET: Writer<'static> = Writer { manager: "kubelet", part: Part::All };
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// Upper bound for the steps until the cluster stops changing.
const STEPS_TO_SETTLE: usize = 1000;

impl Cluster {
    /// Advances each simulated component by one transition. Returns the number of changes.
    pub fn step(&self) -> u64 {
        let running = self.lock().running();
        // Release the lock, because the test's callback may access the cluster.
        let check = self.lock().machines.ready.take();
        let readiness: BTreeMap<String, bool> = match check {
            Some(mut check) => {
                let readiness = running.into_iter().map(|name| (name.clone(), check(&name))).collect();
                self.lock().machines.ready.get_or_insert(check);
                readiness
            }
            None => running.into_iter().map(|name| (name, true)).collect(),
        };
        let mut server = self.lock();
        let before = server.store.version();
        server.sync_nodes();
        server.run_pods(&readiness);
        server.schedule();
        server.sync_claims();
        server.collect_garbage();
        server.store.version() - before
    }

    /// Steps until nothing changes.
    ///
    /// # Panics
    ///
    /// If the cluster keeps changing.
    pub fn settle(&self) {
        for _ in 0..STEPS_TO_SETTLE {
            if self.step() == 0 {
                return;
            }
        }
        panic!("the simulated cluster did not settle in {STEPS_TO_SETTLE} steps");
    }

    /// Sets the readiness check, which receives a pod name. By default, all running pods are ready.
    pub fn set_ready(&self, check: impl FnMut(&str) -> bool + Send + 'static) {
        self.lock().machines.ready = Some(Box::new(check));
    }

    /// Sets the health of a node.
    pub fn set_node(&self, name: &str, state: NodeState) {
        self.lock().machines.nodes.insert(name.to_owned(), state);
    }

    /// Kills a node: its pods stay in the API and do not run.
    pub fn kill_node(&self, name: &str) {
        self.set_node(name, NodeState::Dead);
    }

    /// Disconnects a node from the API server. Its pods keep running.
    pub fn cut_node(&self, name: &str) {
        self.set_node(name, NodeState::Cut);
    }

    /// Makes a node healthy again.
    pub fn restore_node(&self, name: &str) {
        self.set_node(name, NodeState::Running);
    }

    /// Cordons or uncordons a node.
    pub fn cordon(&self, name: &str, cordoned: bool) -> Result<(), Error> {
        let patch = json!({"spec": {"unschedulable": if cordoned { json!(true) } else { Value::Null }}});
        self.patch::<k8s_openapi::api::core::v1::Node>("", name, &patch).map(|_| ())
    }

    /// Makes a pod unschedulable with a reason such as `Insufficient memory`. `None` undoes this.
    pub fn refuse_pod(&self, pod: &str, reason: Option<&str>) {
        let mut server = self.lock();
        match reason {
            Some(reason) => server.machines.refused.insert(pod.to_owned(), reason.to_owned()),
            None => server.machines.refused.remove(pod),
        };
    }

    /// Sets whether an image can be pulled.
    pub fn set_image(&self, image: &str, is_available: bool) {
        let mut server = self.lock();
        if is_available {
            server.machines.missing_images.remove(image);
        } else {
            server.machines.missing_images.insert(image.to_owned());
        }
    }

    /// Sets whether a deleted pod is stuck in termination.
    pub fn hold_pod(&self, pod: &str, held: bool) {
        let mut server = self.lock();
        if held {
            server.machines.stuck.insert(pod.to_owned());
        } else {
            server.machines.stuck.remove(pod);
        }
    }

    /// Keeps the volumes of these claims from growing. All others grow again.
    pub fn hold_resizes(&self, claims: &[&str]) {
        self.lock().machines.held_resizes = claims.iter().copied().map(str::to_owned).collect();
    }

    /// Rejects every lower request of a claim, as Kubernetes does before version 1.32.
    pub fn reject_lower_requests(&self) {
        self.lock().store.rejects_lower_requests = true;
    }

    /// Sets the number of steps for which a deleted pod keeps running. The default is 0.
    pub fn set_stop_steps(&self, steps: u32) {
        self.lock().machines.stop_steps = steps;
    }

    /// Runs only the scheduler. The pods start with the next step.
    pub fn schedule(&self) {
        self.lock().schedule();
    }

    /// Restarts a pod's first container. The pod is not ready until the next step.
    pub fn crash_pod(&self, namespace: &str, pod: &str) -> Result<(), Error> {
        let key = Key::new(Kind::pods(), namespace, pod);
        let mut server = self.lock();
        let mut status = server.store.entry(&key)?.object["status"].clone();
        if let Some(container) = status["containerStatuses"].get_mut(0) {
            container["restartCount"] = json!(container["restartCount"].as_i64().unwrap_or(0) + 1);
            container["ready"] = json!(false);
            container["lastState"] = json!({"terminated": {"exitCode": 137, "reason": "Error"}});
        }
        server.set_condition(&mut status, json!({"type": "Ready", "status": "False", "reason": "ContainersNotReady"}));
        server.write_own(&key, &json!({"status": status}), KUBELET);
        Ok(())
    }

    /// Returns whether a pod's processes are running, regardless of readiness.
    pub fn is_running(&self, namespace: &str, pod: &str) -> bool {
        let server = self.lock();
        server.store.get(&Key::new(Kind::pods(), namespace, pod)).is_some_and(|pod| {
            pod["status"]["phase"] == "Running" && server.machines.node(node_of(pod)) != NodeState::Dead
        })
    }

    /// Destroys the volume of a claim, whose phase becomes `Lost`.
    pub fn lose_volume(&self, namespace: &str, claim: &str) -> Result<(), Error> {
        let key = Key::new(Kind::claims(), namespace, claim);
        let mut server = self.lock();
        server.store.entry(&key)?;
        server.machines.volumes.remove(&(namespace.to_owned(), claim.to_owned()));
        server.write_own(&key, &json!({"status": {"phase": "Lost"}}), CONTROLLER);
        Ok(())
    }

    /// Erases the data on a volume. Only [`Cluster::volume`] shows the change, not the API.
    pub fn empty_volume(&self, namespace: &str, claim: &str) {
        let mut server = self.lock();
        if let Some(volume) = server.machines.volumes.get_mut(&(namespace.to_owned(), claim.to_owned())) {
            volume.emptied += 1;
        }
    }

    /// Returns an id of the data on a claim's volume. The id changes when the data is lost.
    pub fn volume(&self, namespace: &str, claim: &str) -> Option<String> {
        let server = self.lock();
        server.volume_of(namespace, claim).map(|volume| format!("{}+{}", volume.name, volume.emptied))
    }
}

impl Server {
    /// Returns the names of running pods on healthy nodes.
    fn running(&self) -> Vec<String> {
        self.store
            .list(Kind::pods(), None)
            .into_iter()
            .filter(|(_, pod)| pod["status"]["phase"] == "Running")
            .filter(|(_, pod)| self.machines.node(node_of(pod)) == NodeState::Running)
            .map(|(key, _)| key.name)
            .collect()
    }

    /// Taints unreachable nodes and marks their pods as not ready.
    fn sync_nodes(&mut self) {
        for (key, node) in self.store.list(Kind::nodes(), None) {
            let is_healthy = self.machines.node(&key.name) == NodeState::Running;
            let is_tainted = items(&node["spec"]["taints"]).any(|taint| taint["key"] == UNREACHABLE);
            if is_healthy && !is_tainted && is_ready(&node) {
                continue;
            }
            let others = items(&node["spec"]["taints"]).filter(|taint| taint["key"] != UNREACHABLE).cloned();
            let mut taints: Vec<Value> = others.collect();
            let mut status = node["status"].clone();
            if is_healthy {
                self.set_condition(&mut status, json!({"type": "Ready", "status": "True", "reason": "KubeletReady"}));
            } else {
                taints.push(json!({"key": UNREACHABLE, "effect": "NoSchedule"}));
                let message = "Kubelet stopped posting node status.";
                let condition =
                    json!({"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown", "message": message});
                self.set_condition(&mut status, condition);
            }
            let taints = if taints.is_empty() { Value::Null } else { json!(taints) };
            self.write_own(&key, &json!({"spec": {"taints": taints}, "status": status}), CONTROLLER);
        }
        for (key, pod) in self.store.list(Kind::pods(), None) {
            if self.machines.node(node_of(&pod)) != NodeState::Running && is_ready(&pod) {
                let mut status = pod["status"].clone();
                self.set_condition(&mut status, json!({"type": "Ready", "status": "False", "reason": "NodeNotReady"}));
                self.write_own(&key, &json!({"status": status}), CONTROLLER);
            }
        }
    }

    fn run_pods(&mut self, readiness: &BTreeMap<String, bool>) {
        for (key, pod) in self.store.list(Kind::pods(), None) {
            let node = node_of(&pod).to_owned();
            if node.is_empty() {
                continue;
            }
            if self.store.get(&Key::new(Kind::nodes(), "", &node)).is_none() {
                // Pods of a deleted node are garbage-collected.
                self.end_pod(&key);
                continue;
            }
            if self.machines.node(&node) != NodeState::Running {
                continue;
            }
            if is_deleting(&pod) {
                if self.machines.has_stopped(text(&pod, "uid")) && !self.machines.stuck.contains(&key.name) {
                    self.end_pod(&key);
                }
                continue;
            }
            if ["Failed", "Succeeded"].iter().any(|phase| pod["status"]["phase"] == *phase) {
                continue;
            }
            let ready = readiness.get(&key.name).copied().unwrap_or(false);
            if ready && is_ready(&pod) && runs_its_images(&pod) {
                continue;
            }
            let status = self.pod_status(&pod, ready);
            if status != pod["status"] {
                self.write_own(&key, &json!({"status": status}), KUBELET);
            }
        }
    }

    fn end_pod(&mut self, key: &Key) {
        // It may wait for a finalizer, or be gone already.
        let _ = self.store.delete(key, &Deletion { grace_seconds: Some(0), ..Deletion::default() });
    }

    /// Returns the status that the kubelet reports for a pod.
    fn pod_status(&mut self, pod: &Value, ready: bool) -> Value {
        let mut status = pod["status"].clone();
        let was_running = status["phase"] == "Running";
        let containers: Vec<Value> = items(&pod["spec"]["containers"])
            .map(|container| self.container_status(&status, container, ready, was_running))
            .collect();
        let starts = was_running || containers.iter().all(|container| container["state"]["running"].is_object());
        if starts && !was_running {
            self.machines.addresses += 1;
            let address = format!("10.244.{}.{}", self.machines.addresses / 256, self.machines.addresses % 256);
            status["podIP"] = json!(address);
            status["podIPs"] = json!([{"ip": address}]);
            status["hostIP"] = json!("10.0.0.1");
        }
        if status["startTime"].is_null() {
            status["startTime"] = json!(self.store.now());
        }
        let all_ready = starts && containers.iter().all(|container| container["ready"] == true);
        status["phase"] = json!(if starts { "Running" } else { "Pending" });
        status["containerStatuses"] = json!(containers);
        self.set_condition(&mut status, json!({"type": "Initialized", "status": "True"}));
        for name in ["ContainersReady", "Ready"] {
            let mut condition = json!({"type": name, "status": if all_ready { "True" } else { "False" }});
            if !all_ready {
                condition["reason"] = json!("ContainersNotReady");
            }
            self.set_condition(&mut status, condition);
        }
        status
    }

    fn container_status(&self, status: &Value, container: &Value, ready: bool, was_running: bool) -> Value {
        let (name, image) = (&container["name"], &container["image"]);
        let mut reported =
            items(&status["containerStatuses"]).find(|old| old["name"] == *name).cloned().unwrap_or(json!({}));
        let is_missing = image.as_str().is_some_and(|image| self.machines.missing_images.contains(image));
        let same_image = reported["image"] == *image;
        reported["name"] = name.clone();
        reported["restartCount"] = json!(reported["restartCount"].as_i64().unwrap_or(0));
        // A running container needs no pull unless its image changed.
        let runs = !is_missing || (same_image && reported["state"]["running"].is_object());
        if runs {
            if reported["state"]["running"].is_null() || !same_image {
                reported["state"] = json!({"running": {"startedAt": self.store.now()}});
            }
            let image = image.as_str().unwrap_or_default();
            reported["imageID"] = json!(format!("{image}@sha256:simulated"));
        } else {
            let image = image.as_str().unwrap_or_default();
            let message = format!("Back-off pulling image \"{image}\": ErrImagePull: {image}: not found");
            reported["state"] = json!({"waiting": {"reason": "ImagePullBackOff", "message": message}});
            reported["imageID"] = json!("");
        }
        reported["image"] = image.clone();
        reported["started"] = json!(runs);
        reported["ready"] = json!(runs && was_running && ready);
        reported
    }

    /// Deletes objects whose owners are all gone.
    fn collect_garbage(&mut self) {
        let alive: BTreeSet<&str> = self.store.all().map(|(_, object)| text(object, "uid")).collect();
        let is_alive = |owner: &Value| owner["uid"].as_str().is_some_and(|uid| alive.contains(uid));
        let garbage: Vec<Key> = self
            .store
            .all()
            .filter(|(_, object)| {
                let mut owners = items(&object["metadata"]["ownerReferences"]).peekable();
                owners.peek().is_some() && !owners.any(is_alive) && !is_deleting(object)
            })
            .map(|(key, _)| key.clone())
            .collect();
        for key in garbage {
            // Cannot fail, because the object was just listed.
            let _ = self.store.delete(&key, &Deletion::default());
        }
    }
}

/// Whether a node or a pod has the condition `Ready`.
fn is_ready(object: &Value) -> bool {
    items(&object["status"]["conditions"])
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Whether all containers of a pod are ready, with the images of its spec.
fn runs_its_images(pod: &Value) -> bool {
    let mut reported = items(&pod["status"]["containerStatuses"]);
    items(&pod["spec"]["containers"])
        .all(|wanted| reported.next().is_some_and(|it| it["ready"] == true && it["image"] == wanted["image"]))
}
