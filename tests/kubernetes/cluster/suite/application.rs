//! A test application whose pods increment a shared counter under a lock, through their sidecars.

use std::time::Duration;

use annulus_harness::{Count, print_note};
use http::Method;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::cluster::{Cluster, WAIT_LIMIT, list, merge, number, text};
use crate::scenario::Scenario;
use crate::wait::{ensure, try_until, until};

/// Name of both the counter key and its lock.
pub(crate) const COUNT: &str = "counter";
/// Lease duration of the lock.
pub(crate) const TTL: Duration = Duration::from_secs(8);
const IMAGE: &str = "annulus/load:dev";
/// Timeout of a request to one member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the log of one container.
const LOG_TIMEOUT: Duration = Duration::from_secs(3);
/// The application's container.
pub(crate) const CONTAINER: &str = "app";
/// Name of the injected container.
pub(crate) const SIDECAR: &str = "annulus-sidecar";
/// Page size for reading the ledger.
const PAGE: usize = 1000;

/// The application's Deployment.
pub(crate) struct Application<'a> {
    pub(crate) store: &'a Cluster<'a>,
    pub(crate) name: String,
}

/// A pod of the application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) node: String,
    /// Whether all its containers are ready.
    pub(crate) is_ready: bool,
    pub(crate) has_sidecar: bool,
    /// Restarts of the application container.
    pub(crate) restarts: i64,
    pub(crate) sidecar_restarts: i64,
    /// Whether the current or previous container exited because of a consistency violation.
    pub(crate) has_failed: bool,
}

