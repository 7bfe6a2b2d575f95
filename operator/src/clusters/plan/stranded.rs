//! Replaces members that never joined because their node went down or did not start the pod.
//!
//! They are not in the map, so the normal replacement does not cover them, and the operator would wait forever.

use super::changes::Wait;
use super::gate::Gate;
use crate::clusters::model::{Member, Observed, VolumeChange};

/// Returns whether a member that never joined must be abandoned, because it is stranded, or its volume is lost or outdated. Its
/// successor gets a new name.
pub(super) fn is_abandoned(observed: &Observed, name: &str, member: &Member) -> bool {
    member.volume.as_ref().is_some_and(|volume| volume.is_deleting || volume.is_lost)
        || is_stranded_too_long(observed, name, member)
        || is_outdated_and_empty(observed, member)
}

/// A claim of the earlier size is not outdated while new claims get that size too.
fn is_outdated_and_empty(observed: &Observed, member: &Member) -> bool {
    let is_kept = |change| change == VolumeChange::Smaller && observed.cluster.volumes.kept_bytes.is_some();
    let is_empty = member.answer.as_ref().is_some_and(|answer| answer.cluster.is_none());
    member.volume_change().is_some_and(|change| !is_kept(change)) && (is_empty || member.has_unbound_claim())
}

/// Returns whether a member has been stranded for `spec.replacement.afterSeconds`. Such a member has no data: the
/// status listed it all that time without an id, and its claim has no member id.
pub(super) fn is_stranded_too_long(observed: &Observed, name: &str, member: &Member) -> bool {
    let replacement = &observed.cluster.spec.replacement;
    let Some(known) = observed.cluster.known.get(name) else { return false };
    let is_marked = member.volume.as_ref().is_some_and(|volume| volume.mark.is_some());
    let after_s = i64::from(replacement.after_seconds);
    let is_over = known.unheard_since_s.is_some_and(|since_s| observed.now_s.saturating_sub(since_s) >= after_s);
    replacement.max_concurrent > 0 && is_over && known.id.is_none() && !is_marked && member.is_stranded()
}

/// Reports a new member whose node is down.
pub(super) fn why(observed: &Observed, name: &str) -> Option<Wait> {
    let member = observed.members.get(name).filter(|member| member.is_stranded())?;
    let pod = member.pod.as_ref().filter(|pod| pod.node_is_down)?;
    let node = pod.node.as_deref().unwrap_or_default();
    let replacement = &observed.cluster.spec.replacement;
    let otherwise = if replacement.max_concurrent > 0 {
        format!(
            "after {} s (spec.replacement.afterSeconds), the operator creates another member",
            replacement.after_seconds
        )
    } else {
        "the operator does not replace it, because spec.replacement.maxConcurrent is 0".to_owned()
    };
    let message = format!(
        "pod {name} is on node {node}, which is down, and has never been a member: bring the node back, or delete the pod and the claim \
         {name}; {otherwise}"
    );
    Some(Wait::new(Gate::NodeDown, Some(name), message))
}
