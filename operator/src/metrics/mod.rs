//! Prometheus metrics of the operator.

pub mod backups;
pub mod integrity;
pub mod keyspaces;
pub mod roles;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use annulus_crds::{StorageClusterStatus, auto_grow};
use annulus_process::metrics::Process;
use k8s_openapi::jiff::Timestamp;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::custom_resources::hibernation::HIBERNATED;
use crate::kubernetes::requests::Requests;
use crate::kubernetes::sidecars::{self, ByVersion};
use crate::queue::Key;
use backups::BackupMetrics;
use integrity::IntegrityMetrics;
use keyspaces::KeyspaceMetrics;
use roles::RoleMetrics;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Cluster {
    namespace: String,
    cluster: String,
}

impl Cluster {
    fn of(key: &Key) -> Self {
        Self { namespace: key.namespace.clone(), cluster: key.name.clone() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Condition {
    namespace: String,
    cluster: String,
    condition: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Waits {
    namespace: String,
    cluster: String,
    gate: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Sidecars {
    namespace: String,
    cluster: String,
    version: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Injection {
    outcome: &'static str,
}

/// Registry and handles of all metrics.
pub struct Metrics {
    registry: Mutex<Registry>,
    reconciles: Counter,
    errors: Family<Cluster, Counter>,
    duration: Histogram,
    leads: Gauge,
    requests: Requests,
    conditions: Family<Condition, Gauge>,
    members: Family<Cluster, Gauge>,
    ready: Family<Cluster, Gauge>,
    moves: Family<Cluster, Gauge>,
    certificate_expiry: Family<Cluster, Gauge>,
    waits: Family<Waits, Gauge>,
    /// Current label in `waits`, kept to remove the old series.
    gates: Mutex<BTreeMap<Key, String>>,
    rolled: Family<Cluster, Counter>,
    sidecars: Family<Sidecars, Gauge>,
    outdated: Family<Cluster, Gauge>,
    missing: Family<Cluster, Gauge>,
    /// Current labels in `sidecars`, kept to remove old series.
    versions: Mutex<BTreeMap<Key, ByVersion>>,
    injections: Family<Injection, Counter>,
    backups: BackupMetrics,
    keyspaces: KeyspaceMetrics,
    integrity: IntegrityMetrics,
    roles: RoleMetrics,
}

/// The conditions that are exported. Every cluster has all but the last.
const CONDITIONS: [&str; 12] = [
    "Available",
    "Progressing",
    "Degraded",
    "Healthy",
    "RingBalanced",
    "ZonesBalanced",
    "QuorumAtRisk",
    "DiskPressure",
    "ScaleDownBlocked",
    annulus_crds::security::CONDITION,
    annulus_crds::integrity::CONDITION,
    auto_grow::CONDITION,
];

/// Reasons for which a store is not available although nothing is wrong with it.
const EXPECTED_UNAVAILABLE: [&str; 6] = ["NotMade", "Restoring", "FirstCopy", "HandedOver", "Deleting", HIBERNATED];

impl Default for Metrics {
    fn default() -> Self {
        let metrics = Self {
            registry: Mutex::new(Registry::default()),
            reconciles: Counter::default(),
            errors: Family::default(),
            duration: Histogram::new(exponential_buckets(0.001, 2.0, 18)),
            leads: Gauge::default(),
            requests: Requests::default(),
            conditions: Family::default(),
            members: Family::default(),
            ready: Family::default(),
            moves: Family::default(),
            certificate_expiry: Family::default(),
            waits: Family::default(),
            gates: Mutex::default(),
            rolled: Family::default(),
            sidecars: Family::default(),
            outdated: Family::default(),
            missing: Family::default(),
            versions: Mutex::default(),
            injections: Family::default(),
            backups: BackupMetrics::default(),
            keyspaces: KeyspaceMetrics::default(),
            integrity: IntegrityMetrics::default(),
            roles: RoleMetrics::default(),
        };
        let mut whole = metrics.registry.lock().unwrap_or_else(PoisonError::into_inner);
        whole.register_collector(Box::new(Process::default()));
        let registry = whole.sub_registry_with_prefix("annulus_operator");
        annulus_process::log::register(registry);
        registry.register("reconciles", "Reconcile rounds", metrics.reconciles.clone());
        registry.register("reconcile_errors", "Reconcile rounds that failed", metrics.errors.clone());
        registry.register("reconcile_duration_seconds", "Duration of reconcile rounds", metrics.duration.clone());
        registry.register("is_leader", "Whether this operator holds the lease", metrics.leads.clone());
        registry.register("api_requests", "Requests to the API server", metrics.requests.clone());
        registry.register("cluster_condition", "Conditions of a cluster: 1 if True", metrics.conditions.clone());
        registry.register("cluster_members", "Members of a cluster", metrics.members.clone());
        registry.register("cluster_ready_members", "Members in the ring that are caught up", metrics.ready.clone());
        registry.register("cluster_moves_left", "Remaining replica moves", metrics.moves.clone());
        registry.register("cluster_waits", "1 for the gate that blocks the next step", metrics.waits.clone());
        let expiry = "Time at which the first certificate of a cluster's members, or one of its CAs, expires";
        registry.register("cluster_certificate_expiry_timestamp_seconds", expiry, metrics.certificate_expiry.clone());
        registry.register("cluster_rolled", "Members restarted by rollouts", metrics.rolled.clone());
        registry.register("sidecars", "Pods with a sidecar, by its version", metrics.sidecars.clone());
        let outdated = "Pods whose sidecar is two or more minor versions behind the operator";
        registry.register("sidecars_outdated", outdated, metrics.outdated.clone());
        let missing = "Running pods that ask for a sidecar and have none";
        registry.register("sidecars_missing", missing, metrics.missing.clone());
        registry.register("injections", "Pods reviewed by the webhook, by outcome", metrics.injections.clone());
        metrics.backups.register(registry);
        metrics.keyspaces.register(registry);
        metrics.integrity.register(registry);
        metrics.roles.register(registry);
        drop(whole);
        metrics
    }
}

impl Metrics {
    /// Records the duration and outcome of a round.
    pub fn round(&self, key: &Key, took: Duration, failed: bool) {
        self.reconciles.inc();
        self.errors.get_or_create(&Cluster::of(key)).inc_by(u64::from(failed));
        self.duration.observe(took.as_secs_f64());
    }

    /// Records whether this operator holds the lease.
    pub fn set_leads(&self, leads: bool) {
        self.leads.set(i64::from(leads));
    }

    /// Returns the counters of requests to the API server.
    pub fn requests(&self) -> Requests {
        self.requests.clone()
    }

    /// Returns the metrics of backup schedules.
    pub fn backups(&self) -> &BackupMetrics {
        &self.backups
    }

    /// Returns the metrics of StorageKeyspace resources.
    pub fn keyspaces(&self) -> &KeyspaceMetrics {
        &self.keyspaces
    }

    /// Returns the metrics of checks and damage.
    pub fn integrity(&self) -> &IntegrityMetrics {
        &self.integrity
    }

    /// Returns the metrics of roles and standbys.
    pub fn roles(&self) -> &RoleMetrics {
        &self.roles
    }

    /// Updates the metrics of a cluster from its status.
    pub fn record_status(&self, key: &Key, status: &StorageClusterStatus) {
        self.set_gate(key, status.plan.as_ref().map(|plan| plan.gate.as_str()).unwrap_or_default());
        let Cluster { namespace, cluster } = Cluster::of(key);
        for name in CONDITIONS {
            let holds = status.conditions.iter().any(|it| it.type_ == name && it.status == "True");
            let labels =
                Condition { namespace: namespace.clone(), cluster: cluster.clone(), condition: name.to_owned() };
            // Omit the series while a store is unavailable on purpose, so that no alert fires.
            let is_exported =
                !status.conditions.iter().any(|it| it.type_ == name && EXPECTED_UNAVAILABLE.contains(&&*it.reason));
            let applies = name != auto_grow::CONDITION
                || status.conditions.iter().any(|it| it.type_ == name && it.reason != "Paused");
            if is_exported && applies {
                self.conditions.get_or_create(&labels).set(i64::from(holds));
            } else {
                self.conditions.remove(&labels);
            }
        }
        let labels = Cluster { namespace, cluster };
        match status.security.as_ref().and_then(|it| it.certificate_expires.as_ref()?.parse::<Timestamp>().ok()) {
            Some(expiry) => drop(self.certificate_expiry.get_or_create(&labels).set(expiry.as_second())),
            None => drop(self.certificate_expiry.remove(&labels)),
        }
        let failed = status.phase == "Failing";
        let rolls = !failed && status.plan.as_ref().is_some_and(|plan| plan.step == "RollMember");
        self.rolled.get_or_create(&labels).inc_by(u64::from(rolls));
        self.members.get_or_create(&labels).set(i64::from(status.replicas));
        self.ready.get_or_create(&labels).set(i64::from(status.ready_replicas));
        self.moves.get_or_create(&labels).set(status.plan.as_ref().map_or(0, |plan| plan.moves_left));
    }

    /// Records the number of a cluster's sidecars by version, and of outdated and missing ones.
    pub fn record_sidecars(&self, key: &Key, counts: &ByVersion, missing: u32) {
        let mut known = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let labels = |version: &String| {
            let Cluster { namespace, cluster } = Cluster::of(key);
            Sidecars { namespace, cluster, version: version.clone() }
        };
        let before = known.remove(key).unwrap_or_default();
        for gone in before.keys().filter(|version| !counts.contains_key(*version)) {
            self.sidecars.remove(&labels(gone));
        }
        for (version, count) in counts {
            self.sidecars.get_or_create(&labels(version)).set(i64::from(*count));
        }
        let of_cluster = Cluster::of(key);
        match sidecars::status(counts, missing, sidecars::VERSION) {
            None => drop((self.outdated.remove(&of_cluster), self.missing.remove(&of_cluster))),
            Some(status) => {
                self.outdated.get_or_create(&of_cluster).set(i64::from(status.outdated));
                self.missing.get_or_create(&of_cluster).set(i64::from(status.missing));
                known.insert(key.clone(), counts.clone());
            }
        }
    }

    /// Counts a webhook request. `outcome` is `patched`, `untouched`, `refused`, `failed` or `malformed`.
    pub fn injected(&self, outcome: &'static str) {
        self.injections.get_or_create(&Injection { outcome }).inc();
    }

    /// Replaces the gate of a cluster. An empty `gate` removes the series.
    fn set_gate(&self, key: &Key, gate: &str) {
        let mut known = self.gates.lock().unwrap_or_else(PoisonError::into_inner);
        let labels = |gate: &str| {
            let Cluster { namespace, cluster } = Cluster::of(key);
            Waits { namespace, cluster, gate: gate.to_owned() }
        };
        if let Some(before) = known.remove(key) {
            self.waits.remove(&labels(&before));
        }
        if !gate.is_empty() {
            self.waits.get_or_create(&labels(gate)).set(1);
            known.insert(key.clone(), gate.to_owned());
        }
    }

    /// Removes all series of a deleted cluster.
    pub fn forget(&self, key: &Key) {
        self.set_gate(key, "");
        self.integrity.forget(key);
        self.roles.forget(key);
        self.record_sidecars(key, &ByVersion::new(), 0);
        let Cluster { namespace, cluster } = Cluster::of(key);
        for condition in CONDITIONS {
            let condition = condition.to_owned();
            self.conditions.remove(&Condition { namespace: namespace.clone(), cluster: cluster.clone(), condition });
        }
        let labels = Cluster { namespace, cluster };
        self.errors.remove(&labels);
        self.members.remove(&labels);
        self.ready.remove(&labels);
        self.certificate_expiry.remove(&labels);
        self.moves.remove(&labels);
        self.rolled.remove(&labels);
    }

    /// Returns all metrics in the OpenMetrics text format.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        // Writing to a string fails only if an encoder does, and these are plain numbers.
        let _ = encode(&mut text, &registry);
        text
    }
}

#[cfg(test)]
mod tests {
    use annulus_crds::storage_cluster::PlanStatus;

    use super::*;

    fn waiting(gate: &str) -> StorageClusterStatus {
        let plan = PlanStatus { gate: gate.to_owned(), ..PlanStatus::default() };
        StorageClusterStatus { plan: Some(plan), ..StorageClusterStatus::default() }
    }

    #[test]
    fn old_gates_and_deleted_clusters_leave_no_series() {
        let (metrics, key) = (Metrics::default(), Key::new("a", "demo"));
        metrics.record_status(&key, &waiting("DiskSpace"));
        metrics.record_status(&key, &waiting("MassFailure"));
        metrics.round(&key, Duration::from_secs(1), true);
        let text = metrics.encode();
        let gate = r#"annulus_operator_cluster_waits{namespace="a",cluster="demo",gate="MassFailure"} 1"#;
        assert!(text.contains(gate) && !text.contains("DiskSpace"), "{text}");
        assert!(text.contains(r#"annulus_operator_reconcile_errors_total{namespace="a",cluster="demo"} 1"#), "{text}");
        metrics.forget(&key);
        let text = metrics.encode();
        assert!(!text.contains("demo"), "{text}");
    }

    #[test]
    fn only_unexpected_roles_count_as_unavailable() {
        let (metrics, key) = (Metrics::default(), Key::new("a", "demo"));
        for (reason, fires) in [("HandingOver", true), ("HandedOver", false), ("Replaced", true), ("FirstCopy", false)]
        {
            let condition = serde_json::json!({
                "type": "Available", "status": "False", "reason": reason, "message": "",
                "lastTransitionTime": "1970-01-01T00:00:00Z",
            });
            let conditions = vec![serde_json::from_value(condition).unwrap()];
            metrics.record_status(&key, &StorageClusterStatus { conditions, ..StorageClusterStatus::default() });
            assert_eq!(metrics.encode().contains(r#"condition="Available"} 0"#), fires, "{reason}");
        }
    }

    /// The buckets must cover the alert threshold in `charts/annulus-operator`.
    #[test]
    fn histogram_distinguishes_slow_rounds_from_timeouts() {
        let metrics = Metrics::default();
        let key = Key::new("a", "demo");
        metrics.round(&key, Duration::from_secs(21), false);
        let text = metrics.encode();
        let at_most = |limit: &str| format!(r#"reconcile_duration_seconds_bucket{{le="{limit}"}} "#);
        assert!(text.contains(&(at_most("16.384") + "0")) && text.contains(&(at_most("131.072") + "1")), "{text}");
    }
}
