//! Prometheus metrics of the checks and the damage of each store. The alerts of the chart use them.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use annulus_crds::StorageClusterStatus;
use annulus_crds::integrity::CONDITION;
use annulus_crds::storage_cluster::Settings;
use k8s_openapi::jiff::Timestamp;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::custom_resources::hibernation::is_hibernated;
use crate::queue::Key;

/// The default of `spec.settings.checkInterval`.
const DEFAULT_INTERVAL_SECONDS: i64 = 24 * 3600;
/// A check is overdue after this number of intervals.
const OVERDUE_INTERVALS: i64 = 2;

type Labels = Vec<(&'static str, String)>;

/// The gauges, in the order of [`GAUGES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Metric {
    Damage,
    Disputed,
    LastCheck,
    Overdue,
}

const GAUGES: [(&str, &str); 4] = [
    ("cluster_damage_timestamp_seconds", "Time at which a member found damage in a partition, the map or its volume"),
    ("cluster_disputed_partition", "1 for a partition whose replicas differ without a majority"),
    ("cluster_last_check_timestamp_seconds", "Time of the last complete check; 0 before the first one"),
    ("cluster_check_overdue_timestamp_seconds", "Time after which the next complete check is overdue"),
];

type Series = BTreeMap<(Metric, Labels), i64>;

/// The gauges of all stores.
#[derive(Default)]
pub struct IntegrityMetrics {
    gauges: [Family<Labels, Gauge>; 4],
    /// The current series of each store, kept to remove old ones.
    series: Mutex<BTreeMap<Key, Series>>,
}

impl IntegrityMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        for ((name, help), gauge) in GAUGES.into_iter().zip(&self.gauges) {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Updates the series of a store from its status.
    pub fn record(&self, key: &Key, status: &StorageClusterStatus, settings: &Settings) {
        self.replace(key, series(key, status, settings));
    }

    pub(crate) fn forget(&self, key: &Key) {
        self.replace(key, Series::new());
    }

    fn replace(&self, key: &Key, now: Series) {
        let mut known = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        for (metric, labels) in known.remove(key).iter().flat_map(Series::keys).filter(|it| !now.contains_key(it)) {
            self.gauges[*metric as usize].remove(labels);
        }
        for ((metric, labels), value) in &now {
            self.gauges[*metric as usize].get_or_create(labels).set(*value);
        }
        if !now.is_empty() {
            known.insert(key.clone(), now);
        }
    }
}

fn series(key: &Key, status: &StorageClusterStatus, settings: &Settings) -> Series {
    let mut series = Series::new();
    let Some(integrity) = &status.integrity else { return series };
    let mut add = |metric, own: Labels, value| {
        let store = vec![("namespace", key.namespace.clone()), ("cluster", key.name.clone())];
        series.insert((metric, [store, own].concat()), value);
    };
    let seconds = |time: &String| time.parse().map_or(0, Timestamp::as_second);
    let labels = |member: &String, partition: String, repaired: bool| {
        vec![("member", member.clone()), ("partition", partition), ("repaired", repaired.to_string())]
    };
    for damage in &integrity.damage {
        let partition = damage.partition.map_or_else(|| "map".to_owned(), |partition| partition.to_string());
        add(Metric::Damage, labels(&damage.member, partition, damage.repaired), seconds(&damage.found_at));
    }
    for volume in &integrity.quarantines {
        add(Metric::Damage, labels(&volume.member, "all".to_owned(), volume.rejoined), seconds(&volume.found_at));
    }
    for dispute in &integrity.disputed {
        let labels = vec![("partition", dispute.partition.to_string()), ("members", dispute.members.join(" "))];
        add(Metric::Disputed, labels, 1);
    }
    let checked_s = integrity.last_complete_check.as_ref().map(seconds);
    add(Metric::LastCheck, Labels::new(), checked_s.unwrap_or_default());
    // Before the first check, the time counts from the first report of a member.
    let condition = status.conditions.iter().find(|condition| condition.type_ == CONDITION);
    let since_s = checked_s.or(condition.map(|condition| condition.last_transition_time.0.as_second()));
    let interval_s = settings.check_interval.as_deref().map_or(Some(DEFAULT_INTERVAL_SECONDS), interval_seconds);
    if let Some((since_s, interval_s @ 1..)) = since_s.zip(interval_s).filter(|_| !is_hibernated(status)) {
        add(Metric::Overdue, Labels::new(), since_s.saturating_add(interval_s.saturating_mul(OVERDUE_INTERVALS)));
    }
    series
}

/// Parses a duration of the schema, such as `7d`, and rounds it up to seconds.
pub(super) fn interval_seconds(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit())?);
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let (_, unit_ms) = units.into_iter().find(|(name, _)| *name == unit)?;
    i64::try_from(number.parse::<u64>().ok()?.saturating_mul(unit_ms).div_ceil(1000)).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_check_is_overdue_after_two_intervals_unless_checks_are_off() {
        let status = json!({"integrity": {"lastCompleteCheck": "1970-01-01T00:01:40Z"}});
        let status = serde_json::from_value(status).unwrap();
        for (interval, expected) in [(None, Some(172_900)), (Some("5m"), Some(700)), (Some("0s"), None)] {
            let settings = Settings { check_interval: interval.map(str::to_owned), ..Settings::default() };
            let series = series(&Key::new("a", "demo"), &status, &settings);
            let overdue = series.iter().find(|((metric, _), _)| *metric == Metric::Overdue);
            assert_eq!(overdue.map(|(_, time_s)| *time_s), expected, "{interval:?}");
        }
    }
}
