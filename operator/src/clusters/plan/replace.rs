//! Decides which lost members are replaced.

use std::collections::BTreeSet;

use annulus_client::MemberState;
use annulus_client::admin::PlannedMember;
use k8s_openapi::jiff::Timestamp;

use super::changes::{Step, Wait};
use super::faults::{is_hung, is_working};
use super::gate::Gate;
use super::membership::staying;
use super::quorum::{is_usable, members_of_partitions_without_quorum};
use crate::clusters::model::Observed;
use crate::stores::StoreView;

/// Lost members.
#[derive(Debug, Default)]
pub(super) struct Gone {
    /// Names of the members to replace now.
    pub(super) replaced: BTreeSet<String>,
    /// Reason why other lost members are not replaced yet.
    pub(super) wait: Option<Wait>,
}

/// Chooses the members to replace: immediately if the volume is lost, otherwise after `spec.replacement.afterSeconds`
/// without contact or with a hung disk.
///
/// Replaces none if at least half of the members are in that state, which suggests a wider outage. Respects
/// `maxConcurrent`, except for members that were lost while joining: the member that they replace cannot leave without
/// them, so waiting would deadlock.
pub(super) fn gone(observed: &Observed, view: &StoreView) -> Gone {
    let replacement = &observed.cluster.spec.replacement;
    let staying = staying(view);
    let missing = staying.iter().filter(|member| !is_usable(observed, member)).count();
    let gone: Vec<&PlannedMember> = staying
        .iter()
        .copied()
        .filter(|member| {
            has_lost_volume(observed, member) || is_silent(observed, member) || stays_hung(observed, member)
        })
        .collect();
    let Some(first) = gone.first() else { return Gone::default() };
    if missing * 2 >= staying.len() {
        let hung = if staying.iter().any(|member| is_hung(observed, member)) { " or have a hung disk" } else { "" };
        let message = format!(
            "{missing} of {} members are unreachable{hung}. The operator replaces none while half or more are \
             missing: check the nodes, their disks and the network between them. If their volumes are permanently lost, run \
             `{}`",
            staying.len(),
            observed.cluster.recover_command()
        );
        return Gone {
            replaced: BTreeSet::new(),
            wait: Some(Wait::new(Gate::MassFailure, Some(&first.name), message)),
        };
    }
    let allowed = allowed_replacements(observed, view);
    let (joining, mut settled): (Vec<&PlannedMember>, Vec<&PlannedMember>) =
        gone.into_iter().partition(|member| member.state == MemberState::Joining);
    // Members that still serve from a terminating claim are less urgent.
    let serves = |member: &&PlannedMember| {
        is_usable(observed, member) && observed.members.get(&member.name).is_some_and(|actual| actual.has_pod())
    };
    // Members whose removal the store rejects come last, so that they do not block the others.
    let is_refused = observed.refused(Step::SET_MEMBERS).next().is_some();
    let stuck = if is_refused { members_of_partitions_without_quorum(observed, view) } else { BTreeSet::new() };
    settled.sort_by_key(|member| (stuck.contains(&member.id), serves(member)));
    let replaced = joining.iter().chain(settled.iter().take(allowed)).map(|member| member.name.clone()).collect();
    let wait = settled.get(allowed).map(|member| {
        let message = format!(
            "{} is lost, but its replacement must wait because spec.replacement.maxConcurrent is {}",
            member.name, replacement.max_concurrent
        );
        Wait::new(Gate::ReplacementBudget, Some(&member.name), message)
    });
    Gone { replaced, wait }
}

/// Returns the number of replacements that may start now.
fn allowed_replacements(observed: &Observed, view: &StoreView) -> usize {
    let is_replaced = |member: &PlannedMember| !is_usable(observed, member) || has_lost_volume(observed, member);
    let leaving = view.plan.members.iter().filter(|member| member.state == MemberState::Leaving && is_replaced(member));
    let limit = usize::try_from(observed.cluster.spec.replacement.max_concurrent).unwrap_or_default();
    limit.saturating_sub(leaving.count())
}

