//! Decides whether a group accepts writes that need space, based on the disks of its members.
//!
//! ```text
//!  follower ──heartbeat response: Enough, Low or Full──▶ leader ──▶ refuses what needs space, or
//!                                                              └──▶ hands over to a follower that has space
//! ```
//!
//! Members usually have equal disks that fill up together, and then they must stop together. A follower that fills up
//! first would miss entries. Deleting keys would not help it, because it has no space for the missed entries. So the
//! first full disk stops the group, unless a majority of the voters has plenty of space. In that case the group
//! continues without that member.
//!
//! Never refuses deletes, reads or the end of a lock or transaction.

use annulus_types::id::MemberId;

use crate::partition::txn;
use crate::replica::Replica;
use crate::replica::disk_state::DiskState;
use crate::replica::error::Error;
use crate::replica::machine::Machine;
use crate::request::{Operation, Reply};
use crate::state::State;
use crate::time::Instant;

/// Required free space as a multiple of the size of a write, which goes to the log and to a page of up to twice its
/// size.
const SPACE_FACTOR: u64 = 4;

impl Replica {
    /// Sets how full the disk of this member is, and how many bytes are free.
    pub fn set_disk(&mut self, state: DiskState, free_bytes: u64) {
        (self.disks.own, self.disks.own_free_bytes) = (state, free_bytes);
    }

    pub(super) fn disk_of(&self, member: MemberId) -> DiskState {
        self.disk_or(member, DiskState::Enough)
    }

    fn disk_or(&self, member: MemberId, assumed: DiskState) -> DiskState {
        let follower = || self.disks.followers.get(&member).copied().unwrap_or(assumed);
        if member == self.settings.member { self.disks.own } else { follower() }
    }

    /// Whether a member's disk is full and that of this leader is not.
    pub(super) fn is_fuller(&self, member: MemberId) -> bool {
        self.disk_of(member) == DiskState::Full && self.disks.own != DiskState::Full
    }

    /// Returns whether this leader accepts a request that adds `bytes`.
    pub(super) fn has_space(&self, bytes: usize) -> bool {
        let fits = bytes as u64 * SPACE_FACTOR <= self.disks.own_free_bytes;
        self.disks.own != DiskState::Full && fits && self.voters_have_space(DiskState::Enough)
    }

    /// Returns the stored result if `operation` is a retry and this leader can serve reads. A retry needs no space, and
    /// rejecting it with "nothing was changed" would be wrong.
    pub(super) fn reply_to_retry(
        &self,
        now: Instant,
        operation: &Operation,
        state: &dyn State,
    ) -> Result<Option<Reply>, Error> {
        let Machine::Partition(partition) = &self.machine else { return Ok(None) };
        if !self.may_read(now) {
            return Ok(None);
        }
        Ok(match operation {
            Operation::Write(write) => partition.known_write(state, write)?.map(Reply::Write),
            Operation::Txn(txn::Command::Alone(txn::Alone { id, digest, .. }))
            | Operation::Txn(txn::Command::Prepare(txn::Prepare { id, digest, .. })) => {
                partition.known_attempt(state, id, digest)?.map(Reply::Txn)
            }
            _ => None,
        })
    }

    /// Whether the voters have enough space to continue. Those that have not reported yet count as `assumed`.
    fn voters_have_space(&self, assumed: DiskState) -> bool {
        let state = self.conf_state();
        // While the configuration is joint, entries need a majority of both sets.
        [&state.voters, &state.voters_outgoing].into_iter().all(|voters| {
            let disks: Vec<DiskState> =
                voters.iter().copied().filter_map(MemberId::new).map(|voter| self.disk_or(voter, assumed)).collect();
            let enough = disks.iter().filter(|disk| **disk == DiskState::Enough).count();
            !disks.contains(&DiskState::Full) || enough > disks.len() / 2
        })
    }

    /// Transfers leadership if the local disk is full and the group can continue without it. A new leader waits for the
    /// followers' reports first. Otherwise leadership would circulate forever when all disks are full.
    pub(super) fn hand_over_if_full(&mut self) {
        if self.disks.own == DiskState::Full
            && self.leads()
            && self.voters_have_space(DiskState::Full)
            && self.node.raft.lead_transferee.is_none()
            && let Some(successor) =
                self.successor().filter(|successor| self.disk_or(*successor, DiskState::Full) != DiskState::Full)
        {
            self.transfer(successor);
        }
    }
}
