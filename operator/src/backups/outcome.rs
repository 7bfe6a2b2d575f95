//! Converts a Job and its pods to the state that the planners use. Pure.

use annulus_crds::annotations;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt;
use serde::Deserialize;

use super::report::Cause;
use crate::text::{last_message, shortened};

const MAX_TEXT_BYTES: usize = 700;

/// An existing Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) name: String,
    /// Whether the operator would build another Job now.
    pub(super) is_outdated: bool,
    /// Unix time of its end, or else of its creation.
    pub(super) since_s: i64,
    pub(super) state: State,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    /// No container has started.
    Waiting(Cause),
    Running {
        is_ready: bool,
        /// The error of the previous attempt.
        last_error: Option<String>,
    },
    Succeeded(Summary),
    Failed(String),
    /// The Job is deleted, and its pods are terminating.
    Stopping,
}

/// The content of `--result-file`. It is empty if the pod no longer exists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Summary {
    pub(super) name: Option<String>,
    pub(super) time: Option<String>,
    pub(super) keys: Option<i64>,
    pub(super) bytes: Option<i64>,
    pub(super) stored_bytes: Option<i64>,
    pub(super) uploaded_bytes: Option<i64>,
    error: Option<String>,
}

/// A change of a Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Start,
    /// Delete the Job with this name.
    Stop(String),
}

impl Run {
    pub(super) fn of(job: &Job, pods: &[Pod], wanted: Option<&Job>) -> Self {
        let conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let end = conditions.filter(|it| it.status == "True").find(|it| matches!(&*it.type_, "Complete" | "Failed"));
        let mut pods: Vec<&Pod> = pods
            .iter()
            .filter(|pod| pod.owner_references().iter().any(|it| Some(&it.uid) == job.metadata.uid.as_ref()))
            .collect();
        pods.sort_by_key(|pod| std::cmp::Reverse(pod.creation_timestamp()));
        let mut exits = pods.iter().filter_map(|pod| last_exit(container(pod)?));
        let last_error = exits.clone().find(|exit| exit.exit_code != 0).map(error);
        let state = match end {
            _ if job.metadata.deletion_timestamp.is_some() => State::Stopping,
            Some(end) if end.type_ == "Complete" => {
                State::Succeeded(exits.find(|exit| exit.exit_code == 0).and_then(summary).unwrap_or_default())
            }
            Some(end) => State::Failed(last_error.or_else(|| end.message.clone()).unwrap_or_default()),
            None => active(&job.name_any(), pods.first().copied(), last_error),
        };
        let since = end.and_then(|end| end.last_transition_time.clone()).or_else(|| job.creation_timestamp());
        let digest = |job: &Job| job.annotations().get(annotations::TEMPLATE).cloned();
        Self {
            name: job.name_any(),
            is_outdated: wanted.is_some_and(|wanted| digest(wanted) != digest(job)),
            since_s: since.map_or(0, |time| time.0.as_second()),
            state,
        }
    }

    /// Returns the step that deletes the Job, unless that has been done.
    pub(super) fn stop(&self) -> Option<Step> {
        (self.state != State::Stopping).then(|| Step::Stop(self.name.clone()))
    }

    /// Describes a Job that has not ended.
    pub(super) fn activity(&self) -> Cause {
        let name = &self.name;
        match &self.state {
            State::Waiting(cause) => cause.clone(),
            State::Running { last_error: Some(error), .. } => {
                Cause::new("Retrying", format!("Job {name} retries after an error: {error}"))
            }
            State::Stopping => Cause::new("PodStarting", format!("the pod of the previous Job {name} is stopping")),
            _ => Cause::new("Running", format!("see `kubectl logs job/{name}`")),
        }
    }
}

/// The cause while the operator creates a Job.
pub(super) fn starting() -> Cause {
    Cause::new("PodStarting", "the operator is creating the Job")
}

