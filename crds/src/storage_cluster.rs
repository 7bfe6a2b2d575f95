//! `StorageCluster`: a store whose members are pods, each with its own volume.
//!
//! Doc comments of fields appear in `kubectl explain` and in `docs/resources.md`. They can end with `Default: …`,
//! `Range: …` and `Example: …`, in this order. `reference.rs` moves the first two into table columns.

use std::collections::BTreeMap;

#[cfg(feature = "kubernetes")]
use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements, Toleration};
#[cfg(feature = "kubernetes")]
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
#[cfg(feature = "kubernetes")]
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auto_grow::AutoGrow;
use crate::backup::{FinalBackup, Progress, Restore};
use crate::integrity::IntegrityStatus;
#[cfg(not(feature = "kubernetes"))]
use crate::objects::{Condition, EnvVar, ResourceRequirements, Toleration};
use crate::security::{Access, Clients, Security, SecurityStatus, Tls, TlsClients};
use crate::standby::{HandOver, HandOverStatus, RoleStatus, Standby, StandbyStatus};
use crate::topology::Topology;
use crate::{quantity, schema};

/// Maximum number of members of a store.
pub const MAX_REPLICAS: i32 = 1000;

/// Desired state of the store.
#[derive(Deserialize, Serialize, Clone, Debug, PartialEq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(CustomResource, KubeSchema))]
#[cfg_attr(feature = "kubernetes", kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "StorageCluster",
    plural = "storageclusters",
    shortname = "stc",
    category = "all",
    namespaced,
    status = "StorageClusterStatus",
    derive = "PartialEq",
    doc = "A distributed key-value store. Each of its members is a pod with a volume.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Members", type_ = "integer", json_path = ".spec.replicas", description = "Desired number of members"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas", description = "Number of members that are ready"),
    printcolumn(name = "Ring", type_ = "string", json_path = ".status.ring", description = "Whether all moves have finished: Balanced, Moving or Unknown"),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.mapEpoch", description = "Version of the list of members and assignments"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.phase", description = "Current activity of the operator"),
    printcolumn(name = "Available", type_ = "string", json_path = r#".status.conditions[?(@.type=="Available")].status"#, description = "Whether the store serves all keys"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Role", type_ = "string", json_path = ".status.role.name", description = "Whether the store is a primary or a standby"),
    printcolumn(name = "Lag", type_ = "date", json_path = ".status.role.lastPoint", description = "Age of a standby's last point"),
    printcolumn(name = "Waits for", type_ = "string", json_path = ".status.plan.gate", description = "Reason why the next step waits", priority = 1),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.plan.message", description = "Explanation of the current step or wait, and what to do", priority = 1),
    validation = Rule::new("!has(oldSelf.spec.restore) || has(self.spec.restore) || (has(self.status) && has(self.status.restore) && has(self.status.restore.phase) && self.status.restore.phase in ['Completed', 'Skipped'])").message("restore can't be removed before it has finished, because the store may have only a part of the keys: correct it, or delete the StorageCluster"),
    validation = Rule::new("!has(self.spec.alias) || self.spec.alias != self.metadata.name").message("alias must be the name of another StorageCluster"),
    validation = Rule::new("self.metadata.name.size() <= 40").message("metadata.name must have at most 40 characters, because it is the prefix of member names"),
    validation = Rule::new("!self.metadata.name.endsWith('-members')").message("metadata.name must not end in -members, because it could conflict with a Service of another StorageCluster"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message("metadata.name must begin with a letter and contain only lowercase letters, digits and dashes, because it is used as a Service name")
))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("self.replicationFactor <= self.replicas")
        .message("replicas is below replicationFactor, but each replica of a key needs its own member: increase replicas or decrease replicationFactor"),
    validation = Rule::new("!has(self.security) || !has(self.security.clients) || self.security.clients == 'Open' || !has(self.tls) || (self.tls.members == 'Required' && (!has(self.tls.clients) || self.tls.clients != 'Off'))")
        .message("security.clients Authenticated needs TLS: tls.members must be Required, and tls.clients must not be Off"),
    validation = Rule::new("!has(self.tls) || !has(self.tls.clients) || self.tls.clients != 'Required' || self.tls.members != 'Off'")
        .message("tls.clients Required needs certificates on all members: tls.members must not be Off"),
    validation = Rule::new("!has(self.restore) || has(oldSelf.restore)")
        .message("restore can't be added to an existing store: create a new StorageCluster with it"),
    validation = Rule::new("!has(self.standby) || (!has(self.restore) && !has(self.handOver))")
        .message("standby can't be combined with restore or handOver: remove the field that has finished"),
    validation = Rule::new("!has(self.alias) || !has(self.standby) || !has(self.standby.promote) || self.standby.promote != 'Separate'")
        .message("a separate copy would take the applications of the primary: remove alias"),
    validation = Rule::new("!has(self.alias) || !self.alias.endsWith('-members')").message("alias must not end in -members"),
))]
pub struct StorageClusterSpec {
    /// Number of members (pods). It must be at least replicationFactor. The store stays available while it scales.
    /// Default: 3. Range: 1 to 1000. Example: 5.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 1000))]
    pub replicas: i32,
    /// Number of replicas of each key, each on a different member. A majority of the replicas must acknowledge every
    /// write. With 3 replicas, the store survives the loss of any one member. With 5, it survives the loss of any two.
    /// The store stays available while the number changes. Default: 3. Range: 1, 3, 5 or 7.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 7))]
    #[cfg_attr(feature = "kubernetes", x_kube(validation = Rule::new("self % 2 == 1").message("replicationFactor must be odd (1, 3, 5 or 7): an even number uses an extra replica without tolerating an extra failure")))]
    pub replication_factor: i32,
    /// Number of partitions that the keys are divided into. It must be a power of two, and only a move to a standby changes it.
    /// Choose several times the largest number of members that you expect. Default: 128. Range: 1 to 4096.
    #[serde(default = "partitions")]
    #[schemars(range(min = 1, max = 4096))]
    #[cfg_attr(feature = "kubernetes", x_kube(validation = Rule::new("self == oldSelf").message("partitions can't be changed after the StorageCluster is created: move to a standby with the new number, see docs/standby-kubernetes.md")))]
    #[cfg_attr(feature = "kubernetes", x_kube(validation = Rule::new("self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]").message("partitions must be a power of two from 1 to 4096")))]
    pub partitions: i32,
    /// Container image of the members. Changing it restarts the members one at a time. Upgrading the operator does not
    /// change the image of an existing store. Default: the chart value nodeImage when the store is created. Example:
    /// registry.example/annulus/node:1.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    // The schema of an optional enum has the description of its type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<PullPolicy>,
    /// Size and storage class of the members' volumes.
    #[serde(default)]
    pub storage: Storage,
    /// CPU and memory requests and limits of each member, as in a container. To limit memory, set limits.memory. The
    /// default of settings.cacheBytes follows that limit. Without limits, a member can use all resources of its node. Members
    /// of a new store request 100m of CPU and 128Mi of memory, unless this field or a LimitRange sets that resource. A
    /// change restarts the members one at a time. Example: {"requests": {"cpu": "500m", "memory": "256Mi"}, "limits":
    /// {"memory": "1Gi"}}.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Placement of members across nodes and zones. Changing zoneKey or spread restarts the members one at a time.
    #[serde(default)]
    pub topology: Topology,
    /// Extra metadata and scheduling settings for the member pods. Changing them restarts the members one at a time.
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// Configuration of the members. Changing it restarts the members one at a time. For valid ranges, see
    /// docs/configuration.md
    #[serde(default)]
    pub settings: Settings,
    /// Rules for keeping, deleting and reusing volumes.
    #[serde(default)]
    pub volume_retention: VolumeRetention,
    /// Automatic replacement of lost members.
    #[serde(default)]
    pub replacement: Replacement,
    /// Authentication of clients, and the audit log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub security: Security,
    /// Encryption and certificates. Changing them does not restart members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: Tls,
    /// Other namespaces that share the store.
    #[serde(default, skip_serializing_if = "is_default")]
    pub access: Access,
    /// NetworkPolicy of the members. With the default chart values, only members and the operator can reach the peer
    /// and admin ports, and any client can reach the client port.
    #[serde(default)]
    pub network_policy: NetworkPolicy,
    /// Fills a new store from a backup. The store rejects clients until the restore has finished. You can correct the
    /// field until then, and remove it afterwards, but you can't add it later. See docs/backups-kubernetes.md
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// Makes the store a standby: it follows the archive of another store, and rejects writes until it is promoted.
    /// Removing the field stops the following, and promotes nothing. See docs/standby-kubernetes.md
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
    /// Stops all writes, and archives a last point for a standby with promote: Planned. Until that promotion, removing the
    /// field opens the store again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hand_over: Option<HandOver>,
    /// Name by which applications know the primary in this namespace: its own alias, or else its name. This store gets its
    /// CA, and the StorageAccess and StorageKeyspace resources with that name. After a promotion, it also gets that Service.
    /// Keep the field while any manifest has that name. Example: demo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::cluster_name")]
    pub alias: Option<String>,
    /// Creates a StorageBackup when this resource is deleted. The store keeps running until the backup is complete, or
    /// until you remove this field. Deleting the whole namespace makes no backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_backup: Option<FinalBackup>,
    /// Protects this resource from deletion. The admission policy of the operator's chart makes the API server reject
    /// the deletion. If that policy is not installed, the deletion stays pending, and the store keeps running until you
    /// set this field to false. Default: false.
    #[serde(default)]
    pub deletion_protection: bool,
    /// If true, the operator makes no changes to the store. It still updates the status, certificates, tokens and
    /// access rules. Moves that are in progress continue. Deleting this resource waits until the field is false, unless
    /// the whole namespace is deleted. Default: false.
    #[serde(default)]
    pub paused: bool,
    /// If true, the operator stops all pods and keeps their volumes. Clients can't use the store, and its backup schedules are
    /// suspended. Set it to false to start the store again with its data. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hibernate: bool,
}

