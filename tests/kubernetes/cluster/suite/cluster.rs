//! Helpers to create, change and inspect a StorageCluster as a user would.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_harness::HttpResponse;
use http::Method;
use serde_json::{Value, json};

use crate::command::CommandError;
use crate::kubernetes::PodPort;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// The image of members, and the same under another tag.
pub(crate) const IMAGE: &str = "annulus/node:dev";
pub(crate) const OTHER_IMAGE: &str = "annulus/node:dev2";
/// The ports of a member.
pub(crate) const CLIENT_PORT: u16 = 7070;
pub(crate) const ADMIN_PORT: u16 = 7071;
/// Time limit for pods to start and for objects to be deleted.
pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// A handle to a StorageCluster, which may not exist yet.
pub(crate) struct Cluster<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) name: String,
}

/// A member's pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) restarts: u64,
    pub(crate) node: String,
    pub(crate) image: String,
    pub(crate) is_ready: bool,
}

/// Returns the manifest of a StorageCluster with minimal resources. It is open, so that tests need no credentials.
pub(crate) fn small(name: &str, members: u32) -> Value {
    json!({
        "apiVersion": "annulus.dev/v1alpha1",
        "kind": "StorageCluster",
        "metadata": {"name": name},
        "spec": {
            "replicas": members,
            "replicationFactor": members.min(3),
            "partitions": 16,
            "image": IMAGE,
            "imagePullPolicy": "Never",
            "storage": {"size": "128Mi"},
            "resources": {"requests": {"cpu": "20m", "memory": "48Mi"}, "limits": {"memory": "256Mi"}},
            "security": {"clients": "Open"},
            "settings": {"cacheBytes": "4MiB"},
            "volumeRetention": {"whenDeleted": "Delete"},
        },
    })
}

/// Applies `part` to `whole` as a JSON merge patch. Null removes a field.
pub(crate) fn merge(whole: &mut Value, part: &Value) {
    let (Value::Object(fields), Value::Object(changes)) = (&mut *whole, part) else {
        *whole = part.clone();
        return;
    };
    for (name, change) in changes {
        if change.is_null() {
            fields.remove(name);
        } else {
            merge(fields.entry(name.clone()).or_insert(Value::Null), change);
        }
    }
}

/// Returns the string at a JSON pointer, or an empty string.
pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the integer at a JSON pointer, or 0.
pub(crate) fn number(value: &Value, pointer: &str) -> i64 {
    value.pointer(pointer).and_then(Value::as_i64).unwrap_or_default()
}

/// Returns the array at a JSON pointer, or an empty slice.
pub(crate) fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// A condition of a resource: its status, its reason and its message.
pub(crate) fn condition<'a>(resource: &'a Value, kind: &str) -> (&'a str, &'a str, &'a str) {
    let found = list(resource, "/status/conditions").iter().find(|it| text(it, "/type") == kind);
    found.map_or(("", "", ""), |it| (text(it, "/status"), text(it, "/reason"), text(it, "/message")))
}

/// Summarises the status for failure messages.
fn summary(resource: &Value) -> String {
    let conditions = ["Available", "Progressing", "Degraded", "SecurityReady"]
        .map(|kind| format!("{kind} {:?}", condition(resource, kind)));
    format!(
        "phase {:?}, ring {:?}, {} of {} ready, plan {}, generation {} of {}; {}",
        text(resource, "/status/phase"),
        text(resource, "/status/ring"),
        number(resource, "/status/readyReplicas"),
        number(resource, "/spec/replicas"),
        resource["status"]["plan"],
        number(resource, "/status/observedGeneration"),
        number(resource, "/metadata/generation"),
        conditions.join(", ")
    )
}

