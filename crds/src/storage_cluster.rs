//! `StorageCluster`: a store of members, each a pod with a volume of its own.

use std::collections::BTreeMap;

#[cfg(feature = "kubernetes")]
use k8s_openapi::api::core::v1::{EnvVar, ResourceRequirements, Toleration};
#[cfg(feature = "kubernetes")]
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
#[cfg(feature = "kubernetes")]
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[cfg(not(feature = "kubernetes"))]
use crate::objects::{Condition, EnvVar, ResourceRequirements, Toleration};
use crate::security::{Access, Security, SecurityStatus, Tls};
use crate::{quantity, schema};

/// Most members that a cluster may have.
pub const MAX_REPLICAS: i32 = 1000;

/// The wanted state of a store.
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
    printcolumn(name = "Members", type_ = "integer", json_path = ".spec.replicas", description = "Wanted number of members"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas", description = "Number of members that are ready"),
    printcolumn(name = "Ring", type_ = "string", json_path = ".status.ring", description = "Whether all moves have finished: Balanced, Moving or Unknown"),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.mapEpoch", description = "Version of the list of members and assignments"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.phase", description = "What the operator is doing"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Waits for", type_ = "string", json_path = ".status.plan.gate", description = "Reason why the next step waits", priority = 1),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.plan.message", description = "The reason in words, and what to do", priority = 1),
    validation = Rule::new("quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || !has(self.status) || !has(self.status.volumeSize) || quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0").message("storage.size can't shrink below status.volumeSize, because the volumes have that size already"),
    validation = Rule::new("self.metadata.name.size() <= 40").message("metadata.name has more than 40 characters: the names of members are made of it"),
    validation = Rule::new("!self.metadata.name.endsWith('-members')").message("metadata.name ends in -members: the Service of another cluster's members may have that name"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message("metadata.name has to begin with a letter and may hold letters, digits and dashes: it becomes the name of a Service")
))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("self.replicationFactor <= self.replicas")
        .message("replicas is below replicationFactor: every key needs as many members as it has replicas; lower it no further than that"),
    validation = Rule::new("!has(oldSelf.storage) || self.storage.storageClassName == oldSelf.storage.storageClassName")
        .message("storage.storageClassName can't be changed: volumes stay in the class that they were made in"),
    validation = Rule::new("!has(self.security) || self.security.clients == 'Open' || !has(self.tls) || (self.tls.members == 'Required' && (!has(self.tls.clients) || self.tls.clients != 'Off'))")
        .message("security.clients Authenticated needs TLS: tls.members must be Required, and tls.clients must not be Off"),
    validation = Rule::new("!has(self.tls) || !has(self.tls.clients) || self.tls.clients != 'Required' || self.tls.members != 'Off'")
        .message("tls.clients Required needs certificates on all members: tls.members must not be Off"),
))]
pub struct StorageClusterSpec {
    /// Number of members. The store keeps serving while it changes. Default: 3. Range: 1 to 1000, and at least replicationFactor.
    /// Example: 5.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 1000))]
    pub replicas: i32,
    /// Number of replicas of each key, each on another member. A majority has to acknowledge each write: with 3 replicas, the store
    /// survives the loss of any one member, with 5 of any two. The store keeps serving while the number changes. Default: 3.
    /// Values: 1, 3, 5, 7.
    #[serde(default = "three")]
    #[schemars(range(min = 1, max = 7))]
    #[cfg_attr(feature = "kubernetes", x_kube(validation = Rule::new("self % 2 == 1").message("replicationFactor has to be odd: an even one costs a member and tolerates no more")))]
    pub replication_factor: i32,
    /// Number of partitions of the keys: a power of two, and several times the largest number of members that the store will ever
    /// have. It can't be changed. Default: 128. Range: 1 to 4096.
    #[serde(default = "partitions")]
    #[schemars(range(min = 1, max = 4096))]
    #[cfg_attr(feature = "kubernetes", x_kube(validation = Rule::new("self == oldSelf").message("partitions can't be changed")))]
    #[cfg_attr(feature = "kubernetes", x_kube(validation = Rule::new("self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]").message("partitions has to be a power of two from 1 to 4096")))]
    pub partitions: i32,
    /// Image of the members. Another image restarts them one after the other. Default: nodeImage of the operator's chart at the
    /// time when the store is created; a newer operator does not change it. Example: registry.example/annulus/node:1.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// When nodes pull the image: Always, IfNotPresent or Never. Default: Always for the tag latest, IfNotPresent for others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<PullPolicy>,
    /// Volumes of the members.
    #[serde(default)]
    pub storage: Storage,
    /// Requests and limits of each member's container, as in a pod. Default: none, so that a member can use all of its node.
    /// Example: {"requests": {"cpu": "500m", "memory": "256Mi"}, "limits": {"memory": "1Gi"}}.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Distribution of the members over nodes and zones.
    #[serde(default)]
    pub topology: Topology,
    /// Additions to the pods of the members.
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// Settings of the members, as `annulus node` has them.
    #[serde(default)]
    pub settings: Settings,
    /// Which volumes are kept, deleted and used again.
    #[serde(default)]
    pub volume_retention: VolumeRetention,
    /// When the operator replaces a member that is lost.
    #[serde(default)]
    pub replacement: Replacement,
    /// Authentication of clients, and the audit log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub security: Security,
    /// Encryption and certificates. A change restarts no member.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: Tls,
    /// Other namespaces that share the store.
    #[serde(default, skip_serializing_if = "is_default")]
    pub access: Access,
    /// The NetworkPolicy of the members. With the defaults of the operator's chart, only members and the operator reach the peer and
    /// admin ports, and every client reaches the client port.
    #[serde(default)]
    pub network_policy: NetworkPolicy,
    /// Protects this resource from deletion. With the admission policy of the operator's chart, the API server rejects a deletion.
    /// Without it, the store keeps running until this is false, and is deleted then. Default: false.
    #[serde(default)]
    pub deletion_protection: bool,
    /// Stops all changes by the operator, until it is false again. The status stays current, and moves that are in progress
    /// continue. A deletion waits, too, unless the whole namespace is deleted. Certificates, tokens and access rules are still
    /// updated. Default: false.
    #[serde(default)]
    pub paused: bool,
}

