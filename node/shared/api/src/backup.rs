//! Bodies of the routes for moments, backups and restores.

use annulus_types::id::{ClusterId, MomentId};
use annulus_types::keyspace::{RequestLimits, Settings};
use annulus_types::not_null;
use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::names::names;

/// Lifetime of a moment whose request has no `keep_ms`.
pub const DEFAULT_KEEP_MS: u64 = 5 * 60 * 1000;
/// Longest lifetime of a moment.
pub const MAX_KEEP_MS: u64 = 24 * 3600 * 1000;

/// The lifetime of a moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Keep {
    /// Time until the moment ends.
    #[cfg_attr(test, schemars(range(min = 1, max = MAX_KEEP_MS), extend("default" = DEFAULT_KEEP_MS)))]
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
}

/// A snapshot of all partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Moment {
    pub id: Id<MomentId>,
    /// Remaining time.
    #[serde(default)]
    pub keep_ms: u64,
    /// Size of the earlier values that one replica of each partition keeps for the moment.
    #[serde(default)]
    pub saved_bytes: u64,
    /// Only for a new moment: the longest pause of writes in any partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<f64>,
    /// Only for a new moment: the number of attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// Only on the admin port: the id of the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Id<ClusterId>>,
    /// Only on the admin port, for a new moment: the Unix time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<u64>,
    /// Only on the admin port: the clock, the version of the mark, the size, and the admin address of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<MomentPartition>>,
    /// Only on the admin port: whether the store has `clients: Authenticated`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_authenticated: Option<bool>,
    /// Only on the admin port: the namespaces in which each ServiceAccount has rights. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_namespaces: Vec<String>,
}

impl Moment {
    /// Creates the description that every port returns, without the optional fields.
    pub fn new(id: MomentId, keep_ms: u64, saved_bytes: u64) -> Self {
        let id = Id(id);
        Self {
            id,
            keep_ms,
            saved_bytes,
            pause_ms: None,
            attempts: None,
            cluster: None,
            time_ms: None,
            partitions: None,
            is_authenticated: None,
            open_namespaces: Vec::new(),
        }
    }
}

/// The state of one partition at the mark.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct MomentPartition {
    pub clock_ms: u64,
    pub version: u64,
    pub bytes: u64,
    pub leader: String,
    /// Number of keyspaces, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspaces: Option<u32>,
}

/// All moments that can be read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MomentList {
    pub moments: Vec<Moment>,
}

/// Lets a member write one partition of a backup.
// `annulus-backup` defines the types of the fields, and the response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupPart<Location, Backup> {
    pub location: Location,
    pub backup: Backup,
    pub partition: u64,
}

/// Starts a restore, or continues it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreBegin {
    pub id: u64,
    pub time_ms: u64,
}

/// Ends a restore whose keys are all loaded.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreFinish {
    pub id: u64,
    pub highest_version: u64,
}

names! {
    /// The progress of a restore.
    #[cfg_attr(test, schemars(inline))]
    Stage {
        None = "none",
        Loading = "loading",
        Cancelling = "cancelling",
        Finished = "finished",
    }
}

/// The state of a store's latest restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Restore {
    pub cluster: Id<ClusterId>,
    pub stage: Stage,
    /// Identifies the backup.
    pub id: u64,
    /// Unix time of the restored state.
    pub time_ms: u64,
    /// The step at which the restore continues. The highest 64-bit number means that all keys are loaded.
    pub step: u64,
    /// Size of the keys and values in the store.
    pub bytes: u64,
    /// Admin address of each partition's leader.
    pub leaders: Vec<String>,
}

names! {
    /// The effect of a restored keyspace: `new` fails if its name exists, `replace` replaces that keyspace, and `store` makes
    /// it a part of the store's unfinished restore. `import` replaces only an empty keyspace, and `import-replace` any.
    /// Both continue an unfinished import of either kind, and need format level 14.
    #[cfg_attr(test, schemars(inline))]
    LoadMode {
        New = "new",
        Replace = "replace",
        Store = "store",
        Import = "import",
        ImportReplace = "import-replace",
    }
}

/// Starts to load a keyspace. Clients don't see it until the load is finished.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyspaceLoadBegin {
    /// The id of the store's restore, or else a random number. A request with the same number continues the load.
    pub restore: u64,
    pub mode: LoadMode,
    pub quota_bytes: u64,
    pub history_ms: u64,
    /// As in the settings of a keyspace.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub max_request_bytes: Option<u64>,
    /// As in the settings of a keyspace.
    #[serde(default, deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    pub max_txn_ops: Option<u64>,
}

impl KeyspaceLoadBegin {
    /// Omits the default limits on requests, so that older members accept the body.
    pub fn new(restore: u64, mode: LoadMode, Settings { quota_bytes, history_ms, requests }: Settings) -> Self {
        let raised = Some(requests).filter(|requests| *requests != RequestLimits::DEFAULT);
        let (max_request_bytes, max_txn_ops) = raised.map(|it| (it.bytes, it.operations)).unzip();
        Self { restore, mode, quota_bytes, history_ms, max_request_bytes, max_txn_ops }
    }
}

/// Ends a load whose rows are all written.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyspaceLoadFinish {
    /// The id of the load.
    pub id: u64,
    /// The number and the hash that the rows must have, as `COUNT:HEXHASH`.
    pub tally: String,
    /// The revision of the keyspace will be at least 2^32 higher. Ignored in the mode `store`.
    pub highest_version: u64,
}

/// The state of a keyspace's load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyspaceLoad {
    pub id: u64,
    /// The step at which the load continues. The highest 64-bit number means that all rows are loaded and verified.
    pub step: u64,
    /// Only if the keyspace serves clients: its revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}
