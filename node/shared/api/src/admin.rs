//! Bodies of the admin routes for the status, the member list, the policy and evictions.
//!
//! The policy itself is defined in `annulus-access`. A client can write the ids of a request as unchecked text.

use annulus_types::id::{ClusterId, MemberId};
use annulus_types::not_null;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::id::Id;

/// The identity and the state of one node.
// The ids are text, so that a reader can report an invalid id separately from a response that is not a status.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status<Security = Value> {
    #[cfg_attr(test, schemars(with = "Id<MemberId>"))]
    pub id: String,
    pub name: String,
    /// The zone from the member's configuration, or else from the map. Empty if neither has one.
    #[serde(default)]
    pub zone: String,
    /// The weight from the member's own configuration, which is also the source of the addresses.
    #[cfg_attr(test, schemars(required))]
    pub weight: Option<u32>,
    #[cfg_attr(test, schemars(required))]
    pub client_address: Option<String>,
    #[cfg_attr(test, schemars(required))]
    pub peer_address: Option<String>,
    #[cfg_attr(test, schemars(required))]
    pub admin_address: Option<String>,
    /// The addresses to which its three ports are bound. Older releases omit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<String>,
    #[serde(default)]
    pub version: String,
    #[cfg_attr(test, schemars(with = "Option<Id<ClusterId>>"))]
    pub cluster: Option<String>,
    #[serde(default)]
    pub epoch: u64,
    #[serde(default)]
    pub ready: bool,
    #[serde(default)]
    pub not_ready: Vec<String>,
    #[serde(default)]
    pub lanes: usize,
    #[serde(default)]
    pub replicas: usize,
    #[serde(default)]
    pub leaders: usize,
    /// Number of replicas that are moving to this member.
    #[cfg_attr(test, schemars(required))]
    pub moves_in: Option<u64>,
    /// Whether the member is transferring and temporarily declining leadership.
    #[serde(default)]
    pub evicted: bool,
    /// Free space on the member's volume. Null if the operating system does not report it.
    pub disk_bytes_free: Option<u64>,
    /// Total size of the member's volume.
    pub disk_bytes_total: Option<u64>,
    /// Size of the member's own files.
    pub data_bytes: Option<u64>,
    #[serde(default)]
    pub uptime_seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    /// Checks and damage of the member's data. Older releases omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub integrity: Option<crate::check::Integrity>,
    /// The faults in the store that this member knows. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<crate::fault::Fault>,
}

/// The first configuration of a store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Bootstrap<Cluster = Id<ClusterId>, Member = Id<MemberId>> {
    pub cluster: Cluster,
    /// Number of partitions, a power of two. It cannot be changed later.
    #[cfg_attr(test, schemars(range(min = 1, max = annulus_types::member::MAX_PARTITIONS)))]
    pub partitions: u32,
    /// Number of replicas of each key. By default, it is the number of members, and rises to 3 as members join.
    #[cfg_attr(test, schemars(range(min = 1, max = annulus_types::member::MAX_REPLICATION_FACTOR)))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<usize>,
    #[cfg_attr(test, schemars(length(min = 1, max = annulus_types::member::MAX_MEMBERS)))]
    pub members: Vec<NamedMember<Member>>,
}

/// A store that was created.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Bootstrapped {
    pub cluster: Id<ClusterId>,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub epoch: u64,
}

/// The desired configuration of a member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NamedMember<Member = Id<MemberId>> {
    pub id: Member,
    #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
    pub name: String,
    /// Either all members have a zone, or it is empty for all of them.
    #[cfg_attr(test, schemars(length(max = 255)))]
    pub zone: String,
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub weight: u32,
    #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
    pub client_address: String,
    #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
    pub peer_address: String,
    #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
    pub admin_address: String,
}

/// The complete list of members that a store must have.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Members<Member = Id<MemberId>> {
    /// If set, the change is applied only if the map still has this epoch.
    #[cfg_attr(test, schemars(extend("nullable" = true)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    #[cfg_attr(test, schemars(length(min = 1, max = annulus_types::member::MAX_MEMBERS)))]
    pub members: Vec<NamedMember<Member>>,
}

/// The result of updating the member list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MembersChanged {
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub epoch: u64,
    #[serde(default)]
    pub joined: Vec<Id<MemberId>>,
    #[serde(default)]
    pub leaving: Vec<Id<MemberId>>,
    #[serde(default)]
    pub updated: Vec<Id<MemberId>>,
}

/// Sets the number of replicas of each partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplicationFactor {
    /// If set, the change is applied only if the map still has this epoch.
    #[cfg_attr(test, schemars(extend("nullable" = true)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    #[cfg_attr(test, schemars(range(min = 1, max = annulus_types::member::MAX_REPLICATION_FACTOR)))]
    pub replication_factor: usize,
}

/// The version of the map after a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EpochChanged {
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub epoch: u64,
}

/// The version of the policy after a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyChanged {
    pub version: u64,
}

/// Returns the body of `GET /admin/v1/policy` for a policy that is already JSON. It can have several megabytes.
pub fn versioned_policy(version: u64, policy: &[u8]) -> Vec<u8> {
    [format!(r#"{{"version":{version},"policy":"#).as_bytes(), policy, b"}"].concat()
}

/// The result of transferring a member's leaderships.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Evicted {
    pub leaders_left: u64,
    /// Duration of the eviction.
    pub seconds: f64,
}

/// The member may lead again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EvictionEnded {}

#[cfg(test)]
mod tests {
    use annulus_access::{Policy, VersionedPolicy};

    #[test]
    fn an_encoded_policy_gets_the_same_body_as_a_parsed_one() {
        let body = super::versioned_policy(7, &serde_json::to_vec(&Policy::default()).unwrap());
        assert_eq!(body, serde_json::to_vec(&VersionedPolicy { version: 7, policy: Policy::default() }).unwrap());
    }
}
