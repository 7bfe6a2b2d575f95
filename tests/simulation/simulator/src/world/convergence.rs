//! The final check of the replicas: those of each group must become equal, without keys and locks.

use std::collections::BTreeMap;

use annulus_core::id::GroupId;
use annulus_core::map::Map;
use annulus_core::state::State;
use sha2::{Digest, Sha256};

use crate::error::RunError;
use crate::names::members_index;
use crate::node::Member;

/// First key byte of value records (see `docs/storage.md`).
const VALUE_RECORD: u8 = 1;
/// First key byte of lock records.
const LOCK_RECORD: u8 = 5;
/// At the time limit, the replicas of each group must have been equal within this time.
const RECENT_US: u64 = 1_000_000;

/// The last time at which the replicas of each group were equal.
///
/// Followers apply an entry up to a heartbeat later than their leader. With frequent checks of the replicas, there can be such an
/// entry in one of the groups at every moment. So at the time limit, the groups may have been equal at different times.
#[derive(Debug, Default)]
pub(super) struct Convergence(BTreeMap<GroupId, u64>);

impl Convergence {
    /// Notes the groups whose replicas are equal. Returns whether all groups have converged.
    pub(super) fn compare(&mut self, now: u64, time_limit: u64, map: &Map, members: &[Member]) -> bool {
        for group in map.groups() {
            let digests = digests(map, members, group);
            if !differ_only_by_lag(&digests) {
                self.0.remove(&group);
            } else if digests.iter().all(|digest| *digest == digests[0]) {
                self.0.insert(group, now);
            }
        }
        self.not_equal_since(if now < time_limit { now } else { now - RECENT_US }, map).is_none()
    }

    /// Describes the group for which [`Self::compare`] has returned `false` at the time limit.
    pub(super) fn failure(&self, now: u64, map: &Map, members: &[Member]) -> RunError {
        let group = self.not_equal_since(now - RECENT_US, map).expect("a group has not converged");
        RunError::Different { group, replicas: format!("{:?}", digests(map, members, group)) }
    }

    fn not_equal_since(&self, since: u64, map: &Map) -> Option<GroupId> {
        map.groups().find(|group| self.0.get(group).is_none_or(|at| *at < since))
    }
}

fn digests(map: &Map, members: &[Member], group: GroupId) -> Vec<Option<ReplicaDigest>> {
    let (voters, _) = map.group(group).expect("a group of the map");
    voters.iter().map(|voter| digest(&members[members_index(*voter)], group)).collect()
}

/// Whether all replicas are intact and have no keys, and those with the same applied index are equal.
fn differ_only_by_lag(digests: &[Option<ReplicaDigest>]) -> bool {
    let agrees =
        |one: &ReplicaDigest| digests.iter().flatten().all(|other| other.applied != one.applied || other == one);
    digests.iter().all(|digest| digest.as_ref().is_some_and(|digest| digest.keys == 0 && agrees(digest)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_applied_index_excuses_a_difference() {
        let digest = |applied, records: &str, keys| Some(ReplicaDigest { applied, records: records.to_owned(), keys });
        assert!(differ_only_by_lag(&[digest(2, "a", 0), digest(1, "b", 0), digest(2, "a", 0)]));
        for wrong in [digest(2, "b", 0), digest(1, "b", 1), None] {
            assert!(!differ_only_by_lag(&[digest(2, "a", 0), wrong]));
        }
    }
}
