//! Maps Kubernetes objects to the simulator: pods are processes, volumes are disks, and a dead node loses power.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use annulus_fake_kubernetes::Cluster;
use annulus_simulator::admin::AdminCommand;
use annulus_simulator::error::RunError;
use annulus_simulator::operated::Operated;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::names::NAMESPACE;

/// Number of Kubernetes nodes.
pub const NODES: usize = 7;
/// Maximum number of simulated members. Each new volume uses one slot.
pub const SLOTS: usize = 48;

/// A running pod.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Running {
    uid: String,
    slot: usize,
    node: String,
}

/// The nodes of the cluster and the processes on them.
pub struct Machines {
    cluster: Cluster,
    /// The slot of each volume.
    slots: BTreeMap<String, usize>,
    running: BTreeMap<String, Running>,
    by_ip: BTreeMap<String, usize>,
    /// UIDs of terminating pods.
    ending: BTreeSet<String>,
    ready: Arc<Mutex<BTreeSet<String>>>,
    /// Machines without power.
    pub dead: BTreeSet<String>,
    /// Nodes that are isolated from other members and from the operator.
    pub cut: BTreeSet<String>,
}

impl Machines {
    /// Creates the machines, and connects the cluster's readiness probes to them.
    pub fn new(cluster: &Cluster) -> Self {
        let ready = Arc::new(Mutex::new(BTreeSet::new()));
        let probed = Arc::clone(&ready);
        cluster.set_ready(move |pod| probed.lock().unwrap_or_else(PoisonError::into_inner).contains(pod));
        Self {
            cluster: cluster.clone(),
            slots: BTreeMap::new(),
            running: BTreeMap::new(),
            by_ip: BTreeMap::new(),
            ending: BTreeSet::new(),
            ready,
            dead: BTreeSet::new(),
            cut: BTreeSet::new(),
        }
    }

    /// Returns the slot of the process at this address, if it is reachable.
    pub fn reached_at(&self, address: &str) -> Option<usize> {
        let host = address.rsplit_once(':')?.0;
        let slot = self.by_ip.get(host).copied();
        let named = || self.running.get(host.split('.').next()?).map(|running| running.slot);
        let slot = slot.or_else(named)?;
        let is_cut = self.running.values().any(|running| running.slot == slot && self.cut.contains(&running.node));
        (!is_cut).then_some(slot)
    }

    /// The processes of the pods on a node.
    pub fn on(&self, node: &str) -> Vec<usize> {
        self.running.values().filter(|running| running.node == node).map(|running| running.slot).collect()
    }

    /// Advances the cluster by one second and updates the processes.
    pub fn second(&mut self, store: &mut Operated) -> Result<(), RunError> {
        let ready = self
            .running
            .iter()
            .filter(|(_, running)| store.probe_readiness(running.slot))
            .map(|(name, _)| name.clone());
        *self.ready.lock().unwrap_or_else(PoisonError::into_inner) = ready.collect();
        self.cluster.advance(1);
        self.cluster.step();
        self.follow(store)
    }

    /// Starts and stops processes to match the running pods.
    pub fn follow(&mut self, store: &mut Operated) -> Result<(), RunError> {
        let mut wanted = BTreeMap::new();
        self.by_ip.clear();
        for pod in self.cluster.list::<Pod>(Some(NAMESPACE)) {
            let (name, uid) = (pod.name_any(), pod.uid().unwrap_or_default());
            let Some(volume) = self.cluster.volume(NAMESPACE, &name) else { continue };
            if !self.cluster.is_running(NAMESPACE, &name) {
                continue;
            }
            let next = self.slots.len();
            assert!(next < SLOTS, "more volumes than the simulator has processes for");
            let slot = *self.slots.entry(volume).or_insert(next);
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default();
            if let Some(ip) = pod.status.as_ref().and_then(|status| status.pod_ip.clone()) {
                self.by_ip.insert(ip, slot);
            }
            // A terminating member transfers its leadership first.
            if pod.metadata.deletion_timestamp.is_some() && self.ending.insert(uid.clone()) {
                store.request(slot, AdminCommand::Evict);
            }
            wanted.insert(name, Running { uid, slot, node });
        }
        for (name, running) in std::mem::take(&mut self.running) {
            if wanted.get(&name) == Some(&running) {
                self.running.insert(name, running);
            } else {
                let with_power = !self.dead.contains(&running.node);
                store.record(format_args!("{name} stops in slot {}", running.slot));
                store.stop(running.slot, with_power);
            }
        }
        for (name, running) in wanted {
            if let Entry::Vacant(entry) = self.running.entry(name) {
                store.record(format_args!("{} runs in {} on {}", entry.key(), running.slot, running.node));
                store.start(running.slot, entry.key())?;
                entry.insert(running);
            }
        }
        Ok(())
    }
}
