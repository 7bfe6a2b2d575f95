//! Annotations, labels and defaults of sidecar injection.

use serde_json::Value;

use crate::storage_cluster::StorageClusterSpec;

/// Pod annotation that requests a sidecar for a StorageCluster, given as `NAME` or `NAME.NAMESPACE`. As a namespace
/// label, it sets the default for the namespace's pods.
pub const INJECT: &str = "annulus.dev/inject";
/// Pod annotation that requests a sidecar which also serves a StorageKeyspace of the pod's namespace. Injected pods have it as a
/// label too.
pub const KEYSPACE: &str = "annulus.dev/keyspace";
/// Value of [`INJECT`] that disables injection for a pod.
pub const NEVER: &str = "false";
/// Label on injected pods, with the name of the StorageCluster.
pub const SIDECAR: &str = "annulus.dev/sidecar";
/// Label on injected pods, with the namespace of the StorageCluster if that differs from the pod's. It is separate from
/// [`SIDECAR`] because both names together can be too long for one label.
pub const CLUSTER_NAMESPACE: &str = "annulus.dev/cluster-namespace";
/// Annotation on injected pods, with the version of the operator that injected the sidecar.
pub const VERSION: &str = "annulus.dev/sidecar-version";
/// Pod annotation for the port on 127.0.0.1 at which the sidecar serves the store. Defaults to [`DEFAULT_PORT`].
pub const PORT: &str = "annulus.dev/sidecar-port";
/// Pod annotation for the sidecar's probe and metrics port. Defaults to [`DEFAULT_STATUS_PORT`].
pub const STATUS_PORT: &str = "annulus.dev/sidecar-status-port";
/// Pod annotation for the port on 127.0.0.1 at which the sidecar serves its keyspace. Defaults to [`DEFAULT_ETCD_PORT`].
pub const ETCD_PORT: &str = "annulus.dev/sidecar-etcd-port";
/// Pod annotation for the sidecar's CPU request. Defaults to [`DEFAULT_CPU`].
pub const CPU: &str = "annulus.dev/sidecar-cpu";
/// Pod annotation for the sidecar's CPU limit, which a ResourceQuota may require. There is no limit by default.
pub const CPU_LIMIT: &str = "annulus.dev/sidecar-cpu-limit";
/// Pod annotation for the sidecar's memory request and limit. They default to [`DEFAULT_MEMORY`] and
/// [`DEFAULT_MEMORY_LIMIT`].
pub const MEMORY: &str = "annulus.dev/sidecar-memory";
/// Pod annotation for the sidecar's image. The operator must be configured to allow it.
pub const IMAGE: &str = "annulus.dev/sidecar-image";
/// Pod annotation that names a Secret with `tls.crt` and `tls.key`, for HTTPS on the sidecar's status port.
pub const METRICS_TLS_SECRET: &str = "annulus.dev/sidecar-metrics-tls-secret";
/// All pod annotations that configure the sidecar.
pub const OPTIONS: [&str; 8] = [PORT, STATUS_PORT, ETCD_PORT, CPU, CPU_LIMIT, MEMORY, IMAGE, METRICS_TLS_SECRET];
/// Common prefix of [`OPTIONS`].
pub const PREFIX: &str = "annulus.dev/sidecar-";
/// Name of the sidecar container, and of the volume in which it records its locks.
pub const CONTAINER: &str = "annulus-sidecar";
/// Name of the volume with the CA bundle and the token. Only the sidecar mounts it.
pub const CREDENTIALS: &str = "annulus-credentials";
/// Name of the volume for [`METRICS_TLS_SECRET`]. Only the sidecar mounts it.
pub const METRICS_TLS: &str = "annulus-metrics-tls";
/// Port on 127.0.0.1 of a sidecar without the [`PORT`] annotation.
pub const DEFAULT_PORT: u16 = 7070;
/// Probe and metrics port of a sidecar without the [`STATUS_PORT`] annotation.
pub const DEFAULT_STATUS_PORT: u16 = 7071;
/// Port of the etcd API of a sidecar without the [`ETCD_PORT`] annotation.
pub const DEFAULT_ETCD_PORT: u16 = 2379;
/// CPU request of a sidecar without the [`CPU`] annotation.
pub const DEFAULT_CPU: &str = "10m";
/// Memory request of a sidecar without the [`MEMORY`] annotation.
pub const DEFAULT_MEMORY: &str = "16Mi";
/// Memory limit of a sidecar without the [`MEMORY`] annotation.
pub const DEFAULT_MEMORY_LIMIT: &str = "64Mi";

/// Parses only the fields that affect injection, so that an unknown field of a newer release does not break it.
pub fn relevant_spec(resource: &Value) -> serde_json::Result<StorageClusterSpec> {
    let (spec, status) = (&resource["spec"], &resource["status"]);
    let recorded = serde_json::from_value(status["security"]["clients"].clone())?;
    let clients = crate::security::Clients::when_unset(status["clusterId"].is_string(), recorded);
    let mut known = serde_json::json!({"security": {"clients": clients}});
    for (section, field) in [("security", "clients"), ("tls", "clients"), ("access", "namespaces")] {
        if let Some(value) = spec[section].get(field) {
            known[section][field] = value.clone();
        }
    }
    serde_json::from_value(known)
}
