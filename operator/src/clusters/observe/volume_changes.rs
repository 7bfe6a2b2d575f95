//! Finds the volumes that a change of `spec.storage` has outdated, and checks that their data fits on new ones.
//!
//! # Why claims record the spec
//!
//! A claim can differ from the spec for reasons that need no new volume: it has grown automatically, an administrator has enlarged it, the
//! default class has changed, or an admission webhook has rewritten it. So each claim records the values that it has last satisfied, and
//! only a change of these values outdates it. A new claim records the current values, so no replacement can repeat. The claim of an older
//! release gets the current values too, so an upgrade of the operator replaces nothing.

use std::collections::BTreeMap;

use annulus_crds::storage_cluster::Storage;
use annulus_crds::{annotations, quantity};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use crate::clusters::model::{Cluster, Member, StorageRecord, Volume, VolumeChange};

/// Highest use of a smaller volume, in percent. From there, the condition `DiskPressure` is True.
const SMALLER_PERCENT: u64 = 80;
/// Highest use of any other new volume. The rest is the reserve of its disk.
const OTHER_PERCENT: u64 = 90;

/// Compares a claim with the spec, before automatic growth has raised its size.
pub(super) fn compare(
    volume: Volume,
    claim: &PersistentVolumeClaim,
    has_default_class: bool,
    storage: &Storage,
) -> Volume {
    let [class, size] =
        [annotations::SPEC_CLASS, annotations::SPEC_SIZE].map(|key| claim.annotations().get(key).cloned());
    let Some(record) = size.map(|size| StorageRecord { class: class.unwrap_or_default(), size }) else { return volume };
    let actual = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref());
    let actual = actual.map(|class| if class.is_empty() { "-" } else { class });
    let wanted = storage.storage_class_name.as_str();
    let has_class = if wanted.is_empty() { has_default_class } else { actual == Some(wanted) };
    let sizes = quantity::bytes(&storage.size).zip(quantity::bytes(&record.size));
    let is_oversized = sizes.is_some_and(|(now, before)| now < before && now < volume.size_bytes());
    let largest = volume.capacity_bytes.max(volume.size_bytes());
    let is_undersized = sizes.is_some_and(|(now, before)| now > before && now > largest);
    let change = if record.class != wanted && !has_class {
        Some(VolumeChange::Class)
    } else if is_oversized {
        Some(VolumeChange::Smaller)
    } else {
        (is_undersized && volume.may_grow == Some(false)).then_some(VolumeChange::Larger)
    };
    let class_trouble = actual.filter(|_| record.class == wanted && !has_class && !wanted.is_empty()).map(|actual| {
        format!(
            "claim {} has storage class {actual}, and is kept because the operator has seen no change of \
             spec.storage.storageClassName: to move to {wanted}, set that field to {actual}, and then back",
            claim.name_any()
        )
    });
    Volume { change, is_oversized, record: Some(record), class_trouble, ..volume }
}

/// Checks the data against the effective size of new volumes. Like the other checks of disk space, it passes if no member reports its data.
pub(super) fn check_room(cluster: &mut Cluster, members: &mut BTreeMap<String, Member>) {
    let storage = &cluster.spec.storage;
    let bytes = quantity::bytes(&storage.size).unwrap_or_default();
    // The new volumes may have grown to the size of the old ones.
    for volume in members.values_mut().filter_map(|member| member.volume.as_mut()) {
        volume.is_oversized &= !volume.is_retired && volume.size_bytes() > bytes;
        volume.change = volume.change.filter(|change| *change != VolumeChange::Smaller || volume.is_oversized);
    }
    if members.values().all(|member| member.volume_change().is_none()) {
        return;
    }
    let volumes = members.values().filter_map(|member| member.volume.as_ref());
    let kept_bytes = volumes.filter(|volume| volume.is_oversized).map(Volume::size_bytes).max();
    let threshold = storage.auto_grow.as_ref().and_then(|it| it.rules().ok()).map(|rules| rules.threshold_percent);
    // A smaller volume must not grow again at once.
    let percent = kept_bytes.map_or(OTHER_PERCENT, |_| threshold.unwrap_or(u64::MAX).min(SMALLER_PERCENT));
    let Some(data_bytes) = members.values().filter_map(data_bytes).max() else { return };
    let needed_bytes = data_bytes.saturating_mul(100) / percent;
    if needed_bytes < bytes {
        return;
    }
    // The size in the message is rounded up, because each change of the status starts a round.
    let unit = (needed_bytes.next_power_of_two() / 32).max(1 << 20);
    cluster.volumes.kept_bytes = kept_bytes;
    cluster.volumes.shortage = Some(format!(
        "the data of a member would fill more than {percent} % of a new volume of {}, so the operator keeps the current volumes: set \
         spec.storage.size to at least {}, raise spec.replicas, delete keys, or set spec.storage back",
        storage.size,
        quantity::text((needed_bytes / unit + 1).saturating_mul(unit))
    ));
}

/// A member that does not report the size of its files has at most the used bytes of its disk.
fn data_bytes(member: &Member) -> Option<u64> {
    let answer = member.answer.as_ref().filter(|_| member.is_in_a_store())?;
    answer.data_bytes.or_else(|| Some(answer.disk_bytes_total?.saturating_sub(answer.disk_bytes_free?)))
}
