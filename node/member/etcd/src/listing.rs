//! Reads the keys of one operation from its view, with limited memory.
//!
//! gRPC needs the length of a response first. So a listing is measured from the heads, and keeps only its first items. It reads
//! the values and the other items while the client receives the response.
//!
//! A sorted listing scans its range in passes. Each pass selects the next [`SORTED_BYTES`] of the result.

use std::collections::VecDeque;

use annulus_core::partition::keyspace::{Item, KeyRange, Output, PAGE_BYTES, Page, Read, Scan, View};
use bytes::Bytes;
use prost::encoding::encoded_len_varint;

use crate::format::size_of_field;
use crate::query::{Order, Query};
use crate::status::{Code, Status};

/// Memory for the items that all listings of a response keep after they are measured.
const KEPT_BYTES: usize = 1 << 20;
/// Memory for the items that one pass selects.
const SORTED_BYTES: usize = 2 << 20;
/// Limit on the items of all sorted results of a response. The time grows with the square of their size.
const MAX_SORTED_BYTES: usize = 64 * SORTED_BYTES;
/// Number of times that a page is in memory: as a reply, encoded, and while the previous part is unsent.
pub(crate) const COPIES: usize = 3;

/// The keyspace and the memory budget of one response.
pub trait Source {
    /// Reads from a view.
    fn read(&mut self, read: Read) -> impl Future<Output = Result<Output, Status>>;

    /// Raises the memory of the response to at least this size.
    fn reserve(&mut self, bytes: usize) -> impl Future<Output = Result<(), Status>>;

    /// Reports a part of the work for a range: the keys that a page has visited, or the size of the items that are returned.
    fn count(&mut self, _range: &KeyRange, _keys: u64, _bytes: usize) {}
}

/// The keys of one operation.
#[derive(Debug)]
pub(crate) struct Listing {
    query: Query,
    view: View,
    /// The next items. Their values can be missing.
    items: VecDeque<Item>,
    /// Number of items after those.
    unread: u64,
    /// The last item before the unread ones.
    last: Option<Item>,
    pub(crate) count: u64,
    pub(crate) more: bool,
    /// Size of all items as protobuf.
    pub(crate) bytes: usize,
    /// Whether the first page was the whole result. Then the source gets no counts.
    pub(crate) is_whole: bool,
}

/// A scan in progress.
struct Pages {
    view: View,
    range: KeyRange,
    rest: Option<Scan>,
    first: Option<Page>,
    count: u64,
    matched: u64,
    /// Memory of all items so far.
    bytes: u64,
}

/// Returns the memory of an item.
pub(crate) fn weight(item: &Item) -> usize {
    size_of::<Item>() + item.key.len() + item.value.len()
}

impl Pages {
    /// Returns the items of the next page. `held` is the other memory of the response.
    async fn next(&mut self, source: &mut impl Source, held: usize) -> Result<Option<Vec<Item>>, Status> {
        let Some(mut scan) = self.rest.take() else { return Ok(None) };
        let page = match self.first.take() {
            Some(page) => page,
            None => match source.read(Read::Page(self.view, scan.clone())).await? {
                Output::Page(page) => page,
                _ => return Err(Status::UNEXPECTED_OUTPUT),
            },
        };
        source.count(&self.range, page.count, 0);
        let bytes = page.items.iter().map(weight).sum::<usize>();
        source.reserve(held + COPIES * bytes).await?;
        self.bytes += bytes as u64;
        self.count += page.count;
        self.matched += page.matched;
        scan.limit = scan.limit.saturating_sub(page.items.len() as u64);
        if let Some(next) = page.next.filter(|_| scan.limit > 0 || scan.counts_all) {
            scan.range.start = next;
            self.rest = Some(scan);
        }
        Ok(Some(page.items))
    }

