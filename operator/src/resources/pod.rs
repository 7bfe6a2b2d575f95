//! Builds the pods of members.
//!
//! # Why settings are environment variables
//!
//! They are part of the template digest, so a change restarts members one at a time, subject to the gates. A ConfigMap
//! would change for all members at once, and take effect whenever one happens to restart.
//!
//! # Why the pod is not given its zone
//!
//! The zone is unknown until the pod is scheduled, and the member has no permission to read its node. The operator
//! sends the zone in the member list instead. A member without a configured zone accepts it, while a member with
//! another zone rejects it. `PodTopologyLabelsAdmission` (beta in Kubernetes 1.35) could make this unnecessary.

use std::collections::BTreeMap;

use annulus_api::route::Route;
use annulus_crds::storage_cluster::PullPolicy;
use annulus_crds::{annotations, security};
use k8s_openapi::api::core::v1::{
    Capabilities, Container, ContainerPort, EnvVar, HTTPGetAction, Lifecycle, LifecycleHandler, LocalObjectReference,
    PersistentVolumeClaimVolumeSource, Pod, PodSecurityContext, PodSpec, Probe, SeccompProfile, SecretVolumeSource,
    SecurityContext, SleepAction, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::scheduling::{merged_affinity, tolerations, topology_spread};
use super::template::is_reserved_variable;
use super::{ADMIN_PORT, CLIENT_PORT, Facts, MemberName, PEER_PORT, template, unless_empty};

/// The name of the container that the member runs in.
pub const CONTAINER: &str = "node";
/// Mount path of a member's volume.
pub const DATA: &str = "/var/lib/annulus";
/// Name and path of the volume with the certificate.
const TLS_VOLUME: &str = "tls";
const TLS_PATH: &str = "/etc/annulus/tls";
/// The user and the group that a member runs as.
pub const USER: i64 = 65532;

/// Time for a member to transfer its leaderships and finish open requests. Both usually take seconds.
const GRACE_SECONDS: i64 = 60;
/// Time for which a terminating member keeps serving while proxies remove it from the client Service. It transfers its
/// leaderships afterwards, on SIGTERM.
const STOP_DELAY_SECONDS: i64 = 2;
/// Maximum time for reading the disk at startup. It is long, because an interrupted startup begins again.
const START_SECONDS: i32 = 3600;
/// Prefix of the labels and annotations that are reserved for the operator.
const RESERVED_DOMAIN: &str = "annulus.dev/";

/// Builds the pod of a member.
pub fn pod(facts: &Facts, member: &MemberName) -> Pod {
    let template = &facts.spec.pod_template;
    let mut metadata = facts.member_metadata(member);
    metadata.owner_references = Some(vec![facts.owner()]);
    metadata.labels = Some(merge_with_ours(&template.labels, facts.member_labels(&member.name)));
    let mut ours = metadata.annotations.unwrap_or_default();
    ours.insert(annotations::TEMPLATE.to_owned(), template::digest(facts));
    metadata.annotations = Some(merge_with_ours(&template.annotations, ours));
    let secrets = template.image_pull_secrets.iter().map(|name| LocalObjectReference { name: name.clone() });
    Pod {
        metadata,
        spec: Some(PodSpec {
            hostname: Some(member.name.clone()),
            subdomain: Some(facts.members_service()),
            restart_policy: Some("Always".to_owned()),
            termination_grace_period_seconds: Some(GRACE_SECONDS),
            automount_service_account_token: Some(false),
            enable_service_links: Some(false),
            security_context: Some(pod_security(facts.omits_user)),
            containers: vec![container(facts, member)],
            volumes: Some([volume(member)].into_iter().chain(tls_volume(facts)).collect()),
            affinity: Some(merged_affinity(facts, member.zone.as_deref())),
            topology_spread_constraints: Some(topology_spread(facts, &member.name)),
            tolerations: unless_empty(tolerations(facts)),
            node_selector: Some(template.node_selector.clone()).filter(|labels| !labels.is_empty()),
            priority_class_name: template.priority_class_name.clone(),
            image_pull_secrets: unless_empty(secrets.collect()),
            ..PodSpec::default()
        }),
        status: None,
    }
}

/// Merges the user's labels or annotations with ours. Ours win, because selectors and the planner depend on them.
pub(crate) fn merge_with_ours(
    given: &BTreeMap<String, String>,
    ours: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let given = given.iter().filter(|(key, _)| !key.starts_with(RESERVED_DOMAIN));
    let mut all: BTreeMap<String, String> = given.map(|(key, value)| (key.clone(), value.clone())).collect();
    all.extend(ours);
    all
}

fn container(facts: &Facts, member: &MemberName) -> Container {
    let port = |name: &str, number: i32| ContainerPort {
        name: Some(name.to_owned()),
        container_port: number,
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
    Container {
        name: CONTAINER.to_owned(),
        image: Some(facts.image.clone()),
        image_pull_policy: facts.spec.image_pull_policy.map(PullPolicy::name).map(str::to_owned),
        command: Some(vec!["/annulus".to_owned(), "node".to_owned()]),
        env: Some(environment(facts, member)),
        ports: Some(vec![port("client", CLIENT_PORT), port("admin", ADMIN_PORT), port("peer", PEER_PORT)]),
        resources: facts.spec.resources.clone(),
        volume_mounts: Some(mounts(facts)),
        // A starting member accepts connections but does not respond, so each attempt lasts until its timeout.
        startup_probe: Some(probe(Route::Health.path(), 2, 2, START_SECONDS / 2)),
        // Allow a minute without a response, because a restart makes a slow member slower.
        liveness_probe: Some(probe(Route::Health.path(), 10, 5, 6)),
        readiness_probe: Some(probe(Route::Ready.path(), 2, 2, 2)),
        lifecycle: Some(Lifecycle {
            pre_stop: Some(LifecycleHandler {
                sleep: Some(SleepAction { seconds: STOP_DELAY_SECONDS }),
                ..LifecycleHandler::default()
            }),
            ..Lifecycle::default()
        }),
        security_context: Some(container_security()),
        // Show the reason for a failed start in the pod's status.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}

/// Returns the member's identity, its settings and the user's variables.
///
/// The member listens on all addresses, and falls back to IPv4 if the kernel has no IPv6.
fn environment(facts: &Facts, member: &MemberName) -> Vec<EnvVar> {
    let listen = |port: i32| format!("[::]:{port}");
    let reached = |port: i32| facts.address(&member.name, port);
    let about = [
        ("ANNULUS_NAME", member.name.clone()),
        ("ANNULUS_DATA", DATA.to_owned()),
        ("ANNULUS_CLIENT_LISTEN", listen(CLIENT_PORT)),
        ("ANNULUS_CLIENT_ADVERTISE", reached(CLIENT_PORT)),
        ("ANNULUS_ADMIN_LISTEN", listen(ADMIN_PORT)),
        ("ANNULUS_ADMIN_ADVERTISE", reached(ADMIN_PORT)),
        ("ANNULUS_PEER_LISTEN", listen(PEER_PORT)),
        ("ANNULUS_PEER_ADVERTISE", reached(PEER_PORT)),
        ("ANNULUS_ON_DAMAGE", "quarantine".to_owned()),
        ("ANNULUS_LOG_FORMAT", "json".to_owned()),
    ];
    // The variable has no effect after a restore or a promotion, so it is not part of the template digest.
    let restore = facts.awaits_data.then(|| ("ANNULUS_AWAIT_RESTORE", "true".to_owned()));
    let given = facts.spec.settings.variables().chain(security_variables(facts)).chain(restore);
    let ours = about.into_iter().chain(given).map(|(name, value)| EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    });
    ours.chain(users_variables(&facts.spec.pod_template.env)).collect()
}

/// Releases without TLS ignore these variables.
fn security_variables(facts: &Facts) -> impl Iterator<Item = (&'static str, String)> {
    let tls = facts.security.into_iter().flat_map(|settings| {
        [
            ("ANNULUS_TLS_CERT", format!("{TLS_PATH}/{}", security::CERTIFICATE_KEY)),
            ("ANNULUS_TLS_KEY", format!("{TLS_PATH}/{}", security::PRIVATE_KEY)),
            ("ANNULUS_TLS_CA", format!("{TLS_PATH}/{}", security::CA_KEY)),
            ("ANNULUS_TLS_MEMBER_NAME", security::member_name(&facts.name, &facts.namespace)),
            ("ANNULUS_TLS_MEMBERS", settings.members.to_string()),
            ("ANNULUS_TLS_CLIENTS", settings.client_tls.to_string()),
            ("ANNULUS_CLIENTS", settings.clients.to_string()),
        ]
    });
    tls.chain(facts.spec.security.audit.then(|| ("ANNULUS_AUDIT_LOG", "-".to_owned())))
}

/// Returns the user's variables without reserved ones. Keeps only the last of duplicates, as a pod does, because an
/// apply would reject them.
fn users_variables(given: &[EnvVar]) -> impl Iterator<Item = EnvVar> {
    let last =
        |(index, variable): &(usize, &EnvVar)| given[index + 1..].iter().all(|later| later.name != variable.name);
    given
        .iter()
        .enumerate()
        .filter(last)
        .map(|(_, variable)| variable)
        .filter(|v| !is_reserved_variable(&v.name))
        .cloned()
}

/// Whether a pod was created with the members' certificate.
pub fn mounts_certificate(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| volume.name == TLS_VOLUME)
}

fn mounts(facts: &Facts) -> Vec<VolumeMount> {
    let mount = |name: &str, path: &str| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        ..VolumeMount::default()
    };
    let tls = facts.security.map(|_| VolumeMount { read_only: Some(true), ..mount(TLS_VOLUME, TLS_PATH) });
    [mount("data", DATA)].into_iter().chain(tls).collect()
}

/// The Secret is not optional: without it, the kubelet waits instead of starting a member that exits.
fn tls_volume(facts: &Facts) -> Option<Volume> {
    let secret_name = Some(security::member_secret(&facts.name));
    let secret = SecretVolumeSource { secret_name, default_mode: Some(0o440), ..SecretVolumeSource::default() };
    facts.security.map(|_| Volume { name: TLS_VOLUME.to_owned(), secret: Some(secret), ..Volume::default() })
}

fn volume(member: &MemberName) -> Volume {
    Volume {
        name: "data".to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: member.name.clone(),
            read_only: None,
        }),
        ..Volume::default()
    }
}

/// Builds a probe for the admin port, whose connections clients cannot exhaust.
fn probe(path: &str, period_seconds: i32, timeout_seconds: i32, failure_threshold: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("admin".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_seconds),
        timeout_seconds: Some(timeout_seconds),
        failure_threshold: Some(failure_threshold),
        ..Probe::default()
    }
}

pub(crate) fn pod_security(omits_user: bool) -> PodSecurityContext {
    let user = (!omits_user).then_some(USER);
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: user,
        run_as_group: user,
        fs_group: user,
        // Changing the owner of all files at every start would take minutes on a large volume.
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        ..PodSecurityContext::default()
    }
}

pub(crate) fn container_security() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
        ..SecurityContext::default()
    }
}
