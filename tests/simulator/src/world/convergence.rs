//! The final check of the replicas: those of each group must become equal, without keys and locks.

use annulus_core::id::GroupId;
use annulus_core::state::State;
use sha2::{Digest, Sha256};

use crate::names::members_index;
use crate::node::Member;
use crate::world::World;

/// First key byte of value records (see `docs/storage.md`).
const VALUE_RECORD: u8 = 1;
/// First key byte of lock records.
const LOCK_RECORD: u8 = 5;
/// At the time limit, the replicas of each group must have been equal within this time.
const RECENT_US: u64 = 1_000_000;

impl World {
    /// Notes the groups whose replicas are equal. Returns whether all groups have converged.
    ///
    /// Followers apply an entry up to a heartbeat later than their leader. With frequent checks of the replicas, there can be such an
    /// entry in one of the groups at every moment. So at the time limit, the groups may have been equal at different times.
    pub(super) fn compare_replicas(&mut self) -> bool {
        let now = self.env.events.now();
        let equal = Vec::from_iter(self.map.groups().filter(|group| are_equal(&self.digests(*group))));
        self.converged_at.extend(equal.into_iter().map(|group| (group, now)));
        self.not_equal_within(if now < self.phase_ends { 0 } else { RECENT_US }).is_none()
    }

    /// Returns a group that has not converged, and the state of its replicas.
    pub(super) fn differing(&self) -> Option<(GroupId, String)> {
        self.not_equal_within(RECENT_US).map(|group| (group, format!("{:?}", self.digests(group))))
    }

    fn not_equal_within(&self, time_us: u64) -> Option<GroupId> {
        let now = self.env.events.now();
        self.map.groups().find(|group| self.converged_at.get(group).is_none_or(|at| at + time_us < now))
    }

    fn digests(&self, group: GroupId) -> Vec<Option<ReplicaDigest>> {
        let (voters, _) = self.map.group(group).expect("a group of the map");
        voters.iter().map(|voter| digest(&self.members[members_index(*voter)], group)).collect()
    }
}

fn are_equal(digests: &[Option<ReplicaDigest>]) -> bool {
    digests[0].as_ref().is_some_and(|first| first.keys == 0) && digests.iter().all(|digest| *digest == digests[0])
}

/// A summary of a replica's state, for comparisons.
#[derive(Debug, PartialEq, Eq)]
struct ReplicaDigest {
    /// The applied index.
    applied: u64,
    /// The hash of all its records.
    records: String,
    /// Number of keys and locks.
    keys: usize,
}

fn digest(member: &Member, group: GroupId) -> Option<ReplicaDigest> {
    let lane = member.lane(group)?;
    let replica = lane.replica(group).filter(|replica| !replica.is_damaged())?;
    let (mut hash, mut keys) = (Sha256::new(), 0);
    let read = lane.state().range(replica.table(), &[], None, &mut |key, value| {
        keys += usize::from(group != GroupId::MAP && [VALUE_RECORD, LOCK_RECORD].contains(&key[0]));
        for bytes in [key, value] {
            hash.update((bytes.len() as u64).to_be_bytes());
            hash.update(bytes);
        }
        std::ops::ControlFlow::Continue(())
    });
    read.expect("the state is readable");
    let records = hash.finalize().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    Some(ReplicaDigest { applied: replica.applied().index, records, keys })
}
