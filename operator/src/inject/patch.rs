//! Builds the JSON patch that adds the sidecar to a pod. A pure function of the pod and the state of its cluster.
//!
//! ```text
//!  pod ─▶ requested cluster ─▶ lookup ─▶ decide ─┬─▶ untouched: not requested, or already injected
//!                                                ├─▶ refused, with the reason
//!                                                └─▶ patched: variables, volumes, sidecar, labels
//! ```
//!
//! The patch only adds. A pod that already has its sidecar does not get a second one, but containers that were added
//! since then get the endpoint variable.

use annulus_crds::inject::{
    CLUSTER_NAMESPACE, CONTAINER, CREDENTIALS, INJECT, KEYSPACE, METRICS_TLS, METRICS_TLS_SECRET, SIDECAR, VERSION,
};
use annulus_crds::storage_keyspace::keyspace_name;
use serde::Serialize;
use serde_json::{Value, json};

use super::credentials;
use super::pod::{Container, ENDPOINT, Pod, Spec};
use super::request::{Missing, Options, Refusal, Rules, Store, options, own_port, quoted};
use crate::resources::{CLIENT_PORT, pod::USER};

/// The mount path of the in-memory volume for the sidecar's state file.
const STATE: &str = "/run/annulus";
/// Twice the maximum size of the state file, because two versions exist during a write. Actual use is a few hundred
/// bytes per lock.
const STATE_SIZE: &str = "16Mi";
const COMMAND: [&str; 2] = ["/annulus", "sidecar"];

/// The state of the cluster that a pod requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// Its sidecars use plain HTTP.
    Plain,
    /// Its sidecars use TLS and send a token.
    WithTls,
    /// It is being deleted.
    Leaving,
    /// It does not exist, or it does not admit the pod's namespace. The author of the pod must not learn which.
    Missing,
}

/// The admission decision for a pod.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// Admit the pod unchanged, with an optional warning.
    Untouched(Option<String>),
    Refused(Refusal),
    /// Admit the pod with these additions.
    Patched(Vec<Addition>),
}

/// An `add` operation of a JSON patch (RFC 6902). The webhook uses no other operation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Addition {
    op: &'static str,
    /// A JSON pointer.
    pub path: String,
    pub value: Value,
}

impl Addition {
    fn new(path: impl Into<String>, value: Value) -> Self {
        Self { op: "add", path: path.into(), value }
    }
}

/// Returns the admission decision for a pod that requests a sidecar for this cluster.
pub fn decide(rules: &Rules, namespace: &str, pod: &Pod, store: &Store, found: Found) -> Outcome {
    let (Some(metadata), Some(spec)) = (&pod.metadata, &pod.spec) else {
        return Outcome::Refused(Refusal("the pod has no metadata or no spec".to_owned()));
    };
    // Only a token selects a keyspace, also in an open store.
    let keyspace = pod.annotation(KEYSPACE);
    let found = if found == Found::Plain && keyspace.is_some() { Found::WithTls } else { found };
    match has_sidecar(rules, namespace, pod, spec, store) {
        Ok(true) => return add_missing_variables(pod, spec, found),
        Ok(false) => {}
        Err(refusal) => return Outcome::Refused(refusal),
    }
    if let Some(why) = missing_cluster_reason(namespace, store, found) {
        return without_sidecar(rules, why);
    }
    let options = match checked_options(rules, pod, spec) {
        Ok(options) => options,
        Err(refusal) => return Outcome::Refused(refusal),
    };
    let mut steps = variables(spec, options.port);
    steps.push(add_to_list("/spec/volumes", spec.volumes.is_some().then_some("-"), volume()));
    let scheme = if found == Found::WithTls { "https://" } else { "" };
    let mut sidecar =
        sidecar(rules, &format!("{scheme}{}.{}.svc:{CLIENT_PORT}", store.name, store.namespace), &options);
    if found == Found::WithTls {
        if has_credentials(spec) {
            return volume_name_taken(CREDENTIALS);
        }
        steps.push(Addition::new("/spec/volumes/-", credentials::volume(store, namespace)));
        credentials::mount(&mut sidecar);
    }
    if let Some(secret) = &options.metrics_tls_secret {
        if has_metrics_tls(spec) {
            return volume_name_taken(METRICS_TLS);
        }
        steps.push(Addition::new("/spec/volumes/-", credentials::metrics_volume(secret)));
        credentials::mount_metrics(&mut sidecar);
    }
    if let Some((name, port)) = keyspace.zip(options.etcd_port) {
        let flags = ["--keyspace", &keyspace_name(namespace, name), "--etcd-listen", &format!("127.0.0.1:{port}")];
        sidecar["args"].as_array_mut().expect("the sidecar has this list").extend(flags.map(Value::from));
    }
    steps.push(add_to_list("/spec/initContainers", spec.init_containers.is_some().then_some("0"), sidecar));
    steps.push(add_to_map("/metadata/labels", metadata.labels.is_some(), SIDECAR, &store.name));
    steps.extend(keyspace.map(|name| add_to_map("/metadata/labels", true, KEYSPACE, name)));
    // This also corrects a label that was copied from another pod.
    if pod.label(CLUSTER_NAMESPACE).unwrap_or(namespace) != store.namespace {
        steps.push(add_to_map("/metadata/labels", true, CLUSTER_NAMESPACE, &store.namespace));
    }
    steps.push(add_to_map("/metadata/annotations", metadata.annotations.is_some(), VERSION, &rules.version));
    Outcome::Patched(steps)
}

