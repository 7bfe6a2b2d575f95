//! State of nodes and volumes that the API does not show.

use std::collections::{BTreeMap, BTreeSet};

/// Health of a simulated node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    #[default]
    Running,
    /// Pods keep running, but the node is disconnected from the API server.
    Cut,
    /// Pods are stopped, and the node is disconnected from the API server.
    Dead,
}

/// A provisioned volume.
#[derive(Clone, Debug)]
pub(crate) struct Volume {
    pub(crate) claim_uid: String,
    pub(crate) name: String,
    pub(crate) node: String,
    pub(crate) zone: String,
    pub(crate) by_zone: bool,
    /// Number of times that its data was erased.
    pub(crate) emptied: u64,
}

/// Returns whether the pod with this name is ready.
pub(crate) type ReadyCheck = Box<dyn FnMut(&str) -> bool + Send>;

/// Nodes, images and volumes of a cluster.
#[derive(Default)]
pub(crate) struct Machines {
    pub(crate) ready: Option<ReadyCheck>,
    pub(crate) nodes: BTreeMap<String, NodeState>,
    /// Images that can't be pulled.
    pub(crate) missing_images: BTreeSet<String>,
    /// Unschedulable pods, with the reason.
    pub(crate) refused: BTreeMap<String, String>,
    /// Pods that never finish terminating.
    pub(crate) stuck: BTreeSet<String>,
    /// Steps for which a deleted pod keeps running.
    pub(crate) stop_steps: u32,
    /// Names of the claims whose volumes do not grow.
    pub(crate) held_resizes: Vec<String>,
    /// Steps since the deletion of a pod, by its UID.
    stopping: BTreeMap<String, u32>,
    pub(crate) volumes: BTreeMap<(String, String), Volume>,
    pub(crate) volume_count: u64,
    pub(crate) addresses: u64,
}

impl Machines {
    /// Counts one step of a deleted pod, and returns whether its processes have ended.
    pub(crate) fn has_stopped(&mut self, uid: &str) -> bool {
        let steps = self.stopping.entry(uid.to_owned()).or_default();
        *steps += 1;
        *steps > self.stop_steps
    }

    pub(crate) fn node(&self, name: &str) -> NodeState {
        self.nodes.get(name).copied().unwrap_or_default()
    }
}
