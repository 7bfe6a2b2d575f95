//! Prometheus metrics of StorageKeyspace resources.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use annulus_crds::{StorageKeyspace, StorageKeyspaceStatus};
use kube::ResourceExt;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::custom_resources::hibernation::HIBERNATED;
use crate::queue::Key;

/// The namespace is that of the resource, so that its team can get the alerts.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    namespace: String,
    keyspace: String,
}

/// The series of all resources.
#[derive(Default)]
pub struct KeyspaceMetrics {
    bytes: Family<Labels, Gauge>,
    quota_bytes: Family<Labels, Gauge>,
    ready: Family<Labels, Gauge>,
    /// Current labels of each store, kept to remove old series.
    known: Mutex<BTreeMap<Key, Vec<Labels>>>,
}

impl KeyspaceMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("keyspace_bytes", "Size of a StorageKeyspace that counts for its quota", self.bytes.clone());
        registry.register("keyspace_quota_bytes", "Quota of a StorageKeyspace", self.quota_bytes.clone());
        registry.register("keyspace_ready", "Whether a StorageKeyspace is ready", self.ready.clone());
    }

    /// Replaces the series of a store's resources.
    pub(crate) fn record(&self, key: &Key, all: &[(&StorageKeyspace, StorageKeyspaceStatus)]) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let families = [&self.bytes, &self.quota_bytes, &self.ready];
        for labels in known.remove(key).unwrap_or_default() {
            families.iter().for_each(|family| _ = family.remove(&labels));
        }
        for (resource, status) in all {
            let labels = Labels { namespace: resource.namespace().unwrap_or_default(), keyspace: resource.name_any() };
            // Without the series, no alert fires for a store that is stopped on purpose.
            let is_stopped = status.conditions.iter().any(|condition| condition.reason == HIBERNATED);
            let values =
                [status.bytes, status.quota_bytes, (!is_stopped).then_some(i64::from(status.phase == "Ready"))];
            for (family, value) in families.into_iter().zip(values).filter_map(|(family, value)| Some((family, value?)))
            {
                family.get_or_create(&labels).set(value);
            }
            known.entry(key.clone()).or_default().push(labels);
        }
    }
}
