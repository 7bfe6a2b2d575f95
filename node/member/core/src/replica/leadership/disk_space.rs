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

use std::collections::BTreeMap;

use annulus_types::id::MemberId;

use crate::replica::disk_state::DiskState;
use crate::replica::node::Node;

/// Required free space as a multiple of the size of a write, which goes to the log and to a page of up to twice its
/// size.
const SPACE_FACTOR: u64 = 4;

/// The disks of a group's members, as far as its leader knows.
#[derive(Debug, Default)]
pub(super) struct Disks {
    /// States that the followers have reported in this leader's term.
    followers: BTreeMap<MemberId, DiskState>,
}

impl Disks {
    /// Records the state that a follower reported.
    pub(super) fn record(&mut self, from: MemberId, disk: DiskState) {
        self.followers.insert(from, disk);
    }

    /// Returns the state of a member's disk, or `assumed` if it has not reported yet.
    pub(super) fn disk_or(&self, node: &Node, member: MemberId, assumed: DiskState) -> DiskState {
        let follower = || self.followers.get(&member).copied().unwrap_or(assumed);
        if member == node.member() { node.disk() } else { follower() }
    }

    pub(super) fn is_known_full(&self, node: &Node, member: MemberId) -> bool {
        self.disk_or(node, member, DiskState::Enough) == DiskState::Full
    }

    /// Whether a member's disk is full and that of this leader is not.
    pub(super) fn is_fuller(&self, node: &Node, member: MemberId) -> bool {
        self.is_known_full(node, member) && node.disk() != DiskState::Full
    }

    /// Returns whether this leader accepts a request that adds `bytes`.
    pub(super) fn has_space(&self, node: &Node, bytes: usize) -> bool {
        let fits = bytes as u64 * SPACE_FACTOR <= node.free_bytes();
        node.disk() != DiskState::Full && fits && self.voters_have_space(node, DiskState::Enough)
    }

    /// Whether the voters have enough space to continue. Those that have not reported yet count as `assumed`.
    pub(super) fn voters_have_space(&self, node: &Node, assumed: DiskState) -> bool {
        let state = node.conf_state();
        // While the configuration is joint, entries need a majority of both sets.
        [&state.voters, &state.voters_outgoing].into_iter().all(|voters| {
            let disks =
                voters.iter().copied().filter_map(MemberId::new).map(|voter| self.disk_or(node, voter, assumed));
            let count = |wanted| disks.clone().filter(|disk| *disk == wanted).count();
            count(DiskState::Full) == 0 || count(DiskState::Enough) > voters.len() / 2
        })
    }
}
