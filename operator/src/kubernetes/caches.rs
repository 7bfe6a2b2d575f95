//! Caches that the watches fill. They can be stale, so the operator reads from the API server before it changes
//! anything.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use annulus_crds::{StorageAccess, StorageBackup, StorageBackupSchedule, StorageCluster, StorageKeyspace};
use futures_util::FutureExt;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::PartialObjectMeta;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Resource, ResourceExt};

use super::troubles::Troubles;
use crate::custom_resources::keyspaces::{name_in_store, store_of};
use crate::queue::Key;

/// One cache for each watched kind.
#[derive(Clone)]
pub struct Caches {
    pub clusters: Cache<StorageCluster>,
    pub accesses: Cache<StorageAccess>,
    /// Errors of their watch. The operator stays ready, because stores work without that CRD.
    pub access_troubles: Troubles,
    /// Never complete if their CRD or the permission is missing. The operator stays ready.
    pub backups: Cache<StorageBackup>,
    pub schedules: Cache<StorageBackupSchedule>,
    /// Never complete if their CRD or the permission is missing. The operator stays ready.
    pub keyspaces: Cache<StorageKeyspace>,
    pub keyspace_troubles: Troubles,
    /// CA bundles.
    pub config_maps: Cache<ConfigMap>,
    /// Admin ServiceAccounts.
    pub service_accounts: Cache<ServiceAccount>,
    /// Pods of members and of backup Jobs.
    pub pods: Cache<Pod>,
    /// Claims of members.
    pub volumes: Cache<PersistentVolumeClaim>,
    pub services: Cache<Service>,
    pub budgets: Cache<PodDisruptionBudget>,
    /// All network policies. Those of users lack their rules.
    pub policies: Cache<NetworkPolicy>,
    /// Metadata of pods that have a sidecar.
    pub sidecars: Cache<PartialObjectMeta<Pod>>,
    /// Number of pods that ask for a sidecar and run without one.
    pub missing_sidecars: MissingSidecars,
    /// Empty if the operator has no permission to list nodes.
    pub nodes: Cache<Node>,
    /// Empty if the operator has no permission to list storage classes.
    pub classes: Cache<StorageClass>,
}

impl Caches {
    /// Returns the StorageKeyspace resources that refer to a store, oldest first.
    pub(crate) fn keyspaces_of(&self, key: &Key) -> Vec<Arc<StorageKeyspace>> {
        let mut all = self.keyspaces.state();
        all.retain(|resource| store_of(resource).as_ref() == Some(key));
        all.sort_by_cached_key(|resource| (resource.creation_timestamp(), name_in_store(resource)));
        all
    }
}

/// Objects of one kind from all watched namespaces.
#[derive(Clone)]
pub struct Cache<K: 'static + Resource<DynamicType = ()> + Clone>(Vec<Store<K>>);

impl<K: 'static + Resource<DynamicType = ()> + Clone> Cache<K> {
    /// Combines the stores of several watches, one per namespace.
    pub fn new(stores: Vec<Store<K>>) -> Self {
        Self(stores)
    }

    /// Returns the object with this namespace and name.
    pub fn get(&self, key: &ObjectRef<K>) -> Option<Arc<K>> {
        self.0.iter().find_map(|store| store.get(key))
    }

    /// Returns all cached objects.
    pub fn state(&self) -> Vec<Arc<K>> {
        self.0.iter().flat_map(Store::state).collect()
    }

    /// Returns any object that matches the predicate.
    pub fn find(&self, predicate: impl Fn(&K) -> bool) -> Option<Arc<K>> {
        self.0.iter().find_map(|store| store.find(&predicate))
    }

    /// Whether every watch has finished its first list. Before that, a missing object may exist.
    pub fn is_complete(&self) -> bool {
        self.0
            .iter()
            .all(|store| matches!(tokio::task::unconstrained(store.wait_until_ready()).now_or_never(), Some(Ok(()))))
    }

    /// Returns whether the cache is empty, which it also is before the first list.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Store::is_empty)
    }
}

/// Pod counts by requested cluster.
pub(crate) type Counts = BTreeMap<Key, u32>;

/// The number of pods without a sidecar in each namespace, as of the last check.
#[derive(Debug, Clone, Default)]
pub struct MissingSidecars(Arc<Mutex<BTreeMap<String, Counts>>>);

impl MissingSidecars {
    /// Returns the count for one cluster, across all namespaces that it admits.
    pub fn of(&self, namespace: &str, cluster: &str) -> u32 {
        let key = Key::new(namespace, cluster);
        self.lock().values().filter_map(|counts| counts.get(&key)).sum()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Counts>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
