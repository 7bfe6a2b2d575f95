//! A k-way merge of the names with one prefix.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use annulus_types::id::PartitionId;
use bytes::Bytes;

use crate::listing::content::{Content, Part, detach};
use crate::listing::query::{Error, Host};

/// The next read of one partition or of one lane.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) partitions: Vec<PartitionId>,
    pub(super) after: Option<Bytes>,
    pub(super) limit: u32,
}

#[derive(Debug)]
struct Source<T> {
    cursor: Cursor,
    /// Names with their content, or without if it was too much to keep.
    items: VecDeque<(Bytes, Option<T>)>,
    more: bool,
}

/// The buffered names. Each source is in `heads`, or in `drained`, or is being read, or has nothing left.
#[derive(Debug)]
pub(super) struct Merge<T> {
    sources: Vec<Source<T>>,
    /// The first name of each source that has one, smallest on top.
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
    /// Sources that have an empty buffer but more names. The merge must wait for them, because their next name could be
    /// the smallest.
    drained: Vec<usize>,
    /// Size of the content in all sources.
    kept_bytes: usize,
}

impl<T: Content> Merge<T> {
    pub(super) fn new() -> Self {
        Self { sources: Vec::new(), heads: BinaryHeap::new(), drained: Vec::new(), kept_bytes: 0 }
    }

    pub(super) fn add_sources(&mut self, cursors: impl Iterator<Item = Cursor>) {
        let first = self.sources.len();
        self.sources.extend(cursors.map(|cursor| Source { cursor, items: VecDeque::new(), more: true }));
        self.drained.extend(first..self.sources.len());
    }

    pub(super) fn cursor(&self, source: usize) -> &Cursor {
        &self.sources[source].cursor
    }

    pub(super) fn has_more(&self) -> bool {
        !self.heads.is_empty() || !self.drained.is_empty()
    }

    /// Returns the sources that the caller must read before the next [`Self::pop`].
    pub(super) fn take_drained(&mut self) -> impl Iterator<Item = usize> {
        self.drained.drain(..)
    }

    /// Removes the smallest name. Returns `None` while a source is drained.
    pub(super) fn pop(&mut self) -> Option<(Bytes, Option<T>)> {
        if !self.drained.is_empty() {
            return None;
        }
        let Reverse((_, at)) = self.heads.pop()?;
        let smallest = self.sources[at].items.pop_front();
        self.kept_bytes -= smallest.as_ref().and_then(|(_, content)| content.as_ref()).map_or(0, T::bytes);
        self.rank(at);
        smallest
    }

    fn rank(&mut self, at: usize) {
        let source = &self.sources[at];
        if let Some((name, _)) = source.items.front() {
            self.heads.push(Reverse((name.clone(), at)));
        } else if source.more {
            self.drained.push(at);
        }
    }

    /// Checks the order of a part. Its source continues after it, without the partitions that were not read.
    pub(super) fn follow(&mut self, at: usize, part: &Part<T>, unread: &[PartitionId]) -> Result<(), Error> {
        let (Source { cursor, more, .. }, items) = (&mut self.sources[at], &part.items);
        let ascending = items.is_sorted_by(|a, b| a.0 < b.0);
        let begins_later = items.first().is_none_or(|(name, _)| cursor.after.as_ref().is_none_or(|after| name > after));
        // An empty page with `more` would be requested forever.
        if !ascending || !begins_later || (items.is_empty() && part.more) {
            return Err(Error::OutOfOrder(cursor.partitions[0]));
        }
        if let Some((last, _)) = items.last() {
            cursor.after = Some(detach(last));
        }
        *more = part.more;
        cursor.limit = (cursor.limit * 2).min(T::MAX_NAMES);
        cursor.partitions.retain(|partition| unread.binary_search(partition).is_err());
        Ok(())
    }

    /// Adds names to a source. Their content is kept if it fits into `max_bytes` with that of all others (`None`: never). Returns
    /// whether it was kept.
    pub(super) fn add(
        &mut self,
        at: usize,
        items: Vec<(Bytes, T)>,
        max_bytes: Option<usize>,
        host: &mut dyn Host,
    ) -> Result<bool, Error> {
        let names: usize = items.iter().map(|(name, _)| name.len()).sum();
        let content: usize = items.iter().map(|(_, content)| content.bytes()).sum();
        let buffer = &mut self.sources[at].items;
        let is_kept = max_bytes.is_some_and(|max| self.kept_bytes + content <= max) && host.reserve(names + content);
        if is_kept {
            self.kept_bytes += content;
            buffer.extend(items.into_iter().map(|(name, content)| (name, Some(content))));
        } else if host.reserve(names) {
            buffer.extend(items.into_iter().map(|(name, _)| (detach(&name), None)));
        } else {
            return Err(Error::NoMemory);
        }
        self.rank(at);
        Ok(is_kept)
    }

    /// Reserves memory for the content of a single name. If there is none, drops the content of all buffered names first. That
    /// is read again when it is needed.
    pub(super) fn make_room(&mut self, bytes: usize, host: &mut dyn Host) -> bool {
        if host.reserve(bytes) {
            return true;
        }
        for (name, content) in self.sources.iter_mut().flat_map(|source| &mut source.items) {
            (*name, *content) = (detach(name), None);
        }
        self.heads = self.heads.drain().map(|Reverse((name, at))| Reverse((detach(&name), at))).collect();
        host.shrink_to(host.reserved_bytes() - std::mem::take(&mut self.kept_bytes));
        host.reserve(bytes)
    }

    /// Panics if an invariant is broken. `last` is the last name of the page.
    pub(super) fn check(&self, last: Option<&Bytes>, max_bytes: usize) {
        let items = || self.sources.iter().flat_map(|source| &source.items);
        assert_eq!(self.kept_bytes, items().filter_map(|(_, content)| content.as_ref()).map(T::bytes).sum::<usize>());
        assert!(self.kept_bytes <= max_bytes, "the buffered content has a limit, and its memory is reserved");
        assert!(items().all(|(name, _)| Some(name) > last), "the page has passed no buffered name");
        assert_eq!(self.heads.len(), self.sources.iter().filter(|source| !source.items.is_empty()).count());
        assert!(self.heads.iter().all(|Reverse((name, at))| self.sources[*at].items[0].0 == *name));
        assert!(self.drained.iter().all(|at| self.sources[*at].more && self.sources[*at].items.is_empty()));
    }
}
