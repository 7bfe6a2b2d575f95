//! Explains why the planner waits for a member or its pod.

use annulus_client::admin::PlannedMember;

use super::changes::Wait;
use super::gate::Gate;
use super::stranded;
use crate::clusters::model::{Member, Observed, Pod, START_SECONDS, TroubleKind};

/// Explains why a member does not respond.
pub(super) fn why_silent(name: &str, member: Option<&Member>) -> Wait {
    let wait = |gate, message: String| Wait::new(gate, Some(name), message);
    let Some(member) = member else { return wait(Gate::PodNotReady, format!("{name} is being created")) };
    if let Some(trouble) = member.volume.as_ref().and_then(|volume| volume.trouble.as_ref()) {
        return wait(Gate::VolumeNotBound, trouble.clone());
    }
    let Some(pod) = &member.pod else { return wait(Gate::PodNotReady, format!("{name} has no pod yet")) };
    match pod_problem(pod) {
        Some(pod_problem) => wait(Gate::PodNotReady, pod_problem.to_owned()),
        None if pod.ip.is_none() => {
            let look = format!("see `kubectl describe pod {name}`");
            wait(Gate::PodNotReady, format!("pod {name} has no address yet; {look}"))
        }
        None => wait(
            Gate::MemberSilent,
            format!("the member in pod {name} does not respond at its admin port; see `kubectl logs {name}`"),
        ),
    }
}

/// Reports a terminating pod, or the finalizer that blocks it.
pub(super) fn why_terminating(name: &str, pod: &Pod, otherwise: String) -> Wait {
    match &pod.trouble {
        Some(trouble) if trouble.kind == TroubleKind::HeldByOthers => {
            Wait::new(Gate::HeldByOthers, Some(name), trouble.text.clone())
        }
        _ => Wait::new(Gate::PodsStopping, Some(name), otherwise),
    }
}

/// Returns a pod's problem, or else its startup stage.
pub(super) fn pod_problem(pod: &Pod) -> Option<&str> {
    pod.trouble.as_ref().map(|trouble| trouble.text.as_str()).or(pod.starting.as_deref())
}

/// Like [`why_silent`], for a member that never joined.
pub(super) fn why_new_is_silent(observed: &Observed, name: &str) -> Wait {
    stranded::why(observed, name).unwrap_or_else(|| why_silent(name, observed.members.get(name)))
}

/// Explains why the map leader has no recent report of a ready member. A report takes a moment after a start or an election.
pub(super) fn why_unheard(observed: &Observed, member: &PlannedMember) -> String {
    let (name, actual) = (&member.name, observed.members.get(&member.name).filter(|actual| actual.answer.is_some()));
    let started_s = actual.and_then(|actual| actual.pod.as_ref()?.started_s);
    if started_s.is_some_and(|started_s| observed.now_s.saturating_sub(started_s) < START_SECONDS) {
        format!("{name} has just started, and its first report is not there yet")
    } else if actual.is_some_and(Member::is_settled) && member.heard_ms.is_none() {
        format!("the map has a new leader, which is waiting for the first report of {name}")
    } else {
        format!("{name} has no contact with the other members")
    }
}