/// When an image is pulled.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    /// Whenever a pod starts.
    Always,
    /// When the node does not have it.
    IfNotPresent,
    /// Not at all.
    Never,
}

impl PullPolicy {
    /// As Kubernetes writes it.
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
        .message("storage.size has to be 64Mi at least"),
    validation = Rule::new("quantity(self.size).compareTo(quantity('1Pi')) <= 0")
        .message("storage.size is more than 1Pi, and no volume is that large"),
))]
pub struct Storage {
    /// Size of each member's volume. Volumes grow if their storage class allows it. They never shrink, so a lower value is accepted
    /// only while no volume is larger. Default: 10Gi. Range: 64Mi to 1Pi. Example: 50Gi.
    #[serde(default = "ten_gibibytes")]
    #[schemars(schema_with = "schema::quantity")]
    pub size: String,
    /// Storage class of the volumes. Empty: the default class of the Kubernetes cluster. "-": no class, for volumes that an
    /// administrator creates. It can't be changed. Default: empty. Example: fast-ssd.
    #[serde(default)]
    #[schemars(length(max = 253))]
    pub storage_class_name: String,
}

impl Default for Storage {
    fn default() -> Self {
        Self { size: ten_gibibytes(), storage_class_name: String::new() }
    }
}

/// Distribution of the members over nodes and zones.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Topology {
    /// Label of nodes that names their zone. Replicas of a key are in different zones if there are enough. Default:
    /// topology.kubernetes.io/zone. Example: topology.example/rack.
    #[serde(default = "zone_key")]
    #[schemars(length(min = 1, max = 253))]
    pub zone_key: String,
    /// Preferred: members share a node or a zone if there is no better place. Required: a member waits until its node has no other
    /// member, and the zones are even. Default: Preferred.
    #[serde(default)]
    pub spread: Spread,
    /// Lets the operator move members to zones that have too few, for example after a node was drained. It replaces one member at a time, and
    /// copies its data. Default: false, and the condition ZonesBalanced reports uneven zones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebalance: bool,
}

impl Default for Topology {
    fn default() -> Self {
        Self { zone_key: zone_key(), spread: Spread::default(), rebalance: false }
    }
}

/// Strictness of the distribution.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    /// Members share a node or a zone if there is no better place.
    #[default]
    Preferred,
    /// A member waits until its node has no other member, and the zones are even.
    Required,
}

/// Additions to the pods of the members. A change restarts the members one after the other.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PodTemplate {
    /// Additional labels. Example: {"team": "platform"}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations. Example: {"prometheus.io/scrape": "true"}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Environment variables. Names that begin with ANNULUS_ are ignored: use settings instead.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub env: Vec<EnvVar>,
    /// Labels that a node needs to run a member. Example: {"disk": "ssd"}.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Affinity, as in a pod. The operator adds a rule that keeps members on different nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::any_object")]
    pub affinity: Option<serde_json::Value>,
    /// Taints of nodes that members tolerate, as in a pod.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub tolerations: Vec<Toleration>,
    /// Priority class of the pods. Default: that of the Kubernetes cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// Names of Secrets with credentials for the image's registry. Example: ["registry-login"].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub image_pull_secrets: Vec<String>,
}