/// Returns the decision for a pod whose cluster or keyspace does not exist.
pub(super) fn without_sidecar(rules: &Rules, why: String) -> Outcome {
    match rules.missing {
        Missing::Refuse => Outcome::Refused(Refusal(why)),
        Missing::Allow => Outcome::Untouched(Some(format!("{why}; the pod starts without its sidecar"))),
    }
}

fn volume_name_taken(name: &str) -> Outcome {
    Outcome::Refused(Refusal(format!(
        "the pod has a volume named {name}, and the sidecar needs that name: rename or remove the volume"
    )))
}

fn has_credentials(spec: &Spec) -> bool {
    spec.volumes.as_ref().is_some_and(|volumes| volumes.has_credentials)
}

fn has_metrics_tls(spec: &Spec) -> bool {
    spec.volumes.as_ref().is_some_and(|volumes| volumes.has_metrics_tls)
}

fn missing_cluster_reason(
    pod_namespace: &str,
    Store { name: cluster, namespace }: &Store,
    found: Found,
) -> Option<String> {
    match found {
        Found::Plain | Found::WithTls => None,
        Found::Missing if namespace != pod_namespace => Some(format!(
            "{INJECT} names the StorageCluster {cluster} of namespace {namespace}, which does not exist, is not managed by this \
             operator, or does not list {pod_namespace} in spec.access.namespaces"
        )),
        Found::Leaving => Some(format!(
            "{INJECT} names the StorageCluster {cluster}, which is being deleted in namespace {namespace}"
        )),
        Found::Missing => Some(format!(
            "{INJECT} names the StorageCluster {cluster}, which does not exist in namespace {namespace} \
             (kubectl get storageclusters --namespace {namespace})"
        )),
    }
}

/// Returns whether the pod already has its sidecar, as in a reinvocation or an exported manifest. Rejects a pod that
/// uses the sidecar's name for something else.
fn has_sidecar(rules: &Rules, namespace: &str, pod: &Pod, spec: &Spec, store: &Store) -> Result<bool, Refusal> {
    let is_named = |container: &&Container| container.name == CONTAINER;
    if spec.containers.0.iter().any(|container| is_named(&container)) {
        return Err(Refusal(format!(
            "the pod has a container named {CONTAINER}, and the sidecar needs that name: rename the container"
        )));
    }
    let mut existing = spec.init_containers().iter().filter(is_named);
    let volumes = spec.volumes.clone().unwrap_or_default();
    let Some(sidecar) = existing.next() else {
        if volumes.named > 0 {
            return Err(Refusal(format!(
                "the pod has a volume named {CONTAINER}, and the sidecar needs that name: rename the volume"
            )));
        }
        return Ok(false);
    };
    let foreign = |why: &str| {
        Err(Refusal(format!(
            "the pod's init container {CONTAINER} does not match the operator's sidecar: {why}. Remove the \
             container, the label {SIDECAR} and the volumes {CONTAINER}, {CREDENTIALS} and {METRICS_TLS}. The \
             operator will add them again"
        )))
    };
    let command = sidecar.command.first.iter().map(String::as_str);
    if existing.next().is_some() {
        return foreign("it appears more than once");
    }
    if sidecar.restart_policy != "Always" || !command.eq(COMMAND) {
        return foreign("it has a different command or restart policy");
    }
    if !rules.allows_image && repository(&sidecar.image) != repository(&rules.image) {
        return foreign(&format!("its image is {}, but sidecars use {}", quoted(&sidecar.image), rules.image));
    }
    if volumes.named != 1 || !volumes.is_empty_dir {
        return foreign("its volume is missing or different");
    }
    let (cluster, served) = (&store.name, pod.label(CLUSTER_NAMESPACE).unwrap_or(namespace));
    match pod.label(SIDECAR) {
        Some(_) if served != store.namespace => {
            foreign(&format!("it is for a cluster of namespace {}", quoted(served)))
        }
        Some(_) if pod.annotation(KEYSPACE).is_some_and(|name| pod.label(KEYSPACE) != Some(name)) => {
            foreign("it does not serve the requested keyspace")
        }
        Some(label) if label == cluster => Ok(true),
        Some(label) => foreign(&format!("it is for the cluster {}, but the pod requests {cluster}", quoted(label))),
        None => foreign("the label is missing"),
    }
}

