//! The body of `GET /v1/overview`.

use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::Id;
use crate::check::Integrity;
use crate::role::LocalRole;
use crate::usage::KeyspaceUsage;

/// The state of all members. It can be a second old.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Overview {
    /// The upper bounds of `latency_counts`.
    pub latency_bounds_ms: Vec<f64>,
    /// The newest backup that a responding member knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// The newest point of a continuous archive that a responding member knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_point: Option<LastPoint>,
    pub members: Vec<OverviewMember>,
    /// The faults in the store that this member knows. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<crate::fault::Fault>,
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LastBackup {
    #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
    pub id: String,
    /// Time at which it was complete, in milliseconds since 1970.
    pub finished_ms: u64,
}

/// A state of the store that a continuous archive has stored. An idle store also gets new points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LastPoint {
    /// Time of the state, in milliseconds since 1970.
    pub time_ms: u64,
}

/// The progress of a continuous archive. Both times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields)]
pub struct ArchiveProgress {
    /// Time at which the backup `id` was complete.
    pub finished_ms: u64,
    /// Time of the newest point that can be restored.
    pub point_ms: u64,
}

/// Reports that a backup is complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupFinished {
    #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
    pub id: String,
    /// Present if the backup is the newest one of a continuous archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveProgress>,
}

/// A member with its report, or with the reason why there is none.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct OverviewMember {
    pub id: Id<MemberId>,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<MemberReport>,
}

/// The state of one member. Its counters start with its process, and omit probes, watches and the requests of monitoring.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MemberReport {
    pub version: String,
    pub ready: bool,
    pub not_ready: Vec<String>,
    pub uptime_seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_free: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes_total: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_bytes: Option<u64>,
    /// First expiry of its certificate and its CAs, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub integrity: Option<Integrity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_point: Option<LastPoint>,
    /// Omitted if the member has no partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<LocalRole>,
    /// Time of the report by the member's clock, in milliseconds since 1970.
    pub time_ms: u64,
    pub requests: u64,
    /// Responses with a status from 500.
    pub errors: u64,
    /// Requests that a quota or a limit on requests has rejected.
    pub limited: u64,
    /// Number of requests up to each bound and above the one before it. The last number has the slower ones.
    pub latency_counts: Vec<u64>,
    /// Time for which it has not been ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_ready_ms: Option<u64>,
    /// Start of the validity of its certificate, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_issued_ms: Option<i64>,
    /// The reason why it can't use its newest certificate files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_problem: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recent: Option<RecentRequests>,
    /// Number of its starts in the last ten minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recent_starts: Option<u64>,
    /// Omitted by older releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub full_keyspaces: Option<FullKeyspaces>,
}

/// The requests of a member's last complete ten seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct RecentRequests {
    pub requests: u64,
    pub errors: u64,
}

/// The keyspaces that a member leads, and that use at least 80 % of their quota.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct FullKeyspaces {
    /// At most 64.
    pub fullest: Vec<KeyspaceUsage>,
    pub count: usize,
}
