//! Prometheus metrics of backup schedules.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::queue::Key;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    namespace: String,
    cluster: String,
    schedule: String,
}

/// The values of one schedule. `None` has no series.
pub(crate) struct Sample {
    pub(crate) schedule: String,
    pub(crate) success_s: Option<i64>,
    pub(crate) due_s: Option<i64>,
    pub(crate) is_archiving: Option<bool>,
    pub(crate) is_verified: Option<bool>,
}

/// The series of all schedules.
#[derive(Default)]
pub struct BackupMetrics {
    success: Family<Labels, Gauge>,
    due: Family<Labels, Gauge>,
    archiving: Family<Labels, Gauge>,
    verified: Family<Labels, Gauge>,
    /// Current labels of each store, kept to remove old series.
    known: Mutex<BTreeMap<Key, Vec<Labels>>>,
}

impl BackupMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let success = "Time of the newest complete backup of a schedule";
        registry.register("backup_last_success_timestamp_seconds", success, self.success.clone());
        let due = "First scheduled time after the newest complete backup";
        registry.register("backup_due_timestamp_seconds", due, self.due.clone());
        registry.register("backup_archiving", "Whether a continuous schedule archives changes", self.archiving.clone());
        registry.register("backup_verified", "Whether the last check of the backups succeeded", self.verified.clone());
    }

    /// Replaces the series of a store's schedules.
    pub(crate) fn record(&self, key: &Key, samples: &[Sample]) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let families = [&self.success, &self.due, &self.archiving, &self.verified];
        for labels in known.remove(key).unwrap_or_default() {
            for family in families {
                family.remove(&labels);
            }
        }
        for sample in samples {
            let labels = Labels {
                namespace: key.namespace.clone(),
                cluster: key.name.clone(),
                schedule: sample.schedule.clone(),
            };
            let values =
                [sample.success_s, sample.due_s, sample.is_archiving.map(i64::from), sample.is_verified.map(i64::from)];
            for (family, value) in families.into_iter().zip(values) {
                if let Some(value) = value {
                    family.get_or_create(&labels).set(value);
                }
            }
            known.entry(key.clone()).or_default().push(labels);
        }
    }
}
