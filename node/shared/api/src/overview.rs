//! The body of `GET /v1/overview`.

use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::Id;
use crate::check::Integrity;
use crate::role::LocalRole;

/// The state of all members. It can be a second old.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Overview {
    /// The upper bounds of `latency_counts`.
    pub latency_bounds_ms: Vec<f64>,
    /// The newest backup that a responding member knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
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

/// Reports that a backup is complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupFinished {
    #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
    pub id: String,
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
}
