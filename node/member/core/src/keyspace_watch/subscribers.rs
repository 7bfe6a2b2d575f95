//! The watches of a feed, indexed by their ranges, and the revisions that each has not read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::keyspace_watch::messages::{StreamId, WatchId};
use crate::partition::keyspace::{End, KeyRange, Position};

/// Identifies a watch in its feed.
pub(super) type WatchKey = (StreamId, WatchId);

const FIRST_KEY: WatchKey = (StreamId(0), WatchId::MIN);

/// The events that a read returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) range: KeyRange,
    pub(super) with_previous: bool,
}

/// A watch, as its feed knows it.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) filter: Filter,
    /// The watch needs no revision below this one.
    pub(super) from: u64,
    /// The feed has passed no event for the watch after this revision.
    pub(super) last: u64,
    /// The feed has kept the events for the watch from this position on.
    pub(super) joined: Position,
}

/// All watches of a feed. Finding those of a key takes one lookup for each length of prefixes.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    all: BTreeMap<WatchKey, Subscriber>,
    /// By the prefix that all keys of the range have.
    by_prefix: BTreeSet<(Bytes, WatchKey)>,
    /// Number of prefixes of each length, without those of single keys.
    lengths: BTreeMap<usize, usize>,
    /// The watches with `from <= last`.
    unread: BTreeSet<WatchKey>,
    /// Covers all watches, and some that have ended.
    union: Option<Filter>,
    removed_since_union: usize,
    /// Streams that have new work.
    pub(super) woken: BTreeSet<StreamId>,
}

impl Filter {
    pub(super) const ALL: Self = Self { range: KeyRange::ALL, with_previous: true };

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.union(other) == *self
    }

    fn union(&self, other: &Self) -> Self {
        let end_of = |range: &KeyRange| match &range.end {
            End::Single => End::Before([&range.start[..], &[0]].concat().into()),
            end => end.clone(),
        };
        let (one, another) = (&self.range, &other.range);
        let end = if one == another { one.end.clone() } else { end_of(one).max(end_of(another)) };
        let range = KeyRange { start: (&one.start).min(&another.start).clone(), end };
        Self { range, with_previous: self.with_previous || other.with_previous }
    }
}

impl Subscribers {
    /// Adds a watch, while the feed continues at `next`.
    pub(super) fn add(&mut self, key: WatchKey, filter: Filter, from: u64, next: Position) {
        let prefix = common_prefix(&filter.range);
        if filter.range.end != End::Single {
            *self.lengths.entry(prefix.len()).or_default() += 1;
        }
        self.by_prefix.insert((prefix, key));
        self.union = Some(self.union.as_ref().unwrap_or(&filter).union(&filter));
        let last = next.revision - u64::from(next == Position::start_of(next.revision));
        if from <= last {
            self.unread.insert(key);
        }
        self.all.insert(key, Subscriber { filter, from, last, joined: next });
    }

    pub(super) fn remove(&mut self, key: WatchKey) {
        let range = self.all.remove(&key).expect("a watch ends once").filter.range;
        let prefix = common_prefix(&range);
        if range.end != End::Single {
            let count = self.lengths.get_mut(&prefix.len()).expect("every prefix is counted");
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
        self.by_prefix.remove(&(prefix, key));
        self.unread.remove(&key);
        self.removed_since_union += 1;
        if self.removed_since_union >= self.all.len() {
            self.union = self.all.values().map(|one| one.filter.clone()).reduce(|all, one| all.union(&one));
            self.removed_since_union = 0;
        }
    }

    pub(super) fn get(&self, key: WatchKey) -> &Subscriber {
        &self.all[&key]
    }

    /// Returns a filter that covers all watches.
    pub(super) fn union(&self) -> Filter {
        self.union.clone().unwrap_or(Filter { range: KeyRange::single(Bytes::new()), with_previous: false })
    }

    pub(super) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Returns the watch of a stream whose turn follows `after`, among those with unread revisions up to `until`.
    pub(super) fn next_unread(&self, after: WatchKey, until: u64) -> Option<WatchId> {
        let later = self.unread.range((Bound::Excluded(after), Bound::Included((after.0, WatchId::MAX))));
        let mut keys = later.chain(self.unread.range((after.0, WatchId::MIN)..=after));
        keys.find(|key| self.all[key].from <= until).map(|key| key.1)
    }

    /// Returns the watches of a stream that have unread revisions.
    pub(super) fn unread_of(&self, stream: StreamId) -> impl Iterator<Item = WatchId> {
        self.unread.range((stream, WatchId::MIN)..=(stream, WatchId::MAX)).map(|key| key.1)
    }

    /// Marks a revision as unread for the watches of a key. Returns whether there is one.
    pub(super) fn offer(&mut self, changed: &Bytes, revision: u64) -> bool {
        let mut is_needed = false;
        for length in self.lengths.range(..changed.len()).map(|(length, _)| *length).chain([changed.len()]) {
            let candidates = self.by_prefix.range((changed.slice(..length), FIRST_KEY)..);
            for (_, key) in candidates.take_while(|(prefix, _)| *prefix == changed[..length]) {
                let subscriber = self.all.get_mut(key).expect("the index has only watches that exist");
                let has_started = subscriber.from <= revision || planted(Bug::KeyspaceWatchRepeat);
                if !has_started || !subscriber.filter.range.contains(changed) {
                    continue;
                }
                if subscriber.from > subscriber.last {
                    subscriber.from = revision;
                    self.unread.insert(*key);
                    self.woken.insert(key.0);
                }
                (subscriber.last, is_needed) = (revision, true);
            }
        }
        is_needed
    }

    /// Marks revisions that the feed has skipped as unread for all watches.
    pub(super) fn offer_skipped(&mut self, first: u64, last: u64) {
        for (key, subscriber) in self.all.iter_mut().filter(|(_, subscriber)| subscriber.from <= last) {
            if self.unread.insert(*key) {
                subscriber.from = subscriber.from.max(first);
            }
            subscriber.last = last;
            self.woken.insert(key.0);
        }
    }

    /// Records that a watch has sent all events up to a revision.
    pub(super) fn advance(&mut self, key: WatchKey, revision: u64) {
        let subscriber = self.all.get_mut(&key).expect("the watch has not ended");
        subscriber.from = revision + 1 + u64::from(revision < subscriber.last && planted(Bug::KeyspaceWatchGap));
        if subscriber.from > subscriber.last {
            self.unread.remove(&key);
        }
    }

    pub(super) fn check(&self) {
        assert_eq!(self.all.len(), self.by_prefix.len());
        let unread = self.all.iter().filter(|(_, one)| one.from <= one.last).map(|(key, _)| key);
        assert!(unread.eq(&self.unread), "the index of unread watches is wrong: {self:?}");
        assert!(self.all.values().all(|one| self.union().covers(&one.filter)), "a watch is not polled: {self:?}");
    }
}

/// Returns a prefix of all keys in the range.
fn common_prefix(KeyRange { start, end }: &KeyRange) -> Bytes {
    match end {
        End::Single => start.clone(),
        End::Open => Bytes::new(),
        End::Before(end) => {
            let shared = start.iter().zip(end).take_while(|(one, other)| one == other).count();
            let next_byte = start.get(shared).and_then(|byte| byte.checked_add(1));
            start.slice(..shared + usize::from(next_byte.is_some_and(|byte| end[shared..] == [byte])))
        }
    }
}