    /// Runs a pass, and returns up to `limit` items that follow `last`.
    async fn select(
        &mut self,
        source: &mut impl Source,
        order: Order,
        last: Option<&Item>,
        limit: u64,
        held: usize,
    ) -> Result<Vec<Item>, Status> {
        let (mut selected, mut bytes) = (Vec::new(), 0);
        while let Some(items) = self.next(source, held + bytes).await? {
            for item in items.iter().filter(|item| last.is_none_or(|last| order.compare(last, item).is_lt())) {
                // A slice would keep its whole page in memory.
                let (key, value) = (Bytes::copy_from_slice(&item.key), Bytes::copy_from_slice(&item.value));
                selected.push(Item { key, head: item.head, value });
            }
            selected.sort_by(|a, b| order.compare(a, b));
            selected.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
            bytes = 0;
            selected.retain(|item| {
                let fits = bytes < SORTED_BYTES;
                bytes += if fits { weight(item) } else { 0 };
                fits
            });
        }
        Ok(selected)
    }
}

impl Listing {
    pub(crate) fn new(query: Query, view: View) -> Self {
        Self {
            query,
            view,
            items: VecDeque::new(),
            unread: 0,
            last: None,
            count: 0,
            more: false,
            bytes: 0,
            is_whole: false,
        }
    }

    pub(crate) fn range(&self) -> &KeyRange {
        &self.query.scan.range
    }

    fn pages(&self, first: Option<Page>) -> Pages {
        let scan = Scan { with_values: self.query.order.is_some_and(Order::needs_values), ..self.query.scan.clone() };
        Pages { view: self.view, range: scan.range.clone(), rest: Some(scan), first, count: 0, matched: 0, bytes: 0 }
    }

    /// Takes the first page if it is the whole result. Otherwise the listing must be measured.
    pub(crate) fn complete(&mut self, first: &mut Option<Page>) -> bool {
        let Some(mut page) = first.take_if(|page| page.next.is_none()) else { return false };
        if let Some(order) = self.query.order {
            page.items.sort_unstable_by(|a, b| order.compare(a, b));
            page.items.truncate(usize::try_from(self.query.limit).unwrap_or(usize::MAX));
        }
        self.set_counts(page.count, page.matched);
        self.bytes = page.items.iter().map(|item| self.encoded_size(item)).sum();
        (self.items, self.is_whole) = (page.items.into(), true);
        true
    }

    /// Finds the counts and the size. `kept` is the memory of the items that the response keeps, and `sorted_bytes` the size
    /// of those that it sorts.
    pub(crate) async fn measure(
        &mut self,
        source: &mut impl Source,
        first: Option<Page>,
        kept: &mut usize,
        sorted_bytes: &mut u64,
    ) -> Result<(), Status> {
        let (mut pages, limit) = (self.pages(first), self.query.limit);
        if let Some(order) = self.query.order {
            let mut items = pages.select(source, order, None, limit, *kept).await?;
            let mut left = pages.matched.min(limit);
            // The first pass has seen all items. With a limit, their mean size is an estimate.
            check_sorted(*sorted_bytes + pages.bytes / pages.matched.max(1) * left)?;
            loop {
                left = left.saturating_sub(items.len() as u64);
                *sorted_bytes += items.iter().map(weight).sum::<usize>() as u64;
                check_sorted(*sorted_bytes + left * size_of::<Item>() as u64)?;
                let last = items.last().filter(|_| left > 0).cloned();
                self.add(items, kept);
                let Some(last) = last else { break };
                items = self.pages(None).select(source, order, Some(&last), left, *kept).await?;
            }
        } else {
            while let Some(items) = pages.next(source, *kept).await? {
                self.add(items, kept);
            }
        }
        self.set_counts(pages.count, pages.matched);
        self.last = self.items.back().cloned();
        Ok(())
    }

    fn set_counts(&mut self, count: u64, matched: u64) {
        (self.count, self.more) = (count, (1..matched).contains(&self.query.limit));
    }

    fn add(&mut self, items: Vec<Item>, kept: &mut usize) {
        for item in items {
            self.bytes += self.encoded_size(&item);
            if *kept < KEPT_BYTES {
                *kept += weight(&item);
                self.items.push_back(item);
            } else {
                self.unread += 1;
            }
        }
    }