impl StorageClusterSpec {
    /// Whether new sidecars get https, the CA bundle and a token. [`crate::inject::relevant_spec`] fills in an unset `security.clients`.
    pub fn sidecars_use_tls(&self) -> bool {
        self.security.clients == Some(Clients::Authenticated)
            || self.tls.clients.is_some_and(|tls| tls != TlsClients::Off)
    }

    /// Whether pods and StorageAccess resources of `client_namespace` may refer to this store.
    pub fn admits_namespace(&self, store_namespace: &str, client_namespace: &str) -> bool {
        store_namespace == client_namespace || self.access.namespaces.iter().any(|listed| listed == client_namespace)
    }
}

/// Pull policy of the image. Default: Always for the tag latest, otherwise IfNotPresent.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    /// Pull whenever a pod starts.
    Always,
    /// Pull if the node does not have the image.
    IfNotPresent,
    /// Only use an image that the node already has.
    Never,
}

impl PullPolicy {
    /// Returns the value for a container's `imagePullPolicy`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// Volumes of the members.
#[derive(Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("quantity(self.size).compareTo(quantity('64Mi')) >= 0")
        .message("storage.size must be at least 64Mi"),
    validation = Rule::new("quantity(self.size).compareTo(quantity('1Pi')) <= 0")
        .message("storage.size must be at most 1Pi"),
    validation = Rule::new("!has(self.autoGrow) || (quantity(self.autoGrow.maxSize).compareTo(quantity(self.size)) >= 0 && quantity(self.autoGrow.maxSize).compareTo(quantity('1Pi')) <= 0)")
        .message("storage.autoGrow.maxSize must be at least storage.size, and at most 1Pi"),
))]
pub struct Storage {
    /// Size of each member's volume. A higher size expands the volumes, if their storage class allows that. Otherwise, and
    /// for a lower size, the operator replaces the members one at a time, if the data fits. Default: 10Gi. Range: 64Mi to 1Pi. Example: 50Gi.
    #[serde(default = "ten_gibibytes")]
    #[schemars(schema_with = "schema::quantity")]
    pub size: String,
    /// Storage class of the volumes. Changing it replaces the members one at a time. If empty, the default class of the
    /// Kubernetes cluster is used. Use "-" for manually provisioned volumes without a class. Default: empty. Example: fast-ssd.
    #[serde(default)]
    #[schemars(length(max = 253))]
    pub storage_class_name: String,
    /// Enlarges all volumes before one of them is full. The storage class must allow volume expansion. The field size stays
    /// unchanged, and status.volumeSize has the current size. Example: {"maxSize": "200Gi"}.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
}

