//! Converts a Job and its pods to the state that the planners use. Pure.

use annulus_crds::annotations;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt;
use serde::Deserialize;

use super::report::Cause;
use crate::text::{last_message, shortened};

const MAX_TEXT_BYTES: usize = 700;
/// A younger Job is not replaced for its pod, because the next pod may have the same problem.
const MIN_AGE_S: i64 = 30;

/// An existing Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(super) name: String,
    /// Whether the Job must be replaced: the operator would build another one now, or its pod does not continue.
    pub(crate) is_outdated: bool,
    /// Unix time of its end, or else of its creation.
    pub(crate) since_s: i64,
    pub(crate) state: State,
    /// IP address of the newest pod.
    pub(super) ip: Option<String>,
    stranded: Vec<Stranded>,
}

/// A pod on a node that is down. Kubernetes keeps it until the node returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stranded {
    pub(super) pod: String,
    pub(super) uid: Option<String>,
    node: String,
    /// Whether it was already deleted without a grace period.
    is_let_go: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum State {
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
pub(crate) struct Summary {
    pub(super) name: Option<String>,
    pub(crate) time: Option<String>,
    pub(crate) keys: Option<i64>,
    pub(super) bytes: Option<i64>,
    pub(super) stored_bytes: Option<i64>,
    pub(super) uploaded_bytes: Option<i64>,
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
    error: Option<String>,
}

/// A change of a Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Start,
    /// Delete the Job with this name, and remove these pods without waiting for their nodes.
    Stop(String, Vec<Stranded>),
}

impl Run {
    pub(super) fn of(
        job: &Job,
        pods: &[Pod],
        wanted: Option<&Job>,
        is_down: impl Fn(&str) -> bool,
        now_s: i64,
    ) -> Self {
        let conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let end = conditions.filter(|it| it.status == "True").find(|it| matches!(&*it.type_, "Complete" | "Failed"));
        let mut pods: Vec<&Pod> = pods
            .iter()
            .filter(|pod| pod.owner_references().iter().any(|it| Some(&it.uid) == job.metadata.uid.as_ref()))
            .collect();
        pods.sort_by_key(|pod| std::cmp::Reverse(pod.creation_timestamp()));
        let mut exits = pods.iter().filter_map(|pod| last_exit(container(pod)?));
        let last_error = exits.clone().find(|exit| exit.exit_code != 0).map(error);
        let stranded: Vec<Stranded> = pods.iter().filter_map(|pod| Stranded::of(pod, &is_down)).collect();
        let mut is_interrupted = false;
        // The Job does not end while the proxy of a service mesh runs in its pod, so the container decides.
        let state = match (end, exits.find(|exit| exit.exit_code == 0)) {
            _ if job.metadata.deletion_timestamp.is_some() => State::Stopping,
            (_, Some(exit)) => State::Succeeded(summary(exit).unwrap_or_default()),
            (Some(end), _) if end.type_ == "Complete" => State::Succeeded(Summary::default()),
            (Some(end), _) => State::Failed(last_error.or_else(|| end.message.clone()).unwrap_or_default()),
            (None, _) => match (interruption(job, &pods, &stranded), pods.first().and_then(|pod| held_exit(pod))) {
                (_, Some(exit)) => State::Failed(error(exit)),
                (Some(cause), _) => {
                    is_interrupted = true;
                    State::Waiting(cause)
                }
                (None, None) => active(&job.name_any(), pods.first().copied(), last_error),
            },
        };
        let exited = || pods.iter().find_map(|pod| last_exit(container(pod)?)?.finished_at.clone());
        let exited = matches!(state, State::Succeeded(_) | State::Failed(_)).then(exited).flatten();
        let since =
            end.and_then(|end| end.last_transition_time.clone()).or(exited).or_else(|| job.creation_timestamp());
        let since_s = since.map_or(0, |time| time.0.as_second());
        let digest = |job: &Job| job.annotations().get(annotations::TEMPLATE).cloned();
        Self {
            name: job.name_any(),
            is_outdated: wanted.is_some_and(|wanted| digest(wanted) != digest(job))
                || state == State::Stopping
                || (is_interrupted && now_s - since_s >= MIN_AGE_S),
            since_s,
            state,
            ip: pods.first().and_then(|pod| pod.status.as_ref()?.pod_ip.clone()),
            stranded,
        }
    }

    /// Returns the step that deletes the Job, unless that has been done.
    pub(crate) fn stop(&self) -> Option<Step> {
        let pods = Vec::from_iter(self.stranded.iter().filter(|pod| !pod.is_let_go).cloned());
        (self.state != State::Stopping || !pods.is_empty()).then(|| Step::Stop(self.name.clone(), pods))
    }