/// Strips the tag and digest from an image reference.
fn repository(image: &str) -> &str {
    let named = image.split('@').next().unwrap_or_default();
    match named.rsplit_once(':') {
        // A colon that is followed by a slash belongs to the registry's port.
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => named,
    }
}

/// Handles a pod that already has its sidecar, by adding the variable to containers that lack it.
fn add_missing_variables(pod: &Pod, spec: &Spec, found: Found) -> Outcome {
    let lacks_certificate = pod.annotation(METRICS_TLS_SECRET).is_some() && !has_metrics_tls(spec);
    let missing = (found == Found::WithTls && !has_credentials(spec)).then_some("credentials for its store");
    let warning = missing.or(lacks_certificate.then_some("certificate for its metrics")).map(|missing| {
        format!(
            "the pod's sidecar has no {missing}: remove the container {CONTAINER}, the label {SIDECAR} and the volumes \
             {CONTAINER}, {CREDENTIALS} and {METRICS_TLS} from the manifest, and the operator adds a complete sidecar"
        )
    });
    match own_port(pod) {
        Err(refusal) => Outcome::Refused(refusal),
        Ok(port) => match variables(spec, port) {
            steps if steps.is_empty() => Outcome::Untouched(warning),
            steps => Outcome::Patched(steps),
        },
    }
}

/// Returns the sidecar options, after checking the pod for port conflicts and unusable DNS settings.
fn checked_options(rules: &Rules, pod: &Pod, spec: &Spec) -> Result<Options, Refusal> {
    let options = options(rules, pod)?;
    for container in spec.containers.0.iter().chain(spec.init_containers()) {
        for port in container.ports.0.iter().filter(|port| port.protocol.is_empty() || port.protocol == "TCP") {
            let taken = [port.container, if spec.host_network { port.host } else { 0 }];
            for (ours, what, key) in [
                (Some(options.port), "for the store", annulus_crds::inject::PORT),
                (Some(options.status_port), "for probes", annulus_crds::inject::STATUS_PORT),
                (options.etcd_port, "for the keyspace", annulus_crds::inject::ETCD_PORT),
            ] {
                if let Some(ours) = ours.filter(|ours| taken.contains(&i64::from(*ours))) {
                    return Err(Refusal(format!(
                        "container {} listens on port {ours}, which the sidecar needs {what}: choose another \
                         port for the sidecar with the pod annotation {key}",
                        quoted(&container.name)
                    )));
                }
            }
        }
    }
    // The sidecar needs cluster DNS to resolve the store's Service.
    let has_cluster_dns = match spec.dns_policy.as_str() {
        "Default" => false,
        "" | "ClusterFirst" => !spec.host_network,
        _ => true,
    };
    if !has_cluster_dns {
        return Err(Refusal(format!(
            "the pod uses its node's DNS (because of {}), so the sidecar cannot resolve the store's Service: \
             set dnsPolicy to {}",
            if spec.host_network { "hostNetwork" } else { "dnsPolicy" },
            if spec.host_network { "ClusterFirstWithHostNet" } else { "ClusterFirst" }
        )));
    }
    if spec.dns_policy == "None" && spec.dns.searches.0.is_empty() {
        return Err(Refusal(
            "the pod has dnsPolicy: None and no dnsConfig.searches, so the sidecar cannot resolve the store's \
             name, which ends in .svc: add the cluster domain (usually cluster.local) to dnsConfig.searches, or \
             set dnsPolicy to ClusterFirst"
                .to_owned(),
        ));
    }
    Ok(options)
}