impl Default for Storage {
    fn default() -> Self {
        Self { size: ten_gibibytes(), storage_class_name: String::new(), auto_grow: None }
    }
}

/// Extra metadata and scheduling settings for the member pods.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PodTemplate {
    /// Additional labels. Example: {"team": "platform"}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations. Example: {"prometheus.io/scrape": "true"}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Additional environment variables. Names that start with ANNULUS_ are ignored. Use spec.settings for those.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub env: Vec<EnvVar>,
    /// Labels that a node needs to run a member. Example: {"disk": "ssd"}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Affinity, as in a pod. The operator adds an anti-affinity between members. topology.spread makes it preferred or
    /// required.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::any_object")]
    pub affinity: Option<serde_json::Value>,
    /// Tolerations, as in a pod.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub tolerations: Vec<Toleration>,
    /// PriorityClass of the pods. If not set, the default of the Kubernetes cluster is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// Names of Secrets with credentials for the image's registry. Example: ["registry-login"].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub image_pull_secrets: Vec<String>,
}

/// Configuration of the members, passed to `annulus node` as environment variables.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Settings {
    /// Maximum size of a value. Default: 1MiB. Example: 512KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub max_value_bytes: Option<String>,
    /// Maximum number of client connections per member. Default: 4096. Range: 1 to 1000000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_connections: Option<i32>,
    /// Origins whose pages may read watches in a browser, or * for all. Default: none. Example: `https://app.example.com`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 32),
        inner(length(max = 256), pattern(r"^(\*|https?://([A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?)$"))
    )]
    pub allowed_origins: Option<Vec<String>>,
    /// Memory for the storage cache, per lane. A lane is a worker that stores some of a member's replicas. Default:
    /// 1/32 of the container's memory limit, between 4MiB and 64MiB. Example: 32MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub cache_bytes: Option<String>,
    /// Maximum bytes per second that each lane sends when replicas move to other members. Default: 4GiB. Example:
    /// 64MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub max_move_rate: Option<String>,
    /// Time that a replica waits for its leader before it starts an election. Default: 500ms. Example: 2s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration")]
    pub election_timeout: Option<String>,
    /// Time in which the store verifies and compares all replicas once. 0s turns these checks off. Default: 24h.
    /// Example: 7d.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration")]
    pub check_interval: Option<String>,
    /// Maximum bytes per second that are read for these checks. `kubectl annulus check` reads 16 times as fast.
    /// Default: 4MiB. Example: 16MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub check_rate: Option<String>,
    /// Whether members serve the web console at /ui. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console: Option<bool>,
    /// Duration from which a request is in the log of slow requests. Default: 200ms. Range: 1ms to 60s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration")]
    pub slow_request_threshold: Option<String>,
    /// Log level (error, warn, info, debug, trace or off), or a comma-separated list of filters. Default: info.
    /// Example: info,annulus_node=debug.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub log_level: Option<String>,
}