impl Cluster<'_> {
    /// Creates a [`small`] cluster with these changes to its spec.
    pub(crate) async fn create(&self, members: u32, changes: &Value) {
        let mut resource = small(&self.name, members);
        merge(&mut resource, &json!({"spec": changes}));
        self.scenario.create(&resource).await;
    }

    fn path(&self) -> String {
        let group = "/apis/annulus.dev/v1alpha1";
        format!("{group}/namespaces/{}/storageclusters/{}", self.scenario.namespace, self.name)
    }

    /// Reads the resource.
    pub(crate) async fn resource(&self) -> Result<Value, String> {
        self.scenario.kubernetes.get(&self.path()).await
    }

    /// Patches the spec. Returns an error if the API server rejects the patch.
    pub(crate) async fn try_change(&self, spec: &Value) -> Result<String, CommandError> {
        let patch = json!({"spec": spec}).to_string();
        let args = ["patch", "storagecluster", &self.name, "--namespace", &self.scenario.namespace];
        let args: Vec<&str> = args.into_iter().chain(["--type", "merge", "--patch", &patch]).collect();
        self.scenario.kubernetes.try_kubectl(&args, "").await
    }

    /// Patches the spec. Panics on failure.
    pub(crate) async fn change(&self, spec: &Value) {
        self.try_change(spec).await.unwrap_or_else(|failed| panic!("{failed}"));
    }

    /// Runs `kubectl scale`.
    pub(crate) async fn scale(&self, members: u32) {
        let (name, count) = (format!("storagecluster/{}", self.name), format!("--replicas={members}"));
        self.scenario.kubernetes.kubectl(&["scale", &name, &count, "--namespace", &self.scenario.namespace], "").await;
    }

    /// Deletes the resource and waits until it is gone.
    pub(crate) async fn delete(&self) {
        let args = ["delete", "storagecluster", &self.name, "--namespace", &self.scenario.namespace, "--wait=false"];
        self.scenario.kubernetes.kubectl(&args, "").await;
        until("the cluster is deleted", WAIT_LIMIT, async || self.scenario.kubernetes.is_gone(&self.path()).await)
            .await;
    }

    /// Waits until the resource satisfies the predicate.
    pub(crate) async fn until(&self, what: &str, time_limit: Duration, predicate: impl Fn(&Value) -> bool) -> Value {
        until(&format!("{}: {what}", self.name), time_limit, async || {
            let resource = self.resource().await?;
            ensure(predicate(&resource), || summary(&resource))?;
            Ok(resource)
        })
        .await
    }

    /// Waits until the latest spec is fully applied and the cluster has exactly `members` members, all ready.
    pub(crate) async fn until_settled(&self, members: usize, time_limit: Duration) -> Value {
        self.until(&format!("it settles with {members} members"), time_limit, |resource| {
            let count = i64::try_from(members).unwrap_or(i64::MAX);
            number(resource, "/status/observedGeneration") == number(resource, "/metadata/generation")
                && text(resource, "/status/phase") == "Running"
                && text(resource, "/status/ring") == "Balanced"
                && resource["status"]["plan"].is_null()
                && condition(resource, "Available").0 == "True"
                && number(resource, "/status/readyReplicas") == count
                && list(resource, "/status/members").len() == members
                && list(resource, "/status/members").iter().all(|it| text(it, "/state") == "Active")
        })
        .await
    }

    /// Waits until the security settings of its newest spec are in effect on all members.
    pub(crate) async fn until_secured(&self) -> Value {
        self.until("its security settings are in effect", WAIT_LIMIT, |resource| {
            number(resource, "/status/observedGeneration") == number(resource, "/metadata/generation")
                && condition(resource, "SecurityReady").0 == "True"
        })
        .await
    }

    /// Applies a StorageAccess for this cluster.
    pub(crate) async fn grant(&self, namespace: &str, name: &str, subject: Value, allow: Value) {
        let access = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": "StorageAccess", "metadata": {"name": name},
            "spec": {"cluster": self.reference(), "subjects": [subject], "allow": allow},
        });
        self.scenario.kubernetes.apply(namespace, &access).await;
    }

    /// Waits until the newest spec of a StorageAccess has this phase.
    pub(crate) async fn until_access(&self, namespace: &str, name: &str, phase: &str) {
        let path = format!("/apis/annulus.dev/v1alpha1/namespaces/{namespace}/storageaccesses/{name}");
        until(&format!("{namespace}/{name} is {phase}"), WAIT_LIMIT, async || {
            let access = self.scenario.kubernetes.get(&path).await?;
            let is_current = access["status"]["observedGeneration"] == access["metadata"]["generation"];
            ensure(is_current && access["status"]["phase"] == phase, || access["status"].to_string())
        })
        .await;
    }

    /// Returns `NAME.NAMESPACE`, as used in other namespaces.
    pub(crate) fn reference(&self) -> String {
        format!("{}.{}", self.name, self.scenario.namespace)
    }

    /// The audience of its tokens.
    pub(crate) fn audience(&self) -> String {
        format!("annulus.dev/{}/{}", self.scenario.namespace, self.name)
    }

    /// Sets an annotation, given as `KEY=VALUE`.
    pub(crate) async fn annotate(&self, annotation: &str) {
        let args = [
            "annotate",
            "storagecluster",
            &self.name,
            annotation,
            "--overwrite",
            "--namespace",
            &self.scenario.namespace,
        ];
        self.scenario.kubernetes.kubectl(&args, "").await;
    }

    fn selector(&self) -> String {
        let labels = ["name=annulus".to_owned(), format!("instance={}", self.name), "component=member".to_owned()];
        labels.map(|label| format!("app.kubernetes.io%2F{}", label.replace('=', "%3D"))).join("%2C")
    }

    /// The pods of its members, in the order of their names.
    pub(crate) async fn pods(&self) -> Result<Vec<Pod>, String> {
        let found = self.scenario.get(&format!("pods?labelSelector={}", self.selector())).await?;
        let pod = |pod: &Value| Pod {
            name: text(pod, "/metadata/name").to_owned(),
            uid: text(pod, "/metadata/uid").to_owned(),
            restarts: number(pod, "/status/containerStatuses/0/restartCount").unsigned_abs(),
            node: text(pod, "/spec/nodeName").to_owned(),
            image: text(pod, "/spec/containers/0/image").to_owned(),
            is_ready: list(pod, "/status/conditions")
                .iter()
                .any(|it| text(it, "/type") == "Ready" && text(it, "/status") == "True"),
        };
        let mut pods: Vec<Pod> = list(&found, "/items").iter().map(pod).collect();
        pods.sort();
        Ok(pods)
    }

    /// Like [`Self::pods`], with retries.
    pub(crate) async fn pods_now(&self) -> Vec<Pod> {
        until("pods are listed", WAIT_LIMIT, async || self.pods().await).await
    }

    /// The names of its members' pods.
    pub(crate) async fn names(&self) -> BTreeSet<String> {
        self.pods_now().await.into_iter().map(|pod| pod.name).collect()
    }

    /// The names of its volumes' claims.
    pub(crate) async fn volumes(&self) -> Result<BTreeSet<String>, String> {
        let found = self.scenario.get(&format!("persistentvolumeclaims?labelSelector={}", self.selector())).await?;
        Ok(list(&found, "/items").iter().map(|it| text(it, "/metadata/name").to_owned()).collect())
    }

    /// Sends a request to a member's client port.
    pub(crate) async fn request(
        &self,
        method: Method,
        pod: &str,
        path: &str,
        body: &str,
    ) -> Result<HttpResponse, String> {
        let at = PodPort { namespace: &self.scenario.namespace, pod, port: CLIENT_PORT };
        self.scenario.kubernetes.request(method, at, path, &[], body).await
    }

    /// Puts a key through any of its members.
    pub(crate) async fn put(&self, key: &str, value: &str) {
        until("a key is put", WAIT_LIMIT, async || {
            let pod = self.pods().await?.into_iter().find(|pod| pod.is_ready).ok_or("no pod is ready")?;
            let response = self.request(Method::PUT, &pod.name, &format!("/v1/kv/{key}"), value).await?;
            ensure(matches!(response.status, 200 | 201 | 204), || format!("{}: {}", response.status, response.text()))
        })
        .await;
    }

    /// Reads a key through any ready member.
    pub(crate) async fn value(&self, key: &str) -> Option<String> {
        until("a key is read", WAIT_LIMIT, async || {
            let pod = self.pods().await?.into_iter().find(|pod| pod.is_ready).ok_or("no pod is ready")?;
            let response = self.request(Method::GET, &pod.name, &format!("/v1/kv/{key}"), "").await?;
            match response.status {
                200 => Ok(Some(response.text())),
                // The API server also returns 404, if the pod no longer exists.
                404 if !response.text().contains("\"kind\":\"Status\"") => Ok(None),
                status => Err(format!("{status}: {}", response.text())),
            }
        })
        .await
    }
}
