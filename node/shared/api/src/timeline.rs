//! Bodies that describe the last hours of a store: its load, its events, and the times of revisions.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::activity::{Client, Coverage};
use crate::names::names;

/// The time for which members keep their records.
pub const MAX_SINCE: Duration = Duration::from_hours(6);

names! {
    /// `start`: a member's process has started. `election`: it has become the leader of partitions. `member-down` and `member-up`: others
    /// have lost or regained their links to it. `fault` and `fault-ended`: a slow member, a hung disk, or a link that is down. `move`:
    /// replicas have moved. `membership`: another change of the map. `keyspace`: an administrator has deleted a keyspace.
    /// Later releases can add more.
    #[cfg_attr(test, schemars(inline))]
    EventKind {
        Start = "start",
        Election = "election",
        MemberDown = "member-down",
        MemberUp = "member-up",
        Fault = "fault",
        FaultEnded = "fault-ended",
        Damage = "damage",
        Repair = "repair",
        Move = "move",
        Membership = "membership",
        Keyspace = "keyspace",
    }
}

/// The load and the events of a store, or of one member. All times are in milliseconds since 1970, by the clocks of the members.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Timeline {
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The length of each period.
    pub step_ms: u64,
    /// The oldest first. A period in which no member has recorded anything is missing.
    pub periods: Vec<Period>,
    /// The newest first.
    pub events: Vec<Event>,
    /// Number of older events in the requested time that exceed `limit`.
    pub omitted_events: u64,
    /// Whether `events` lacks the moves and the changes of members, because the map has no leader.
    pub lacks_moves: bool,
}

/// The requests of one period. Probes, watches and the requests of monitoring are not counted.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Period {
    pub start_ms: u64,
    pub requests_per_second: f64,
    /// Responses with a status from 500.
    pub errors_per_second: f64,
    /// Requests that a quota or a limit on requests has rejected.
    pub limited_per_second: f64,
    /// Omitted if there was no request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub median_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<f64>,
    /// The used part of the fullest disk, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_used: Option<f64>,
    /// The client that has caused the most load, with lower bounds of its mean rates. Only for callers that see all names in `top`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub busiest: Option<BusiestClient>,
}

/// A client and its load.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct BusiestClient {
    pub client: Client,
    pub requests_per_second: f64,
    pub bytes_per_second: f64,
}

/// Something that has happened in the store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Event {
    pub time_ms: u64,
    #[cfg_attr(test, schemars(with = "EventKind"))]
    pub kind: String,
    /// The members that it is about. Empty for the whole store.
    pub members: Vec<String>,
    pub message: String,
}

/// The times at which a keyspace had some of its revisions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Revisions {
    #[serde(flatten)]
    pub coverage: Coverage,
    /// The current revision.
    pub revision: u64,
    /// Reads below this revision are rejected.
    pub compacted_revision: u64,
    /// Ordered by revision. Older ones are further apart. A revision was written after `last_ms` of the last item with a lower
    /// revision, and before `first_ms` of the next item.
    pub seen: Vec<SeenRevision>,
}

/// A revision that was the newest one from `first_ms` to `last_ms`, and maybe longer. Both are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct SeenRevision {
    pub revision: u64,
    pub first_ms: u64,
    pub last_ms: u64,
}

impl Revisions {
    /// Returns the times between which a revision was written. The first is `None` if it is older than all records.
    pub fn written(&self, revision: u64) -> (Option<u64>, Option<u64>) {
        let (before, from) = self.seen.split_at(self.seen.partition_point(|seen| seen.revision < revision));
        (before.last().map(|seen| seen.last_ms), from.first().map(|seen| seen.first_ms))
    }

    /// Returns the newest revision that is known to have existed at a time. It is the exact one if the time is not after its `last_ms`.
    pub fn at(&self, time_ms: u64) -> Option<SeenRevision> {
        self.seen.iter().rfind(|seen| seen.first_ms <= time_ms).copied()
    }
}
