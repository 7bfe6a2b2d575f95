//! Runs and controls the `annulus-load` pod.

use std::time::Duration;

use annulus_harness::{Phase, Progress, Verdict, print_note};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::{CLIENT_PORT, Cluster, merge};
use crate::kubernetes::PodPort;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// The pod's name, its image and its port.
const POD: &str = "load";
const IMAGE: &str = "annulus/load:dev";
const PORT: u16 = 7080;
/// Time limit for starting the pod and writing its data set, and for the final check.
const WAIT_LIMIT: Duration = Duration::from_secs(180);
/// Time limit for making progress, even under faults.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum unavailability of a key during planned operations. The target on an idle machine is 300 ms. This bound
/// allows for many nodes that share a few CPUs.
const BOUND: Duration = Duration::from_secs(5);

/// A running load pod.
pub(crate) struct Load<'a> {
    scenario: &'a Scenario,
}

impl<'a> Load<'a> {
    /// Writes `keys` keys, and then starts continuous puts and gets.
    pub(crate) async fn begin(cluster: &Cluster<'a>, keys: usize) -> Self {
        Self::start(cluster.scenario, &Self::pod(cluster, "", keys)).await
    }

    /// The same with TLS, as the ServiceAccount `default`. The kubelet keeps the CA bundle and the token current.
    pub(crate) async fn begin_with_tls(cluster: &Cluster<'a>, keys: usize) -> Self {
        let mut pod = Self::pod(cluster, "https://", keys);
        pod["spec"]["volumes"] = json!([{"name": "store", "projected": {"sources": [
            {"configMap": {"name": format!("{}-ca", cluster.name)}},
            {"serviceAccountToken": {"audience": cluster.audience(), "expirationSeconds": 3600, "path": "token"}},
        ]}}]);
        let container = &mut pod["spec"]["containers"][0];
        container["volumeMounts"] = json!([{"name": "store", "mountPath": "/store"}]);
        container["command"] = json!(["/annulus-load", "--ca", "/store/ca.crt", "--token-file", "/store/token"]);
        Self::start(cluster.scenario, &pod).await
    }

    fn pod(cluster: &Cluster<'_>, scheme: &str, keys: usize) -> Value {
        let scenario = cluster.scenario;
        let endpoint = format!("{scheme}{}.{}.svc:{CLIENT_PORT}", cluster.name, scenario.namespace);
        let mut pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": POD},
            "spec": {
                "restartPolicy": "Never",
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "terminationGracePeriodSeconds": 5,
                "securityContext": {
                    "runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"},
                },
                "containers": [{
                    "name": POD,
                    "image": IMAGE,
                    "imagePullPolicy": "Never",
                    "command": ["/annulus-load"],
                    "args": ["--endpoints", endpoint, "--client-only", "--fill", keys.to_string()],
                    "resources": {"requests": {"cpu": "20m", "memory": "64Mi"}},
                    "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                }],
            },
        });
        merge(&mut pod, &json!({"spec": scenario.kubernetes.on_safe_node()}));
        pod
    }

    async fn start(scenario: &'a Scenario, pod: &Value) -> Self {
        scenario.create(pod).await;
        let load = Self { scenario };
        until("the data set is written and the load starts", WAIT_LIMIT, async || {
            let progress = load.progress().await?;
            ensure(progress.phase == Phase::Loading, || format!("{progress:?}"))
        })
        .await;
        load.until_progress(100).await;
        load.reset().await;
        load
    }

    async fn request<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        let at = PodPort { namespace: &self.scenario.namespace, pod: POD, port: PORT };
        let response = self.scenario.kubernetes.request(Method::POST, at, path, &[], "").await?;
        if response.status != 200 {
            return Err(format!("{path}: {}: {}", response.status, response.text()));
        }
        serde_json::from_slice(&response.body).map_err(|error| format!("{path}: {error}: {}", response.text()))
    }

    /// Returns the current statistics.
    pub(crate) async fn progress(&self) -> Result<Progress, String> {
        self.request("/progress").await
    }

    /// Waits until `count` more puts and `count` more reads have succeeded.
    pub(crate) async fn until_progress(&self, count: u64) {
        let before = until("the load pod responds", PROGRESS_TIMEOUT, async || self.progress().await).await;
        until("more puts and reads succeed", PROGRESS_TIMEOUT, async || {
            let now = self.progress().await?;
            let is_more = now.acknowledged >= before.acknowledged + count && now.reads >= before.reads + count;
            ensure(is_more, || format!("{now:?}, from {before:?}"))
        })
        .await;
    }

    async fn reset(&self) -> Progress {
        until("the load pod responds", PROGRESS_TIMEOUT, async || self.request::<Progress>("/reset").await).await
    }

    /// Ends a phase of planned operations. Checks that no retry failed and that no key was unavailable for long.
    pub(crate) async fn assert_undisturbed(&self, what: &str) {
        let progress = self.phase(what).await;
        assert_eq!(progress.failed_again, 0, "{what}: {:#?}", progress.errors);
        let gap = Duration::from_millis(progress.longest_gap_ms);
        assert!(gap <= BOUND, "{what}: a key was unavailable for {gap:?}: {:#?}", progress.errors);
    }

    /// Ends a phase in which no request may have failed, not even at its first attempt.
    pub(crate) async fn assert_no_failures(&self, what: &str) {
        let progress = self.phase(what).await;
        assert_eq!(progress.failed, 0, "{what}: {:#?}", progress.errors);
        assert!(Duration::from_millis(progress.longest_gap_ms) <= BOUND, "{what}: {progress:#?}");
    }

    /// Ends a phase: waits for progress, then prints and resets the statistics.
    pub(crate) async fn phase(&self, what: &str) -> Progress {
        self.until_progress(50).await;
        let progress = self.reset().await;
        print_note(format!(
            "{}: {what}: {} calls, {} failed, {} failed again on retry; a key was unavailable for at most {} ms",
            self.scenario.namespace,
            progress.watched_calls,
            progress.failed,
            progress.failed_again,
            progress.longest_gap_ms
        ));
        progress
    }

    /// Stops the load, and checks that no key was lost and that the history is linearizable.
    pub(crate) async fn end(self) {
        let verdict: Verdict = until("the history is checked", WAIT_LIMIT, async || self.request("/stop").await).await;
        print_note(format!(
            "{}: {} puts acknowledged, {} with unknown outcome, {} keys filled in",
            self.scenario.namespace, verdict.acknowledged, verdict.unknown, verdict.filled
        ));
        assert!(verdict.is_clean(), "{verdict:#?}");
    }
}
