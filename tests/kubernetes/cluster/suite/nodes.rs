//! Fault injection for Kubernetes nodes.

use std::time::Duration;

use serde_json::{Value, json};

use crate::command::{self, CommandError};

/// Variable that names the fault injection program for clusters other than kind.
pub(crate) const PROGRAM: &str = "ANNULUS_E2E_NODES";
/// Timeout of one fault injection command.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// An action that injects or undoes a node fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Power off.
    Kill,
    /// Power on.
    Start,
    /// Pause all processes.
    Freeze,
    /// Resume all processes.
    Thaw,
    /// Drop all network traffic.
    Cut,
    /// Restore the network.
    Heal,
}

impl Fault {
    /// Returns the action that undoes this one.
    pub(crate) fn opposite(self) -> Self {
        match self {
            Self::Kill => Self::Start,
            Self::Start => Self::Kill,
            Self::Freeze => Self::Thaw,
            Self::Thaw => Self::Freeze,
            Self::Cut => Self::Heal,
            Self::Heal => Self::Cut,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Start => "start",
            Self::Freeze => "freeze",
            Self::Thaw => "thaw",
            Self::Cut => "cut",
            Self::Heal => "heal",
        }
    }

    /// Returns the action that undoes this fault.
    fn remedy(self) -> Option<Self> {
        match self {
            Self::Kill => Some(Self::Start),
            Self::Freeze => Some(Self::Thaw),
            Self::Cut => Some(Self::Heal),
            Self::Start | Self::Thaw | Self::Heal => None,
        }
    }
}

/// The mechanism that injects faults.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Backend {
    /// The nodes are containers on this machine.
    Kind,
    /// A program provided by the user.
    Program(String),
}

/// The nodes of the cluster. Active faults are undone on drop.
#[derive(Debug)]
pub(crate) struct Nodes {
    backend: Backend,
    pending_undo: Vec<(Fault, String)>,
}

impl Nodes {
    /// Takes a node list from the API server. Returns `None` if faults can't be injected into these nodes.
    pub(crate) fn of(list: &Value) -> Option<Self> {
        let given = std::env::var(PROGRAM).ok().filter(|program| !program.is_empty()).map(Backend::Program);
        let is_kind = |node: &Value| node["spec"]["providerID"].as_str().is_some_and(|id| id.starts_with("kind://"));
        let nodes = list["items"].as_array()?;
        let kind = (!nodes.is_empty() && nodes.iter().all(is_kind)).then_some(Backend::Kind);
        Some(Self { backend: given.or(kind)?, pending_undo: Vec::new() })
    }

    /// Whether the nodes are containers on this machine.
    pub(crate) fn are_containers(&self) -> bool {
        self.backend == Backend::Kind
    }

    /// Injects or undoes a fault.
    pub(crate) async fn act(&mut self, fault: Fault, node: &str) {
        // Record the undo step first, because a failed command may have had a partial effect.
        self.pending_undo.retain(|(_, affected)| affected != node);
        if let Some(remedy) = fault.remedy() {
            self.pending_undo.push((remedy, node.to_owned()));
        }
        let args = self.backend.args(fault, node);
        self.run(&args).await.unwrap_or_else(|failed| panic!("{failed}"));
    }

    /// Drops the name lookups of all pods, until the result is dropped. The nodes must be containers. None may be frozen now or at the end.
    pub(crate) async fn without_name_servers(&self, list: &Value) -> LostNameServers {
        let mut lost = LostNameServers(Vec::new());
        for node in list["items"].as_array().into_iter().flatten().filter_map(|node| node["metadata"]["name"].as_str())
        {
            lost.0.push(node.to_owned());
            self.run(&args(&name_server_rule("-I", node))).await.unwrap_or_else(|failed| panic!("{failed}"));
        }
        lost
    }

    /// Empties a directory, to simulate a replaced disk.
    pub(crate) async fn empty(&self, node: &str, folder: &str) {
        let args = match &self.backend {
            // Keep the directory itself, so that it can still be mounted.
            Backend::Kind => args(&["docker", "exec", node, "find", folder, "-mindepth", "1", "-delete"]),
            Backend::Program(program) => args(&[program, "empty", node, folder]),
        };
        self.run(&args).await.unwrap_or_else(|failed| panic!("{failed}"));
    }