/// Settings of the members. A change restarts the members one after the other.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Settings {
    /// Largest value of a key. Default: 1MiB. Example: 512KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub max_value_bytes: Option<String>,
    /// Largest number of client connections of each member. Default: 4096. Range: 1 to 1000000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_connections: Option<i32>,
    /// Size of the cache of each lane. Default: 1/32 of the container's memory limit, at least 4MiB and at most 64MiB. Example:
    /// 32MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub cache_bytes: Option<String>,
    /// Bytes per second that each lane sends when replicas move. Default: 4GiB. Example: 64MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::size")]
    pub max_move_rate: Option<String>,
    /// Time that a replica waits for its leader before it starts an election. Default: 500ms. Example: 2s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration")]
    pub election_timeout: Option<String>,
    /// Log level: error, warn, info, debug, trace or off, or directives. Default: info. Example: info,annulus_node=debug.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub log_level: Option<String>,
}

impl Settings {
    /// Those that are given, as variables of a member's environment.
    pub fn variables(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let Self { max_value_bytes, max_connections, cache_bytes, max_move_rate, election_timeout, log_level } = self;
        let size = |size: &Option<String>| size.as_deref().map(quantity::of_setting);
        let all = [
            ("ANNULUS_LOG_LEVEL", log_level.clone()),
            ("ANNULUS_MAX_VALUE_BYTES", size(max_value_bytes)),
            ("ANNULUS_MAX_CONNECTIONS", max_connections.map(|number| number.to_string())),
            ("ANNULUS_CACHE_BYTES", size(cache_bytes)),
            ("ANNULUS_MAX_MOVE_RATE", size(max_move_rate)),
            ("ANNULUS_ELECTION_TIMEOUT", election_timeout.clone()),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

/// Which volumes are kept, deleted and used again.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VolumeRetention {
    /// Volume of a member that has left the store. Delete: the operator deletes it; its replicas are on other members. Retain: it
    /// stays, and no member uses it again. Default: Delete.
    pub when_scaled: WhenScaled,
    /// Volumes after this resource is deleted. Retain: they stay, and a StorageCluster that is created again with the same name
    /// continues the store. Delete: the operator deletes them with all data. Default: Retain.
    pub when_deleted: WhenDeleted,
    /// Volumes that an earlier StorageCluster of this name left. Always: its store continues. If the volumes belong to several
    /// stores, or too many are missing, the operator waits, and the status says what to do. Never: the operator creates a new,
    /// empty store, and the old volumes stay unused. Default: Always.
    pub adopt: Adopt,
}

/// Use of volumes that an earlier StorageCluster of the same name left.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Adopt {
    /// The store continues with them.
    #[default]
    Always,
    /// A new store is created.
    Never,
}

/// Volume of a member that has left the store.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenScaled {
    /// The operator deletes it.
    #[default]
    Delete,
    /// It stays.
    Retain,
}

/// Volumes after the resource is deleted.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenDeleted {
    /// They stay.
    #[default]
    Retain,
    /// They are deleted.
    Delete,
}

/// When the operator replaces a member that is lost.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Replacement {
    /// Seconds without any contact to a member before another one replaces it. Default: 600. Range: 10 to 604800.
    #[schemars(range(min = 10, max = 604_800))]
    pub after_seconds: i32,
    /// Number of members that are replaced at the same time. 0: the operator replaces none. Default: 1. Range: 0 to 100.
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
    /// Whether only pods of this namespace and of access.namespaces reach the client port. Default: false.
    pub enabled: bool,
}