    /// Describes a Job that has not ended.
    pub(crate) fn activity(&self) -> Cause {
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

impl Stranded {
    fn of(pod: &Pod, is_down: impl Fn(&str) -> bool) -> Option<Self> {
        let node = pod.spec.as_ref()?.node_name.clone().filter(|node| !has_ended(pod) && is_down(node))?;
        let is_let_go = pod.metadata.deletion_grace_period_seconds == Some(0);
        Some(Self { pod: pod.name_any(), uid: pod.uid(), node, is_let_go })
    }
}

/// Returns the reason why Kubernetes would not give the Job a working pod soon.
fn interruption(job: &Job, pods: &[&Pod], stranded: &[Stranded]) -> Option<Cause> {
    if let Some(Stranded { pod, node, .. }) = stranded.first() {
        return Some(Cause::new(
            "NodeDown",
            format!("pod {pod} is on node {node}, which is down; the operator replaces it"),
        ));
    }
    // Each lost pod doubles the pause before the next one. A new Job starts without that history.
    let is_endless = job.spec.as_ref()?.active_deadline_seconds.is_none();
    let is_paused = job.status.as_ref()?.failed > Some(0) && pods.iter().all(|pod| has_ended(pod));
    (is_endless && is_paused)
        .then(|| Cause::new("PodStarting", "the pod was evicted or deleted; the operator replaces it"))
}

/// Returns the final exit of a container whose pod other containers keep running.
fn held_exit(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let spec = pod.spec.as_ref()?;
    let is_final = spec.restart_policy.as_deref() == Some("Never") && pod.metadata.deletion_timestamp.is_none();
    container(pod)?
        .state
        .as_ref()?
        .terminated
        .as_ref()
        .filter(|_| is_final && spec.containers.len() > 1 && !has_ended(pod))
}

fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

/// The cause while the operator creates a Job.
pub(crate) fn starting() -> Cause {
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
        None if log.contains("unrecognized subcommand 'standby'") => {
            "the store's image has no standbys: set its spec.image to a newer release".to_owned()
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
        run(job, pod).state
    }

    fn run(job: Value, pod: Value) -> Run {
        let (job, pod) = (serde_json::from_value(job).unwrap(), serde_json::from_value(pod).unwrap());
        Run::of(&job, &[pod], None, |node| node == "dead", MIN_AGE_S)
    }

    fn pod(spec: &Value, phase: &str, container: &Value) -> Value {
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "1"});
        let status = json!({"phase": phase, "containerStatuses": [{"name": "backup", "state": container}]});
        json!({"metadata": {"name": "p", "ownerReferences": [owner]}, "spec": spec, "status": status})
    }

    fn job(spec: &Value, failed: u32) -> Value {
        json!({"metadata": {"name": "j", "uid": "1"}, "spec": spec, "status": {"failed": failed}})
    }

    #[test]
    fn the_proxy_of_a_mesh_does_not_hide_the_result() {
        let spec = json!({"restartPolicy": "Never", "containers": [{"name": "backup"}, {"name": "proxy"}]});
        let state = |code: i32| {
            let exit = json!({"terminated": {"exitCode": code, "message": r#"{"error": "denied"}"#}});
            run(job(&json!({"template": {}}), 0), pod(&spec, "Running", &exit)).state
        };
        assert!(matches!(state(0), State::Succeeded(_)));
        assert_eq!(state(1), State::Failed("denied".to_owned()));
    }

    #[test]
    fn only_a_job_without_an_end_is_replaced_after_an_eviction() {
        let (endless, limited) = (json!({"template": {}}), json!({"template": {}, "activeDeadlineSeconds": 9}));
        for (spec, phase, expected) in
            [(&endless, "Failed", true), (&endless, "Running", false), (&limited, "Failed", false)]
        {
            let pod = pod(&json!({"containers": []}), phase, &json!({}));
            assert_eq!(run(job(spec, 5), pod).is_outdated, expected, "{spec} {phase}");
        }
    }

    #[test]
    fn a_stopping_job_does_not_wait_for_a_dead_node() {
        let mut job = job(&json!({"template": {}}), 0);
        job["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        for (node, expected) in [("dead", true), ("alive", false)] {
            let pod = pod(&json!({"containers": [], "nodeName": node}), "Running", &json!({"running": {}}));
            assert_eq!(run(job.clone(), pod).stop().is_some(), expected, "{node}");
        }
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