impl Settings {
    /// Returns an environment variable for each field that is set.
    pub fn variables(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let Self {
            max_value_bytes,
            max_connections,
            allowed_origins,
            cache_bytes,
            max_move_rate,
            election_timeout,
            check_interval,
            check_rate,
            console,
            slow_request_threshold,
            log_level,
        } = self;
        let size = |size: &Option<String>| size.as_deref().map(quantity::normalize_setting);
        let all = [
            ("ANNULUS_LOG_LEVEL", log_level.clone()),
            ("ANNULUS_MAX_VALUE_BYTES", size(max_value_bytes)),
            ("ANNULUS_MAX_CONNECTIONS", max_connections.map(|number| number.to_string())),
            ("ANNULUS_ALLOWED_ORIGINS", allowed_origins.as_ref().map(|origins| origins.join(","))),
            ("ANNULUS_CACHE_BYTES", size(cache_bytes)),
            ("ANNULUS_MAX_MOVE_RATE", size(max_move_rate)),
            ("ANNULUS_ELECTION_TIMEOUT", election_timeout.clone()),
            ("ANNULUS_CHECK_INTERVAL", check_interval.clone()),
            ("ANNULUS_CHECK_RATE", size(check_rate)),
            ("ANNULUS_CONSOLE", console.map(|is_on| is_on.to_string())),
            ("ANNULUS_SLOW_REQUEST_THRESHOLD", slow_request_threshold.clone()),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

/// Rules for keeping, deleting and reusing volumes.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VolumeRetention {
    /// Action for the volume of a member that was removed by a scale-down, a replacement or a recovery.
    ///
    /// - Delete: the operator deletes the volume.
    /// - Retain: the volume is kept, but never used again.
    ///
    /// Default: Delete.
    pub when_scaled: WhenScaled,
    /// Action for the volumes when this resource is deleted.
    ///
    /// - Retain: the volumes are kept. A new StorageCluster with the same name reuses them and their data.
    /// - Delete: the operator deletes the volumes and all data.
    ///
    /// Default: Retain.
    pub when_deleted: WhenDeleted,
    /// Whether to reuse the volumes of a deleted StorageCluster with the same name.
    ///
    /// - Always: the store restarts with its old data. If the volumes belong to several stores, or too many are
    ///   missing, the operator waits and explains what to do in the status.
    /// - Never: the operator creates a new, empty store and does not use the old volumes.
    ///
    /// Default: Always.
    pub adopt: Adopt,
}

/// Whether to reuse the volumes of a deleted StorageCluster with the same name.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Adopt {
    /// The store restarts with its old data.
    #[default]
    Always,
    /// A new store is created.
    Never,
}

/// Action for the volume of a member that has left the store.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenScaled {
    /// Delete the volume.
    #[default]
    Delete,
    /// Keep the volume.
    Retain,
}

