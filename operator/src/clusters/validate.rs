//! Validates the spec. The schema rejects most invalid values, but it can be outdated or missing, and it cannot see the
//! running store.
//!
//! An invalid value never stops a round. It is replaced by a usable one and reported.

use std::collections::BTreeMap;

use annulus_crds::auto_grow::AutoGrow;
use annulus_crds::{StorageCluster, StorageClusterSpec, quantity};

use super::model::{Member, Observed, Store, Volume, grown_bytes};
use crate::custom_resources::security_settings::Settings;
use crate::resources::{affinity, was_made};
use crate::security::blocker::Reason;

/// A value in the spec that cannot take effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Path such as `spec.replicas`.
    pub field: &'static str,
    /// The cause, the value used instead, and the remedy.
    pub message: String,
    /// Whether it sets the condition `ScaleDownBlocked`.
    pub blocks_scale_down: bool,
}

/// Replaces invalid values in `spec`, and returns a problem for each. Also raises the size of the volumes to their automatic growth.
pub fn settle(spec: &mut StorageClusterSpec, members: &BTreeMap<String, Member>, store: &Store) -> Vec<Problem> {
    let mut problems = Vec::new();
    let is_too_large = spec.replicas > annulus_crds::storage_cluster::MAX_REPLICAS;
    let mut report = |field, message: String| {
        problems.push(Problem { field, message, blocks_scale_down: field == "spec.replicas" && !is_too_large });
    };
    let factor = match store {
        Store::Known(view) => i32::try_from(view.replication_factor()).unwrap_or(3),
        Store::None | Store::Unreachable { .. } => 3,
    };
    if !(1..=7).contains(&spec.replication_factor) {
        report(
            "spec.replicationFactor",
            format!("{} is outside the range 1 to 7; the operator uses {factor}", spec.replication_factor),
        );
        spec.replication_factor = factor;
    }
    partitions(spec, store, &mut report);
    // A higher replication factor never adds members.
    let is_above = spec.replicas < spec.replication_factor && factor < spec.replication_factor;
    if is_above && matches!(store, Store::Known(_)) {
        report(
            "spec.replicationFactor",
            format!(
                "{} is above spec.replicas ({}), so the operator uses {factor}: raise spec.replicas",
                spec.replication_factor, spec.replicas
            ),
        );
        spec.replication_factor = factor;
    }
    if spec.replicas < spec.replication_factor {
        let factor = spec.replication_factor;
        report(
            "spec.replicas",
            format!(
                "{} is below spec.replicationFactor, so the operator keeps {factor} members: lower \
                 spec.replicationFactor too",
                spec.replicas
            ),
        );
        spec.replicas = factor;
    }
    if spec.replicas > annulus_crds::storage_cluster::MAX_REPLICAS {
        let most = annulus_crds::storage_cluster::MAX_REPLICAS;
        report("spec.replicas", format!("{} is above the maximum; the operator uses {most}", spec.replicas));
        spec.replicas = most;
    }
    storage(spec, members, &mut report);
    if let Some(Err(error)) = spec.pod_template.affinity.as_ref().map(affinity::parse) {
        report("spec.podTemplate.affinity", format!("{error}; the operator ignores this affinity"));
        spec.pod_template.affinity = None;
    }
    problems
}

/// Reports a name in the drain or remove annotation that no member ever had. Former members are valid, because the
/// annotation stays after a removal.
pub fn names(observed: &Observed) -> Option<Problem> {
    let cluster = &observed.cluster;
    // Also use the status, because the store may be unreachable.
    let last = observed.members.values().map(|member| member.ordinal).max().max(Some(cluster.last_ordinal));
    let is_known = |name: &str| {
        observed.members.contains_key(name)
            || cluster.known.contains_key(name)
            || was_made(&cluster.name, &cluster.id.to_string(), last.unwrap_or_default(), name)
    };
    let named = cluster.drain.iter().map(|name| ("annotation annulus.dev/drain", name));
    let named = named.chain(cluster.remove.iter().map(|name| ("annotation annulus.dev/remove", name)));
    let (field, name) = named.into_iter().find(|(_, name)| !is_known(name))?;
    let members = observed.members.iter().filter(|(_, member)| !member.is_retired());
    let members: Vec<&str> = members.map(|(name, _)| name.as_str()).collect();
    let message =
        format!("the cluster has no member {name:?}, and never had one; its members are {}", members.join(", "));
    Some(Problem { field, message, blocks_scale_down: false })
}

/// Reports a spec that restricts clients if the pods cannot enforce it and no rollout is about to change them.
pub fn unenforced(observed: &Observed, resource: &StorageCluster) -> Option<Problem> {
    let status = resource.status.as_ref()?.security.as_ref()?;
    let is_unsupported = [Reason::ImageTooOld, Reason::RestartNeeded].iter().any(|it| it.name() == status.waits_for);
    let is_rolled =
        observed.members.values().filter_map(|it| it.pod.as_ref()).all(|pod| pod.template == observed.cluster.template);
    (is_unsupported && is_rolled && Settings::wanted(resource).restrict_clients()).then(|| Problem {
        field: "spec.security",
        message: status.message.clone(),
        blocks_scale_down: false,
    })
}

