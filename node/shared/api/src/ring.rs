//! The body of `GET /v1/ring`.

use std::borrow::Cow;

use annulus_types::id::{ClusterId, MemberId};
use annulus_types::member;
use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::names::names;

names! {
    /// `joining`: the member is receiving its first replicas. `leaving`: its replicas are moving away, and it will then be
    /// removed. `draining`: its replicas are moving away, but it stays in the store.
    MemberState {
        Joining = "joining",
        Active = "active",
        Leaving = "leaving",
        Draining = "draining",
    }
}

impl From<member::MemberState> for MemberState {
    fn from(state: member::MemberState) -> Self {
        match state {
            member::MemberState::Joining => Self::Joining,
            member::MemberState::Active => Self::Active,
            member::MemberState::Leaving => Self::Leaving,
            member::MemberState::Draining => Self::Draining,
        }
    }
}

impl From<MemberState> for member::MemberState {
    fn from(state: MemberState) -> Self {
        match state {
            MemberState::Joining => Self::Joining,
            MemberState::Active => Self::Active,
            MemberState::Leaving => Self::Leaving,
            MemberState::Draining => Self::Draining,
        }
    }
}

/// The members of a store, and the assignment of partitions to them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Ring<'a> {
    pub cluster: Id<ClusterId>,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub epoch: u64,
    /// Number of partitions, a power of two.
    pub partitions: u32,
    /// Number of replicas of each partition. During a change, this is the target number.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub replication_factor: u32,
    pub members: Vec<RingMember<'a>>,
    /// Sorted by partition.
    pub assignments: Vec<Assignment<'a>>,
    #[serde(default)]
    pub moves: Vec<Move>,
    /// Largest value that this member accepts. Only in the current ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_value_bytes: Option<usize>,
    /// True if all members serve `POST /v1/batch`. Only in the current ring.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub batches: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
    /// The faults in the store that this member knows. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<crate::fault::Fault>,
}

/// Space on the disk of this member. Only in the current ring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Disk {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// A member of the store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct RingMember<'a> {
    pub id: Id<MemberId>,
    pub name: Cow<'a, str>,
    #[serde(default)]
    pub zone: Cow<'a, str>,
    #[cfg_attr(test, schemars(with = "MemberState"))]
    pub state: Cow<'a, str>,
    pub client_address: Cow<'a, str>,
    #[cfg_attr(test, schemars(!skip_serializing_if, required, range(min = 1, max = 1000)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    #[cfg_attr(test, schemars(!skip_serializing_if, required))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<Cow<'a, str>>,
    #[cfg_attr(test, schemars(!skip_serializing_if, required))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<Cow<'a, str>>,
}

/// The replicas and the leader of a partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Assignment<'a> {
    pub partition: u32,
    #[serde(with = "crate::id::list")]
    #[cfg_attr(test, schemars(with = "Vec<Id<MemberId>>"))]
    pub replicas: Cow<'a, [MemberId]>,
    /// Null if this member does not know the leader.
    pub leader: Option<Id<MemberId>>,
    /// Present only if `leader` is null. If true, the partition has no leader that this member can reach, so its keys cannot
    /// be written. If false, this member does not know the leader yet, so send requests to one of `replicas`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaderless: Option<bool>,
}

/// A replica that is moving between members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct Move {
    pub group: u32,
    /// Null for the map group.
    pub partition: Option<u32>,
    pub from: Option<Id<MemberId>>,
    pub to: Option<Id<MemberId>>,
    #[serde(default)]
    pub cancelled: bool,
}