    fn encoded_size(&self, Item { key, head, .. }: &Item) -> usize {
        let numbers = [head.create_revision, head.position.revision, head.version, head.lease.cast_unsigned()];
        let numbers = numbers.into_iter().filter(|number| *number != 0).map(|number| 1 + encoded_len_varint(number));
        let lengths = [key.len(), if self.query.with_values { head.value_bytes as usize } else { 0 }];
        size_of_field(lengths.into_iter().filter(|length| *length > 0).map(size_of_field).chain(numbers).sum())
    }

    /// Returns the next items, or none at the end.
    pub(crate) async fn next(&mut self, source: &mut impl Source, kept: usize) -> Result<Vec<Item>, Status> {
        if self.items.is_empty() && self.unread > 0 {
            self.read_items(source, kept).await?;
        }
        let (with_values, mut bytes) = (self.query.with_values, 0);
        let fitting = self.items.iter().take_while(|item| {
            let size = size_of::<Item>() + self.encoded_size(item);
            let fits = bytes == 0 || bytes + size <= PAGE_BYTES;
            bytes += if fits { size } else { 0 };
            fits
        });
        let count = fitting.count();
        let mut items: Vec<_> = self.items.drain(..count).collect();
        source.reserve(kept + self.items.iter().map(weight).sum::<usize>() + COPIES * bytes).await?;
        let lacks_value = |item: &&mut Item| with_values && item.value.is_empty() && item.head.value_bytes > 0;
        let mut lacking: Vec<_> = items.iter_mut().filter(lacks_value).collect();
        while !lacking.is_empty() {
            let read = Read::Values(self.view, lacking.iter().map(|item| item.head.position).collect());
            match source.read(read).await? {
                Output::Values(values) if (1..=lacking.len()).contains(&values.len()) => {
                    lacking.drain(..values.len()).zip(values).for_each(|(item, value)| item.value = value);
                }
                _ => return Err(Status::UNEXPECTED_OUTPUT),
            }
        }
        items.iter_mut().filter(|_| !with_values).for_each(|item| item.value.clear());
        if !self.is_whole {
            source.count(self.range(), 0, items.iter().map(|item| self.encoded_size(item)).sum());
        }
        Ok(items)
    }

    async fn read_items(&mut self, source: &mut impl Source, kept: usize) -> Result<(), Status> {
        let mut pages = self.pages(None);
        if let Some(order) = self.query.order {
            self.items = pages.select(source, order, self.last.as_ref(), self.unread, kept).await?.into();
        } else if let Some(scan) = &mut pages.rest {
            (scan.limit, scan.counts_all) = (self.unread, false);
            if let Some(last) = &self.last {
                scan.range.start = [&last.key[..], &[0]].concat().into();
            }
            while self.items.is_empty()
                && let Some(items) = pages.next(source, kept).await?
            {
                self.items = items.into();
            }
        }
        self.unread = self.unread.saturating_sub(self.items.len() as u64);
        self.last = Some(self.items.back().ok_or(Status::UNEXPECTED_OUTPUT)?.clone());
        Ok(())
    }

    /// Reads all items into memory.
    pub(crate) async fn load(&mut self, source: &mut impl Source, kept: &mut usize) -> Result<(), Status> {
        let mut all = VecDeque::new();
        while !self.items.is_empty() || self.unread > 0 {
            let items = self.next(source, *kept).await?;
            *kept += items.iter().map(weight).sum::<usize>();
            all.extend(items);
        }
        self.items = all;
        Ok(())
    }

    /// Returns the items of a listing that is complete or loaded.
    pub(crate) fn take_items(&mut self) -> Vec<Item> {
        self.items.iter_mut().filter(|_| !self.query.with_values).for_each(|item| item.value.clear());
        std::mem::take(&mut self.items).into()
    }
}

fn check_sorted(bytes: u64) -> Result<(), Status> {
    if bytes <= MAX_SORTED_BYTES as u64 {
        return Ok(());
    }
    let limit = MAX_SORTED_BYTES >> 20;
    let text =
        format!("the request needs more than {limit} MiB to sort; set a limit, or use the ascending order of keys");
    Err(Status::new(Code::ResourceExhausted, text))
}