/// Returns whether a pod has the new template of an unfinished rollout. If it fails, a replacement would fail too.
fn is_first_of_a_roll(observed: &Observed, template: &str) -> bool {
    let mut pods = observed.members.values().filter_map(|member| member.pod.as_ref());
    template == observed.cluster.template && pods.any(|pod| pod.template != observed.cluster.template)
}

/// Returns whether the claim is missing, terminating or lost.
fn has_lost_volume(observed: &Observed, member: &PlannedMember) -> bool {
    !observed.members.get(&member.name).is_some_and(|actual| actual.has_volume())
}

fn would_fail_again(observed: &Observed, member: &PlannedMember) -> bool {
    let pod = observed.members.get(&member.name).and_then(|actual| actual.pod.as_ref());
    let pod = pod.filter(|pod| !pod.node_is_down && !pod.is_overdue && !is_hung(observed, member));
    pod.is_some_and(|pod| pod.is_made_wrong() || is_first_of_a_roll(observed, &pod.template))
}

/// Returns the Unix time from which an unreachable member, or one with a hung disk, is replaced, unless something prevents that.
pub fn due_s(observed: &Observed, view: &StoreView, member: &PlannedMember) -> Option<i64> {
    let (replacement, staying) = (&observed.cluster.spec.replacement, staying(view));
    // A member that no longer reports its hung disk is replaced for its silence.
    let reporting = observed.members.get(&member.name).filter(|actual| !actual.has_ended_with_hung_disk());
    let since_s = match reporting.and_then(|actual| actual.hung_disk()) {
        Some(fault) => fault.since.parse::<Timestamp>().ok()?.as_second(),
        None => observed.cluster.known.get(&member.name)?.unheard_since_s?,
    };
    let is_possible = !observed.cluster.spec.paused
        && (member.state == MemberState::Joining || allowed_replacements(observed, view) > 0)
        && staying.iter().filter(|member| !is_usable(observed, member)).count() * 2 < staying.len()
        && !would_fail_again(observed, member);
    let is_lost = !is_usable(observed, member) && !is_working(observed, member) && member.state != MemberState::Leaving;
    (is_possible && is_lost).then(|| since_s.saturating_add(replacement.after_seconds.into()))
}

/// Uses the age of the sync, because the disk may have worked between two rounds of the operator.
fn stays_hung(observed: &Observed, member: &PlannedMember) -> bool {
    let after_s = u64::try_from(observed.cluster.spec.replacement.after_seconds).unwrap_or(u64::MAX);
    observed.members.get(&member.name).and_then(|actual| actual.hung_ms).is_some_and(|ms| ms / 1000 >= after_s)
}

/// Returns whether a member has been unreachable for long enough, and a replacement would not fail in the same way.
fn is_silent(observed: &Observed, member: &PlannedMember) -> bool {
    if would_fail_again(observed, member) || is_working(observed, member) {
        return false;
    }
    let after_s = i64::from(observed.cluster.spec.replacement.after_seconds);
    let since_s = observed.cluster.known.get(&member.name).and_then(|known| known.unheard_since_s);
    let is_missing_for = |seconds| since_s.is_some_and(|since_s| observed.now_s.saturating_sub(since_s) >= seconds);
    match member.heard_ms {
        // A member behind a cut link can be unheard for hours. It must still get the time for a restart.
        Some(ms) => {
            let pod = observed.members.get(&member.name).and_then(|actual| actual.pod.as_ref());
            let is_confirmed = pod.is_some_and(|pod| pod.node_is_down) || is_missing_for(after_s / 2);
            ms / 1000 >= u64::try_from(after_s).unwrap_or(u64::MAX) && is_confirmed
        }
        // The map leader may be new and has no report from this member. Use the time in the status.
        None => is_missing_for(after_s),
    }
}
