//! Stores in a cluster, and a kubeconfig with which the plugin reaches it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::{Duration, SystemTime};

use annulus_fake_kubernetes::{Cluster, Error, Port, Received, Reply};
use http::Method;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

/// Generous enough for slow machines.
pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const CLUSTERS: &str = "/apis/annulus.dev/v1alpha1/namespaces/shop/storageclusters";

/// The port of a cluster, and a kubeconfig that names it.
pub struct Fake {
    folder: tempfile::TempDir,
    pub address: SocketAddr,
    port: Port,
}

impl Fake {
    pub async fn start(cluster: &Cluster) -> Self {
        Self::intercepting(cluster, |_| None).await
    }

    /// See [`Cluster::listen`].
    pub async fn intercepting(
        cluster: &Cluster,
        intercept: impl Fn(&Received) -> Option<Reply> + Send + Sync + 'static,
    ) -> Self {
        let port = cluster.listen(intercept).await.unwrap();
        let address = port.address();
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = format!(
            "clusters: [{{name: c, cluster: {{server: 'http://{address}'}}}}]\nusers: [{{name: u, user: {{}}}}]\n\
             contexts: [{{name: here, context: {{cluster: c, user: u, namespace: shop}}}}]\ncurrent-context: here\n"
        );
        std::fs::write(folder.path().join("config"), kubeconfig).unwrap();
        Self { folder, address, port }
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn received(&self) -> Vec<Received> {
        self.port.received()
    }

    /// Returns the path and the body of each request with this method.
    pub fn bodies(&self, method: &Method) -> Vec<(String, Value)> {
        self.received().into_iter().filter(|it| it.method == method).map(|it| (it.path, it.body)).collect()
    }

    /// Returns the header `Authorization` of the last request.
    pub fn credentials(&self) -> String {
        self.received().pop().unwrap().authorization
    }

    pub async fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        self.run_in(&[], arguments).await
    }

    /// Runs a subcommand with these environment variables.
    pub async fn run_in(&self, variables: &[(&str, &str)], arguments: &[&str]) -> (i32, String, String) {
        let mut line = vec!["kube"];
        line.extend(arguments);
        self.run_as(env!("CARGO_BIN_EXE_annulus").into(), variables, &line).await
    }

    pub async fn run_as(
        &self,
        program: PathBuf,
        variables: &[(&str, &str)],
        arguments: &[&str],
    ) -> (i32, String, String) {
        let output = self.command(program, variables).args(arguments).kill_on_drop(true).output();
        let Output { status, stdout, stderr } = timeout(TIMEOUT, output).await.expect("timed out").unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (status.code().unwrap(), text(stdout), text(stderr))
    }

    /// A program with the kubeconfig of this server, and without the proxies of this machine.
    pub fn command(&self, program: PathBuf, variables: &[(&str, &str)]) -> Command {
        let mut command = Command::new(program);
        for name in ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"] {
            command.env_remove(name).env_remove(name.to_lowercase());
        }
        command.env("KUBECONFIG", self.path().join("config")).current_dir(self.path());
        command.envs(variables.iter().copied()).stdin(Stdio::null());
        command
    }
}

pub fn rejection(code: u16, message: &str) -> Reply {
    (code, Error::Injected { code, reason: "", message: message.to_owned() }.status())
}

/// Returns the time this number of seconds ago, in the format of a Lease.
pub fn ago(seconds: u64) -> String {
    let time = Timestamp::try_from(SystemTime::now() - Duration::from_secs(seconds)).unwrap();
    format!("{time:.6}")
}

/// Returns the status of a healthy store with four members.
pub fn status(name: &str) -> Value {
    let members = ["a", "b", "c", "d"].map(|suffix| {
        json!({"name": format!("{name}-{suffix}"), "zone": "a", "node": "n1", "state": "Active", "ready": true,
               "replicas": 128, "leaders": 32})
    });
    json!({
        "observedGeneration": 1, "phase": "Running", "replicas": 4, "readyReplicas": 4, "ring": "Balanced",
        "clusterId": "07070707-0707-0707-0707-070707070707", "mapEpoch": 41, "members": members,
        "conditions": [{"type": "Available", "status": "True", "reason": "R", "message": "as it is",
                        "lastTransitionTime": "2026-01-02T03:04:05Z"}],
    })
}

/// Returns a cluster with a working operator, and with these stores and their ready pods in the namespace `shop`.
pub fn with_stores(names: &[&str]) -> Cluster {
    let cluster = Cluster::new(1);
    let metadata =
        json!({"name": "annulus", "namespace": "ops", "labels": {"app.kubernetes.io/name": "annulus-operator"}});
    let container = json!({"name": "operator", "env": [{"name": "ANNULUS_LEASE_NAME", "value": "annulus"}]});
    let spec = json!({"replicas": 2, "selector": {}, "template": {"spec": {"containers": [container]}}});
    cluster.create_json("deployments", json!({"metadata": metadata, "spec": spec})).unwrap();
    let spec = json!({"holderIdentity": "annulus-1", "leaseDurationSeconds": 3600, "renewTime": ago(0)});
    cluster.create_json("leases", json!({"metadata": metadata, "spec": spec})).unwrap();
    for name in names {
        let spec = json!({"replicas": 4, "podTemplate": {"env": [{"name": "KEY", "value": "hunter2"}]}});
        let store = json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec, "status": status(name)});
        cluster.create_json("storageclusters", store).unwrap();
        let labels = json!({"app.kubernetes.io/managed-by": "annulus-operator", "app.kubernetes.io/instance": name});
        for suffix in ["a", "b", "c", "d"] {
            let pod = json!({
                "metadata": {"name": format!("{name}-{suffix}"), "namespace": "shop", "labels": labels},
                "spec": {"nodeName": "n1", "containers": [{"name": "node", "env": [{"name": "P", "value": "hunter2"}]}]},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
            });
            cluster.create_json("pods", pod).unwrap();
        }
    }
    cluster
}

/// Applies a merge patch to the store `demo`, and returns the result.
pub fn change_demo(cluster: &Cluster, patch: &Value) -> Value {
    Value::clone(&cluster.patch_json("storageclusters", "shop", "demo", patch).unwrap())
}

pub fn remove_pods(cluster: &Cluster, names: &[&str]) {
    for name in names {
        cluster.remove_json("pods", "shop", name).unwrap();
    }
}

pub fn add_access(cluster: &Cluster, namespace: &str, name: &str, store: &str, phase: &str) {
    let access = json!({"metadata": {"name": name, "namespace": namespace}, "spec": {"cluster": store},
                        "status": {"phase": phase, "message": "it exceeds\u{1b}the limits"}});
    cluster.create_json("storageaccesses", access).unwrap();
}
