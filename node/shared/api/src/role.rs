//! Bodies of the routes for standbys and switchovers.

use annulus_types::id::ClusterId;
use annulus_types::keyspace::{RequestLimits, Settings};
use annulus_types::keyspace_record::Summary;
use annulus_types::not_null;
use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::names::names;

names! {
    /// Only a `primary` accepts writes. A store is `handing-over` during a planned switchover. After the promotion of its
    /// standby it is `handed-over`, or `replaced` if the standby lacked its last writes.
    #[cfg_attr(test, schemars(inline))]
    Role {
        Primary = "primary",
        Standby = "standby",
        HandingOver = "handing-over",
        HandedOver = "handed-over",
        Replaced = "replaced",
    }
}

/// The role of a store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RoleState {
    pub cluster: Id<ClusterId>,
    pub role: Role,
    /// Whether all partitions have the role. Otherwise a change is running, or was interrupted.
    pub is_uniform: bool,
    /// The last complete point of a standby.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<StandbyPoint>,
    /// The point that a standby is loading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_point: Option<StandbyPoint>,
    /// The highest run of any partition.
    pub run: u64,
    /// Time since the latest request of that run.
    pub idle_ms: u64,
    /// The `version` of the store's latest promotion, or 0.
    pub promoted_version: u64,
    /// The highest version of any partition.
    pub version: u64,
    /// Size of the keys and values.
    pub bytes: u64,
    /// The version at which each partition was closed. Empty unless all are closed.
    pub closed_versions: Vec<u64>,
    /// The highest run that has closed a partition which is still closed, or 0.
    pub closed_by: u64,
    /// Admin address of each partition's leader.
    pub leaders: Vec<String>,
    /// Whether the store has `clients: Authenticated`.
    pub is_authenticated: bool,
    /// The namespaces in which each ServiceAccount has rights. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_namespaces: Vec<String>,
}

/// The role in the replicas of one member. It is outdated if they are behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct LocalRole {
    pub name: Role,
    /// The store whose point a standby has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<Id<ClusterId>>,
    /// Time of that point, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point_ms: Option<u64>,
}

/// A point of the primary's archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StandbyPoint {
    /// The id of the primary.
    pub store: Id<ClusterId>,
    /// The chain of marks, or empty for a single backup.
    pub chain: String,
    /// The number of the mark.
    pub number: u64,
    /// Unix time.
    pub time_ms: u64,
    /// The highest version of the primary.
    pub version: u64,
    /// Time by which the primary's clocks have advanced since the standby's first point.
    pub elapsed_ms: u64,
}

names! {
    /// `claim` starts a run. `enter` makes an empty store a standby, and `enter-discarding` any store. `begin` and `commit`
    /// enclose the records of a point. `open` cancels a switchover. The last three close the store with that role.
    #[cfg_attr(test, schemars(inline))]
    Step {
        Claim = "claim",
        Enter = "enter",
        EnterDiscarding = "enter-discarding",
        Begin = "begin",
        Commit = "commit",
        Promote = "promote",
        Open = "open",
        HandingOver = "handing-over",
        HandedOver = "handed-over",
        Replaced = "replaced",
    }
}

/// One step of a run. It can be repeated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RoleChange {
    /// An even number below 2^52. A `claim` needs one above the current run.
    pub run: u64,
    pub step: Step,
    /// For `begin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<StandbyPoint>,
    /// For `begin`: the keyspaces that the point changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keyspaces: Vec<PlannedKeyspace>,
    /// For `promote`: all later versions, tokens and revisions are higher.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}

/// A keyspace at the next point.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields)]
pub struct PlannedKeyspace {
    pub name: String,
    /// Whether it starts without rows.
    pub is_new: bool,
    /// Omitted if the keyspace is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<KeyspaceSummary>,
}

/// The settings of a keyspace, and the state that its rows must have.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields)]
pub struct KeyspaceSummary {
    pub revision: u64,
    /// The number and the hash of the rows, as `COUNT:HEXHASH`.
    pub tally: String,
    pub quota_bytes: u64,
    pub history_ms: u64,
    pub max_request_bytes: u64,
    pub max_txn_ops: u64,
}

impl RoleChange {
    /// Creates a step without further fields.
    pub fn new(run: u64, step: Step) -> Self {
        Self { run, step, point: None, keyspaces: Vec::new(), version: None }
    }
}

impl From<Summary> for KeyspaceSummary {
    fn from(Summary { settings, revision, tally, .. }: Summary) -> Self {
        let Settings { quota_bytes, history_ms, requests: RequestLimits { bytes, operations } } = settings;
        Self {
            revision,
            tally: tally.to_string(),
            quota_bytes,
            history_ms,
            max_request_bytes: bytes,
            max_txn_ops: operations,
        }
    }
}
