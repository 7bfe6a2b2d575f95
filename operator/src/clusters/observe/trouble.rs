//! Builds the messages for pods that are failing or still starting.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod as KubePod};
use kube::ResourceExt;

use crate::clusters::model::{Trouble, TroubleKind};
use crate::text::{last_message, shortened};

/// Maximum length of a quoted error or log line.
const MAX_TEXT_BYTES: usize = 500;

/// Reports finalizers that block the deletion of a pod. The operator adds none to pods.
pub(super) fn of_finalizers(pod: &KubePod) -> Option<Trouble> {
    if pod.metadata.deletion_timestamp.is_none() || pod.finalizers().is_empty() {
        return None;
    }
    let text = format!(
        "the deletion of pod {} is blocked by finalizer {}: check the controller that added it, or remove the \
         finalizer",
        pod.name_any(),
        pod.finalizers().join(", ")
    );
    Some(Trouble { kind: TroubleKind::HeldByOthers, text })
}

/// Reports a container that is waiting because of an error.
pub(super) fn of_container(pod: &KubePod, container: &ContainerStatus) -> Option<Trouble> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let name = pod.name_any();
    // Between two attempts, the kubelet puts the waiting time in front of the same error.
    let message = waiting.message.as_deref().unwrap_or_default();
    let message = shortened(message.split_once("ErrImagePull: ").map_or(message, |(_, error)| error), MAX_TEXT_BYTES);
    let (kind, text) = match waiting.reason.as_deref()? {
        "ErrImageNeverPull" => (
            TroubleKind::ImageUnavailable,
            format!(
                "the node of pod {name} does not have the image {}, and must not pull it: load the image there, or correct \
                 spec.image or spec.imagePullPolicy",
                container.image
            ),
        ),
        "ImagePullBackOff" | "ErrImagePull" | "InvalidImageName" | "ImageInspectError" | "RegistryUnavailable" => (
            TroubleKind::ImageUnavailable,
            format!(
                "pod {name} can't pull its image: {message}; correct spec.image (or nodeImage of the operator's chart if spec.image \
                 is not set), or spec.podTemplate.imagePullSecrets"
            ),
        ),
        "CrashLoopBackOff" => (TroubleKind::Crashing, crashing(pod, container)),
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
            (TroubleKind::CannotStart, format!("pod {name} can't start: {message}"))
        }
        _ => return None,
    };
    Some(Trouble { kind, text })
}

/// Describes the last exit. Omits the restart count, because each change of the message publishes a new event.
fn crashing(pod: &KubePod, container: &ContainerStatus) -> String {
    let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let how = last.map(exited).unwrap_or_default();
    let (name, namespace) = (pod.name_any(), pod.namespace().unwrap_or_default());
    format!(
        "the container of pod {name} keeps exiting{how}; see `kubectl logs {name} --namespace {namespace} --previous`"
    )
}

fn exited(last: &ContainerStateTerminated) -> String {
    if last.reason.as_deref() == Some("OOMKilled") {
        return ", because it needs more memory: raise spec.resources.limits.memory".to_owned();
    }
    let message = shortened(&last_message(last.message.as_deref().unwrap_or_default()), MAX_TEXT_BYTES);
    let message = if message.is_empty() { message } else { format!(": {message}") };
    // A member exits with 2 if its settings are wrong.
    let remedy = if last.exit_code == 2 { "; correct spec.settings or spec.podTemplate" } else { "" };
    format!(" with code {}{message}{remedy}", last.exit_code)
}

