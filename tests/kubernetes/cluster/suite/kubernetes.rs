//! Access to the Kubernetes cluster under test.
//!
//! All changes use `kubectl` and `helm`, as a user would. Polling goes through a single `kubectl proxy`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use annulus_harness::{Http, HttpResponse, skip};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Portforwarder};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

use crate::cluster::{WAIT_LIMIT, list};
use crate::command::{self, CommandError};
use crate::wait::{ensure, until};

/// The namespace of the operator.
pub(crate) const SYSTEM: &str = "annulus-system";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// Timeout of one kubectl call.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of one Helm call, and the shorter timeout that is passed to Helm.
const HELM_PROCESS_TIMEOUT: Duration = Duration::from_secs(200);
const HELM_TIMEOUT: &str = "180s";

/// Tests run one at a time, because they measure timings and take nodes down.
static EXCLUSIVE: Mutex<()> = Mutex::const_new(());

/// A port of a pod.
#[derive(Clone, Copy)]
pub(crate) struct PodPort<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) pod: &'a str,
    pub(crate) port: u16,
}

/// Exclusive access to a reachable cluster.
pub(crate) struct Kubernetes {
    http: Http,
    address: String,
    /// Hostname label and name of the node that runs the operator and the load. It never gets faults.
    safe: (String, String),
    _proxy: Child,
    _exclusive: MutexGuard<'static, ()>,
}

impl Kubernetes {
    /// Connects to the cluster. Prints the reason and returns `None` if no cluster can be used.
    pub(crate) async fn connect() -> Option<Self> {
        if !is_set("ANNULUS_E2E", "1") {
            skip("ANNULUS_E2E is not 1");
            return None;
        }
        let guard = EXCLUSIVE.lock().await;
        match Self::try_connect(guard).await {
            Ok(kubernetes) => Some(kubernetes),
            Err(why) => {
                skip(&why);
                None
            }
        }
    }

    async fn try_connect(guard: MutexGuard<'static, ()>) -> Result<Self, String> {
        if std::env::var_os("KUBECONFIG").is_none() {
            return Err("KUBECONFIG is not set".to_owned());
        }
        let tool = |failed: CommandError| failed.to_string();
        command::run("helm", &["version", "--short"], "", CALL_TIMEOUT).await.map_err(tool)?;
        let server = ["config", "view", "--minify", "--output", "jsonpath={.clusters[0].cluster.server}"];
        let server = command::run("kubectl", &server, "", CALL_TIMEOUT).await.map_err(tool)?;
        if !is_on_this_machine(&server) && !is_set("ANNULUS_E2E_SERVER", &server) {
            return Err(format!(
                "{server} is not on this machine, and these tests are destructive; set ANNULUS_E2E_SERVER to \
                 that URL to allow them"
            ));
        }
        let (proxy, address) = start_proxy().await?;
        let safe = (String::new(), String::new());
        let mut kubernetes = Self { http: Http::default(), address, safe, _proxy: proxy, _exclusive: guard };
        kubernetes.safe = safe_node(&kubernetes.get("/api/v1/nodes").await?)?;
        Ok(kubernetes)
    }

    /// Returns the name of the node that never gets faults.
    pub(crate) fn safe_node(&self) -> &str {
        &self.safe.1
    }

    /// Returns the pod spec fields that schedule a pod on the safe node.
    pub(crate) fn on_safe_node(&self) -> Value {
        json!({"nodeSelector": {HOSTNAME: self.safe.0}, "tolerations": [{"operator": "Exists"}]})
    }

    /// Reads an object or a list.
    pub(crate) async fn get(&self, path: &str) -> Result<Value, String> {
        let response = self.http.get(&self.address, path).await.map_err(|failure| failure.to_string())?;
        if response.status != 200 {
            return Err(format!("{path}: {}: {}", response.status, response.text()));
        }
        serde_json::from_slice(&response.body).map_err(|error| format!("{path}: {error}"))
    }

    /// Succeeds only if the API server returns 404 for the object.
    pub(crate) async fn is_gone(&self, path: &str) -> Result<(), String> {
        let response = self.http.get(&self.address, path).await.map_err(|failure| failure.to_string())?;
        if response.status == 404 { Ok(()) } else { Err(format!("{path}: {}: {}", response.status, response.text())) }
    }