/// Action for the volumes when the StorageCluster is deleted.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenDeleted {
    /// Keep the volumes.
    #[default]
    Retain,
    /// Delete the volumes.
    Delete,
}

/// Automatic replacement of lost members.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Replacement {
    /// Number of seconds that a member must be unreachable, or its disk hung, before the operator replaces it. Default:
    /// 600. Range: 10 to 604800.
    #[schemars(range(min = 10, max = 604_800))]
    pub after_seconds: i32,
    /// Maximum number of members that are replaced at the same time. 0 disables replacement. Default: 1. Range: 0 to
    /// 100.
    #[schemars(range(min = 0, max = 100))]
    pub max_concurrent: i32,
}

impl Default for Replacement {
    fn default() -> Self {
        Self { after_seconds: 600, max_concurrent: 1 }
    }
}

/// Access to the members over the network.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NetworkPolicy {
    /// If true, only pods in this namespace and in access.namespaces can reach the client port. Default: false.
    pub enabled: bool,
}

/// Observed state of the store, as of lastChecked.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageClusterStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// Current activity of the operator.
    ///
    /// - Creating: the store does not exist yet.
    /// - Restoring: the store waits for its data from a backup. See restore.
    /// - Running: there is nothing to do.
    /// - Scaling: members are joining or leaving.
    /// - Moving: replicas are being copied to other members.
    /// - Rolling: members are restarting one at a time.
    /// - Replacing: a new member is replacing a lost member.
    /// - Migrating: members on new volumes are replacing the others, after a change of spec.storage.
    /// - Mending: missing Kubernetes objects are being recreated.
    /// - Restarting: a member is restarting, and needs no help.
    /// - NodeDown: the node of a member is down.
    /// - Degraded: a member is not ready for another reason, or a link is down. See the condition Degraded.
    /// - Waiting: the next step is blocked. See plan.gate.
    /// - Failing: a step failed. See plan.message.
    /// - Invalid: a part of the spec is ignored. See the condition Progressing.
    /// - Unreachable: no member reports the state of the store.
    /// - Paused: spec.paused is true.
    /// - Hibernating: spec.hibernate is true, and pods are still stopping.
    /// - Hibernated: spec.hibernate is true, and all pods have stopped.
    /// - Waking: the members are starting after a hibernation.
    /// - Deleting: the store is being deleted.
    pub phase: String,
    /// Number of members.
    pub replicas: i32,
    /// Number of members that are ready.
    pub ready_replicas: i32,
    /// Label selector of the members' pods, for kubectl scale and autoscalers.
    pub selector: String,
    /// Time at which the operator last checked the store. It is updated about once per minute. If it is older than 3
    /// minutes, no operator is active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_checked: Option<String>,
    /// Size of the largest volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub volume_size: Option<String>,
    /// Unique id of the store. It stays the same if this resource is recreated and reuses its volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Version of the list of members and assignments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub map_epoch: Option<i64>,
    /// Version of the store's data format. It increases when all members support a higher level. After that, members
    /// can no longer run older releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format_level: Option<i32>,
    /// Whether all moves have finished: Balanced, Moving or Unknown.
    pub ring: String,
    /// Image of the members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Highest number that has been used in the name of a member. These numbers are never reused.
    pub last_ordinal: i64,
    /// Status of each member.
    pub members: Vec<MemberStatus>,
    /// The operator's next step, and the reason if it must wait. Absent if there is nothing to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanStatus>,
    /// Sidecars of applications that use this store. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sidecars: Option<SidecarsStatus>,
    /// Security settings that are in effect. Absent until the operator has checked them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityStatus>,
    /// Checks of the replicas, and the damage that members have found. Absent until a member reports them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub integrity: Option<IntegrityStatus>,
    /// Progress of spec.restore. Absent if the store was created without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<Progress>,
    /// Progress of spec.finalBackup. Absent until this resource is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub final_backup: Option<Progress>,
    /// Whether the store is a primary or a standby. Absent with an image that has no standbys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleStatus>,
    /// Progress of spec.standby.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyStatus>,
    /// Progress of spec.handOver, or of its cancellation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hand_over: Option<HandOverStatus>,
    /// Conditions of the store. Each is True in the following case:
    ///
    /// - Available: the store serves all keys through its Service.
    /// - Progressing: the operator is applying a change.
    /// - Degraded: a member is missing, not ready or slow, or a link between members is down.
    /// - Healthy: the store reports no problem. Otherwise the message has the findings that `kubectl annulus status` and the
    ///   console show, such as a full quota.
    /// - RingBalanced: no replicas remain to be moved between members.
    /// - ZonesBalanced: the members are spread evenly over the zones.
    /// - QuorumAtRisk: a partition has lost its quorum (QuorumLost), or will lose it if another member fails
    ///   (NoneToSpare). NoneToSpare is normal while one of three members restarts. With replicationFactor 1, the
    ///   condition is False (SingleReplica).
    /// - DiskPressure: a member's disk is nearly full.
    /// - VolumesCanGrow: the operator can enlarge the volumes further. Only with spec.storage.autoGrow.
    /// - DataIntact: no replica is known to be damaged, and no replicas are known to differ.
    /// - ScaleDownBlocked: a member can't be removed or drained. The other members lack space (DiskSpace), too few
    ///   members would remain (ReplicationFactor, DrainRefused), or the store rejects the change (QuorumAtRisk,
    ///   StoreRefuses).
    /// - SecurityReady: spec.security, spec.tls and spec.access are in effect on all members.
    /// - Restored: the store has received all keys of the backup. Only with spec.restore.
    /// - Following: the standby has a recent point. Only with spec.standby, until the promotion.
    /// - Ready: the store is available, and matches the spec or is paused. It is also True for a hibernated store. Flux and
    ///   other users of kstatus read it.
    /// - Stalled: the store can't become ready without help. Absent otherwise.
    ///
    /// For causes and remedies, see docs/troubleshooting.md
    pub conditions: Vec<Condition>,
}

