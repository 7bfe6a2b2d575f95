//! Reads the records of one keyspace, within a budget.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::bugs::tunable;
use crate::codec;
use crate::partition::keyspace::model::{End, Event, Head, Item, KeyRange, LeaseId, Position};
use crate::partition::keyspace::record::{
    ATTACHED, Change, Current, HEAD, LEASE, Lease, PREFIX_BYTES, attached_key, change_key, content_key, decode,
    head_key, lease_key, shortcut_key, size_of_change, take, take_number,
};
use crate::partition::keyspace::request::{ChangesQuery, Scan};
use crate::partition::keyspace::response::{PAGE_BYTES, Page};
use crate::partition::table::{Error, Table};

/// A position after all changes.
pub(super) const LATEST: Position = Position::start_of(u64::MAX);
/// Work of a read that does not continue a scan.
pub(super) const LOOKUP_WORK: usize = 8;
/// Number of read bytes that count as one unit of work.
pub(super) const BYTES_PER_WORK: usize = 512;
/// Work after a missing page of the history, for about 64 keys.
const HISTORY_AHEAD_WORK: usize = 1024;

/// The work that a request or an entry may still do. One unit is a small record of a scan. Entries depend on these
/// numbers, so a change needs a new format level.
#[derive(Debug)]
pub(super) struct Budget(pub(super) usize);

/// The space that a response has left for items.
#[derive(Debug)]
pub(super) struct Room {
    pub(super) bytes: u64,
    /// Whether the next item may be larger.
    pub(super) takes_any: bool,
}

/// The records of one keyspace.
#[derive(Clone, Copy)]
pub(super) struct Records<'a> {
    pub(super) table: Table<'a>,
    pub(super) id: u64,
}

impl Budget {
    pub(super) fn of_read() -> Self {
        Self(tunable(16_384, 96))
    }

    pub(super) fn of_entry() -> Self {
        Self(tunable(65_536, 500))
    }

    pub(super) fn is_spent(&self) -> bool {
        self.0 == 0
    }

    pub(super) fn spend(&mut self, work: usize) {
        self.0 = self.0.saturating_sub(work);
    }
}

impl Room {
    pub(super) fn of_page() -> Self {
        Self { bytes: PAGE_BYTES as u64, takes_any: true }
    }

    /// Reserves space for an item, if it fits.
    fn take(&mut self, bytes: u64) -> bool {
        let fits = std::mem::take(&mut self.takes_any) || bytes <= self.bytes;
        self.bytes = self.bytes.saturating_sub(bytes);
        fits
    }
}