    /// Sends a request to a pod through the API server's proxy.
    pub(crate) async fn request(
        &self,
        method: Method,
        PodPort { namespace, pod, port }: PodPort<'_>,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<HttpResponse, String> {
        let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}:{port}/proxy{path}");
        let response = self.http.send(method, &self.address, &path, headers, body.to_owned()).await;
        response.map_err(|failure| format!("{path}: {failure}"))
    }

    /// Forwards a port of a pod. Unlike [`Self::request`], this reaches the pod's localhost and passes a NetworkPolicy.
    pub(crate) async fn forward(&self, PodPort { namespace, pod, port }: PodPort<'_>) -> kube::Result<Portforwarder> {
        let url = format!("http://{}", self.address).parse().expect("the proxy has an address");
        Api::<Pod>::namespaced(kube::Config::new(url).try_into()?, namespace).portforward(pod, &[port]).await
    }

    /// Creates or changes an object.
    pub(crate) async fn apply(&self, namespace: &str, object: &Value) {
        self.kubectl(&["apply", "--namespace", namespace, "-f", "-"], &object.to_string()).await;
    }

    /// Stops all operators, and waits until their pods are gone.
    pub(crate) async fn stop_operator(&self) {
        self.kubectl(&["scale", "deployment", "annulus-operator", "--replicas=0", "--namespace", SYSTEM], "").await;
        let pods =
            format!("/api/v1/namespaces/{SYSTEM}/pods?labelSelector=app.kubernetes.io%2Fname%3Dannulus-operator");
        until("the operator has gone", WAIT_LIMIT, async || {
            let found = self.get(&pods).await?;
            ensure(list(&found, "/items").is_empty(), || found["items"].to_string())
        })
        .await;
    }

    /// Starts one operator, without waiting for it.
    pub(crate) async fn start_operator(&self) {
        self.kubectl(&["scale", "deployment", "annulus-operator", "--replicas=1", "--namespace", SYSTEM], "").await;
    }

    /// Runs kubectl.
    pub(crate) async fn try_kubectl(&self, args: &[&str], input: &str) -> Result<String, CommandError> {
        command::run("kubectl", args, input, CALL_TIMEOUT).await
    }

    /// Runs kubectl and panics if it fails.
    pub(crate) async fn kubectl(&self, args: &[&str], input: &str) -> String {
        self.try_kubectl(args, input).await.unwrap_or_else(|failed| panic!("{failed}"))
    }

    /// Runs kubectl, expects it to fail, and returns its output.
    pub(crate) async fn rejected(&self, args: &[&str], input: &str) -> String {
        match self.try_kubectl(args, input).await {
            Ok(done) => panic!("`kubectl {}` was not refused: {done}", args.join(" ")),
            Err(failed) => failed.text,
        }
    }

    /// Runs Helm in the operator's namespace and panics if it fails.
    pub(crate) async fn helm(&self, args: &[&str]) -> String {
        let args: Vec<&str> = args.iter().copied().chain(["--namespace", SYSTEM, "--timeout", HELM_TIMEOUT]).collect();
        let done = command::run("helm", &args, "", HELM_PROCESS_TIMEOUT).await;
        done.unwrap_or_else(|failed| panic!("{failed}"))
    }

    /// Installs or upgrades both charts. `changes` are extra Helm arguments for the operator's chart.
    pub(crate) async fn install(&self, changes: &[&str]) {
        self.install_from(&root().join("charts"), changes).await;
    }

    /// The same with the charts in another folder.
    pub(crate) async fn install_from(&self, charts: &Path, changes: &[&str]) {
        let crds = chart(charts, "annulus-crds");
        self.helm(&["upgrade", "--install", "annulus-crds", &crds, "--create-namespace", "--wait"]).await;
        let policy = "pod-security.kubernetes.io/enforce=restricted";
        self.kubectl(&["label", "namespace", SYSTEM, policy, "--overwrite"], "").await;
        self.install_operator(charts, changes).await;
    }

    /// Installs or upgrades only the operator's chart.
    pub(crate) async fn install_operator(&self, charts: &Path, changes: &[&str]) {
        let operator = chart(charts, "annulus-operator");
        let placement = self.on_safe_node();
        let (selector, tolerations) = (
            format!("nodeSelector={}", placement["nodeSelector"]),
            format!("tolerations={}", placement["tolerations"]),
        );
        let wanted = ["image.tag=dev", "image.pullPolicy=Never", "nodeImage.tag=dev"].map(|set| ["--set", set]);
        let mut args = vec!["upgrade", "--install", "annulus-operator", &operator, "--wait"];
        args.extend(wanted.iter().flatten());
        args.extend(["--set-json", &selector, "--set-json", &tolerations]);
        args.extend(changes);
        self.helm(&args).await;
    }
}

fn chart(charts: &Path, name: &str) -> String {
    let folder = charts.join(name);
    assert!(folder.is_dir(), "{} does not exist", folder.display());
    folder.to_str().expect("the repository's path is text").to_owned()
}

fn is_set(name: &str, value: &str) -> bool {
    std::env::var(name).is_ok_and(|it| it == value)
}

fn is_on_this_machine(server: &str) -> bool {
    let host = server.split("://").nth(1).unwrap_or_default();
    ["127.", "localhost:", "[::1]:"].iter().any(|begin| host.starts_with(begin))
}

/// Starts `kubectl proxy` and returns it with its address.
async fn start_proxy() -> Result<(Child, String), String> {
    let mut command = Command::new("kubectl");
    command.args(["proxy", "--port", "0"]).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut proxy = command.spawn().map_err(|error| format!("kubectl: {error}"))?;
    let mut lines = BufReader::new(proxy.stdout.take().expect("its standard output is a pipe")).lines();
    let line = match timeout(CALL_TIMEOUT, lines.next_line()).await {
        Ok(Ok(Some(line))) => line,
        other => return Err(format!("kubectl proxy does not start: {other:?}")),
    };
    let address = line.split_whitespace().next_back().unwrap_or_default().to_owned();
    Ok((proxy, address))
}

/// Prefers a control plane node, which must stay up anyway. Falls back to the first node.
fn safe_node(list: &Value) -> Result<(String, String), String> {
    let nodes = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
    let is_control_plane =
        |node: &&Value| node["metadata"]["labels"].get("node-role.kubernetes.io/control-plane").is_some();
    let node = nodes.iter().find(is_control_plane).or(nodes.first()).ok_or("the cluster has no node")?;
    let name = node["metadata"]["name"].as_str().unwrap_or_default();
    let label = node["metadata"]["labels"][HOSTNAME].as_str().unwrap_or(name);
    Ok((label.to_owned(), name.to_owned()))
}

/// Returns the nodes that are schedulable and have no taints.
pub(crate) fn schedulable_nodes(list: &Value) -> Vec<Value> {
    let nodes = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
    let is_open = |node: &&Value| {
        let taints = node["spec"]["taints"].as_array().map_or(0, Vec::len);
        taints == 0 && node["spec"]["unschedulable"] != json!(true)
    };
    nodes.iter().filter(is_open).cloned().collect()
}

/// Returns the workspace root.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("three levels below the root").to_path_buf()
}
