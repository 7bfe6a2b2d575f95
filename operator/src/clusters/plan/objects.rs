//! Plans the claims and pods of members, and the names of new members.

use std::collections::BTreeSet;

use annulus_crds::topology::Spread;

use super::changes::Action;
use crate::clusters::model::{Member, Observed, Pod, StorageRecord, Volume};
use crate::resources::{MemberName, last_of_names, new_members};

/// Adds the actions that give a member its claim, its pod and the desired volume size.
pub(super) fn ensure_objects(observed: &Observed, member: &str, is_fresh: bool, actions: &mut Vec<Action>) {
    let Some(actual) = observed.members.get(member) else { return };
    let ordinal = actual.ordinal;
    if actual.volume.is_none() && is_fresh {
        actions.push(Action::CreateVolume { member: member.to_owned(), ordinal, zone: None });
    }
    match &actual.pod {
        None if is_fresh || actual.has_volume() => {
            let zone = actual.volume.as_ref().and_then(|volume| volume.zone.clone());
            actions.push(Action::CreatePod { member: member.to_owned(), ordinal, zone });
        }
        Some(pod)
            if !pod.is_deleting
                && (pod.has_ended
                    || (is_fresh && is_outdated(observed, actual))
                    || must_share_node(observed, member, pod)) =>
        {
            actions.push(Action::ClearPod { member: member.to_owned(), uid: pod.uid.clone() });
        }
        _ => {}
    }
    let wanted = annulus_crds::quantity::bytes(&observed.cluster.spec.storage.size).unwrap_or_default();
    let Some(volume) = &actual.volume else { return };
    if is_resized(volume, wanted) {
        actions.push(Action::ResizeVolume { member: member.to_owned() });
    }
    if needs_record(observed, volume, wanted) {
        actions.push(Action::RecordStorage { member: member.to_owned() });
    }
}

/// Whether the preferred spread keeps a pod from the node of its volume. Its successor may share that node.
fn must_share_node(observed: &Observed, member: &str, pod: &Pod) -> bool {
    let cluster = &observed.cluster;
    pod.waits_for_spread()
        && cluster.spec.topology.spread != Spread::Required
        && cluster.may_share_node.contains(member)
}

/// Whether a claim satisfies other values of `spec.storage` than it has recorded, or has no record yet.
fn needs_record(observed: &Observed, volume: &Volume, wanted: u64) -> bool {
    let cluster = &observed.cluster;
    let is_satisfied = volume.change.is_none() && volume.requested_bytes.max(volume.capacity_bytes) >= wanted;
    let differs = |record: &StorageRecord| {
        record.class != cluster.spec.storage.storage_class_name || record.size != cluster.volumes.spec_size
    };
    !volume.is_deleting && volume.record.as_ref().is_none_or(|record| is_satisfied && differs(record))
}

/// Whether a claim should request another size. Kubernetes resizes only bound claims, and accepts a lower request only above
/// the size of the volume.
fn is_resized(volume: &Volume, wanted: u64) -> bool {
    let is_lower = wanted < volume.requested_bytes && wanted > volume.capacity_bytes && volume.capacity_bytes > 0;
    let may_change = volume.may_grow != Some(false) && volume.is_bound && !volume.is_deleting;
    may_change && (volume.requested_bytes < wanted || is_lower)
}

/// Returns whether a pod was created from another template than the desired one.
pub(super) fn is_outdated(observed: &Observed, member: &Member) -> bool {
    member.pod.as_ref().is_some_and(|pod| pod.template != observed.cluster.template)
}

/// Returns the highest ordinal found in the status, claims, pods and member names in the map.
///
/// If the status is lost, a new member may get the name of one that left no trace in any of these. That is harmless:
/// the store identifies members by id, and the volume is new.
pub fn last_ordinal(observed: &Observed) -> u64 {
    let cluster = &observed.cluster;
    let made = observed.members.values().map(|member| member.ordinal).max().unwrap_or_default();
    let last = made.max(cluster.last_ordinal);
    let in_map =
        observed.store_view().into_iter().flat_map(|view| &view.plan.members).map(|member| member.name.as_str());
    let is_lost = |name: &&str| !observed.members.contains_key(*name) && !cluster.known.contains_key(*name);
    let lost: BTreeSet<&str> = in_map.filter(is_lost).collect();
    last_of_names(&cluster.name, &cluster.id.to_string(), last, &lost)
}

/// Creates members under new names, in this zone if there is one.
pub(super) fn create_members(observed: &Observed, count: usize, zone: Option<&str>, actions: &mut Vec<Action>) {
    let in_map = |name: &str| {
        observed.store_view().is_some_and(|view| view.plan.members.iter().any(|member| member.name == name))
    };
    let is_known = |name: &str| observed.members.contains_key(name) || observed.cluster.known.contains_key(name);
    let is_taken = |name: &str| observed.taken.contains(name) || is_known(name) || in_map(name);
    let last = last_ordinal(observed);
    let store = observed.cluster.id.to_string();
    for new in new_members(&observed.cluster.name, &store, last, is_taken).take(count) {
        let MemberName { name: member, ordinal, .. } = new;
        let zone = zone.map(str::to_owned);
        actions.push(Action::CreateVolume { member: member.clone(), ordinal, zone: zone.clone() });
        actions.push(Action::CreatePod { member, ordinal, zone });
    }
}