/// Returns the application's pod template.
pub(crate) fn template(name: &str, args: &[&str], annotations: &Value) -> Value {
    let arguments: Vec<&str> = ["--count", COUNT].into_iter().chain(args.iter().copied()).collect();
    json!({
        "metadata": {"labels": {"app": name}, "annotations": annotations},
        "spec": {
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 10,
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [{
                "name": CONTAINER, "image": IMAGE, "imagePullPolicy": "Never", "command": ["/annulus-load"], "args": arguments,
                "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    })
}

/// Returns the annotation that requests a sidecar.
pub(crate) fn inject(cluster: &str) -> Value {
    json!({"annulus.dev/inject": cluster})
}

impl<'a> Application<'a> {
    /// Creates the Deployment and waits until the counter increases.
    pub(crate) async fn deploy(store: &'a Cluster<'a>, name: &str, replicas: u32) -> Self {
        let ttl = TTL.as_millis().to_string();
        let mut template = template(name, &["--ttl-ms", &ttl], &inject(&store.name));
        // Spread the pods so that one survives the loss of any node, and keep Kubernetes from evicting them during a
        // test.
        let tolerations = json!([
            {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 600},
            {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 600},
        ]);
        let spread = json!([{
            "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {"app": name}},
        }]);
        merge(&mut template, &json!({"spec": {"tolerations": tolerations, "topologySpreadConstraints": spread}}));
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template},
        });
        store.scenario.create(&deployment).await;
        let application = Self { store, name: name.to_owned() };
        application.until_ready(replicas as usize).await;
        application.until_progress(5, WAIT_LIMIT).await;
        application
    }

    fn scenario(&self) -> &'a Scenario {
        self.store.scenario
    }

    /// Returns the pods that are not being deleted.
    pub(crate) async fn replicas(&self) -> Result<Vec<Replica>, String> {
        let found = self.scenario().get(&format!("pods?labelSelector=app%3D{}", self.name)).await?;
        let stays = |pod: &&Value| pod["metadata"]["deletionTimestamp"].is_null();
        Ok(list(&found, "/items").iter().filter(stays).map(replica).collect())
    }

    /// Waits until exactly `count` pods exist, all ready and with a sidecar.
    pub(crate) async fn until_ready(&self, count: usize) -> Vec<Replica> {
        until("every replica runs with its sidecar", WAIT_LIMIT, async || {
            let replicas = self.replicas().await?;
            let ready = replicas.iter().filter(|replica| replica.is_ready && replica.has_sidecar).count();
            ensure(replicas.len() == count && ready == count, || format!("{replicas:#?}"))?;
            Ok(replicas)
        })
        .await
    }

    /// The pod that holds the lock now, and its token.
    pub(crate) async fn holder(&self) -> Result<(String, u64), String> {
        let response = self.request(&format!("/v1/locks/{COUNT}")).await?;
        let lock: Value = serde_json::from_str(&response).map_err(|error| format!("{error}: {response}"))?;
        let holder = list(&lock, "/holders").first().ok_or_else(|| format!("the lock is free: {lock}"))?;
        Ok((text(holder, "/owner").to_owned(), number(holder, "/token").unsigned_abs()))
    }

    /// Like [`Self::holder`], with retries.
    pub(crate) async fn holder_now(&self) -> (String, u64) {
        until("the lock is read", WAIT_LIMIT, async || self.holder().await).await
    }

    /// The replica that holds the lock.
    pub(crate) async fn leader(&self) -> Replica {
        until("one of its pods holds the lock", WAIT_LIMIT, async || {
            let (owner, _) = self.holder().await?;
            let replicas = self.replicas().await?;
            let leader = replicas.iter().find(|replica| replica.name == owner).cloned();
            leader.ok_or_else(|| format!("{owner} holds it, of {replicas:#?}"))
        })
        .await
    }

    /// Waits until the lock has a holder with a token newer than `token`.
    pub(crate) async fn until_new_holder(&self, token: u64, time_limit: Duration) -> (String, u64) {
        let found = try_until("the lock has a new holder", time_limit, async || {
            let (owner, now) = self.holder().await?;
            ensure(now > token, || format!("{owner} holds it with token {now}"))?;
            Ok((owner, now))
        });
        match found.await {
            Ok(holder) => holder,
            Err(error) => panic!("{error}\n{}", self.describe().await),
        }
    }

    /// Returns the state of each pod, and the last lines of its containers.
    async fn describe(&self) -> String {
        let (scenario, mut lines) = (self.scenario(), Vec::new());
        for replica in self.replicas().await.unwrap_or_default() {
            lines.push(format!("{replica:?}"));
            for container in [CONTAINER, SIDECAR] {
                let args = ["logs", &replica.name, "-c", container, "--tail=6", "--namespace", &scenario.namespace];
                lines.push(match timeout(LOG_TIMEOUT, scenario.kubernetes.try_kubectl(&args, "")).await {
                    Ok(log) => log.unwrap_or_else(|failed| failed.to_string()),
                    Err(_) => format!("the node does not return the log of {container}"),
                });
            }
        }
        lines.join("\n")
    }

    /// Sends a GET to the ready members until one succeeds.
    async fn request(&self, path: &str) -> Result<String, String> {
        let mut last = "no member is ready".to_owned();
        for pod in self.store.pods().await?.into_iter().filter(|pod| pod.is_ready) {
            // Kubernetes still reports a pod as ready shortly after its node is lost.
            match timeout(REQUEST_TIMEOUT, self.store.request(Method::GET, &pod.name, path, "")).await {
                Ok(Ok(response)) if response.status == 200 => return Ok(response.text()),
                Ok(Ok(response)) => last = format!("{}: {}", response.status, response.text()),
                Ok(Err(error)) => last = error,
                Err(_) => last = format!("{} does not respond", pod.name),
            }
        }
        Err(last)
    }

    /// Reads the counter.
    pub(crate) async fn count(&self) -> Result<Count, String> {
        let text = self.request(&format!("/v1/kv/{COUNT}")).await?;
        serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
    }

    /// Waits until the counter has increased by `count`.
    pub(crate) async fn until_progress(&self, count: u64, time_limit: Duration) -> Count {
        let before = until("the count is read", time_limit, async || match self.count().await {
            Err(error) if error.starts_with("404") => Ok(Count::default()),
            read => read,
        })
        .await;
        until("the counter increases", time_limit, async || {
            let now = self.count().await?;
            ensure(now.n >= before.n + count, || format!("{now:?}, from {before:?}"))?;
            Ok(now)
        })
        .await
    }

    /// Checks that each number was counted once, that tokens never decreased, and that no pod reported a violation.
    pub(crate) async fn verify(&self) {
        let replicas = until("replicas are listed", WAIT_LIMIT, async || self.replicas().await).await;
        assert!(replicas.iter().all(|replica| !replica.has_failed), "a pod reported a violation: {replicas:#?}");
        let ledger = until("the ledger is read", WAIT_LIMIT, async || self.ledger().await).await;
        let count = until("the count is read", WAIT_LIMIT, async || self.count().await).await;
        let (mut last, mut missing) = (Count::default(), 0);
        for entry in &ledger {
            assert!(entry.n > last.n && entry.token >= last.token, "{entry:?} after {last:?}");
            missing += entry.n - last.n - 1;
            last = *entry;
        }
        assert!(last.n <= count.n, "the ledger has {last:?}, but the counter is only at {count:?}");
        print_note(format!(
            "{}: counted to {} with {} tokens; killed holders left {missing} gaps in the ledger",
            self.scenario().namespace,
            count.n,
            ledger.iter().map(|entry| entry.token).collect::<std::collections::BTreeSet<_>>().len()
        ));
    }

    async fn ledger(&self) -> Result<Vec<Count>, String> {
        let (mut entries, mut cursor) = (Vec::new(), String::new());
        loop {
            let path = format!("/v1/kv?prefix={COUNT}%2Fledger%2F&limit={PAGE}&values=true{cursor}");
            let response = self.request(&path).await?;
            let page: Value = serde_json::from_str(&response).map_err(|error| format!("{error}: {response}"))?;
            for item in list(&page, "/items") {
                let n = text(item, "/key").rsplit('/').next().and_then(|n| n.parse().ok());
                let token = text(item, "/value").parse().ok();
                let entry = n.zip(token).map(|(n, token)| Count { n, token });
                entries.push(entry.ok_or_else(|| format!("invalid ledger entry {item}"))?);
            }
            match text(&page, "/cursor") {
                "" => return Ok(entries),
                next => cursor = format!("&cursor={next}"),
            }
        }
    }
}

fn replica(pod: &Value) -> Replica {
    let sidecars = list(pod, "/status/initContainerStatuses");
    let sidecar = sidecars.iter().find(|it| text(it, "/name") == SIDECAR);
    let application = list(pod, "/status/containerStatuses").iter().find(|it| text(it, "/name") == CONTAINER);
    // The exit code is 1 after a violation, and 137 after SIGKILL.
    let ended = |at: &str| application.is_some_and(|it| number(it, at) == 1);
    Replica {
        name: text(pod, "/metadata/name").to_owned(),
        uid: text(pod, "/metadata/uid").to_owned(),
        node: text(pod, "/spec/nodeName").to_owned(),
        is_ready: list(pod, "/status/conditions")
            .iter()
            .any(|it| text(it, "/type") == "Ready" && text(it, "/status") == "True"),
        has_sidecar: list(pod, "/spec/initContainers").iter().any(|it| text(it, "/name") == SIDECAR),
        restarts: application.map(|it| number(it, "/restartCount")).unwrap_or_default(),
        sidecar_restarts: sidecar.map(|it| number(it, "/restartCount")).unwrap_or_default(),
        has_failed: ended("/state/terminated/exitCode") || ended("/lastState/terminated/exitCode"),
    }
}
