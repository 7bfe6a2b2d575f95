//! Explains why the planner waits for a member or its pod.

use super::changes::Wait;
use super::gate::Gate;
use super::stranded;
use crate::model::{Member, Observed, Pod, TroubleKind};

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
