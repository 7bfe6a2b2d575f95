//! Determines the cluster and the sidecar options that a pod requests. A pure function of the pod and the rules.

use std::collections::BTreeSet;

use annulus_crds::storage_keyspace::MAX_NAME_BYTES;
use annulus_crds::{inject, labels, quantity, security};

use super::pod::{MIRROR, Pod, Spec};

/// Namespaces that are excluded from injection, because Kubernetes needs their pods to start.
pub const NEVER_IN: [&str; 3] = ["kube-system", "kube-node-lease", "kube-public"];
/// Lower ports need a capability that the sidecar does not have.
const FIRST_PORT: u16 = 1024;
const MAX_IMAGE_BYTES: usize = 1024;
/// Maximum length of user input that is quoted in a message.
const MAX_QUOTE_CHARS: usize = 80;

/// The operator's settings for admission decisions.
#[derive(Debug, Clone)]
pub struct Rules {
    /// The image of sidecars.
    pub image: String,
    /// `None` uses the Kubernetes default.
    pub pull_policy: Option<String>,
    /// The operator's version, which is recorded in an annotation on each injected pod.
    pub version: String,
    /// Whether a pod may name the image of its sidecar.
    pub allows_image: bool,
    /// Whether sidecars name no user, because the platform assigns one.
    pub omits_user: bool,
    /// The default CPU limit of sidecars, if any.
    pub cpu_limit: Option<String>,
    pub missing: Missing,
    /// The watched namespaces. Empty means all.
    pub namespaces: BTreeSet<String>,
    /// The operator's namespace, which is excluded from injection.
    pub own_namespace: String,
}

/// The policy for a pod whose cluster does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    /// Reject the pod. Its controller will retry.
    Refuse,
    /// Admit the pod without a sidecar.
    Allow,
}

/// The sidecar that a pod requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Requested {
    /// No sidecar. Includes a warning if the author probably expected one.
    Nothing(Option<String>),
    /// A sidecar of this cluster.
    Cluster(Store),
    /// A sidecar for the StorageKeyspace of this name, and for its cluster.
    Keyspace(String),
    /// The label of the namespace decides.
    NamespacesDefault,
}

/// The StorageCluster that a pod names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    pub name: String,
    /// Can differ from the pod's namespace.
    pub namespace: String,
}

impl Rules {
    /// Whether the operator may read objects of this namespace.
    pub fn watches(&self, namespace: &str) -> bool {
        self.namespaces.is_empty() || self.namespaces.contains(namespace)
    }
}

/// The message for the author of a rejected pod.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// Returns the request in a pod's own annotation.
pub fn requested(rules: &Rules, namespace: &str, pod: &Pod) -> Result<Requested, Refusal> {
    if !is_served(rules, namespace)
        || pod.annotation(MIRROR).is_some()
        || pod.label(labels::MANAGED_BY) == Some(labels::MANAGER)
    {
        return Ok(Requested::Nothing(None));
    }
    let (annotated, keyspace) = (pod.annotation(inject::INJECT), pod.annotation(inject::KEYSPACE));
    if annotated == Some(inject::NEVER) {
        let warning =
            || format!("{} has no effect, because {} is `{}`", inject::KEYSPACE, inject::INJECT, inject::NEVER);
        return Ok(Requested::Nothing(keyspace.map(|_| warning())));
    }
    if pod.spec.as_ref().is_some_and(Spec::is_for_windows) {
        let warning = format!("{}: a pod for Windows gets no sidecar, which runs on Linux only", inject::INJECT);
        return Ok(Requested::Nothing(annotated.or(keyspace).map(|_| warning)));
    }
    match keyspace {
        Some(name) if name.len() <= MAX_NAME_BYTES && name.split('.').all(is_dns_word) => {
            Ok(Requested::Keyspace(name.to_owned()))
        }
        Some(text) => Err(Refusal(format!(
            "the pod's annotation {} is {}: it must be the name of a StorageKeyspace in the pod's namespace",
            inject::KEYSPACE,
            quoted(text)
        ))),
        None => annotated_store(namespace, pod),
    }
}

/// Returns the request in the annotation that names a cluster.
pub fn annotated_store(namespace: &str, pod: &Pod) -> Result<Requested, Refusal> {
    match pod.annotation(inject::INJECT) {
        None => Ok(Requested::NamespacesDefault),
        Some(text) => parse_store(text, namespace, "the pod's annotation").map(Requested::Cluster),
    }
}