/// Describes what a pending pod is waiting for: a node, its kubelet, volumes and network, or the image.
pub(super) fn starting(pod: &KubePod) -> Option<String> {
    let status = pod.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let holds = |kind: &str| conditions.iter().find(|it| it.type_ == kind).map(|it| it.status == "True");
    let containers = status.container_statuses.unwrap_or_default();
    let waits = containers.iter().find_map(|it| it.state.as_ref()?.waiting.as_ref());
    let reason = waits.and_then(|waits| waits.reason.clone()).unwrap_or_default();
    let is_begun = !containers.is_empty() && !matches!(reason.as_str(), "ContainerCreating" | "PodInitializing");
    if is_begun || status.phase.is_some_and(|phase| phase != "Pending") {
        return None;
    }
    let name = pod.name_any();
    let what = match pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()) {
        None => "it is not scheduled yet".to_owned(),
        Some(node) if containers.is_empty() => format!("node {node} has not started it yet"),
        Some(node) => match holds("PodReadyToStartContainers") {
            Some(false) => format!("node {node} is attaching its volume and setting up its network"),
            Some(true) if reason == "PodInitializing" => format!("its init containers are running on node {node}"),
            Some(true) => format!("node {node} is pulling its image and creating its container"),
            None => format!("node {node} is attaching its volume, setting up its network, or pulling its image"),
        },
    };
    let since = pod.metadata.creation_timestamp.as_ref().map(|at| format!(" since {}", at.0)).unwrap_or_default();
    Some(format!("pod {name} has been starting{since}: {what}; see `kubectl describe pod {name}`"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn trouble(container: serde_json::Value) -> Trouble {
        let pod = json!({"metadata": {"name": "demo-a", "namespace": "stores"}, "spec": {"containers": []}});
        let mut status =
            json!({"name": "annulus", "ready": false, "restartCount": 7, "image": "annulus/node:x", "imageID": ""});
        status.as_object_mut().unwrap().extend(container.as_object().unwrap().clone());
        let (pod, status) = (serde_json::from_value(pod).unwrap(), serde_json::from_value(status).unwrap());
        of_container(&pod, &status).unwrap()
    }

    #[test]
    fn crash_message_has_the_exit_reason_but_no_restart_count() {
        let waiting = json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 5m0s"}});
        let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        let reported = trouble(json!({"state": waiting, "lastState": killed}));
        assert_eq!(reported.kind, TroubleKind::Crashing);
        assert!(reported.text.contains("raise spec.resources.limits.memory"), "{}", reported.text);
        let failed = json!({"terminated": {"exitCode": 2, "reason": "Error", "message": "no such volume\n"}});
        let reported = trouble(json!({"state": waiting, "lastState": failed}));
        assert_eq!(
            reported.text,
            "the container of pod demo-a keeps exiting with code 2: no such volume; correct spec.settings or spec.podTemplate; see \
             `kubectl logs demo-a --namespace stores --previous`"
        );
    }

    #[test]
    fn pull_policy_never_has_its_own_message() {
        let never = trouble(json!({"state": {"waiting": {"reason": "ErrImageNeverPull"}}}));
        assert!(never.text.contains("annulus/node:x") && !never.text.contains("imagePullSecrets"), "{}", never.text);
        let other = trouble(json!({"state": {"waiting": {"reason": "ErrImagePull", "message": "denied"}}}));
        assert!(other.text.contains("denied") && other.text.contains("imagePullSecrets"), "{}", other.text);
        let between = "Back-off pulling image \"x\": ErrImagePull: denied";
        let between = trouble(json!({"state": {"waiting": {"reason": "ImagePullBackOff", "message": between}}}));
        assert_eq!(between, other, "the message does not change with each attempt");
        assert_eq!((never.kind, other.kind), (TroubleKind::ImageUnavailable, TroubleKind::ImageUnavailable));
    }

    fn why(status: serde_json::Value, node: Option<&str>) -> Option<String> {
        let pod = json!({
            "metadata": {"name": "demo-a", "creationTimestamp": "2026-11-28T07:00:00Z"},
            "spec": {"containers": [], "nodeName": node}, "status": status,
        });
        starting(&serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn pending_pod_reports_its_start_time_and_stage() {
        let creating = |ready: &str| {
            json!({
                "phase": "Pending", "conditions": [{"type": "PodReadyToStartContainers", "status": ready}],
                "containerStatuses": [{
                    "name": "annulus", "ready": false, "restartCount": 0, "image": "", "imageID": "",
                    "state": {"waiting": {"reason": "ContainerCreating"}},
                }],
            })
        };
        let assert_message = |status, node, what: &str| {
            let message = why(status, node).unwrap_or_default();
            let head = "pod demo-a has been starting since 2026-11-28T07:00:00Z: ";
            assert!(message.starts_with(head) && message.contains(what), "{message}");
        };
        assert_message(json!({"phase": "Pending"}), None, "it is not scheduled yet");
        assert_message(json!({"phase": "Pending"}), Some("node-1"), "node node-1 has not started it");
        assert_message(
            creating("False"),
            Some("node-1"),
            "node node-1 is attaching its volume and setting up its network",
        );
        assert_message(creating("True"), Some("node-1"), "node node-1 is pulling its image");
        assert_eq!(why(json!({"phase": "Running"}), Some("node-1")), None);
    }
}
