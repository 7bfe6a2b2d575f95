//! Prometheus metrics of the role of each store, and of the progress of standbys. The alerts of the chart use them.

use annulus_crds::StorageClusterStatus;
use annulus_crds::standby::{Promote, Role, Standby};
use k8s_openapi::jiff::Timestamp;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::integrity::interval_seconds;
use crate::custom_resources::hibernation::is_hibernated;
use crate::queue::Key;

type Labels = Vec<(&'static str, String)>;

const FOLLOWING: &str = "Following";
/// Reasons for which that condition is False although the follower runs.
const WORKING: [&str; 2] = ["FirstCopy", "Behind"];
const ROLES: [(Role, &str); 5] = [
    (Role::Primary, "Primary"),
    (Role::Standby, "Standby"),
    (Role::HandingOver, "HandingOver"),
    (Role::HandedOver, "HandedOver"),
    (Role::Replaced, "Replaced"),
];
const STANDBY_GAUGES: [(&str, &str); 4] = [
    ("standby_point_timestamp_seconds", "Time of a standby's last point"),
    ("standby_delay_seconds", "Time by which a standby stays behind on purpose"),
    ("standby_following", "Whether the condition Following of a standby is True"),
    ("standby_failing", "Whether a Job of a standby has failed, or has not started"),
];

/// The gauges of all stores.
#[derive(Default)]
pub struct RoleMetrics {
    role: Family<Labels, Gauge>,
    /// In the order of [`STANDBY_GAUGES`].
    standby: [Family<Labels, Gauge>; 4],
}

impl RoleMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("cluster_role", "1 for the role of a store", self.role.clone());
        for ((name, help), gauge) in STANDBY_GAUGES.into_iter().zip(&self.standby) {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Updates the series of a store from its status.
    pub fn record(&self, key: &Key, status: &StorageClusterStatus, spec: Option<&Standby>) {
        let store = vec![("namespace", key.namespace.clone()), ("cluster", key.name.clone())];
        for (role, name) in ROLES {
            let labels = [store.clone(), vec![("role", name.to_owned())]].concat();
            set(&self.role, &labels, status.role.as_ref().filter(|it| it.name == role).map(|_| 1));
        }
        for (gauge, value) in self.standby.iter().zip(standby_values(status, spec)) {
            set(gauge, &store, value);
        }
    }

    pub(crate) fn forget(&self, key: &Key) {
        self.record(key, &StorageClusterStatus::default(), None);
    }
}

/// `None` removes the series.
fn set(gauge: &Family<Labels, Gauge>, labels: &Labels, value: Option<i64>) {
    match value {
        Some(value) => drop(gauge.get_or_create(labels).set(value)),
        None => drop(gauge.remove(labels)),
    }
}

/// A store that is stopped on purpose has no series, so that no alert fires.
fn standby_values(status: &StorageClusterStatus, spec: Option<&Standby>) -> [Option<i64>; 4] {
    if is_hibernated(status) {
        return [None; 4];
    }
    let role = status.role.as_ref().filter(|role| role.name == Role::Standby);
    let point_s = role.and_then(|role| role.last_point.as_ref()?.parse().ok()).map(Timestamp::as_second);
    let delay = spec.filter(|spec| spec.promote != Some(Promote::Planned)).and_then(|spec| spec.delay.as_deref());
    // A forgotten `spec.standby` does not harm a promoted store.
    let is_promoted = status.role.as_ref().is_some_and(|it| it.name == Role::Primary && it.promoted_version.is_some());
    let following =
        status.conditions.iter().find(|it| it.type_ == FOLLOWING && !(is_promoted && it.reason == "NotStandby"));
    [
        point_s,
        role.map(|_| delay.and_then(interval_seconds).unwrap_or_default()),
        following.map(|condition| i64::from(condition.status == "True")).or(role.map(|_| 0)),
        following.map(|condition| i64::from(condition.status != "True" && !WORKING.contains(&&*condition.reason))),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn status(role: &str, conditions: &[(&str, &str, &str)]) -> StorageClusterStatus {
        let condition = |(name, status, reason): &(&str, &str, &str)| {
            let time = "1970-01-01T00:00:00Z";
            json!({"type": name, "status": status, "reason": reason, "message": "", "lastTransitionTime": time})
        };
        let conditions: Vec<Value> = conditions.iter().map(condition).collect();
        let role = json!({"name": role, "lastPoint": "1970-01-01T00:01:40.500Z"});
        from_value(json!({"role": role, "conditions": conditions})).unwrap()
    }

    #[test]
    fn only_a_running_standby_has_a_point_and_a_delay() {
        let delayed = Standby { delay: Some("4h".to_owned()), ..Standby::default() };
        let planned = Standby { promote: Some(Promote::Planned), ..delayed.clone() };
        let following = status("Standby", &[(FOLLOWING, "True", "UpToDate")]);
        assert_eq!(standby_values(&following, Some(&delayed)), [Some(100), Some(14_400), Some(1), Some(0)]);
        assert_eq!(standby_values(&following, Some(&planned))[1], Some(0));
        assert_eq!(standby_values(&status("Standby", &[]), None), [Some(100), Some(0), Some(0), None]);
        for (reason, is_failing) in [("FirstCopy", 0), ("JobFailed", 1)] {
            let status = status("Standby", &[(FOLLOWING, "False", reason)]);
            assert_eq!(standby_values(&status, Some(&delayed))[2..], [Some(0), Some(is_failing)]);
        }
        assert_eq!(standby_values(&status("Primary", &[]), Some(&delayed)), [None; 4]);
        let mut primary = status("Primary", &[(FOLLOWING, "False", "NotStandby")]);
        assert_eq!(standby_values(&primary, Some(&delayed))[2..], [Some(0), Some(1)]);
        primary.role.as_mut().unwrap().promoted_version = Some(9);
        assert_eq!(standby_values(&primary, Some(&delayed)), [None; 4]);
        let hibernated = status("Standby", &[("Available", "False", "Hibernated"), (FOLLOWING, "False", "Hibernated")]);
        assert_eq!(standby_values(&hibernated, Some(&delayed)), [None; 4]);
    }

    #[test]
    fn old_roles_and_deleted_stores_leave_no_series() {
        let (metrics, key, mut registry) = (RoleMetrics::default(), Key::new("a", "demo"), Registry::default());
        metrics.register(&mut registry);
        let series = || {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect::<Vec<_>>()
        };
        metrics.record(&key, &status("Standby", &[]), None);
        metrics.record(&key, &status("Primary", &[]), None);
        assert_eq!(series(), [r#"cluster_role{namespace="a",cluster="demo",role="Primary"} 1"#]);
        metrics.forget(&key);
        assert!(series().is_empty());
    }
}