/// Returns the request for a pod without the annotation, from the label of its namespace.
pub fn by_default(namespace: &str, label: Option<&str>) -> Result<Requested, Refusal> {
    match label {
        None | Some(inject::NEVER) => Ok(Requested::Nothing(None)),
        Some(text) => parse_store(text, namespace, "the namespace's label").map(Requested::Cluster),
    }
}

fn is_served(rules: &Rules, namespace: &str) -> bool {
    rules.watches(namespace) && namespace != rules.own_namespace && !NEVER_IN.contains(&namespace)
}

fn parse_store(text: &str, pod_namespace: &str, source: &str) -> Result<Store, Refusal> {
    let key = inject::INJECT;
    if text.contains('/') {
        return Err(Refusal(format!(
            "{source} {key} is {}: write a StorageCluster of another namespace as NAME.NAMESPACE",
            quoted(text)
        )));
    }
    if matches!(text, "true" | "enabled" | "yes" | "") {
        return Err(Refusal(format!(
            "{source} {key} is {}: it must be the name of a StorageCluster, or `{}`",
            quoted(text),
            inject::NEVER
        )));
    }
    let (name, namespace) = security::split_reference(text, pod_namespace);
    if !is_dns_label(name) || !is_dns_label(namespace) {
        return Err(Refusal(format!(
            "{source} {key} is {}, which can't be the name of a StorageCluster: write NAME or NAME.NAMESPACE, each with at most 63 \
             lower-case letters, digits and hyphens",
            quoted(text)
        )));
    }
    Ok(Store { name: name.to_owned(), namespace: namespace.to_owned() })
}

fn is_dns_label(text: &str) -> bool {
    text.len() <= 63 && is_dns_word(text)
}

fn is_dns_word(text: &str) -> bool {
    let is_plain = |letter: u8| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let ends = [text.as_bytes().first(), text.as_bytes().last()];
    ends.iter().all(|end| end.is_some_and(|&letter| is_plain(letter)))
        && text.bytes().all(|letter| is_plain(letter) || letter == b'-')
}

/// Quotes user input for a message, truncated and on one line.
pub(super) fn quoted(text: &str) -> String {
    let letters = text.chars().map(|letter| if letter.is_control() { '?' } else { letter });
    let short: String = letters.clone().take(MAX_QUOTE_CHARS).collect();
    let more = if letters.count() > MAX_QUOTE_CHARS { "…" } else { "" };
    format!("`{short}{more}`")
}

/// [`inject::DEFAULT_CPU`] in millicores.
const DEFAULT_CPU_THOUSANDTHS: u64 = 10;

/// The settings of one pod's sidecar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The application port on 127.0.0.1.
    pub port: u16,
    /// The port for probes and metrics.
    pub status_port: u16,
    /// The port of the etcd API, if the pod has a keyspace.
    pub etcd_port: Option<u16>,
    /// The CPU request.
    pub cpu: String,
    pub cpu_limit: Option<String>,
    /// The memory request.
    pub memory: String,
    pub memory_limit: String,
    pub image: String,
    /// The Secret with the certificate of its status port.
    pub metrics_tls_secret: Option<String>,
}

/// Parses and validates the sidecar annotations of a pod.
pub fn options(rules: &Rules, pod: &Pod) -> Result<Options, Refusal> {
    let annotations = pod.metadata.as_ref().and_then(|metadata| metadata.annotations.as_ref());
    if let Some(misspelt) = annotations.and_then(|annotations| annotations.misspelt.as_ref()) {
        return Err(Refusal(format!(
            "unknown annotation {}; the supported sidecar annotations are {}",
            quoted(misspelt),
            inject::OPTIONS.join(", ")
        )));
    }
    let memory = pod.annotation(inject::MEMORY).map(memory).transpose()?;
    let (cpu, cpu_limit) = (cpu(pod, inject::CPU)?, cpu(pod, inject::CPU_LIMIT)?);
    let least = cpu.as_ref().map_or(DEFAULT_CPU_THOUSANDTHS, |(_, thousandths)| *thousandths);
    if let Some((limit, _)) = cpu_limit.as_ref().filter(|(_, thousandths)| *thousandths < least) {
        return Err(Refusal(format!(
            "{} is {}: it must not be lower than the CPU request ({})",
            inject::CPU_LIMIT,
            quoted(limit),
            inject::CPU
        )));
    }
    let cpu_request = cpu.as_ref().map(|(text, _)| text.clone());
    let options = Options {
        port: own_port(pod)?,
        status_port: port(pod, inject::STATUS_PORT, inject::DEFAULT_STATUS_PORT)?,
        etcd_port: pod
            .annotation(inject::KEYSPACE)
            .map(|_| port(pod, inject::ETCD_PORT, inject::DEFAULT_ETCD_PORT))
            .transpose()?,
        cpu: cpu.map_or_else(|| inject::DEFAULT_CPU.to_owned(), |(text, _)| text),
        cpu_limit: cpu_limit.map(|(text, _)| text).or_else(|| default_limit(rules, cpu_request)),
        memory: memory.clone().unwrap_or_else(|| inject::DEFAULT_MEMORY.to_owned()),
        memory_limit: memory.unwrap_or_else(|| inject::DEFAULT_MEMORY_LIMIT.to_owned()),
        image: pod.annotation(inject::IMAGE).map_or(Ok(rules.image.clone()), |text| image(rules, text))?,
        metrics_tls_secret: pod.annotation(inject::METRICS_TLS_SECRET).map(secret_name).transpose()?,
    };
    if options.port == options.status_port {
        return Err(Refusal(format!(
            "{} and {} are both {}: the ports must be different",
            inject::PORT,
            inject::STATUS_PORT,
            options.port
        )));
    }
    if let Some(port) = options.etcd_port.filter(|port| [options.port, options.status_port].contains(port)) {
        return Err(Refusal(format!("{} is {port}, which is another port of the sidecar", inject::ETCD_PORT)));
    }
    Ok(options)
}