/// Sidecars of applications that use this store.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct SidecarsStatus {
    /// Number of running pods with a sidecar.
    pub total: i32,
    /// Number of sidecars that are at least two minor versions older than the operator. To update one, delete its pod.
    pub outdated: i32,
    /// Number of running pods that request a sidecar but have none, for example because no operator was running when they were created.
    /// `kubectl annulus sidecars` lists them. To add the sidecar, delete the pod.
    #[serde(skip_serializing_if = "is_zero")]
    pub missing: i32,
}

/// A member of the store.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// Name of the member, its pod and its volume claim.
    pub name: String,
    /// Id of the member in the store. Empty until the member has joined.
    pub id: String,
    /// Zone of the member's node.
    pub zone: String,
    /// Node that runs the member's pod.
    pub node: String,
    /// State of the member.
    ///
    /// - Creating: its pod does not respond yet.
    /// - Joining: it is being added to the store.
    /// - Active: it takes part in the store.
    /// - Draining: its replicas are moving to other members.
    /// - Drained: it has no replicas, but stays in the store.
    /// - Leaving: it is removed when its replicas have moved.
    /// - Unreachable: it belongs to the store, but can't be reached.
    /// - Hibernated: it is stopped, because spec.hibernate is true.
    /// - Left: it is no longer part of the store.
    pub state: String,
    /// Version of Annulus that the member runs.
    pub version: String,
    /// Whether the member is up to date and serves requests.
    pub ready: bool,
    /// Number of partition replicas on the member.
    pub replicas: i64,
    /// Number of partitions that the member leads.
    pub leaders: i64,
    /// Description of the member's problem, and what to do. Absent if there is no problem.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Time at which the other members lost contact with this member. For a pod that has never joined, the time since
    /// which its node has failed to start it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unheard_since: Option<String>,
    /// Time at which the operator replaces the member, unless it recovers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_at: Option<String>,
    /// Disk usage of the member's volume, as of lastChecked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
    /// Current faults of the running member and of its links. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<FaultStatus>,
}

