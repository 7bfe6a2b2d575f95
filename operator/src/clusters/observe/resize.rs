//! Explains why a volume has not reached its requested size.

use std::str::FromStr;

use annulus_crds::storage_cluster::Storage;
use annulus_crds::{annotations, quantity};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

/// A resize that takes no longer than this needs no explanation.
const USUAL_SECONDS: i64 = 60;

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
    let (allowed, field) = allowed(claim, storage);
    if allowed.is_some_and(|size| size <= has) {
        return Some(format!(
            "claim {} still requests {}: Kubernetes accepts a lower request only above the size of the volume. To keep the volume small, set \
             {field} slightly above {}",
            claim.name_any(),
            quantity::text(wanted),
            quantity::text(has)
        ));
    }
    let status = claim.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let condition = |kind: &str| conditions.iter().find(|it| it.type_.ends_with(kind) && it.status == "True");
    let message = |kind: &str| condition(kind).map(|it| it.message.clone().unwrap_or_default());
    let name = claim.name_any();
    let head = format!("the volume of claim {name} has not grown to the requested size");
    if let Some(error) = message("ResizeError") {
        return Some(format!("{head}: {error}"));
    }
    let resources = status.allocated_resource_statuses.unwrap_or_default();
    if resources.get("storage").is_some_and(|status| status.ends_with("Infeasible")) {
        return Some(format!("{head}: its driver can't provide this size; reduce {field}"));
    }
    let since = number::<i64>(claim, annotations::RESIZED_AT);
    if since.is_some_and(|since_s| now_s.saturating_sub(since_s) < USUAL_SECONDS) {
        return None;
    }
    if condition("FileSystemResizePending").is_some() {
        return Some(format!(
            "{head}: its driver resizes a volume only while no pod uses it. Restart the members one after the other: `kubectl annotate \
             storagecluster NAME --overwrite annulus.dev/restarted-at=\"$(date)\"`"
        ));
    }
    if condition("Resizing").is_some() {
        return Some(format!(
            "{head}: its driver is still working on it; see `kubectl describe persistentvolumeclaim {name}`"
        ));
    }
    Some(format!(
        "{head}: the resize has not started. Check that the driver of storage class {class} runs a resizer \
         (external-resizer)"
    ))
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

    #[test]
    fn stuck_resize_is_explained() {
        let condition =
            |kind: &str, message: &str| json!({"conditions": [{"type": kind, "status": "True", "message": message}]});
        for (status, since_s, part) in [
            (condition("ControllerResizeError", "quota exceeded"), 1, "quota exceeded"),
            (condition("NodeResizeError", "no space"), 1, "no space"),
            (
                json!({"allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"}}),
                1,
                "reduce spec.storage.size",
            ),
            (condition("FileSystemResizePending", ""), 61, "only while no pod uses it"),
            (condition("Resizing", ""), 61, "still working"),
            (json!({}), 61, "external-resizer"),
        ] {
            let message = why(status.clone(), since_s);
            assert!(message.contains(part), "{status}: {message}");
        }
        for (status, since_s) in
            [(json!({}), 59), (condition("Resizing", ""), 5), (json!({"capacity": {"storage": "20Gi"}}), 99)]
        {
            assert_eq!(why(status.clone(), since_s), "", "{status}");
        }
    }
}