/// The operator's limit, or the request of the pod if that is higher: Kubernetes rejects a limit below the request.
fn default_limit(rules: &Rules, request: Option<String>) -> Option<String> {
    let limit = rules.cpu_limit.clone()?;
    let is_higher = |request: &String| quantity::thousandths(request) > quantity::thousandths(&limit);
    Some(request.filter(is_higher).unwrap_or(limit))
}

/// Returns the application port of a pod's sidecar.
pub fn own_port(pod: &Pod) -> Result<u16, Refusal> {
    port(pod, inject::PORT, inject::DEFAULT_PORT)
}

fn port(pod: &Pod, key: &str, default: u16) -> Result<u16, Refusal> {
    let Some(text) = pod.annotation(key) else { return Ok(default) };
    let is_number = !text.is_empty() && text.bytes().all(|letter| letter.is_ascii_digit());
    let number = text.parse::<u16>().ok().filter(|number| is_number && *number >= FIRST_PORT);
    number.ok_or_else(|| Refusal(format!("{key} is {}: it must be a port from {FIRST_PORT} to 65535", quoted(text))))
}

/// Parses a CPU annotation. Returns its text and its value in millicores.
fn cpu(pod: &Pod, key: &str) -> Result<Option<(String, u64)>, Refusal> {
    let Some(text) = pod.annotation(key) else { return Ok(None) };
    match quantity::thousandths(text) {
        Some(thousandths @ 1..=64_000) => Ok(Some((text.to_owned(), thousandths))),
        _ => Err(Refusal(format!("{key} is {}: it must be from 1m to 64, such as `20m`", quoted(text)))),
    }
}

fn memory(text: &str) -> Result<String, Refusal> {
    let range = 16 << 20..=16 << 30;
    match quantity::bytes(text) {
        Some(bytes) if range.contains(&bytes) && !text.ends_with('m') => Ok(text.to_owned()),
        _ => Err(Refusal(format!(
            "{} is {}: it must be from 16Mi to 16Gi, such as `128Mi`",
            inject::MEMORY,
            quoted(text)
        ))),
    }
}

fn secret_name(text: &str) -> Result<String, Refusal> {
    if text.len() <= 253 && text.split('.').all(is_dns_word) {
        return Ok(text.to_owned());
    }
    let key = inject::METRICS_TLS_SECRET;
    Err(Refusal(format!("{key} is {}: it must be the name of a Secret in the pod's namespace", quoted(text))))
}

fn image(rules: &Rules, text: &str) -> Result<String, Refusal> {
    let key = inject::IMAGE;
    if !rules.allows_image && text != rules.image {
        return Err(Refusal(format!(
            "{key} is {}: this operator only allows the sidecar image {}; remove the annotation, or ask the \
             operator's administrator to set injection.allowImage",
            quoted(text),
            rules.image
        )));
    }
    let is_plain = |letter: u8| letter.is_ascii_alphanumeric() || b"._-/:@".contains(&letter);
    let is_word = text.bytes().next().is_some_and(|letter| letter.is_ascii_alphanumeric());
    if !is_word || text.len() > MAX_IMAGE_BYTES || !text.bytes().all(is_plain) {
        return Err(Refusal(format!("{key} is {}, which is not a valid image reference", quoted(text))));
    }
    Ok(text.to_owned())
}