fn partitions(spec: &mut StorageClusterSpec, store: &Store, report: &mut impl FnMut(&'static str, String)) {
    if let Store::Known(view) = store {
        let partitions = i32::try_from(view.ring.partitions()).unwrap_or(i32::MAX);
        if spec.partitions != partitions {
            report(
                "spec.partitions",
                format!(
                    "the store has {partitions}, which can't be changed, so the operator uses {partitions}. To correct the spec, delete the \
                     StorageCluster with volumeRetention.whenDeleted: Retain, and create it again"
                ),
            );
            spec.partitions = partitions;
        }
    } else {
        let is_power = u32::try_from(spec.partitions).is_ok_and(u32::is_power_of_two);
        if !is_power || spec.partitions > 4096 {
            report(
                "spec.partitions",
                format!("{} is not a power of two from 1 to 4096; the operator uses 128", spec.partitions),
            );
            spec.partitions = 128;
        }
    }
}

fn storage(
    spec: &mut StorageClusterSpec,
    members: &BTreeMap<String, Member>,
    report: &mut impl FnMut(&'static str, String),
) {
    let volumes = || {
        members
            .values()
            .filter_map(|member| member.volume.as_ref())
            .filter(|volume| !volume.is_retired && !volume.is_oversized)
    };
    // A volume can be larger than its claim requests, for example because its driver rounds up.
    let largest = volumes().map(|volume| volume.capacity_bytes.min(volume.requested_bytes)).max().unwrap_or_default();
    if let Some(Err(reason)) = spec.storage.auto_grow.as_ref().map(AutoGrow::rules) {
        report("spec.storage.autoGrow", format!("{reason}; the volumes do not grow automatically"));
        spec.storage.auto_grow = None;
    }
    let max_bytes = spec.storage.auto_grow.as_ref().and_then(|it| it.rules().ok()).map(|rules| rules.max_bytes);
    let grown = grown_bytes(members);
    // Includes a growth that has only begun. A lower maximum cancels it.
    let reached = largest.max(grown.min(max_bytes).unwrap_or_default());
    match quantity::bytes(&spec.storage.size) {
        Some(wanted) if wanted < reached && grown.or(max_bytes).is_some() => {
            spec.storage.size = quantity::text(reached)
        }
        None => {
            let size = if largest > 0 { largest.to_string() } else { "10Gi".to_owned() };
            report(
                "spec.storage.size",
                format!("`{}` is not a size such as 10Gi; the operator uses {size}", spec.storage.size),
            );
            spec.storage.size = size;
        }
        Some(wanted) if wanted < largest => {
            report(
                "spec.storage.size",
                format!(
                    "{} is less than the size of the volumes ({largest} bytes): set it to at least that size. If you lower it after \
                     that, the operator replaces the volumes",
                    spec.storage.size
                ),
            );
            spec.storage.size = largest.to_string();
        }
        Some(wanted) => {
            let is_stuck =
                |volume: &Volume| (1..wanted).contains(&volume.capacity_bytes) && volume.may_grow == Some(false);
            let stuck = volumes().filter(|volume| volume.change.is_none()).any(is_stuck);
            if stuck {
                report(
                    "spec.storage.size",
                    format!(
                        "the volumes can't grow to {}, because their storage class does not allow it (allowVolumeExpansion). Allow it there, \
                         or set the size back. New members get volumes of the new size",
                        spec.storage.size
                    ),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_maximum_cancels_a_growth_but_shrinks_no_volume() {
        for (max, capacity_gib, size) in [("9Gi", 1, "4Gi"), ("2Gi", 1, "2Gi"), ("2Gi", 4, "4Gi")] {
            let storage = serde_json::json!({"size": "1Gi", "autoGrow": {"maxSize": max}});
            let mut spec = serde_json::from_value(serde_json::json!({"storage": storage})).unwrap();
            let (requested_bytes, capacity_bytes) = (4 << 30, capacity_gib << 30);
            let volume = Volume { requested_bytes, capacity_bytes, grown_bytes: Some(4 << 30), ..Volume::default() };
            let members = BTreeMap::from([("demo-a".to_owned(), Member { volume: Some(volume), ..Member::default() })]);
            assert_eq!((settle(&mut spec, &members, &Store::None), &*spec.storage.size), (Vec::new(), size));
        }
    }

    #[test]
    fn a_size_is_too_small_only_below_both_the_claim_and_the_volume() {
        for (requested_bytes, capacity_bytes, problems) in [(1000, 1024, 0), (9000, 1000, 0), (2000, 2000, 1)] {
            let mut spec = serde_json::from_value(serde_json::json!({"storage": {"size": "1000"}})).unwrap();
            let volume = Some(Volume { requested_bytes, capacity_bytes, ..Volume::default() });
            let members = BTreeMap::from([("demo-a".to_owned(), Member { volume, ..Member::default() })]);
            assert_eq!(settle(&mut spec, &members, &Store::None).len(), problems, "{requested_bytes} {capacity_bytes}");
        }
    }
}
