//! Replaces the members whose volumes a change of `spec.storage` has outdated.
//!
//! ```text
//!  outdated ─ the store is quiet ─▶ a new claim and pod ─ it responds ─▶ one member list adds it and removes the old member
//!     ▲                                                                    │ the store copies each replica before it removes the old one
//!     └──────────── the old pod is gone ◀──────────────────────────────────┘
//! ```
//!
//! The claims are the only record of the progress. If the spec is set back, a successor that has not joined is deleted, and those that
//! have joined are the outdated ones.
//!
//! # Invariants
//!
//! - At most one member is replaced at a time, and none while a lost member is.
//! - No member leaves before its successor runs.

use annulus_client::admin::PlannedMember;

use super::changes::Wait;
use super::damage::Damaged;
use super::faults::why_cut;
use super::gate::Gate;
use super::membership::staying;
use super::quorum::is_reachable;
use super::roll;
use crate::clusters::model::{Member, Observed};
use crate::stores::StoreView;

/// Returns the outdated member that is replaced next. It is the same in each round, until it leaves.
pub(super) fn outdated<'a>(observed: &Observed, view: &'a StoreView) -> Option<&'a PlannedMember> {
    let members = staying(view).into_iter().filter_map(|member| Some((member, observed.members.get(&member.name)?)));
    let outdated = members.filter(|(_, actual)| actual.volume_change().is_some());
    outdated.min_by_key(|(_, actual)| actual.ordinal).map(|(member, _)| member)
}

/// Reports a cause that only the user can remove.
pub(super) fn obstacle(observed: &Observed, view: &StoreView) -> Option<Wait> {
    outdated(observed, view)?;
    let cluster = &observed.cluster;
    if !cluster.volumes.lacks_class {
        return Some(Wait::new(Gate::DiskSpace, None, cluster.volumes.shortage.as_ref()?));
    }
    let (cause, remedy) = match cluster.spec.storage.storage_class_name.as_str() {
        "" => ("the Kubernetes cluster has no default storage class".to_owned(), "mark a class as default"),
        class => (format!("storage class {class} does not exist"), "create the class"),
    };
    let message = format!("{cause}, so the operator keeps the current volumes: {remedy}, or set spec.storage back");
    Some(Wait::new(Gate::VolumeNotBound, None, message))
}

/// Returns a member to replace now, and the zone for its successor.
pub(super) fn next<'a>(observed: &Observed, view: &'a StoreView) -> Option<(&'a PlannedMember, Option<String>)> {
    let (spec, members) = (&observed.cluster.spec, staying(view));
    let member = outdated(observed, view).filter(|_| obstacle(observed, view).is_none())?;
    let is_stable = view.plan.settled
        && members.len() == view.plan.members.len()
        && usize::try_from(spec.replicas) == Ok(members.len())
        && i64::from(spec.replication_factor) == i64::from(view.replication_factor());
    let is_outside = |name: &String| members.iter().all(|member| member.name != *name);
    let others = || observed.members.iter().filter(|(name, _)| is_outside(name)).map(|(_, actual)| actual);
    let is_successor = |actual: &Member| {
        actual.volume.as_ref().is_some_and(|it| it.mark.is_none() && !it.is_retired && !it.is_deleting)
    };
    let is_quiet = why_unsettled(observed, view).is_none()
        && others().all(|actual| actual.pod.is_none())
        && why_cut(observed, None).is_none()
        && Damaged::of(observed, view).is_empty()
        && roll::next(observed, view).is_none();
    // An election must not delete a successor whose volume is still being provisioned.
    (is_stable && (is_quiet || others().any(is_successor))).then(|| (member, zone(observed, &members, member)))
}

/// Reports a member that delays the next replacement. A slow one does not, because its volume may be the reason for the change.
pub(super) fn why_unsettled(observed: &Observed, view: &StoreView) -> Option<Wait> {
    let next = outdated(observed, view)?;
    let is_well = |member: &PlannedMember| {
        is_reachable(member) && observed.members.get(&member.name).is_some_and(Member::is_settled)
    };
    let behind = staying(view).into_iter().find(|member| !is_well(member))?;
    let message = format!("a member on a new volume replaces {} when {} has caught up", next.name, behind.name);
    Some(Wait::new(Gate::MemberBehind, Some(&behind.name), message))
}

/// Adds the purpose of a successor to the reason why it does not run.
pub(super) fn with_remedy(wait: Wait, member: &PlannedMember) -> Wait {
    let message = format!(
        "{}. {} keeps its volume until this member runs. To cancel the change, set spec.storage back",
        wait.message.trim_end_matches('.'),
        member.name
    );
    Wait { message, ..wait }
}

/// Keeps the successor in the zone of its member. If another zone has fewer members, the scheduler chooses, because the spread of the pods
/// can forbid one more pod in this zone.
fn zone(observed: &Observed, members: &[&PlannedMember], member: &PlannedMember) -> Option<String> {
    let count = |zone: &String| members.iter().filter(|member| member.zone == *zone).count();
    let is_sparsest = observed.zones.iter().all(|zone| count(zone) >= count(&member.zone));
    (is_sparsest && observed.zones.len() > 1 && observed.zones.contains(&member.zone)).then(|| member.zone.clone())
}