fn active(job: &str, pod: Option<&Pod>, last_error: Option<String>) -> State {
    let waiting = |reason, message: String| State::Waiting(Cause::new(reason, shortened(&message, MAX_TEXT_BYTES)));
    let Some(pod) = pod else {
        return waiting("PodStarting", format!("the Job has no pod yet; see `kubectl describe job {job}`"));
    };
    let name = pod.name_any();
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if let Some(condition) = conditions.find(|it| it.type_ == "PodScheduled" && it.status == "False") {
        let message = condition.message.as_deref().unwrap_or_default();
        return waiting("Unschedulable", format!("pod {name} can't be scheduled: {message}"));
    }
    let state = container(pod).and_then(|container| container.state.as_ref());
    let wait = state.and_then(|state| state.waiting.as_ref());
    let (reason, message) = wait.map(|it| (it.reason.as_deref(), it.message.as_deref())).unwrap_or_default();
    let (reason, message) = (reason.unwrap_or_default(), message.unwrap_or_default());
    if reason.contains("Image") || reason == "RegistryUnavailable" {
        waiting("ImageUnavailable", format!("pod {name} can't pull the store's image: {message}"))
    } else if reason.ends_with("Error") {
        waiting("CannotStart", format!("pod {name} can't start: {message}"))
    } else if state.is_none() || (wait.is_some() && reason != "CrashLoopBackOff") {
        waiting("PodStarting", format!("the pod is starting; see `kubectl describe pod {name}`"))
    } else {
        State::Running { is_ready: is_ready(pod), last_error }
    }
}

/// The container keeps its last readiness when its node is lost, but the condition of the pod does not.
fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "Ready" && it.status == "True")
}

fn container(pod: &Pod) -> Option<&ContainerStatus> {
    pod.status.as_ref()?.container_statuses.as_ref()?.iter().find(|it| it.name == super::job::CONTAINER)
}

fn last_exit(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    [&container.state, &container.last_state].into_iter().find_map(|state| state.as_ref()?.terminated.as_ref())
}

fn summary(exit: &ContainerStateTerminated) -> Option<Summary> {
    serde_json::from_str(exit.message.as_deref()?).ok()
}

fn error(exit: &ContainerStateTerminated) -> String {
    let log = exit.message.as_deref().unwrap_or_default();
    let text = match summary(exit).and_then(|summary| summary.error) {
        Some(error) => error,
        None if exit.reason.as_deref() == Some("OOMKilled") => {
            "the pod needs more memory: raise resources.limits.memory of the destination or source".to_owned()
        }
        None if log.contains("unrecognized subcommand") => {
            "the store's image can't make backups: set its spec.image to a newer release".to_owned()
        }
        None => format!("the pod exited with code {}: {}", exit.exit_code, last_message(log)),
    };
    shortened(&text, MAX_TEXT_BYTES)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn state(end: Option<&str>, container: &Value) -> State {
        let conditions = Vec::from_iter(end.map(|kind| json!({"type": kind, "status": "True"})));
        let job = json!({"metadata": {"name": "j", "uid": "1"}, "status": {"conditions": conditions}});
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "1"});
        let status = json!({"containerStatuses": [{"name": "backup", "state": container}]});
        let pod = json!({"metadata": {"name": "p", "ownerReferences": [owner]}, "status": status});
        Run::of(&serde_json::from_value(job).unwrap(), &[serde_json::from_value(pod).unwrap()], None).state
    }

    #[test]
    fn a_failure_has_the_error_of_the_result_file_or_of_the_log() {
        for (message, expected) in [
            (r#"{"error": "access denied", "temporary": false}"#, "access denied"),
            ("error: unrecognized subcommand 'backup'\n\nUsage: annulus", "a newer release"),
            ("starting\nno space", "code 1: no space"),
        ] {
            let state = state(Some("Failed"), &json!({"terminated": {"exitCode": 1, "message": message}}));
            assert!(matches!(&state, State::Failed(error) if error.ends_with(expected)), "{state:?}");
        }
    }

    #[test]
    fn a_container_that_does_not_start_has_a_reason() {
        for (reason, expected) in [
            ("ErrImageNeverPull", "ImageUnavailable"),
            ("CreateContainerConfigError", "CannotStart"),
            ("ContainerCreating", "PodStarting"),
        ] {
            let state = state(None, &json!({"waiting": {"reason": reason}}));
            assert!(matches!(&state, State::Waiting(cause) if cause.reason == expected), "{state:?}");
        }
    }
}
