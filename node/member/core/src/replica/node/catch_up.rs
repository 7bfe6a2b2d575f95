//! Keeps the entries that lagging followers need, first in memory and then on the disk, and sends the stored ones.
//!
//! The parameter `snapshot_index` returns the index of the snapshot that a follower is receiving.
//!
//! # Invariants
//!
//! - The stored log is only an alternative to a snapshot. Any problem with it deletes it, and changes nothing else.
//! - It has at most half the size of its partition, and exists only while the disk has enough space.

use std::collections::BTreeMap;

use annulus_types::id::MemberId;
use raft::{Progress, ProgressState};

use crate::bugs::{Bug, planted};
use crate::fetch::Background;
use crate::map::level::LARGE_STORE_LEVEL;
use crate::replica::disk_state::DiskState;
use crate::replica::node::Node;
use crate::state::{State, TableId};

/// A stored log may have this size, however small its partition is.
const MIN_STORED_BYTES: u64 = 8 * 1024;
/// A follower gets more stored entries of a group while less than this is unacknowledged.
const WINDOW_BYTES: u64 = 1024 * 1024;
/// The disk must have this many times the space of the entries that are stored at once.
const SPACE_FACTOR: u64 = 4;

impl Node {
    /// Returns the size of the entries in memory that followers still need.
    pub fn log_bytes_needed(&self, snapshot_index: impl Fn(MemberId) -> Option<u64>) -> usize {
        self.needed_after(snapshot_index).map_or(0, |index| self.log().bytes_after(index))
    }

    /// Returns the size of the entries that this leader keeps on the disk.
    pub fn stored_log_bytes(&self) -> u64 {
        self.log().stored.bytes()
    }

    /// Returns the index after which a follower may need all entries.
    fn needed_after(&self, snapshot_index: impl Fn(MemberId) -> Option<u64>) -> Option<u64> {
        let first = self.log().start_with_stored().index;
        // A follower that has not responded since the election may need the whole log.
        let is_unknown = |peer: &Progress| peer.state == ProgressState::Probe && peer.matched == 0;
        self.lagging(snapshot_index).map(|(peer, index)| if is_unknown(peer) { first } else { index }).min()
    }

    /// Returns each replica that the log can still serve, with the last index that it is assumed to have.
    fn lagging(&self, snapshot_index: impl Fn(MemberId) -> Option<u64>) -> impl Iterator<Item = (&Progress, u64)> {
        let first = self.log().start_with_stored().index;
        let peers = self.raft().prs().iter().filter(|_| self.leads());
        peers.filter_map(move |(id, peer)| {
            let index = match peer.state {
                // A queued snapshot needs no log, because it will use the state at its start.
                ProgressState::Snapshot => snapshot_index(MemberId::new(*id)?)?,
                // Right after a snapshot, `matched` does not include it yet.
                ProgressState::Probe => peer.matched.max(peer.next_idx.saturating_sub(1)),
                ProgressState::Replicate => peer.matched,
            };
            (index >= first).then_some((peer, index))
        })
    }

    /// Removes applied entries from memory until the log fits into `budget_bytes`. Stores those that a follower needs.
    pub fn compact(
        &mut self,
        state: &mut dyn State,
        budget_bytes: usize,
        partition_bytes: u64,
        snapshot_index: impl Fn(MemberId) -> Option<u64>,
    ) {
        self.trim_stored_log(state, &snapshot_index);
        let (needed_after, group) = (self.needed_after(snapshot_index).unwrap_or(u64::MAX), self.group);
        let max_bytes = MIN_STORED_BYTES.max(partition_bytes / 2);
        let log = self.raw.mut_store();
        let (after, entries) = log.compact(budget_bytes, needed_after);
        let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
        let has_space = self.disk == DiskState::Enough && self.free_bytes / SPACE_FACTOR >= bytes;
        if self.format_level >= LARGE_STORE_LEVEL && has_space && log.stored.bytes() + bytes <= max_bytes {
            log.stored.append(state, group, after, &entries);
        } else {
            log.stored.delete_all(state, group);
        }
    }

    /// Deletes the stored entries that no follower needs.
    pub fn trim_stored_log(&mut self, state: &mut dyn State, snapshot_index: impl Fn(MemberId) -> Option<u64>) {
        if !self.log().stored.has_table() {
            return;
        }
        let is_usable = self.disk == DiskState::Enough && state.damage(TableId::log_of(self.group)).is_none();
        let needed_after = self.needed_after(snapshot_index).filter(|_| is_usable).unwrap_or(u64::MAX);
        self.raw.mut_store().stored.delete_until(state, self.group, needed_after);
    }