/// State of the store, as the operator saw it at lastChecked.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageClusterStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// What the operator is doing. Creating: there is no store yet. Running: there is nothing to do. Scaling: members join or
    /// leave. Moving: replicas are copied to other members. Rolling: members restart one after the other. Replacing: a new member
    /// takes the place of a lost one. Mending: missing objects are created. Waiting: plan.gate names the reason. Failing: a step
    /// failed, see plan.message. Invalid: a part of the spec has no effect, see the condition Progressing. Unreachable: no member
    /// reports the state of the store. Paused. Deleting.
    pub phase: String,
    /// Number of members.
    pub replicas: i32,
    /// Number of members that are ready.
    pub ready_replicas: i32,
    /// Label selector of the members' pods, for kubectl scale and autoscalers.
    pub selector: String,
    /// Time of the last check. The operator updates it about once per minute. If it is older than 3 minutes, no operator is working.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_checked: Option<String>,
    /// Size of the largest volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub volume_size: Option<String>,
    /// Identity of the store. It stays if the resource is deleted and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Version of the list of members and assignments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub map_epoch: Option<i64>,
    /// Format level of the store's data. It rises when all members support a higher one. After that, members can no longer run older
    /// releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format_level: Option<i32>,
    /// Whether all moves have finished: Balanced, Moving or Unknown.
    pub ring: String,
    /// Image of the members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Highest number that a member was created with.
    pub last_ordinal: i64,
    /// The members by name.
    pub members: Vec<MemberStatus>,
    /// The next step, and what it waits for. Absent: there is nothing to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanStatus>,
    /// Sidecars of applications that use this store. Absent: there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sidecars: Option<SidecarsStatus>,
    /// Security settings that are in effect. Absent: the operator has not checked them yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityStatus>,
    /// Available: the store serves all keys at its Service. Progressing: the operator is changing something. Degraded: a member is
    /// not ready. RingBalanced: all moves have finished. ZonesBalanced: the members are distributed evenly over the
    /// zones. QuorumAtRisk: partitions have no quorum (QuorumLost), or would lose it if one more member fails (NoneToSpare), as while
    /// one of three members restarts. With a single replica of each key, it is False with the reason SingleReplica. DiskPressure: a
    /// disk is nearly full. ScaleDownBlocked: a member can't leave or be drained, because there is no space (DiskSpace), too few
    /// members would remain (ReplicationFactor, DrainRefused), or the store rejects it (QuorumAtRisk, StoreRefuses).
    /// SecurityReady: spec.security, spec.tls and spec.access are in effect on all members.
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
    /// Number of running pods that ask for a sidecar and have none, for example because no operator was running when they were created.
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
    /// Identity in the store. Empty: it is not a member yet.
    pub id: String,
    /// Zone of its node.
    pub zone: String,
    /// Node of its pod.
    pub node: String,
    /// Creating, Joining, Active, Draining, Drained, Leaving, Unreachable or Left.
    pub state: String,
    /// Version of the program that it runs.
    pub version: String,
    /// Whether it serves requests with current data.
    pub ready: bool,
    /// Number of partitions of which it holds a replica.
    pub replicas: i64,
    /// Number of partitions that it leads.
    pub leaders: i64,
    /// What is wrong with it, and what to do.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Time since when the other members have not heard of it. For a pod that has never been a member: time since when its node
    /// does not start it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unheard_since: Option<String>,
    /// Disk of its volume. Updated with lastChecked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskStatus>,
}

/// Disk of a member.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct DiskStatus {
    /// Size in bytes.
    pub total_bytes: i64,
    /// Used bytes, also by others if the volume shares a disk.
    pub used_bytes: i64,
}

/// The next step, and what it waits for.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanStatus {
    /// The next step: Bootstrap, SetMembers, SetReplicationFactor, DrainMember, UndrainMember, RollMember, DiscardMember,
    /// StopMembers or Finish. Empty: it waits.
    pub step: String,
    /// The member that it concerns.
    pub member: String,
    /// Reason for waiting. These end without help: `PodsStopping` (pods have to stop), `PodNotReady` (a pod does not exist or can't
    /// start yet), `MemberSilent` (a member does not respond yet), `VolumesUnidentified` (the members of an earlier store have to
    /// report its identity), `MovesUnderWay` (replicas are copied), `MemberNotReady`, `MemberBehind` (another member is not ready,
    /// or has no contact to its peers). These need you, or something that has to return: `Paused`, `DeletionProtected`,
    /// `VolumeNotBound` (a claim has no volume), `NodeDown`, `HeldByOthers` (a finalizer keeps a pod), `ForeignVolume` (a volume
    /// belongs to another store), `SeveralStores` (earlier StorageClusters of this name left volumes of several stores),
    /// `StoreUnreachable` (no member reports the state of the store), `StoreLost` (all volumes are empty), `QuorumAtRisk` (a
    /// partition would lose its quorum), `MassFailure` (too many members are missing at the same time), `ReplacementBudget`
    /// (replacement.maxConcurrent members are being replaced), `DiskSpace` (the remaining members have too little space),
    /// `DrainRefused` (too few members would remain), `StoreRefuses` (the store rejected the step), `SecurityUnsupported`
    /// (the image can't enforce spec.security or spec.tls, so no store is created).
    pub gate: String,
    /// The reason in words, and what to do.
    pub message: String,
    /// Number of replicas that still have to be copied or removed.
    pub moves_left: i64,
    /// Bytes that still have to be copied, rounded to two digits.
    pub bytes_left: i64,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
fn is_zero(number: &i32) -> bool {
    *number == 0
}

/// A field that is skipped this way has no default in the schema. The API server then does not add it to existing resources, which
/// an older operator could no longer read.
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

fn zone_key() -> String {
    "topology.kubernetes.io/zone".to_owned()
}