/// A fault that the members report.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct FaultStatus {
    /// HungDisk, SlowDisk, SlowReads, SlowRounds, StarvedCpu, Pauses or LinkDown. OtherFault is a cause that only newer members know.
    pub reason: String,
    /// Name of the member at the other end of a link that is down.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub other_member: String,
    /// Time at which the operator first saw the fault.
    pub since: String,
    /// Description of the fault, with the measurements of that time.
    pub message: String,
}

/// Disk usage of a member's volume.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct DiskStatus {
    /// Capacity in bytes.
    pub total_bytes: i64,
    /// Used bytes. If the volume shares a disk, this includes other data on that disk.
    pub used_bytes: i64,
}

/// The operator's next step, and the reason if it must wait.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanStatus {
    /// Next step: Bootstrap, SetMembers, SetReplicationFactor, DrainMember, UndrainMember, RollMember, DiscardMember,
    /// Hibernate, StopMembers or Finish. Empty while the operator waits.
    pub step: String,
    /// Name of the affected member.
    pub member: String,
    /// Reason why the operator is waiting.
    ///
    /// These usually clear automatically:
    ///
    /// - `PodsStopping`: pods are still terminating.
    /// - `PodNotReady`: a pod does not exist or can't start yet.
    /// - `MemberSilent`: a member does not respond yet.
    /// - `VolumesUnidentified`: members have not yet reported which store their volumes belong to.
    /// - `MovesUnderWay`: replicas are being copied.
    /// - `FinalBackup`: the deletion waits for the backup of spec.finalBackup.
    /// - `MemberNotReady`: another member is not ready.
    /// - `MemberBehind`: another member has no contact with its peers, or has an outdated member list.
    /// - `ReplicaDamaged`: a damaged replica must be repaired first.
    ///
    /// These remain until you act, or until a failed node or member recovers:
    ///
    /// - `Paused`: spec.paused is true.
    /// - `DeletionProtected`: spec.deletionProtection blocks the deletion.
    /// - `VolumeNotBound`: a PersistentVolumeClaim has no volume, or the storage class does not exist.
    /// - `NodeDown`: a member's node is down.
    /// - `HungDisk`: a member's disk does not finish its writes.
    /// - `LinkDown`: two running members don't reach each other.
    /// - `HeldByOthers`: a finalizer blocks the deletion of a pod.
    /// - `ForeignVolume`: a volume belongs to another store.
    /// - `SeveralStores`: the retained volumes belong to more than one store.
    /// - `StoreUnreachable`: no member reports the state of the store.
    /// - `StoreLost`: all volumes are empty.
    /// - `QuorumAtRisk`: the step would leave a partition without a quorum.
    /// - `MassFailure`: too many members are missing at the same time.
    /// - `ReplacementBudget`: spec.replacement.maxConcurrent is reached.
    /// - `DiskSpace`: the remaining members or the new volumes do not have enough disk space.
    /// - `DrainRefused`: too few members would remain.
    /// - `StoreRefuses`: the store rejected the step.
    /// - `SecurityUnsupported`: the image can't enforce spec.security or spec.tls, or TLS is off and spec.security.clients is not set, so the store is not created.
    ///
    /// For causes and remedies, see docs/troubleshooting.md
    pub gate: String,
    /// Explanation of the current step or wait, and what to do.
    pub message: String,
    /// Number of replicas that still have to be copied or removed.
    pub moves_left: i64,
    /// Bytes that remain to be copied, rounded to two significant digits.
    pub bytes_left: i64,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
fn is_zero(number: &i32) -> bool {
    *number == 0
}

/// Skipping a field with this function also omits its default from the schema. Otherwise the API server would add the
/// field to existing resources, and an older operator could no longer read them.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn three() -> i32 {
    3
}

fn partitions() -> i32 {
    128
}

fn ten_gibibytes() -> String {
    "10Gi".to_owned()
}
