//! Descriptions of backups and marks.
//!
//! [`Started`], [`Backup`] and the types inside them are stored as JSON. Their field names are part of the format.

use serde::{Deserialize, Serialize};

use crate::error::Error;

/// A snapshot of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    pub store: String,
    pub id: String,
    /// Unix time, which can be wrong.
    pub time_ms: u64,
    pub partitions: Vec<PartitionState>,
    #[serde(flatten)]
    pub audience: Audience,
}

/// The clients that can use a store without a rule of their own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience {
    /// Whether the store has `clients: Authenticated`. Releases before 0.4.0 don't record it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_authenticated: bool,
    /// The namespaces in which each ServiceAccount has rights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_namespaces: Vec<String>,
}

impl Audience {
    /// Describes clients of this audience that `source` keeps out, if there are any.
    pub fn beyond(&self, source: &Self) -> Option<String> {
        if !source.is_authenticated {
            return None;
        }
        if !self.is_authenticated {
            return Some("all clients".to_owned());
        }
        let namespace = self.open_namespaces.iter().find(|namespace| !source.open_namespaces.contains(namespace))?;
        Some(format!("all ServiceAccounts of the namespace `{namespace}`"))
    }
}

impl Moment {
    /// Returns the numbers of the parts of a backup, in order. With `n` partitions, part `p` has the keys of partition `p`,
    /// and part `n + p` its keyspaces. That part exists only if the partition has keyspaces.
    pub fn parts(&self) -> impl Iterator<Item = u32> {
        let count = self.partitions.len() as u32;
        let of_keyspaces = (count..).zip(&self.partitions).filter(|(_, partition)| partition.keyspaces > 0);
        (0..count).chain(of_keyspaces.map(|(part, _)| part))
    }

    /// Returns the number of keyspaces.
    pub fn keyspaces(&self) -> u64 {
        self.partitions.iter().map(|partition| u64::from(partition.keyspaces)).sum()
    }

    /// Returns the highest version of any partition.
    pub fn highest_version(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.highest_version).max().unwrap_or(0)
    }

    /// Whether each partition has a higher version than this list gives it.
    pub fn is_after(&self, versions: &[u64]) -> bool {
        let is_higher = |(partition, version): (&PartitionState, &u64)| partition.highest_version > *version;
        self.partitions.len() == versions.len() && self.partitions.iter().zip(versions).all(is_higher)
    }

    /// Returns a value that orders the moments of one store without a clock. Each moment raises the version of every
    /// partition.
    pub(crate) fn order(&self) -> (u128, u64) {
        (self.partitions.iter().map(|partition| u128::from(partition.highest_version)).sum(), self.time_ms)
    }
}

/// One partition at a moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    /// The clock of the deadlines in the partition's records.
    pub clock_ms: u64,
    pub highest_version: u64,
    /// Size of the keys and values, for reports of progress.
    pub bytes: u64,
    /// Number of keyspaces.
    #[serde(default)]
    pub keyspaces: u32,
}

/// The kind of records in a part, or in a group of a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Section {
    #[default]
    Keys,
    /// See [`annulus_types::keyspace_record`].
    Keyspaces,
}

impl Section {
    /// Returns the section and the partition of a part, in a store with this number of partitions.
    pub fn of_part(part: u32, partitions: usize) -> (Self, u32) {
        part.checked_sub(partitions as u32).map_or((Self::Keys, part), |partition| (Self::Keyspaces, partition))
    }
}

/// A place in a chain of marks. A backup with this position has the same moment as the mark with this number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainPosition {
    /// Follows the rules for the names of backups.
    pub chain: String,
    /// The first mark has the number 1. The first backup has the number 0.
    pub number: u64,
}

/// A backup that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    pub name: String,
    /// Random, so that a later backup with the same name has other objects.
    pub id: String,
    pub moment: Moment,
    pub chain: Option<ChainPosition>,
    pub parent: Option<Parent>,
}

/// The earlier backup whose chunks a new backup may reuse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    pub name: String,
    pub id: String,
}

/// The stored keys of one partition, or its keyspaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The number of the part: see [`Moment::parts`].
    pub partition: u32,
    pub keys: u64,
    /// Size of the keys and values.
    pub bytes: u64,
    /// Size of the index and the chunks in the storage, including reused chunks.
    pub stored_bytes: u64,
    /// Size of the index and the new chunks.
    pub uploaded_bytes: u64,
}

/// A complete backup. Its counts are the sums of its parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub name: String,
    pub id: String,
    pub moment: Moment,
    pub chain: Option<ChainPosition>,
    pub keys: u64,
    pub bytes: u64,
    pub stored_bytes: u64,
    pub uploaded_bytes: u64,
    pub parts: Vec<Part>,
}

/// The state of the backup with a given name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    Complete(Backup),
    Incomplete(Started),
    Nothing,
}

/// The content of a repository, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    pub complete: Vec<Backup>,
    pub incomplete: Vec<Started>,
    /// Only chains with a complete backup.
    pub chains: Vec<Chain>,
    /// Sorted by name.
    pub damaged: Vec<Damaged>,
}

/// A backup whose description cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damaged {
    pub name: String,
    pub message: String,
}

/// The period that can be restored from a chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    pub id: String,
    pub store: String,
    /// Number of points in the period after the first one.
    pub marks: u64,
    pub first_time_ms: u64,
    pub last_time_ms: u64,
}

/// The state that the user wants to restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// The newest backup or mark.
    Latest,
    /// A backup, without the marks after it.
    Name(String),
    /// The newest backup or mark at or before this Unix time in milliseconds.
    Time(u64),
}

/// A stored mark, as a listing shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub number: u64,
    pub time_ms: u64,
    pub stored_bytes: u64,
}

/// A state that can be restored: a backup, and the marks that follow it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub backup: Backup,
    /// Oldest first.
    pub marks: Vec<Mark>,
    pub time_ms: u64,
    pub highest_version: u64,
    /// Depends only on the backup and the last mark. Two points with the same id have the same steps.
    pub id: u64,
    /// The clock of each partition at this point.
    pub clocks_ms: Vec<u64>,
    /// Number of keyspaces at this point.
    pub keyspaces: u64,
    pub audience: Audience,
}

/// The amount of data that was checked, and its damage. Keys and bytes include the changes in marks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub backups: u64,
    pub marks: u64,
    pub keys: u64,
    pub bytes: u64,
    pub findings: Vec<Finding>,
}

/// An object that is damaged or offline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub error: Error,
    /// Names of the backups that use the object. Empty for a mark.
    pub backups: Vec<String>,
}

/// The result of a deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// True if a backup was removed.
    pub existed: bool,
    pub objects: u64,
    pub bytes: u64,
    /// The damage of another backup, if it prevented the removal of unused data.
    pub blocked_by: Option<String>,
}

/// A manifest or the first frame of a mark, with the security policy of the store.
#[derive(Serialize)]
pub(crate) struct WithPolicy<'a, T> {
    #[serde(flatten)]
    pub description: &'a T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<&'a serde_json::Value>,
}
