//! What a member knows about the moments that listings share. There is no I/O here.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_core::id::MomentId;
use tokio::time::Instant;

/// Number of moments whose listings a member remembers. A store has fewer at a time.
const MAX_KNOWN: usize = 64;
/// A member extends a moment at most once in this time.
const EXTEND_EVERY: Duration = Duration::from_secs(2);

/// The moment of one listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) moment: MomentId,
    /// Distinguishes the listings of the moment.
    pub(crate) listing: u16,
    /// Number of listings that may read the moment.
    pub(crate) listings: u16,
}

/// The listings that wait for a moment, and those that read one.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// Held while a listing creates a moment for all that wait. It has the earliest time for the next one.
    pub(crate) creating: tokio::sync::Mutex<Option<Instant>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Number of tickets that were issued.
    tickets: u64,
    /// The newest moment, and the tickets that may use it.
    newest: Option<(MomentId, std::ops::Range<u64>)>,
    known: VecDeque<Known>,
}

#[derive(Debug)]
struct Known {
    moment: MomentId,
    extended: Option<Instant>,
    finished: BTreeSet<u16>,
}

/// The change of a moment's lifetime after a page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Unchanged,
    Extend,
    /// All its listings have their last page.
    Finish,
}

impl Snapshots {
    /// Registers a listing. Only a moment whose attempt starts later has all writes that were acknowledged before the listing.
    pub(crate) fn take_ticket(&self) -> u64 {
        let mut state = self.state();
        state.tickets += 1;
        state.tickets - 1
    }

    /// Returns the number of tickets so far.
    pub(crate) fn tickets(&self) -> u64 {
        self.state().tickets
    }

    /// Assigns a moment to the waiting tickets below `end`.
    pub(crate) fn add(&self, moment: MomentId, end: u64) {
        let mut state = self.state();
        let start = state.newest.as_ref().map_or(0, |(_, tickets)| tickets.end);
        state.newest = Some((moment, start..end));
    }

    /// Returns the snapshot of a ticket, if a moment was created for it.
    pub(crate) fn of_ticket(&self, ticket: u64) -> Option<Snapshot> {
        let (moment, tickets) = self.state().newest.clone().filter(|(_, tickets)| ticket < tickets.end)?;
        // Without a count, the moment lasts until it is idle.
        let numbers = ticket
            .checked_sub(tickets.start)
            .and_then(|listing| Some((u16::try_from(listing).ok()?, u16::try_from(tickets.end - tickets.start).ok()?)));
        let (listing, listings) = numbers.unwrap_or((u16::MAX, u16::MAX));
        Some(Snapshot { moment, listing, listings })
    }

    /// Notes that this member has read a page of a listing. The first page does not extend its moment.
    pub(crate) fn note_page(&self, snapshot: Snapshot, is_first: bool, is_last: bool, now: Instant) -> Lifetime {
        let Snapshot { moment, listing, listings } = snapshot;
        let known = &mut self.state().known;
        let at = known.iter().position(|known| known.moment == moment).unwrap_or_else(|| {
            known.truncate(MAX_KNOWN - 1);
            known.push_front(Known { moment, extended: None, finished: BTreeSet::new() });
            0
        });
        let Known { extended, finished, .. } = &mut known[at];
        if is_last && listing < listings && finished.insert(listing) && finished.len() == usize::from(listings) {
            Lifetime::Finish
        } else if is_first || is_last || extended.is_some_and(|time| now < time + EXTEND_EVERY) {
            Lifetime::Unchanged
        } else {
            *extended = Some(now);
            Lifetime::Extend
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_gets_only_a_moment_that_began_after_it() {
        let snapshots = Snapshots::default();
        let (first, second) = (snapshots.take_ticket(), snapshots.take_ticket());
        let end = snapshots.tickets();
        let late = snapshots.take_ticket();
        snapshots.add(MomentId::of_listings(1), end);
        let listing = |ticket| snapshots.of_ticket(ticket).map(|it| (it.listing, it.listings));
        assert_eq!([first, second, late].map(listing), [Some((0, 2)), Some((1, 2)), None]);
    }

    #[test]
    fn a_moment_is_finished_only_by_the_last_page_of_each_listing() {
        let (snapshots, now) = (Snapshots::default(), Instant::now());
        let page = |listing, is_last| {
            let snapshot = Snapshot { moment: MomentId::of_listings(1), listing, listings: 2 };
            snapshots.note_page(snapshot, false, is_last, now)
        };
        assert_eq!([page(0, false), page(1, false)], [Lifetime::Extend, Lifetime::Unchanged]);
        assert_eq!([page(0, true), page(0, true)], [Lifetime::Unchanged, Lifetime::Unchanged], "a retry");
        assert_eq!(page(1, true), Lifetime::Finish);
    }
}
