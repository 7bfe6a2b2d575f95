//! Explains why a volume has not reached its requested size.
//!
//! ```text
//!  request ─ external-resizer ─▶ Resizing ─ the driver enlarges the volume ─▶ FileSystemResizePending ─ kubelet ─▶ new capacity
//! ```
//!
//! - A driver that resizes volumes in use passes through both conditions. The text of the second one always asks for a restart of
//!   the pod, but the kubelet needs none.
//! - A driver that resizes only unused volumes stays in `Resizing`. The resizer retries only while no pod uses the claim, so a restart,
//!   which creates the next pod at once, does not help.
//! - The conditions `ControllerResizeError` and `NodeResizeError`, and a lower request, need the feature `RecoverVolumeExpansionFailure`.
//!   It is on by default from Kubernetes 1.32. Without it, errors are only events.
//! - With that feature, the conditions of the first step stay during the second one.

use std::str::FromStr;

use annulus_crds::storage_cluster::Storage;
use annulus_crds::{annotations, quantity};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use kube::ResourceExt;

/// A resize that takes no longer than this needs no explanation.
const USUAL_SECONDS: i64 = 60;
/// The same for the file system. The kubelet looks for a larger volume about once a minute.
const FILE_SYSTEM_SECONDS: i64 = 300;
const OFFLINE_REMEDY: &str = "set spec.hibernate until the claims have the condition FileSystemResizePending or their new size; \
                              the store is unavailable in that time";

/// The size of the volume in bytes; 0 if there is none yet.
pub(super) fn capacity(claim: &PersistentVolumeClaim) -> u64 {
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
    capacity.and_then(|size| quantity::bytes(&size.0)).unwrap_or_default()
}

/// The requested size in bytes.
pub(super) fn requested(claim: &PersistentVolumeClaim) -> u64 {
    let requests = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
    requests.and_then(|size| quantity::bytes(&size.0)).unwrap_or_default()
}

/// The size that `spec.storage.autoGrow` has chosen for a claim, unless its request was lowered again.
pub(super) fn grown(claim: &PersistentVolumeClaim) -> Option<u64> {
    Some(quantity::bytes(claim.annotations().get(annotations::GROWN_SIZE)?)?.min(requested(claim)))
}

/// The number in an annotation.
pub(super) fn number<T: FromStr>(claim: &PersistentVolumeClaim, annotation: &str) -> Option<T> {
    claim.annotations().get(annotation)?.parse().ok()
}

/// Returns the size that the spec allows a claim to request, and the field that lowers it.
fn allowed(claim: &PersistentVolumeClaim, storage: &Storage) -> (Option<u64>, &'static str) {
    let size = quantity::bytes(&storage.size);
    match (grown(claim).filter(|grown| Some(*grown) > size), &storage.auto_grow) {
        (Some(_), Some(auto_grow)) => (quantity::bytes(&auto_grow.max_size), "spec.storage.autoGrow.maxSize"),
        (grown, _) => (grown.or(size), "spec.storage.size"),
    }
}

/// Returns the reason why a resize is stuck. `None` if there is no resize or it has only just started.
pub(super) fn why_stuck(claim: &PersistentVolumeClaim, storage: &Storage, class: &str, now_s: i64) -> Option<String> {
    let (has, wanted) = (capacity(claim), requested(claim));
    if has == 0 || wanted <= has {
        return None;
    }
    if let Some(pending) = condition(claim, "FileSystemResizePending").or(condition(claim, "NodeResizeError")) {
        return why_file_system_waits(claim, pending, now_s);
    }
    let name = claim.name_any();
    let (allowed, field) = allowed(claim, storage);
    if allowed.is_some_and(|size| size <= has) {
        return Some(format!(
            "claim {name} still requests {}: Kubernetes accepts a lower request only above the size of the volume, and only from \
             version 1.32. To keep the volume small, set {field} slightly above {}",
            quantity::text(wanted),
            quantity::text(has)
        ));
    }
    let head = format!("the volume of claim {name} has not grown to the requested size");
    let error = condition(claim, "ControllerResizeError").map(|error| error.message.as_deref().unwrap_or_default());
    let state = claim.status.as_ref().and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage"));
    // The second name is that of Kubernetes 1.30.
    if matches!(state.map(String::as_str), Some("ControllerResizeInfeasible" | "ControllerResizeFailed")) {
        let error = error.map(|error| format!(" ({error})")).unwrap_or_default();
        return Some(format!("{head}: its driver can't provide this size{error}; reduce {field}"));
    }
    let resizing = condition(claim, "Resizing");
    match error {
        // The gRPC code with which a driver rejects a volume that is in use.
        Some(error) if error.contains("FailedPrecondition") => {
            Some(format!("{head}: {error}. If its driver resizes only volumes that no pod uses, {OFFLINE_REMEDY}"))
        }
        Some(error) => Some(format!("{head}: {error}")),
        None if is_recent(claim, resizing, USUAL_SECONDS, now_s) => None,
        None if resizing.is_some() => Some(format!(
            "{head}: its driver has not finished; see `kubectl describe persistentvolumeclaim {name}`. If an event reports that the \
             driver only supports offline expansion, {OFFLINE_REMEDY}"
        )),
        None => Some(format!(
            "{head}: the resize has not started. Check that the driver of storage class {class} runs a resizer \
             (external-resizer)"
        )),
    }
}

