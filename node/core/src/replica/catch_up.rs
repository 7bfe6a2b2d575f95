//! Keeps the entries that lagging followers need, first in memory and then on the disk, and sends the stored ones.
//!
//! # Invariants
//!
//! - The stored log is only an alternative to a snapshot. Any problem with it deletes it, and changes nothing else.
//! - It has at most half the size of its partition, and exists only while the disk has enough space.

use annulus_types::id::MemberId;
use raft::{Progress, ProgressState};

use crate::bugs::{Bug, planted};
use crate::map::level::LARGE_STORE_LEVEL;
use crate::replica::{DiskState, Replica};
use crate::state::{State, TableId};

/// A stored log may have this size, however small its partition is.
const MIN_STORED_BYTES: u64 = 8 * 1024;
/// A follower gets more stored entries while less than this is unacknowledged.
const WINDOW_BYTES: u64 = 1024 * 1024;
/// The disk must have this many times the space of the entries that are stored at once.
const SPACE_FACTOR: u64 = 4;

impl Replica {
    /// Returns the size of the entries in memory that followers still need.
    pub fn log_bytes_needed(&self) -> usize {
        self.needed_after().map_or(0, |index| self.node.store().bytes_after(index))
    }

    /// Returns the size of the entries that this leader keeps on the disk.
    pub fn stored_log_bytes(&self) -> u64 {
        self.node.store().stored.bytes()
    }

    /// Returns the index after which a follower may need all entries.
    fn needed_after(&self) -> Option<u64> {
        let first = self.node.store().first().index;
        // A follower that has not responded since the election may need the whole log.
        let is_unknown = |peer: &Progress| peer.state == ProgressState::Probe && peer.matched == 0;
        self.lagging().map(|(peer, index)| if is_unknown(peer) { first } else { index }).min()
    }

    /// Returns each replica that the log can still serve, with the last index that it is assumed to have.
    fn lagging(&self) -> impl Iterator<Item = (&Progress, u64)> {
        let first = self.node.store().first().index;
        let peers = self.node.raft.prs().iter().filter(|_| self.leads());
        peers.filter_map(move |(id, peer)| {
            let index = match peer.state {
                // A queued snapshot needs no log, because it will use the state at its start.
                ProgressState::Snapshot => self.sending.get(&MemberId::new(*id)?)?.stream()?.position.index,
                // Right after a snapshot, `matched` does not include it yet.
                ProgressState::Probe => peer.matched.max(peer.next_idx.saturating_sub(1)),
                ProgressState::Replicate => peer.matched,
            };
            (index >= first).then_some((peer, index))
        })
    }

    /// Removes applied entries from memory until the log fits into `budget_bytes`. Stores those that a follower needs.
    pub(crate) fn compact(&mut self, budget_bytes: usize, state: &mut dyn State) {
        self.trim_stored_log(state);
        let (needed_after, group) = (self.needed_after().unwrap_or(u64::MAX), self.group);
        let max_bytes = MIN_STORED_BYTES.max(self.machine.bytes() / 2);
        let log = self.node.mut_store();
        let (after, entries) = log.compact(budget_bytes, needed_after);
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        let has_space = self.disks.own == DiskState::Enough && self.disks.own_free_bytes / SPACE_FACTOR >= bytes;
        if self.format_level >= LARGE_STORE_LEVEL && has_space && log.stored.bytes() + bytes <= max_bytes {
            log.stored.append(state, group, after, &entries);
        } else {
            log.stored.delete_all(state, group);
        }
    }

    /// Deletes the stored entries that no follower needs.
    pub(crate) fn trim_stored_log(&mut self, state: &mut dyn State) {
        if !self.node.store().stored.has_table() {
            return;
        }
        let is_usable = self.disks.own == DiskState::Enough && state.damage(TableId::log_of(self.group)).is_none();
        let needed_after = self.needed_after().filter(|_| is_usable).unwrap_or(u64::MAX);
        self.node.mut_store().stored.delete_until(state, self.group, needed_after);
    }

    /// Sends each follower its next stored entries. Raft can't read the state, so it sees one batch during each call.
    pub(super) fn send_stored_entries(&mut self, state: &mut dyn State) {
        while let Some((to, index)) = self.next_stored_entry() {
            let stored = &mut self.node.mut_store().stored;
            if !stored.load(state, self.group, index) {
                return stored.delete_all(state, self.group);
            }
            if planted(Bug::StoredEntriesEmpty) {
                stored.loaded.iter_mut().for_each(|entry| entry.data.clear());
            }
            self.node.raft.send_append(to);
            self.node.mut_store().stored.loaded = Vec::new();
        }
    }

    /// Returns a follower that has room for stored entries, and the first one that it needs.
    fn next_stored_entry(&self) -> Option<(u64, u64)> {
        let log = self.node.store();
        let stored = log.stored.start().filter(|_| self.leads())?.index + 1..=log.start().index;
        let has_room = |peer: &Progress| {
            peer.state == ProgressState::Probe || log.stored.bytes_between(peer.matched, peer.next_idx) < WINDOW_BYTES
        };
        let is_due = |peer: &Progress| {
            stored.contains(&peer.next_idx) && !peer.is_paused() && peer.pending_request_snapshot == 0 && has_room(peer)
        };
        // Raft keeps the followers in a hash map.
        self.node.raft.prs().iter().filter(|(_, peer)| is_due(peer)).map(|(id, peer)| (*id, peer.next_idx)).min()
    }
}
