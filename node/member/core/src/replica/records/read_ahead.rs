//! Fetches the pages of log entries before they are applied.
//!
//! ```text
//!  appended ─▶ the keys that it names are fetched ─▶ committed and next ─▶ rehearsed ─▶ applied
//!                                                            ▲── further pages ──┘
//! ```
//!
//! # Why only a cold lane does this for each entry
//!
//! A rehearsal takes as much CPU time as the entry. While the kernel's cache has served all reads, only the entries that can read many
//! pages have one. Another entry then waits for its few pages, and the lane is cold from there on.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::fetch::{Fetch, Need};
use crate::partition::{Applied, Entry, Error, Partition};
use crate::replica::node::Node;
use crate::state::State;

/// Maximum number of entries after the applied one whose pages are fetched.
const MAX_ENTRIES: u64 = 128;

/// The fetches of a partition's unapplied entries. If another leader replaces an entry, its fetch is only useless.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// In the order of their indexes.
    fetches: VecDeque<(u64, Arc<dyn Fetch>)>,
    /// The last entry that was examined.
    last_index: u64,
}

impl ReadAhead {
    /// Starts the fetches for new entries.
    pub(super) fn advance(&mut self, state: &dyn State, node: &Node, partition: &Partition) {
        let applied = node.applied().index;
        while self.fetches.pop_front_if(|(index, _)| *index <= applied).is_some() {}
        let indexes = self.last_index.max(applied) + 1..=node.last_index().min(applied + MAX_ENTRIES);
        for index in indexes.take_while(|_| state.is_cold() && state.may_read_ahead()) {
            self.last_index = index;
            let Some(entry) = node.log_entry(index).and_then(|data| Entry::decode(data).ok()) else { continue };
            state.begin_attempt(None);
            partition.read_ahead(state, &entry);
            if let Some(fetch) = state.end_attempt() {
                Arc::clone(&fetch).start(Need::LaterEntry);
                self.fetches.push_back((index, fetch));
            }
        }
    }

    /// Returns the fetch of an entry.
    pub(super) fn of(&self, index: u64) -> Option<&dyn Fetch> {
        let (found, fetch) = self.fetches.iter().find(|(found, _)| *found >= index)?;
        (*found == index).then_some(&**fetch)
    }

    /// Applies the next entry, whose fetch must be done. Returns `None` if it needs further pages.
    pub(super) fn apply(
        &mut self,
        state: &mut dyn State,
        partition: &mut Partition,
        index: u64,
        data: Bytes,
    ) -> Result<Option<Applied>, Error> {
        let entry = partition.decode(data)?;
        while self.fetches.pop_front_if(|(found, _)| *found < index).is_some() {}
        let earlier = self.fetches.pop_front_if(|(found, _)| *found == index).map(|(_, fetch)| fetch);
        if !state.is_cold() && !entry.command.can_read_many_pages() {
            return partition.apply_decoded(state, index, entry).map(Some);
        }
        if !entry.command.allows_delayed_writes() {
            partition.write_back(state);
        }
        state.begin_attempt(earlier);
        if partition.rehearse(state, index, &entry).is_ok() {
            state.allow_waiting();
            let applied = partition.apply_decoded(state, index, entry);
            state.end_attempt();
            return applied.map(Some);
        }
        partition.read_ahead(state, &entry);
        let Some(fetch) = state.end_attempt() else {
            // The error is not a missing page. Only the entry itself may report it.
            return partition.apply_decoded(state, index, entry).map(Some);
        };
        Arc::clone(&fetch).start(Need::Entry);
        self.fetches.push_front((index, fetch));
        self.last_index = self.last_index.max(index);
        Ok(None)
    }
}