/// The volume has grown already, so a lower request can't cancel the resize.
fn why_file_system_waits(
    claim: &PersistentVolumeClaim,
    pending: &PersistentVolumeClaimCondition,
    now_s: i64,
) -> Option<String> {
    let name = claim.name_any();
    let head = format!("the volume of claim {name} has grown, but the kubelet has not enlarged its file system");
    match condition(claim, "NodeResizeError") {
        Some(error) => Some(format!("{head}: {}", error.message.as_deref().unwrap_or_default())),
        None if is_recent(claim, Some(pending), FILE_SYSTEM_SECONDS, now_s) => None,
        None => Some(format!(
            "{head}, which it does while the pod runs: see `kubectl describe pod {name}` and the kubelet's log. A restart of the \
             member helps only if that log has the error FailedPrecondition"
        )),
    }
}

fn condition<'c>(claim: &'c PersistentVolumeClaim, kind: &str) -> Option<&'c PersistentVolumeClaimCondition> {
    claim.status.as_ref()?.conditions.as_ref()?.iter().find(|it| it.type_ == kind && it.status == "True")
}

/// Whether the operator's request or the start of this step was less than `seconds` ago.
fn is_recent(
    claim: &PersistentVolumeClaim,
    step: Option<&PersistentVolumeClaimCondition>,
    seconds: i64,
    now_s: i64,
) -> bool {
    let started_s = step.and_then(|step| step.last_transition_time.as_ref()).map(|time| time.0.as_second());
    let since = number::<i64>(claim, annotations::RESIZED_AT).max(started_s);
    since.is_some_and(|since_s| now_s.saturating_sub(since_s) < seconds)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn storage(size: &str) -> Storage {
        Storage { size: size.to_owned(), ..Storage::default() }
    }

    fn why(status: Value, since_s: i64) -> String {
        let mut claim = json!({
            "metadata": {"name": "demo-a", "annotations": {"annulus.dev/resized-at": "1000"}},
            "spec": {"resources": {"requests": {"storage": "20Gi"}}},
            "status": {"phase": "Bound", "capacity": {"storage": "10Gi"}},
        });
        claim["status"].as_object_mut().unwrap().extend(status.as_object().unwrap().clone());
        why_stuck(&serde_json::from_value(claim).unwrap(), &storage("20Gi"), "fast", 1000 + since_s).unwrap_or_default()
    }

    #[test]
    fn request_that_cannot_be_lowered_is_explained() {
        let claim = json!({
            "metadata": {"name": "demo-a"}, "spec": {"resources": {"requests": {"storage": "100Gi"}}},
            "status": {"phase": "Bound", "capacity": {"storage": "10Gi"}},
        });
        let message = why_stuck(&serde_json::from_value(claim).unwrap(), &storage("10Gi"), "fast", 0).unwrap();
        assert!(message.contains("still requests 100Gi") && message.contains("slightly above 10Gi"), "{message}");
    }

    /// A status with these conditions and their messages. They began 200 seconds after the request.
    fn status(conditions: &[(&str, &str)], state: Option<&str>) -> Value {
        let condition = |(kind, message): &(&str, &str)| json!({"type": kind, "status": "True", "message": message, "lastTransitionTime": "1970-01-01T00:20:00Z"});
        let states = state.map(|state| json!({"storage": state}));
        json!({"conditions": Vec::from_iter(conditions.iter().map(condition)), "allocatedResourceStatuses": states})
    }

    const RESIZING: (&str, &str) = ("Resizing", "");
    const PENDING: (&str, &str) = ("FileSystemResizePending", "");
    const IN_USE: (&str, &str) = ("ControllerResizeError", "rpc error: code = FailedPrecondition desc = attached");

    #[test]
    fn an_online_resize_needs_no_explanation() {
        for (status, since_s) in [
            (json!({}), 59),
            (status(&[RESIZING], None), 259),
            (status(&[PENDING], None), 499),
            // The error of an earlier attempt stays.
            (status(&[RESIZING, IN_USE, PENDING], Some("NodeResizePending")), 499),
            (json!({"capacity": {"storage": "20Gi"}}), 9999),
        ] {
            assert_eq!(why(status.clone(), since_s), "", "{status}");
        }
    }

    #[test]
    fn an_offline_driver_needs_a_hibernation_and_no_restart() {
        for (status, since_s) in
            [(status(&[RESIZING], None), 260), (status(&[RESIZING, IN_USE], Some("ControllerResizeInProgress")), 201)]
        {
            let message = why(status, since_s);
            assert!(message.contains("set spec.hibernate") && !message.contains("estart"), "{message}");
        }
    }

    #[test]
    fn stuck_resize_is_explained() {
        let (quota, range) = (("ControllerResizeError", "quota exceeded"), ("ControllerResizeError", "out of range"));
        let no_space = ("NodeResizeError", "no space");
        for (status, since_s, end) in [
            (status(&[RESIZING, quota], Some("ControllerResizeInProgress")), 201, "size: quota exceeded"),
            (
                status(&[RESIZING, range], Some("ControllerResizeInfeasible")),
                201,
                "(out of range); reduce spec.storage.size",
            ),
            (status(&[RESIZING], Some("ControllerResizeFailed")), 201, "this size; reduce spec.storage.size"),
            (status(&[RESIZING, quota, PENDING, no_space], Some("NodeResizeInfeasible")), 201, "file system: no space"),
            (status(&[PENDING], None), 500, "only if that log has the error FailedPrecondition"),
            (json!({}), 60, "(external-resizer)"),
        ] {
            let message = why(status.clone(), since_s);
            assert!(message.ends_with(end), "{status}: {message}");
        }
    }
}
