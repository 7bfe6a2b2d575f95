//! Checks of the replicas, and the damage that members have found.
//!
//! [`Admin::start_check`](crate::admin::Admin::start_check) starts a check. The damage that it finds is in the
//! [`Integrity`] of each member. The clocks of members can differ from the caller's, so compare these lists before and after a check.

use annulus_api::check as api;
use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::wire;

/// The progress of the current check, and the results of the last one. Each list has at most 64 entries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Check {
    /// Number of partitions of the store.
    pub partitions: u32,
    /// Number of partitions whose check is requested or running. A partition stays pending while a replica is repaired.
    pub pending: u32,
    /// Size of the keys and values of the partitions that responded.
    pub bytes: u64,
    /// The part of `bytes` that belongs to pending partitions.
    pub pending_bytes: u64,
    /// Partitions that did not respond, because they have no leader.
    pub unavailable: Vec<u32>,
    /// Partitions whose last check lacked a replica.
    pub incomplete: Vec<Incomplete>,
    /// Partitions whose replicas differed at their last check, without a majority that agreed.
    pub disputed: Vec<u32>,
    /// Time of the last complete check, in milliseconds since 1970: the oldest such time of all partitions. `None` if one of
    /// them did not respond, or has had no complete check yet.
    pub checked_ms: Option<u64>,
}

impl Check {
    pub(crate) fn from_body(body: api::Check) -> Self {
        let incomplete = body.incomplete.into_iter().map(|incomplete| Incomplete {
            partition: incomplete.partition,
            missing: incomplete.missing.into_iter().map(|id| id.0).collect(),
        });
        Self {
            partitions: body.partitions,
            pending: body.pending,
            bytes: body.bytes,
            pending_bytes: body.pending_bytes,
            unavailable: body.unavailable,
            incomplete: incomplete.collect(),
            disputed: body.disputed,
            checked_ms: body.checked_ms,
        }
    }
}

/// A check in which some replicas did not take part.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Incomplete {
    pub partition: u32,
    /// The members that did not respond.
    #[serde(with = "wire::list")]
    pub missing: Vec<MemberId>,
}

/// The condition of one member's data. Each list has at most 64 entries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Integrity {
    /// Time of the last complete check, in milliseconds since 1970: the oldest such time of the member's partitions. `None`
    /// if one of them has had no complete check yet.
    pub checked_ms: Option<u64>,
    /// Number of replicas that are damaged now. They neither serve nor vote until they are copied again.
    pub damaged: u32,
    /// The latest damage of each replica. Damage that is not repaired comes first, then the newest.
    pub damage: Vec<Damage>,
    /// Partitions whose replicas differed at their last check, without a majority that agreed.
    pub disputed: Vec<u32>,
    /// The last damage for which the member has set its whole volume aside. `None` once that folder is deleted.
    pub quarantine: Option<Quarantine>,
    /// Present if acknowledged writes were lost, until a user deletes the file `lost-writes` in its folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_writes: Option<LostWrites>,
    /// The running clones of other members that this member rejects. At most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clones: Vec<ClonedMember>,
}

impl Integrity {
    pub(crate) fn from_body(body: api::Integrity) -> Self {
        let damage = |api::Damage { partition, reason, found_ms, repaired, .. }| Damage {
            partition,
            reason,
            found_ms,
            repaired,
        };
        let clone = |api::ClonedMember { name, peer_address }| ClonedMember { name, peer_address };
        let quarantine = |api::Quarantine { folder, reason, found_ms, rejoins, .. }| Quarantine {
            folder,
            reason,
            found_ms,
            rejoins,
        };
        Self {
            checked_ms: body.checked_ms,
            damaged: body.damaged,
            damage: body.damage.into_iter().map(damage).collect(),
            disputed: body.disputed,
            quarantine: body.quarantine.map(quarantine),
            clones: body.clones.into_iter().map(clone).collect(),
            lost_writes: body.lost_writes.map(|api::LostWrites { reason, folder, yields }| LostWrites {
                reason,
                folder,
                yields,
            }),
        }
    }
}

/// Replicas whose logs have diverged, usually because a member has run on an old copy of its volume.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct LostWrites {
    /// Names the members and the partitions.
    pub reason: String,
    /// The volume that has the lost writes. `None` until the member has set it aside.
    pub folder: Option<String>,
    /// Whether this member will set its volume aside as soon as all other members run.
    pub yields: bool,
}

/// A second process that runs on a copy of a member's volume.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct ClonedMember {
    /// Name of the member.
    pub name: String,
    /// The address that the clone advertises.
    pub peer_address: String,
}

/// Damage of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Damage {
    /// `None` for the replica of the map.
    pub partition: Option<u32>,
    /// Describes the damage, for example with the file and the offset.
    pub reason: String,
    /// Time at which it was found, in milliseconds since 1970.
    pub found_ms: u64,
    /// Whether the replica was copied again.
    pub repaired: bool,
}

/// A volume that was set aside.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Quarantine {
    /// The folder that has the damaged files.
    pub folder: String,
    pub reason: String,
    /// Time at which the damage was found, in milliseconds since 1970.
    pub found_ms: u64,
    /// Whether the store adds this member in place of its predecessor without a command.
    pub rejoins: bool,
}
