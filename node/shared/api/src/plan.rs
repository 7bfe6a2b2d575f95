//! Bodies of `GET /admin/v1/plan` and `GET /admin/v1/history`: the next and the past changes of the map.

use std::borrow::Cow;

use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::names::names;

/// The remaining work until all replicas are on their target members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Plan<'a> {
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub epoch: u64,
    /// Format level of the store's data. It rises when all members support a higher one. After that, members can no longer
    /// run older releases.
    #[serde(default)]
    pub format_level: u16,
    /// Number of replicas that each partition has when the plan is settled.
    #[cfg_attr(test, schemars(range(min = 1, max = annulus_types::member::MAX_REPLICATION_FACTOR)))]
    #[serde(default)]
    pub replication_factor: u32,
    /// No moves are left, and every member is active, or draining and empty.
    pub settled: bool,
    /// Number of remaining moves, including those in progress.
    pub moves_left: u64,
    pub moves_under_way: u64,
    /// Estimated number of bytes left to copy.
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub bytes_left: u64,
    /// Recent copy rate; 0 if unknown.
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    pub bytes_per_second: u64,
    /// Estimated remaining time; null if unknown.
    pub seconds_left: Option<u64>,
    /// Moves in progress are listed first.
    #[cfg_attr(test, schemars(length(max = 1000)))]
    pub moves: Vec<PlanMove<'a>>,
    pub members: Vec<PlanMember<'a>>,
}

names! {
    /// The progress of a move.
    #[cfg_attr(test, schemars(inline))]
    Step {
        Waiting = "waiting",
        Adding = "adding",
        Copying = "copying",
        Switching = "switching",
        Cancelling = "cancelling",
        Recording = "recording",
    }
}

/// A pending or running move of one replica.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct PlanMove<'a> {
    pub group: u32,
    /// Null for the map group.
    pub partition: Option<u32>,
    pub from: Option<Id<MemberId>>,
    pub to: Option<Id<MemberId>>,
    #[cfg_attr(test, schemars(with = "Step"))]
    pub step: Cow<'a, str>,
    /// The reason why the move is waiting; null if it is not blocked.
    pub gate: Option<Gate<'a>>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(default)]
    pub bytes: u64,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(default)]
    pub bytes_sent: u64,
}

names! {
    /// The kind of condition.
    #[cfg_attr(test, schemars(inline))]
    GateName {
        MoveSlots = "move-slots",
        MemberUnreachable = "member-unreachable",
        NoLeader = "no-leader",
        NoQuorum = "no-quorum",
        CatchingUp = "catching-up",
        LeaderMoving = "leader-moving",
        NotKnownYet = "not-known-yet",
    }
}

/// A condition that blocks a move.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Gate<'a> {
    #[cfg_attr(test, schemars(with = "GateName"))]
    pub name: Cow<'a, str>,
    pub member: Option<Id<MemberId>>,
    #[serde(default)]
    pub message: String,
}

/// A member, as the leader of the map sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlanMember<'a> {
    pub id: Id<MemberId>,
    pub name: Cow<'a, str>,
    #[serde(default)]
    pub zone: Cow<'a, str>,
    pub weight: u32,
    #[cfg_attr(test, schemars(with = "crate::ring::MemberState"))]
    pub state: Cow<'a, str>,
    /// Number of current and incoming replicas, including that of the map group. At 0, the member can be removed.
    pub replicas: u64,
    /// Number of groups that the member leads, according to recent reports.
    pub leads: u64,
    /// Epoch of the member's map in its last report. Null if it has not reported.
    pub epoch: Option<u64>,
    /// Milliseconds since the leader of the map group received the member's last report. Null if it has not reported.
    pub heard_ms: Option<u64>,
    pub client_address: Cow<'a, str>,
    pub peer_address: Cow<'a, str>,
    pub admin_address: Cow<'a, str>,
}

/// The recent changes of the map.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct History<'a> {
    /// Newest first. Consecutive moves are merged into one event.
    #[cfg_attr(test, schemars(length(max = 100)))]
    pub events: Vec<HistoryEvent<'a>>,
}

names! {
    /// The kind of change. Later releases can add values.
    #[cfg_attr(test, schemars(inline))]
    ChangeReason {
        Members = "members",
        Bootstrap = "bootstrap",
        Drain = "drain",
        Undrain = "undrain",
        Remove = "remove",
        Moves = "moves",
        FormatLevel = "format-level",
        Balance = "balance",
    }
}

/// One change of the map, or a series of moves.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct HistoryEvent<'a> {
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub epoch: u64,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub first_epoch: u64,
    /// Time of the change, by the clock of the map group's leader. Null if unknown.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub at: Option<String>,
    #[cfg_attr(test, schemars(extend("format" = "int64")))]
    #[serde(default)]
    pub fence: u64,
    #[cfg_attr(test, schemars(with = "ChangeReason"))]
    pub reason: Cow<'a, str>,
    pub message: String,
}