impl Records<'_> {
    pub(super) fn damaged(&self, source: codec::Error) -> Error {
        self.table.damaged(source)
    }

    /// Returns the error for a record that another one refers to, but that does not exist.
    pub(super) fn missing(&self) -> Error {
        self.damaged(codec::Error::OutOfRange { what: "reference in a keyspace" })
    }

    /// Visits records while `visit` returns `true`. It gets each key without the prefix of its kind.
    pub(super) fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> codec::Result<bool>,
    ) -> Result<(), Error> {
        let mut result = Ok(true);
        self.table.range(from, Some(to), &mut |key, record| {
            result = visit(key.get(PREFIX_BYTES..).unwrap_or_default(), record);
            if matches!(result, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        result.map(drop).map_err(|source| self.damaged(source))
    }

    /// Returns a key after all records of a kind.
    pub(super) fn end_of(&self, kind: u8) -> Bytes {
        content_key(self.id, kind + 1, &[])
    }

    pub(super) fn current(&self, key: &[u8]) -> Result<Current, Error> {
        let Some(record) = self.table.get(&head_key(self.id, key))? else { return Ok(Current::default()) };
        decode::<Current>(&record).map_err(|source| self.damaged(source))
    }

    pub(super) fn lease(&self, lease: LeaseId) -> Result<Option<Lease>, Error> {
        let record = self.table.get(&lease_key(self.id, lease))?;
        record.map(|record| decode::<Lease>(&record)).transpose().map_err(|source| self.damaged(source))
    }

    /// Returns the previous head and the value of a change.
    pub(super) fn change(&self, position: Position) -> Result<Option<(Head, Bytes)>, Error> {
        let Some(record) = self.table.get(&change_key(self.id, position))? else { return Ok(None) };
        let change = Change::decode(&record).map_err(|source| self.damaged(source))?;
        Ok(Some((change.previous, record.slice_ref(change.value))))
    }

    pub(super) fn value(&self, head: &Head) -> Result<Bytes, Error> {
        if head.value_bytes == 0 {
            return Ok(Bytes::new());
        }
        Ok(self.change(head.position)?.ok_or_else(|| self.missing())?.1)
    }

    /// Reads the changes at these positions [ahead](Table::read_ahead).
    pub(super) fn read_changes_ahead(&self, positions: impl Iterator<Item = Position>) {
        positions.for_each(|position| self.table.read_ahead(&change_key(self.id, position)));
    }

    /// Reads the values of the next `count` keys ahead.
    pub(super) fn read_values_ahead(&self, from: &[u8], mut count: usize) {
        let _ = self.scan(&head_key(self.id, from), &self.end_of(HEAD), |_, mut record| {
            self.table.read_ahead(&change_key(self.id, take::<Head>(&mut record)?.position));
            count = count.saturating_sub(1);
            Ok(count > 0)
        });
    }

    /// Reads ahead for the next keys that have changed since a position. Each would otherwise need its own attempt.
    pub(super) fn read_history_ahead(&self, from: &[u8], to: &[u8], before: Position) {
        let mut budget = Budget(HISTORY_AHEAD_WORK);
        let _ = self.scan(&head_key(self.id, from), to, |key, mut record| {
            let _ = self.head_before(key, take(&mut record)?, before, &mut budget);
            budget.spend(1);
            Ok(!budget.is_spent())
        });
    }

    /// Returns the head that a key had before a position. `head` is a later one.
    pub(super) fn head_before(
        &self,
        key: &[u8],
        mut head: Head,
        before: Position,
        budget: &mut Budget,
    ) -> Result<Head, Error> {
        if head.position >= before {
            budget.spend(LOOKUP_WORK);
            let to = shortcut_key(self.id, key, Position::after(head.position.revision));
            self.scan(&shortcut_key(self.id, key, before), &to, |_, mut record| {
                head = take::<Head>(&mut record)?;
                Ok(false)
            })?;
        }
        while head.position >= before {
            budget.spend(LOOKUP_WORK + head.value_bytes as usize / BYTES_PER_WORK);
            let previous = self.change(head.position)?.filter(|(previous, _)| previous.position < head.position);
            (head, _) = previous.ok_or_else(|| self.missing())?;
        }
        Ok(head)
    }

    /// Visits the keys of a range that existed before a position. `visit` returns its work, or `None` to stop before the
    /// key. Returns the start of the rest of the range.
    pub(super) fn visit(
        &self,
        range: &KeyRange,
        before: Position,
        budget: &mut Budget,
        mut visit: impl FnMut(&[u8], &Head) -> Option<usize>,
    ) -> Result<Option<Bytes>, Error> {
        let mut accepts = |key: &[u8], head: Head, budget: &mut Budget| {
            let work = if head.exists() { visit(key, &head) } else { Some(0) };
            work.inspect(|work| budget.spend(1 + key.len() / BYTES_PER_WORK + work)).is_some()
        };
        budget.spend(LOOKUP_WORK);
        let to = match &range.end {
            End::Single => {
                let head = self.head_before(&range.start, self.current(&range.start)?.head, before, budget)?;
                return Ok((!accepts(&range.start, head, budget)).then(|| range.start.clone()));
            }
            End::Before(end) => head_key(self.id, end),
            End::Open => self.end_of(HEAD),
        };
        let mut from = head_key(self.id, &range.start);
        loop {
            // A key that has changed since needs more reads, so it interrupts the scan.
            let mut stopped = None;
            self.scan(&from, &to, |key, mut record| {
                let head = take::<Head>(&mut record)?;
                if budget.is_spent() || head.position >= before || !accepts(key, head, budget) {
                    stopped = Some((Bytes::copy_from_slice(key), head));
                }
                Ok(stopped.is_none())
            })?;
            let Some((key, head)) = stopped else { return Ok(None) };
            if budget.is_spent() || head.position < before {
                return Ok(Some(key));
            }
            let earlier = self
                .head_before(&key, head, before, budget)
                .inspect_err(|_| self.read_history_ahead(&key, &to, before))?;
            if !accepts(&key, earlier, budget) {
                return Ok(Some(key));
            }
            from = content_key(self.id, HEAD, &[&key, &[0]]);
        }
    }

    /// Returns the first page of a scan.
    pub(super) fn page(
        &self,
        scan: &Scan,
        before: Position,
        budget: &mut Budget,
        room: &mut Room,
    ) -> Result<Page, Error> {
        let mut page = Page::default();
        page.next = self.visit(&scan.range, before, budget, |key, head| {
            let matches = scan.mod_revisions.contains(&head.position.revision)
                && scan.create_revisions.contains(&head.create_revision);
            let is_full = page.items.len() as u64 >= scan.limit;
            if is_full && !scan.counts_all {
                return None;
            }
            let is_item = matches && !is_full;
            if is_item {
                let skipped = if scan.with_values { 0 } else { u64::from(head.value_bytes) };
                room.take(size_of_change(key, head) - skipped).then_some(())?;
                page.items.push(Item { key: Bytes::copy_from_slice(key), head: *head, value: Bytes::new() });
            }
            page.count += 1;
            page.matched += u64::from(matches);
            Some(if is_item && scan.with_values { LOOKUP_WORK } else { 0 })
        })?;
        let mut items = page.items.iter_mut().filter(|item| scan.with_values && item.head.value_bytes > 0);
        while let Some(item) = items.next() {
            item.value = self
                .value(&item.head)
                .inspect_err(|_| self.read_changes_ahead(items.by_ref().map(|item| item.head.position)))?;
        }
        Ok(page)
    }

    /// Returns the first events below `end`, and the position after them. Events up to `floor` have no previous key.
    pub(super) fn events(
        &self,
        query: &ChangesQuery,
        floor: u64,
        end: Position,
    ) -> Result<(Vec<Event>, Position), Error> {
        let (mut events, mut next, mut budget) = (Vec::new(), end.max(query.from), Budget::of_read());
        let mut room = Budget((query.max_bytes as usize).clamp(1, PAGE_BYTES));
        self.scan(&change_key(self.id, query.from), &change_key(self.id, end), |_, record| {
            let Change { head, previous, key, value } = Change::decode(record)?;
            if budget.is_spent() || room.is_spent() {
                next = head.position;
                return Ok(false);
            }
            budget.spend(1 + record.len() / BYTES_PER_WORK);
            if query.range.contains(key) {
                let item = Item { key: Bytes::copy_from_slice(key), head, value: Bytes::copy_from_slice(value) };
                let has_previous = query.with_previous && head.position.revision > floor;
                room.spend(record.len() + if has_previous { size_of_change(key, &previous) as usize } else { 0 });
                let previous =
                    has_previous.then(|| Item { key: item.key.clone(), head: previous, value: Bytes::new() });
                events.push(Event { item, previous });
            }
            // If a revision changes a key twice, the size of its previous value is not known yet.
            if previous.position.revision == head.position.revision {
                room = Budget(0);
            }
            Ok(true)
        })?;
        let mut rest = events.iter_mut();
        while let Some(event) = rest.next() {
            let Some(Item { key, head, .. }) = event.previous.take() else { continue };
            let head =
                self.head_before(&key, head, Position::start_of(event.item.head.position.revision), &mut budget)?;
            if head.exists() {
                let later = rest.by_ref().filter_map(|event| Some(event.previous.as_ref()?.head.position));
                let value = self.value(&head).inspect_err(|_| self.read_changes_ahead(later))?;
                event.previous = Some(Item { key, head, value });
            }
        }
        Ok((events, next))
    }

    /// Returns the first keys of a lease, and the next one. `work` returns the cost of a key.
    pub(super) fn attached(
        &self,
        lease: LeaseId,
        from: &[u8],
        budget: &mut Budget,
        work: fn(usize) -> usize,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), Error> {
        let (mut keys, mut next) = (Vec::new(), None);
        let to = if lease == -1 { self.end_of(ATTACHED) } else { attached_key(self.id, lease.wrapping_add(1), &[]) };
        self.scan(&attached_key(self.id, lease, from), &to, |mut key, _| {
            take_number(&mut key)?;
            match budget.is_spent() {
                true => next = Some(Bytes::copy_from_slice(key)),
                false => keys.push(Bytes::copy_from_slice(key)),
            }
            budget.spend(work(key.len()));
            Ok(next.is_none())
        })?;
        Ok((keys, next))
    }

    /// Returns a page of leases, and the next one.
    pub(super) fn leases(&self, from: LeaseId) -> Result<(Vec<LeaseId>, Option<LeaseId>), Error> {
        let (mut leases, Budget(most)) = (Vec::new(), Budget::of_read());
        self.scan(&lease_key(self.id, from), &self.end_of(LEASE), |mut key, _| {
            leases.push(take_number(&mut key)?.cast_signed());
            Ok(leases.len() <= most)
        })?;
        let next = if leases.len() > most { leases.pop() } else { None };
        Ok((leases, next))
    }
}
