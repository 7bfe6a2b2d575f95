//! Results of [`Admin::preview_recovery`](crate::admin::Admin::preview_recovery) and [`Admin::recover`](crate::admin::Admin::recover).

use annulus_api::{Id, recovery as api};
use annulus_types::id::MemberId;
use serde::{Deserialize, Serialize};

use crate::wire;

/// The members and copies that a store has left.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Preview {
    /// A partition or the member list has no quorum, or a recovery was interrupted.
    pub needed: bool,
    /// Members are paused for an earlier recovery.
    pub interrupted: bool,
    /// An earlier recovery has changed the store. `partitions` does not include its losses.
    pub recovered_before: bool,
    /// Number of replicas of each key before the recovery.
    pub replication_factor: u32,
    /// All members, including lost ones.
    pub members: Vec<Member>,
    /// All partitions, including those with a quorum.
    pub partitions: Vec<Partition>,
}

impl Preview {
    pub(crate) fn from_body(body: api::RecoveryPreview) -> Self {
        let member = |member: api::RecoveryMember| Member { id: member.id.0, name: member.name, lost: member.lost };
        Self {
            needed: body.needed,
            interrupted: body.interrupted,
            recovered_before: body.recovered_before,
            replication_factor: body.replication_factor,
            members: body.members.into_iter().map(member).collect(),
            partitions: body.partitions.into_iter().map(Partition::from_body).collect(),
        }
    }
}

/// A member of the newest map that is left.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Member {
    /// Identity of its volume.
    #[serde(with = "wire::text")]
    pub id: MemberId,
    pub name: String,
    /// Reason why it counts as lost; `None` if it responds and has its data.
    pub lost: Option<String>,
}

/// The part of a partition that is left.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Partition {
    pub partition: u32,
    /// Whether it can continue without a recovery.
    pub has_quorum: bool,
    /// Acknowledged writes that may be missing after the recovery.
    pub loss: Loss,
    /// The surviving copies. The recovery uses the first one.
    pub copies: Vec<PartitionCopy>,
}

impl Partition {
    fn from_body(body: api::PartitionRemains) -> Self {
        let loss = match body.loss {
            api::Loss::Nothing => Loss::Nothing,
            api::Loss::LatestWrites => Loss::LatestWrites,
            api::Loss::Everything => Loss::Everything,
        };
        Self {
            partition: body.partition,
            has_quorum: body.has_quorum,
            loss,
            copies: body.copies.into_iter().map(PartitionCopy::from_body).collect(),
        }
    }
}

/// Acknowledged writes that a partition may lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    Nothing,
    /// Writes that only the lost members had.
    LatestWrites,
    /// All: no copy is left.
    Everything,
}

/// One member's copy of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct PartitionCopy {
    #[serde(with = "wire::text")]
    pub member: MemberId,
    /// The copy has no write with a higher version.
    pub last_version: u64,
    /// Time since its last contact with a leader; `None` if there was none since the member started.
    pub age_ms: Option<u64>,
    /// Approximate size of its keys and values.
    pub bytes: u64,
}

impl PartitionCopy {
    fn from_body(body: api::PartitionCopy) -> Self {
        Self { member: body.member.0, last_version: body.last_version, age_ms: body.age_ms, bytes: body.bytes }
    }
}

/// Permission to continue without the lost members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Confirmation {
    /// Exactly the members that are lost.
    #[serde(with = "wire::list")]
    pub give_up: Vec<MemberId>,
}

impl Confirmation {
    pub(crate) fn to_body(&self) -> api::RecoveryConfirmation {
        api::RecoveryConfirmation { give_up: self.give_up.iter().copied().map(Id).collect() }
    }
}

/// A completed recovery.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Recovered {
    /// Epoch of the new map.
    pub epoch: u64,
    /// Number of replicas of each key: at most the number of members that are left.
    pub replication_factor: u32,
    /// The partitions when the store paused.
    pub partitions: Vec<Partition>,
}

impl Recovered {
    pub(crate) fn from_body(body: api::Recovered) -> Self {
        Self {
            epoch: body.epoch,
            replication_factor: body.replication_factor,
            partitions: body.partitions.into_iter().map(Partition::from_body).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn public_structs_have_the_same_json_as_the_api() {
        let id = "000000000000000a";
        let copies = json!([{"member": id, "last_version": 1, "age_ms": 2, "bytes": 3}]);
        let partitions = ["nothing", "latest-writes", "everything"]
            .map(|loss| json!({"partition": 4, "has_quorum": true, "loss": loss, "copies": copies}));
        let preview = json!({
            "needed": true, "interrupted": false, "recovered_before": true, "replication_factor": 5,
            "members": [{"id": id, "name": "node-1", "lost": "no response"}], "partitions": partitions,
        });
        assert_eq!(to_value(Preview::from_body(from_value(preview.clone()).unwrap())).unwrap(), preview);
        let recovered = json!({"epoch": 6, "replication_factor": 5, "partitions": partitions});
        assert_eq!(to_value(Recovered::from_body(from_value(recovered.clone()).unwrap())).unwrap(), recovered);
        let confirmation = Confirmation { give_up: vec![id.parse().unwrap()] };
        assert_eq!(to_value(confirmation.to_body()).unwrap(), to_value(confirmation).unwrap());
    }
}
