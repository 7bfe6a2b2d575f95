//! Rollouts: restarts members one at a time after the pod template has changed.

use annulus_client::admin::PlannedMember;

use super::changes::{Step, Wait};
use super::damage::Damaged;
use super::faults::{why_cut, why_hung};
use super::gate::Gate;
use super::membership::staying;
use super::objects::is_outdated;
use super::quorum::{is_reachable, partition_that_needs};
use super::reasons::{pod_problem, why_unheard};
use crate::clusters::model::{Member, Observed};
use crate::stores::StoreView;

/// Returns the next outdated member: unhealthy ones first, then those with a fault, then those that lead nothing, then by ordinal.
/// A member with a hung disk is last, because its pod can't stop.
pub(super) fn next<'a>(observed: &'a Observed, view: &'a StoreView) -> Option<(&'a PlannedMember, &'a Member)> {
    let members = view.plan.members.iter().filter_map(|member| Some((member, observed.members.get(&member.name)?)));
    let outdated =
        members.filter(|(_, actual)| is_outdated(observed, actual) && actual.has_pod() && actual.has_volume());
    outdated.min_by_key(|(member, actual)| {
        let is_up = actual.is_ready() && is_reachable(member);
        (actual.hung_ms.is_some(), is_up, actual.faults.is_empty(), member.leads > 0, actual.ordinal)
    })
}

/// Returns the step that restarts the next member, or the reason to wait. No voter restarts during a replacement,
/// because the new member may be copying data from it.
pub(super) fn step(observed: &Observed, view: &StoreView, is_replacing: bool) -> Result<Option<Step>, Wait> {
    let Some((victim, actual)) = next(observed, view) else { return Ok(None) };
    let Some(pod) = &actual.pod else { return Ok(None) };
    let may_vote = actual.is_ready() || is_reachable(victim) || actual.is_reported_by_peers;
    if is_replacing && may_vote {
        return Ok(None);
    }
    let then = "the rolling update continues when the disk works or the member is replaced";
    let hung = |member: &PlannedMember| why_hung(&member.name, observed.members.get(&member.name)?, then);
    // The fault of another member can be the reason why this one is not ready, so these checks apply to every voter.
    let of_others = staying(view).into_iter().find_map(hung).or_else(|| why_cut(observed, Some(&victim.name)));
    if let Some(wait) = hung(victim).or(of_others.filter(|_| may_vote)) {
        return Err(wait);
    }
    let is_healthy = |member: &PlannedMember| {
        is_reachable(member) && observed.members.get(&member.name).is_some_and(Member::is_settled)
    };
    // A member that is not ready skips these checks. Otherwise a pod that cannot start would block the change that
    // fixes it. It may still vote, so the quorum check below applies.
    if actual.is_ready() {
        if !view.plan.settled {
            let message =
                format!("{} restarts when all moves have finished; {} are left", victim.name, view.plan.moves_left);
            return Err(Wait::new(Gate::MovesUnderWay, Some(&victim.name), message));
        }
        check_others_healthy(observed, view, victim)?;
        check_template_works(observed, view)?;
    }
    if view.ring.epoch < view.plan.epoch {
        let message = format!("no member has reported the assignments of epoch {} yet", view.plan.epoch);
        return Err(Wait::new(Gate::MovesUnderWay, Some(&victim.name), message));
    }
    if let Some(partition) = partition_that_needs(view, victim.id, is_healthy).filter(|_| may_vote) {
        let message = format!(
            "partition {partition} would have no quorum while {} restarts; waiting until its other members are \
             ready",
            victim.name
        );
        return Err(Wait::new(Gate::QuorumAtRisk, Some(&victim.name), message));
    }
    if may_vote {
        Damaged::of(observed, view).check(victim.id, &format!("restarting {}", victim.name))?;
    }
    Ok(Some(Step::Roll { member: victim.name.clone(), uid: pod.uid.clone() }))
}

/// Stops the rollout if a new member already shows that the template is broken.
fn check_template_works(observed: &Observed, view: &StoreView) -> Result<(), Wait> {
    let is_fresh = |name: &String| view.plan.members.iter().all(|member| member.name != *name);
    let mut pods =
        observed.members.iter().filter(|(name, _)| is_fresh(name)).filter_map(|(_, actual)| actual.pod.as_ref());
    let wrong = pods.find(|pod| pod.is_made_wrong() && pod.template == observed.cluster.template);
    match wrong.and_then(|pod| pod.trouble.as_ref()) {
        Some(trouble) => {
            Err(Wait::new(Gate::PodNotReady, None, format!("{}; no member restarts with these settings", trouble.text)))
        }
        None => Ok(()),
    }
}

/// Checks that all other members are ready, reachable and settled, and have the current map.
fn check_others_healthy(observed: &Observed, view: &StoreView, victim: &PlannedMember) -> Result<(), Wait> {
    for other in staying(view).into_iter().filter(|other| other.id != victim.id) {
        let actual = observed.members.get(&other.name);
        if !actual.is_some_and(Member::is_ready) {
            let new = actual.is_some_and(|actual| !is_outdated(observed, actual));
            let why = actual.and_then(|actual| actual.pod.as_ref()).and_then(pod_problem).map(str::to_owned);
            let why = why.unwrap_or_else(|| format!("pod {} is not ready", other.name));
            let what = if new {
                "no other member restarts until it is ready"
            } else {
                "the rolling update continues when it is ready"
            };
            return Err(Wait::new(Gate::MemberNotReady, Some(&other.name), format!("{why}; {what}")));
        }
        let why = if !is_reachable(other) {
            Some(why_unheard(observed, other))
        } else if other.epoch != Some(view.plan.epoch) {
            Some(format!("{} has not reported epoch {} of the map yet", other.name, view.plan.epoch))
        } else if actual.is_some_and(|actual| actual.answer.is_none()) {
            Some(format!("{} has not reported to the operator whether it has caught up", other.name))
        } else {
            actual.and_then(Member::why_unsettled).map(|why| format!("{} is catching up: {why}", other.name))
        };
        if let Some(why) = why {
            return Err(Wait::new(Gate::MemberBehind, Some(&other.name), format!("the rolling update waits: {why}")));
        }
    }
    Ok(())
}
