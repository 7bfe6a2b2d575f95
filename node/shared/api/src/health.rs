//! The body of `GET /v1/health`.

use serde::{Deserialize, Serialize};

use crate::names::names;

names! {
    /// `critical`: requests fail or data is in danger now. `warning`: a person should act. `info`: no action is needed now.
    #[derive(PartialOrd, Ord)]
    #[cfg_attr(test, schemars(inline))]
    Severity {
        Critical = "critical",
        Warning = "warning",
        Info = "info",
    }
}

names! {
    /// The worst severity of the findings, or `healthy` if all are `info`. It is `unknown` instead of `healthy` if a check is missing.
    #[cfg_attr(test, schemars(inline))]
    Verdict {
        Healthy = "healthy",
        Warning = "warning",
        Critical = "critical",
        Unknown = "unknown",
    }
}

names! {
    /// docs/troubleshooting.md has the remedies under these names. Later releases can add more.
    #[cfg_attr(test, schemars(inline))]
    FindingKind {
        NoLeader = "no-leader",
        WritesBlocked = "writes-blocked",
        WritesStopped = "writes-stopped",
        WritesLost = "writes-lost",
        Damage = "damage",
        ReplicasDiffer = "replicas-differ",
        MemberDown = "member-down",
        HungDisk = "hung-disk",
        DiskSpace = "disk-space",
        KeyspaceQuota = "keyspace-quota",
        PrefixQuota = "prefix-quota",
        Certificate = "certificate",
        LeaderUnknown = "leader-unknown",
        MemberNotReady = "member-not-ready",
        SlowMember = "slow-member",
        LinkDown = "link-down",
        ClonedMember = "cloned-member",
        FailedRequests = "failed-requests",
        Repaired = "repaired",
        Restarts = "restarts",
        Probation = "probation",
        Moves = "moves",
        MixedReleases = "mixed-releases",
        FewReplicas = "few-replicas",
    }
}

/// The health of the store. It can be a second old.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Health {
    #[cfg_attr(test, schemars(with = "Verdict"))]
    pub verdict: String,
    /// One sentence: the message of the worst finding, or else what is known to work.
    pub summary: String,
    /// The worst first.
    pub findings: Vec<Finding>,
    /// One sentence for each part that was not checked, with the reason.
    pub unchecked: Vec<String>,
}

/// A problem of the store, or a state that users should know.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Finding {
    #[cfg_attr(test, schemars(with = "FindingKind"))]
    pub kind: String,
    #[cfg_attr(test, schemars(with = "Severity"))]
    pub severity: String,
    /// One sentence. If it names only some members or quotas, it has the number of the others.
    pub message: String,
    /// Commands and file names are between backticks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The members that it is about. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The keyspaces or the prefixes that it is about, the fullest first. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

impl Finding {
    /// Whether a person should act. That is also assumed for a severity of a later release.
    pub fn needs_action(&self) -> bool {
        self.severity != Severity::Info.name()
    }
}