    /// Mounts a small, empty file system, which lasts until the node restarts.
    pub(crate) async fn mount(&self, node: &str, folder: &str, size: &str) {
        let mount = format!("mkdir -p {folder} && mount -t tmpfs -o size={size},mode=777 tmpfs {folder}");
        let args = match &self.backend {
            Backend::Kind => args(&["docker", "exec", node, "sh", "-c", &mount]),
            Backend::Program(program) => args(&[program, "mount", node, folder, size]),
        };
        self.run(&args).await.unwrap_or_else(|failed| panic!("{failed}"));
    }

    /// Changes the size of a file system from [`Self::mount`].
    pub(crate) async fn resize(&self, node: &str, folder: &str, size: &str) {
        let args = match &self.backend {
            Backend::Kind => args(&["docker", "exec", node, "mount", "-o", &format!("remount,size={size}"), folder]),
            Backend::Program(program) => args(&[program, "resize", node, folder, size]),
        };
        self.run(&args).await.unwrap_or_else(|failed| panic!("{failed}"));
    }

    /// Kills the process in a pod whose command line matches `command`.
    pub(crate) async fn crash(&self, node: &str, pod_uid: &str, command: &str) {
        let args = match &self.backend {
            Backend::Kind => {
                // The runtime writes a pod's UID with underscores in the names of its control groups.
                let uid = pod_uid.replace('-', "[-_]");
                let kill = format!(
                    "for it in $(pgrep -f '{command}'); do grep -q 'pod{uid}' /proc/$it/cgroup && kill -9 $it && echo $it; done | grep ."
                );
                args(&["docker", "exec", node, "sh", "-c", &kill])
            }
            Backend::Program(program) => args(&[program, "crash", node, pod_uid, command]),
        };
        self.run(&args).await.unwrap_or_else(|failed| panic!("{failed}"));
    }

    async fn run(&self, args: &[String]) -> Result<String, CommandError> {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        command::run(args[0], &args[1..], "", WAIT_LIMIT).await
    }
}

/// The nodes that drop name lookups.
#[derive(Debug)]
pub(crate) struct LostNameServers(Vec<String>);

impl Drop for LostNameServers {
    fn drop(&mut self) {
        for node in &self.0 {
            let args = name_server_rule("-D", node);
            command::run_blocking(args[0], &args[1..], WAIT_LIMIT);
        }
    }
}

fn name_server_rule<'a>(verb: &'a str, node: &'a str) -> Vec<&'a str> {
    let rule = "PREROUTING -t raw -p udp --dport 53 -j DROP".split(' ');
    ["docker", "exec", node, "iptables", verb].into_iter().chain(rule).collect()
}

/// Returns the manifest of a PersistentVolume for a directory of a node.
pub(crate) fn local_volume(name: &str, node: &str, folder: &str, size: &str, class: &str) -> Value {
    let in_node = json!({"nodeSelectorTerms": [{"matchExpressions": [
        {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]},
    ]}]});
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": class,
            "persistentVolumeReclaimPolicy": "Retain", "local": {"path": folder}, "nodeAffinity": {"required": in_node},
        },
    })
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for (remedy, node) in &self.pending_undo {
            let args = self.backend.args(*remedy, node);
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            command::run_blocking(args[0], &args[1..], WAIT_LIMIT);
        }
    }
}

impl Backend {
    fn args(&self, fault: Fault, node: &str) -> Vec<String> {
        let Self::Program(program) = self else {
            return match fault {
                Fault::Kill => args(&["docker", "kill", node]),
                Fault::Start => args(&["docker", "start", node]),
                Fault::Freeze => args(&["docker", "pause", node]),
                Fault::Thaw => args(&["docker", "unpause", node]),
                Fault::Cut => args(&["docker", "exec", node, "sh", "-c", &rules("-I")]),
                Fault::Heal => args(&["docker", "exec", node, "sh", "-c", &rules("-D")]),
            };
        };
        args(&[program, fault.name(), node])
    }
}

/// Returns the iptables commands that add or remove rules to drop all traffic. Taking the interface down instead would
/// also delete its routes.
fn rules(verb: &str) -> String {
    let rules = ["INPUT -i eth0", "OUTPUT -o eth0", "FORWARD -i eth0", "FORWARD -o eth0"];
    rules.map(|rule| format!("iptables {verb} {rule} -j DROP")).join(" && ")
}

fn args(args: &[&str]) -> Vec<String> {
    args.iter().map(|word| (*word).to_owned()).collect()
}