    /// Deletes all stored entries, because the replica is removed.
    pub fn delete_stored_log(&mut self, state: &mut dyn State) {
        self.raw.mut_store().stored.delete_all(state, self.group);
    }

    /// Returns whether a follower needs entries that are only on the disk.
    pub fn needs_stored_entries(&self, peer: &Progress) -> bool {
        let log = self.log();
        log.stored.start().is_some() && peer.matched < log.start().index
    }

    /// Returns whether a follower receives a snapshot, or has not acknowledged entries that are compacted.
    pub fn needs_snapshot(&self, peer: &Progress) -> bool {
        let start = self.log().start_with_stored().index;
        match peer.state {
            ProgressState::Snapshot => true,
            ProgressState::Replicate => peer.matched < start,
            // A new leader does not know `matched` yet.
            ProgressState::Probe => peer.next_idx <= start,
        }
    }

    /// Returns whether a follower has room for more stored entries.
    pub fn has_stored_entries_due(&self) -> bool {
        self.next_stored_entry(|_| true).is_some()
    }

    /// Adds the size of the stored entries that responsive followers have not acknowledged yet.
    pub fn count_stored_in_flight(&self, in_flight: &mut BTreeMap<MemberId, u64>, responds: impl Fn(MemberId) -> bool) {
        let stored = &self.log().stored;
        let peers = self.raft().prs().iter().filter(|_| stored.start().is_some());
        for (member, peer) in peers.filter_map(|(id, peer)| Some((MemberId::new(*id)?, peer))) {
            let (after, before) = match peer.state {
                _ if !responds(member) => continue,
                ProgressState::Replicate if peer.next_idx > peer.matched + 1 => (peer.matched, peer.next_idx),
                ProgressState::Probe if peer.paused => (peer.next_idx.saturating_sub(1), peer.next_idx + 1),
                _ => continue,
            };
            *in_flight.entry(member).or_default() += stored.bytes_between(after, before);
        }
    }

    /// Sends followers their next stored entries, while they have less than `max_bytes` in flight. Returns whether it has
    /// tried any. Raft can't read the state, so it sees one batch during each call.
    pub fn send_stored_entries(
        &mut self,
        state: &mut dyn State,
        pages: &mut Background,
        in_flight: &mut BTreeMap<MemberId, u64>,
        max_bytes: u64,
    ) -> bool {
        let mut has_tried = false;
        while let Some((to, index)) = self.next_stored_entry(|to| in_flight.get(&to).is_none_or(|sum| *sum < max_bytes))
        {
            let stored = &mut self.raw.mut_store().stored;
            let Some(is_loaded) = stored.load(state, pages, self.group, index) else { break };
            has_tried = true;
            if !is_loaded {
                stored.delete_all(state, self.group);
                break;
            }
            if planted(Bug::StoredEntriesEmpty) {
                stored.loaded.iter_mut().for_each(|entry| entry.data.clear());
            }
            *in_flight.entry(to).or_default() += stored.bytes_between(index - 1, index + 1);
            self.raw.raft.send_append(to.get());
            self.raw.mut_store().stored.loaded = Vec::new();
        }
        has_tried
    }

    /// Returns a follower that has room for stored entries, and the first one that it needs.
    fn next_stored_entry(&self, may_send: impl Fn(MemberId) -> bool) -> Option<(MemberId, u64)> {
        let log = self.log();
        let stored = log.stored.start().filter(|_| self.leads())?.index + 1..=log.start().index;
        let has_room = |peer: &Progress| {
            peer.state == ProgressState::Probe || log.stored.bytes_between(peer.matched, peer.next_idx) < WINDOW_BYTES
        };
        let is_due = |peer: &Progress| {
            stored.contains(&peer.next_idx) && !peer.is_paused() && peer.pending_request_snapshot == 0 && has_room(peer)
        };
        let due = self.raft().prs().iter().filter(|(_, peer)| is_due(peer));
        // Raft keeps the followers in a hash map.
        due.filter_map(|(id, peer)| Some((MemberId::new(*id).filter(|to| may_send(*to))?, peer.next_idx))).min()
    }
}