/// Adds the endpoint variable to each container that does not set it. It is inserted first, so that other variables can
/// refer to it.
fn variables(spec: &Spec, port: u16) -> Vec<Addition> {
    let all = [("containers", spec.containers.0.as_slice()), ("initContainers", spec.init_containers())];
    let mut steps = Vec::new();
    for (field, containers) in all {
        for (index, container) in containers.iter().enumerate().filter(|(_, container)| container.name != CONTAINER) {
            let path = format!("/spec/{field}/{index}/env");
            let variable = json!({"name": ENDPOINT, "value": format!("http://127.0.0.1:{port}")});
            match &container.env {
                Some(environment) if environment.has_endpoint => {}
                existing => steps.push(add_to_list(&path, existing.is_some().then_some("0"), variable)),
            }
        }
    }
    steps
}

/// Inserts an element at `position`, or creates the list if that is `None`.
fn add_to_list(path: &str, position: Option<&str>, element: Value) -> Addition {
    match position {
        Some(position) => Addition::new(format!("{path}/{position}"), element),
        None => Addition::new(path, json!([element])),
    }
}

fn add_to_map(path: &str, map_exists: bool, key: &str, value: &str) -> Addition {
    if map_exists {
        Addition::new(format!("{path}/{}", key.replace('~', "~0").replace('/', "~1")), json!(value))
    } else {
        Addition::new(path, json!({key: value}))
    }
}

fn volume() -> Value {
    json!({"name": CONTAINER, "emptyDir": {"medium": "Memory", "sizeLimit": STATE_SIZE}})
}

/// Builds the sidecar container. It has no readiness probe, so that an outage of the store does not remove applications
/// from their Services.
fn sidecar(rules: &Rules, endpoint: &str, options: &Options) -> Value {
    let listen = format!("127.0.0.1:{}", options.port);
    let mut limits = json!({"memory": options.memory_limit});
    if let Some(cpu) = &options.cpu_limit {
        limits["cpu"] = json!(cpu);
    }
    let mut container = json!({
        "name": CONTAINER,
        "image": options.image,
        "command": COMMAND,
        "args": [
            "--listen", listen,
            "--endpoint", endpoint,
            "--status-listen", format!("[::]:{}", options.status_port),
            "--state", format!("{STATE}/locks"),
            "--owner", "$(POD_NAME)",
        ],
        "restartPolicy": "Always",
        "env": [
            {"name": "POD_NAME", "valueFrom": {"fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.name"}}},
            {"name": "ANNULUS_LOG_FORMAT", "value": "json"},
        ],
        "ports": [
            {"name": "annulus", "containerPort": options.port, "protocol": "TCP"},
            {"name": "annulus-status", "containerPort": options.status_port, "protocol": "TCP"},
        ],
        "resources": {
            "requests": {"cpu": options.cpu, "memory": options.memory},
            "limits": limits,
        },
        "volumeMounts": [{"name": CONTAINER, "mountPath": STATE}],
        // The next container starts only after this hook, so the port is open when the application starts.
        "lifecycle": {"postStart": {"exec": {"command": [COMMAND[0], COMMAND[1], "--check", "--listen", listen]}}},
        // Uses loopback, because any client that reaches the pod can exhaust the status port's connections.
        "livenessProbe": {
            "exec": {"command": [COMMAND[0], COMMAND[1], "--check", "--listen", listen]},
            "periodSeconds": 20, "timeoutSeconds": 15, "failureThreshold": 3,
        },
        "securityContext": {
            "runAsNonRoot": true,
            "allowPrivilegeEscalation": false, "privileged": false, "readOnlyRootFilesystem": true,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    for field in ["runAsUser", "runAsGroup"].into_iter().filter(|_| !rules.omits_user) {
        container["securityContext"][field] = json!(USER);
    }
    if let Some(policy) = &rules.pull_policy {
        container["imagePullPolicy"] = json!(policy);
    }
    container
}
