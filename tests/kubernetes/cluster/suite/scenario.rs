//! A namespace for one test. If the test fails, its objects and logs are printed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_harness::print_note;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::command;
use crate::kubernetes::{Kubernetes, SYSTEM};
use crate::wait::until;

/// Time limit for deleting a namespace.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout of each diagnostic command after a failure.
const DUMP_TIMEOUT: Duration = Duration::from_secs(20);

/// A test namespace in a cluster that runs the operator.
pub(crate) struct Scenario {
    pub(crate) kubernetes: Arc<Kubernetes>,
    pub(crate) namespace: String,
    /// Additional namespaces, which are deleted with it.
    others: Vec<String>,
    began: Instant,
}

impl Scenario {
    /// Installs the operator and creates an empty namespace. Returns `None` if there is no cluster.
    pub(crate) async fn begin(name: &str) -> Option<Self> {
        let kubernetes = Kubernetes::connect().await?;
        kubernetes.install(&[]).await;
        Some(Self::new(Arc::new(kubernetes), name).await)
    }

    /// Returns a second scenario of the same test.
    pub(crate) async fn beside(&self, name: &str) -> Self {
        Self::new(Arc::clone(&self.kubernetes), name).await
    }

    async fn new(kubernetes: Arc<Kubernetes>, name: &str) -> Self {
        let scenario =
            Self { kubernetes, namespace: format!("annulus-e2e-{name}"), others: Vec::new(), began: Instant::now() };
        scenario.create_namespace(&scenario.namespace).await;
        scenario
    }

    /// Creates an additional namespace, and returns its name.
    pub(crate) async fn add_namespace(&mut self, suffix: &str) -> String {
        let name = format!("{}-{suffix}", self.namespace);
        self.others.push(name.clone());
        self.create_namespace(&name).await;
        name
    }

    /// Replaces a namespace of that name, which a failed run may have left behind.
    pub(crate) async fn create_namespace(&self, name: &str) {
        self.delete_namespace(name).await;
        let policy = "pod-security.kubernetes.io/enforce";
        let namespace = json!({
            "apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": name, "labels": {policy: "restricted"}},
        });
        self.kubernetes.kubectl(&["create", "-f", "-"], &namespace.to_string()).await;
    }

    /// Deletes the test's namespaces. Nothing in them may block the deletion.
    pub(crate) async fn end(self) {
        let took = self.began.elapsed();
        let began = Instant::now();
        join_all(self.namespaces().map(|name| self.delete_namespace(name))).await;
        print_note(format!("{}: {took:.1?}, and {:.1?} to delete the namespace", self.namespace, began.elapsed()));
    }

    fn namespaces(&self) -> impl Iterator<Item = &String> {
        self.others.iter().chain([&self.namespace])
    }

    async fn delete_namespace(&self, name: &str) {
        let args = ["delete", "namespace", name, "--ignore-not-found", "--wait=false"];
        self.kubernetes.kubectl(&args, "").await;
        let path = format!("/api/v1/namespaces/{name}");
        until("the namespace is deleted", NAMESPACE_TIMEOUT, async || self.kubernetes.is_gone(&path).await).await;
    }

    /// Creates an object in this namespace.
    pub(crate) async fn create(&self, object: &Value) {
        self.kubernetes.kubectl(&["create", "--namespace", &self.namespace, "-f", "-"], &object.to_string()).await;
    }

    /// Reads an object of this namespace, or a list.
    pub(crate) async fn get(&self, what: &str) -> Result<Value, String> {
        self.kubernetes.get(&format!("/api/v1/namespaces/{}/{what}", self.namespace)).await
    }

    /// Returns a handle to a cluster in this namespace, which may not exist yet.
    pub(crate) fn cluster(&self, name: &str) -> Cluster<'_> {
        Cluster { scenario: self, name: name.to_owned() }
    }

    /// Prints the duration of a step.
    pub(crate) fn log_elapsed(&self, what: &str, since: Instant) {
        print_note(format!("{}: {what}: {:.1?}", self.namespace, since.elapsed()));
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let namespace = self.namespace.as_str();
        let dump = |args: &[&str]| {
            print_note(format!("--- kubectl {} --namespace {namespace}", args.join(" ")));
            let args: Vec<&str> = args.iter().copied().chain(["--namespace", namespace]).collect();
            command::run_blocking("kubectl", &args, DUMP_TIMEOUT);
        };
        dump(&["get", "storageclusters", "--output", "yaml"]);
        dump(&["get", "storageaccesses,pods,persistentvolumeclaims,poddisruptionbudgets", "--output", "wide"]);
        dump(&["get", "storagebackups,storagebackupschedules,storagekeyspaces,jobs"]);
        dump(&["logs", "--selector", "app.kubernetes.io/component=backup", "--tail", "15", "--prefix"]);
        dump(&["get", "events", "--sort-by", ".lastTimestamp"]);
        dump(&["logs", "--selector", "app.kubernetes.io/component=member", "--tail", "15", "--prefix"]);
        dump(&["logs", "load", "--tail", "30"]);
        print_note("--- the operator");
        let selector = "app.kubernetes.io/name=annulus-operator";
        for args in [
            ["get", "pods", "--selector", selector, "--output", "wide"],
            ["logs", "--prefix", "--selector", selector, "--tail", "80"],
        ] {
            let args: Vec<&str> = args.into_iter().chain(["--namespace", SYSTEM]).collect();
            command::run_blocking("kubectl", &args, DUMP_TIMEOUT);
        }
        // Free the resources for the next test.
        for namespace in self.namespaces() {
            command::run_blocking("kubectl", &["delete", "namespace", namespace, "--wait=false"], DUMP_TIMEOUT);
        }
    }
}
