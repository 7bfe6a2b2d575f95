//! Builds a sorted page of keys or locks from all partitions.
//!
//! Names are spread over the partitions by hash. So every partition returns its first names after the cursor, and the
//! results are merged. When the buffered names of a partition run out, the merge first fetches more, because the next
//! name could be there. If one partition fails, the whole request fails. A client could not notice that a page is
//! incomplete.
//!
//! For a short page of keys, each lane merges its own partitions first, and counts as one source. Partitions that it can't
//! read at once become sources of their own.
//!
//! ```text
//! partitions ─▶ names with their content ─▶ merge ─▶ page
//!                     │ too much to keep               ▲
//!                     └─▶ names only ─▶ merge ─▶ read ─┘  one name after the other
//! ```
//!
//! A page has all changes of a transaction, or none. The leaders report the keys of transactions that ended recently.
//! If none of the page's keys is among them, the page is consistent. Otherwise the leaders are queried for transactions
//! that were prepared after the page was read. If there are any, the page is read again while the leaders pause
//! transactions that write keys of the listing.
//!
//! A caller may be allowed to see only some prefixes within the requested one. Only those are read, in order.
//!
//! Memory does not depend on the number of partitions: a request keeps the content of about two pages. Memory for
//! replies of unknown size is reserved in advance (`Resources::replies`).

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::future::ready;
use std::time::{Duration, Instant};

use annulus_access::Can;
use annulus_clock::BootInstant;
use annulus_core::changes::{Position, Space, WATCH_LEVEL};
use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::{
    Consistency, EndedKey, MAX_KEY_BYTES, MAX_PAGE_BYTES, MergedPage, Scan, TxnQuery, TxnReport,
};
use annulus_http::{Kind, Problem, Reservation};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{FuturesUnordered, iter};
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use super::cursor;
use super::listing_batches::{batches, singles};
use super::moment_reads::in_moment;
use super::page::Page;
use crate::http::admission::caller::Caller;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::http::state::limits::Limits;
use crate::http::watch::access::scope_of_listing;
use crate::router::Router;

/// Number of partitions that are read concurrently.
const CONCURRENCY: usize = 32;
/// Leaders report transactions that ended this long before the request, too, because the response takes time.
const REPORTED_MARGIN: Duration = Duration::from_millis(100);
/// Maximum time for which leaders pause transactions that write keys of a listing. The pause ends when the page is
/// complete.
const PAUSE: Duration = Duration::from_millis(500);

/// The operations that list one kind of item: keys or locks. `T` is the content of an item.
pub(crate) struct ListKind<T> {
    /// Distinguishes cursors of this listing from those of others.
    pub(crate) cursors: &'static str,
    pub(crate) space: Space,
    /// Maximum number of names that a partition returns at once.
    pub(crate) most: u32,
    /// Maximum size of the content of one name, with or without its value, in bytes.
    pub(crate) largest: fn(&Limits, bool) -> usize,
    /// Builds the request for a page of one partition.
    pub(crate) operation: fn(Scan, Consistency) -> Operation,
    /// Decodes the reply to `operation`.
    pub(crate) part: fn(Reply) -> Result<Part<T>, Problem>,
    /// Builds the request for the content of one name.
    pub(crate) one: fn(Bytes, Consistency) -> Result<Operation, Problem>,
    /// Decodes the reply to `one`. Returns `None` if the name no longer exists.
    pub(crate) found: fn(Reply) -> Result<Option<T>, Problem>,
    /// Size of the content beside the name, in bytes.
    pub(crate) bytes: fn(&T) -> usize,
    /// Whether a partition has returned the name only as the position of its next read.
    pub(crate) is_skipped: fn(&T) -> bool,
}

/// Names of one partition in their order.
pub(crate) struct Part<T> {
    pub(crate) items: Vec<(Bytes, T)>,
    /// Whether there are more after them.
    pub(crate) more: bool,
    /// Index of the last log entry that the part contains, if the partition has reported it.
    pub(crate) index: Option<u64>,
    /// Transactions with keys of the part, if they were requested.
    pub(crate) txns: Option<TxnReport>,
}

/// The parsed parameters of a listing.
pub(crate) struct ListRequest {
    pub(crate) prefix: Bytes,
    /// The parts of `prefix` that the caller may see, in their order.
    visible: Vec<Bytes>,
    pub(crate) limit: usize,
    pub(crate) values: bool,
    pub(crate) consistency: Consistency,
    /// The moment to read instead of the current keys.
    pub(crate) moment: Option<MomentId>,
    /// Last name of the previous page.
    after: Option<Bytes>,
    deadline: Instant,
}

impl ListRequest {
    /// Reads the parameters that every listing takes, in this order: prefix, limit, cursor, consistency, timeout.
    pub(crate) fn read<R: Router, T>(
        edge: &Edge<R>,
        caller: &Caller,
        can: Can,
        kind: &ListKind<T>,
        [prefix, limit, cursor, consistency, timeout]: [Option<&str>; 5],
    ) -> Result<Self, Problem> {
        let prefix = Bytes::from(query::bytes("prefix", prefix.unwrap_or(""))?);
        let visible = caller.visible(can, &prefix)?;
        let limit = query::limit(limit)?;
        let consistency = query::consistency(consistency)?;
        let deadline = Instant::now() + edge.timeout(timeout)?;
        let cluster = edge.map()?.cluster;
        let after = cursor.map(|cursor| cursor::read(kind.cursors, cluster, &prefix, cursor)).transpose()?;
        Ok(Self { prefix, visible, limit, values: false, consistency, moment: None, after, deadline })
    }

    /// Lets the listing start with this name, or the next one.
    pub(crate) fn start_at(&mut self, start: &[u8]) {
        self.after = last_before(start);
    }

    /// The visible prefixes that can have names after the start.
    fn remaining(&self) -> &[Bytes] {
        let is_before =
            |prefix: &Bytes| self.after.as_ref().is_some_and(|after| prefix < after && !after.starts_with(prefix));
        &self.visible[self.visible.partition_point(is_before)..]
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }
}

/// The last name before this one that a key can have; `None`: there is none.
fn last_before(name: &[u8]) -> Option<Bytes> {
    let (last, rest) = name.split_last()?;
    let mut before = rest.to_vec();
    if let Some(lower) = last.checked_sub(1) {
        before.push(lower);
        before.resize(MAX_KEY_BYTES, 0xff);
    }
    (!before.is_empty()).then(|| Bytes::from(before))
}

/// Reads the requested page, and retries if transactions make it inconsistent.
pub(crate) async fn page<R: Router, T>(
    edge: &Edge<R>,
    kind: &ListKind<T>,
    request: &ListRequest,
) -> Result<Page<T>, Problem> {
    // Members of older releases can't report transactions. Stale reads promise nothing about them. A moment has
    // each one completely or not at all.
    let with_txns = edge.map()?.level >= 3 && request.consistency != Consistency::Stale && request.moment.is_none();
    let mut attempts = 0;
    loop {
        let started = BootInstant::now();
        let pause = if attempts == 0 { Duration::ZERO } else { PAUSE };
        let (names_only, has_single_reads) = (Cell::new(false), Cell::new(false));
        let (txn_keys, first_reads) = (RefCell::default(), RefCell::default());
        let opened = Cell::new(0);
        let listing = Listing {
            edge,
            kind,
            request,
            with_txns,
            pause,
            started,
            names_only,
            txn_keys,
            first_reads,
            has_single_reads,
            opened,
            indexes: RefCell::default(),
        };
        let page = read_page(&listing).await?;
        if !listing.txn_ended_since_start(&page).await? || !listing.txn_prepared_since_read(&page).await? {
            listing.end_pause().await;
            return Ok(page);
        }
        drop(page);
        attempts += 1;
        if Instant::now() >= request.deadline {
            listing.end_pause().await;
            let detail = "transactions changed keys of this page each time it was read; request fewer keys, or use \
                          `consistency=stale` for a page that may show a part of a transaction";
            return Err(Problem::temporary(Kind::TimedOut, detail));
        }
    }
}

/// Reads a page once.
async fn read_page<R: Router, T>(listing: &Listing<'_, R, T>) -> Result<Page<T>, Problem> {
    let Listing { edge, kind, request, .. } = *listing;
    let (cluster, room) = (edge.map()?.cluster, edge.resources.memory.reserve(0)?);
    let mut merge = Merge { sources: Vec::new(), heads: BinaryHeap::new(), drained: Vec::new(), kept: 0, room };
    let mut items: Vec<(Bytes, T)> = Vec::with_capacity(request.limit.min(128));
    let mut bytes = 0;
    // Whether the page ends before a name that was already taken from the merge.
    let mut is_truncated = false;
    while items.len() < request.limit && bytes < edge.resources.limits.max_page_bytes {
        let Some((name, content)) = listing.next(&mut merge).await? else { break };
        let content = match content {
            Some(content) if (kind.is_skipped)(&content) => continue,
            Some(content) => content,
            None => match listing.read(&name, &mut merge).await? {
                Read::Found(content) => content,
                Read::Gone => continue,
                // The next page begins with this name.
                Read::NoMemory if !items.is_empty() => {
                    is_truncated = true;
                    break;
                }
                Read::NoMemory => return Err(edge.resources.memory.exhausted()),
            },
        };
        bytes += name.len() + (kind.bytes)(&content);
        items.push((name, content));
    }
    listing.open_next_prefix(&mut merge).await?;
    let last = items.last().filter(|_| is_truncated || merge.has_more());
    let cursor = last.map(|(last, _)| cursor::write(kind.cursors, cluster, &request.prefix, last));
    let Merge { mut room, .. } = merge;
    room.shrink_to(bytes);
    Ok(Page { items, cursor, id: listing.watch_id().await?, room })
}

/// One request for a page.
struct Listing<'a, R, T> {
    edge: &'a Edge<R>,
    kind: &'a ListKind<T>,
    request: &'a ListRequest,
    /// Whether the partitions must report transactions.
    with_txns: bool,
    /// Time for which the leaders must pause transactions.
    pause: Duration,
    started: BootInstant,
    /// Set when the values exceed the buffer. Later requests then fetch only names.
    names_only: Cell<bool>,
    /// Keys of transactions that ended after the start. The empty name matches any key.
    txn_keys: RefCell<Vec<Bytes>>,
    /// For each section, the log index of the first read, and whether there were others.
    first_reads: RefCell<BTreeMap<Section, (u64, bool)>>,
    /// Whether values were read one by one, after the partitions had reported transactions.
    has_single_reads: Cell<bool>,
    /// Number of remaining prefixes that were read.
    opened: Cell<usize>,
    /// For each partition, the log index of its earliest read.
    indexes: RefCell<BTreeMap<PartitionId, u64>>,
}

/// The names with one visible prefix in one partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Section {
    /// Index in [`ListRequest::remaining`].
    prefix: usize,
    partition: PartitionId,
}

/// The buffered names of one partition or of one lane, and the position of the next read.
struct Source<T> {
    /// As in [`Section`].
    prefix: usize,
    partitions: Vec<PartitionId>,
    /// Names with their content, or without if it was too much to keep.
    items: VecDeque<(Bytes, Option<T>)>,
    after: Option<Bytes>,
    more: bool,
    limit: usize,
}

/// A k-way merge of the partitions' names. Each partition is in `heads`, or in `drained`, or has nothing left.
struct Merge<T> {
    sources: Vec<Source<T>>,
    /// The first name of each source that has one, smallest on top.
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
    /// Sources that have an empty buffer but more names. The merge must wait for them, because their next name could be
    /// the smallest.
    drained: Vec<usize>,
    /// Bytes of content in all sources.
    kept: usize,
    /// Memory for the buffered items.
    room: Reservation,
}

/// Names that a source has returned.
struct Fetched<'a, T> {
    at: usize,
    part: Part<T>,
    /// Partitions of the source that the part does not cover, in their order.
    unread: Vec<PartitionId>,
    /// False if requested values were omitted.
    is_complete: bool,
    /// Released once the merge has reserved memory for the names.
    room: SemaphorePermit<'a>,
}

/// The result of reading the content of a single name.
enum Read<T> {
    Found(T),
    Gone,
    /// Other requests use the memory.
    NoMemory,
}

impl<T> Source<T> {
    fn new(prefix: usize, partitions: Vec<PartitionId>, after: Option<Bytes>, limit: usize) -> Self {
        Self { prefix, partitions, items: VecDeque::new(), after, more: true, limit }
    }

    /// Checks the order of a page, and continues after it.
    fn follow(&mut self, kind: &ListKind<T>, Part { items, more, .. }: &Part<T>) -> Result<(), Problem> {
        let ascending = items.is_sorted_by(|a, b| a.0 < b.0);
        let begins_later = items.first().is_none_or(|(name, _)| self.after.as_ref().is_none_or(|after| name > after));
        // An empty page with `more` would be requested forever.
        if !ascending || !begins_later || (items.is_empty() && *more) {
            return Err(Problem::new(Kind::Internal, format!("{} returned a page out of order", self.partitions[0])));
        }
        if let Some((last, _)) = items.last() {
            self.after = Some(detach(last));
        }
        self.more = *more;
        self.limit = (self.limit * 2).min(kind.most as usize);
        Ok(())
    }
}

impl<T> Merge<T> {
    fn has_more(&self) -> bool {
        !self.heads.is_empty() || !self.drained.is_empty()
    }

    fn pop(&mut self, kind: &ListKind<T>) -> Option<(Bytes, Option<T>)> {
        assert!(self.drained.is_empty(), "all empty sources were refilled");
        let Reverse((_, at)) = self.heads.pop()?;
        let smallest = self.sources[at].items.pop_front();
        self.kept -= smallest.as_ref().and_then(|(_, content)| content.as_ref()).map_or(0, kind.bytes);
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

    /// Adds a part of a source. Its content is kept if it fits into `most` bytes with that of all others (`None`: never). Returns
    /// whether it was kept, or `None` if there is no memory for the names either.
    fn add(&mut self, kind: &ListKind<T>, at: usize, items: Vec<(Bytes, T)>, most: Option<usize>) -> Option<bool> {
        let names: usize = items.iter().map(|(name, _)| name.len()).sum();
        let content: usize = items.iter().map(|(_, content)| (kind.bytes)(content)).sum();
        let source = &mut self.sources[at].items;
        if most.is_some_and(|most| self.kept + content <= most) && self.room.grow(names + content) {
            self.kept += content;
            source.extend(items.into_iter().map(|(name, content)| (name, Some(content))));
            return Some(true);
        }
        if !self.room.grow(names) {
            return None;
        }
        source.extend(items.into_iter().map(|(name, _)| (detach(&name), None)));
        Some(false)
    }

    /// Drops the content of all names that have arrived. It is read again when it is needed.
    fn drop_content(&mut self) {
        for (name, content) in self.sources.iter_mut().flat_map(|source| &mut source.items) {
            (*name, *content) = (detach(name), None);
        }
        self.heads = self.heads.drain().map(|Reverse((name, at))| Reverse((detach(&name), at))).collect();
        self.room.shrink_to(self.room.amount() - self.kept);
        self.kept = 0;
    }
}

/// Copies a name. The original is a slice of a message, and would keep the whole message in memory.
fn detach(name: &Bytes) -> Bytes {
    Bytes::copy_from_slice(name)
}

impl<R: Router, T> Listing<'_, R, T> {
    /// The next name of all partitions.
    async fn next(&self, merge: &mut Merge<T>) -> Result<Option<(Bytes, Option<T>)>, Problem> {
        if !merge.drained.is_empty() {
            self.fill(merge).await?;
        }
        self.open_next_prefix(merge).await?;
        Ok(merge.pop(self.kind))
    }

    /// If the merge has no names left, continues with the next visible prefix that has some.
    async fn open_next_prefix(&self, merge: &mut Merge<T>) -> Result<(), Problem> {
        let request = self.request;
        while !merge.has_more() && self.opened.get() < request.remaining().len() {
            let (prefix, map) = (self.opened.replace(self.opened.get() + 1), self.edge.map()?);
            if prefix > 0 && Instant::now() >= request.deadline {
                let detail = "the request timed out before all allowed prefixes were read; use a longer prefix";
                return Err(Problem::temporary(Kind::TimedOut, detail));
            }
            let may_batch = self.kind.space == Space::Keys && request.moment.is_none() && self.pause.is_zero();
            let sources = if may_batch {
                batches(&*self.edge.router, &map, request.limit, request.consistency)
            } else {
                singles(&map)
            };
            let source = |partitions| self.source(prefix, partitions, request.after.clone(), map.partitions());
            merge.sources = sources.into_iter().map(source).collect();
            merge.drained = (0..merge.sources.len()).collect();
            self.fill(merge).await?;
        }
        Ok(())
    }

    /// Returns a source whose first request is for more than its average share of the page, so that it seldom needs a second one.
    fn source(&self, prefix: usize, partitions: Vec<PartitionId>, after: Option<Bytes>, all: u32) -> Source<T> {
        let ListRequest { limit, values, .. } = *self.request;
        let share = (limit * partitions.len()).div_ceil(all as usize);
        let first = if values && partitions.len() == 1 { share + 1 } else { 2 * share + 4 };
        Source::new(prefix, partitions, after, first.min(limit).min(self.kind.most as usize))
    }

    /// The id from which a watch misses no change after this page. A partition without an index makes that watch reset.
    async fn watch_id(&self) -> Result<String, Problem> {
        let (map, ListRequest { prefix, visible, .. }) = (self.edge.map()?, self.request);
        let position = |at| Position::after(self.indexes.borrow().get(&PartitionId(at)).copied().unwrap_or_default());
        let positions: Vec<_> = (0..map.partitions()).map(position).collect();
        let id = self.edge.resources.watches.id_of_listing(&*self.edge.router, &map, &positions).await;
        Ok(format!("{}{}", String::from_utf8_lossy(&id), scope_of_listing(self.kind.space, prefix, visible)))
    }

    /// All sections that were read.
    fn sections(&self, partitions: u32) -> impl Iterator<Item = Section> {
        (0..self.opened.get())
            .flat_map(move |prefix| (0..partitions).map(move |at| Section { prefix, partition: PartitionId(at) }))
    }

    /// Fetches the next page of each source whose buffer is empty.
    async fn fill(&self, merge: &mut Merge<T>) -> Result<(), Problem> {
        // The page, and about as much again for the next names of partitions that are not part of it.
        let most = 2 * self.edge.resources.limits.max_page_bytes;
        let (mut waiting, mut in_flight) = (VecDeque::new(), FuturesUnordered::new());
        loop {
            waiting.extend(merge.drained.drain(..));
            for at in waiting.drain(..waiting.len().min(CONCURRENCY - in_flight.len())) {
                let Source { prefix, partitions, after, limit, .. } = &merge.sources[at];
                in_flight.push(self.part(at, (*prefix, partitions.clone()), after.clone(), *limit));
            }
            let Some(result) = in_flight.next().await else { return Ok(()) };
            let Fetched { at, part, unread, is_complete, room } = result?;
            for partition in &unread {
                let Source { prefix, after, .. } = &merge.sources[at];
                let single = self.source(*prefix, vec![*partition], after.clone(), self.edge.map()?.partitions());
                merge.drained.push(merge.sources.len());
                merge.sources.push(single);
            }
            merge.sources[at].follow(self.kind, &part)?;
            merge.sources[at].partitions.retain(|partition| unread.binary_search(partition).is_err());
            let is_kept = merge.add(self.kind, at, part.items, is_complete.then_some(most));
            if !is_kept.ok_or_else(|| self.edge.resources.memory.exhausted())? {
                self.names_only.set(true);
            }
            drop(room);
            merge.rank(at);
        }
    }

    /// Reserves memory and fetches the next names of a source.
    async fn part(
        &self,
        at: usize,
        (prefix, partitions): (usize, Vec<PartitionId>),
        after: Option<Bytes>,
        limit: usize,
    ) -> Result<Fetched<'_, T>, Problem> {
        let wants_values = || self.request.values && !self.names_only.get();
        let each = MAX_KEY_BYTES + (self.kind.largest)(&self.edge.resources.limits, wants_values());
        let room = self.reserve_reply((limit * each).min(MAX_PAGE_BYTES + each)).await?;
        // Replies that arrived during the wait may have shown that the values are large.
        let values = wants_values();
        let limit = u32::try_from(limit).unwrap_or(self.kind.most);
        // With several prefixes, one read does not show all that a transaction has written in this partition.
        let is_first = after == self.request.after && self.request.remaining().len() == 1;
        let (part, unread) = match partitions[..] {
            [partition] => {
                (self.fetch(Section { prefix, partition }, after, limit, values, is_first).await?, Vec::new())
            }
            _ => self.fetch_many((prefix, partitions), after, limit, values, is_first).await?,
        };
        Ok(Fetched { at, part, unread, is_complete: values == self.request.values, room })
    }

    /// Fetches names and records the reported transactions. `is_first`: the page has no earlier result of this
    /// partition.
    async fn fetch(
        &self,
        section: Section,
        after: Option<Bytes>,
        limit: u32,
        values: bool,
        is_first: bool,
    ) -> Result<Part<T>, Problem> {
        let part = self.submit(section, after, limit, values, self.txn_query()?).await?;
        self.record_read(part.index.map(|index| (section, index)).into_iter(), part.txns.as_ref(), is_first);
        Ok(part)
    }

    /// Like [`Self::fetch`], for the partitions of one lane. Also returns those that were not read.
    async fn fetch_many(
        &self,
        (prefix, partitions): (usize, Vec<PartitionId>),
        after: Option<Bytes>,
        limit: u32,
        values: bool,
        is_first: bool,
    ) -> Result<(Part<T>, Vec<PartitionId>), Problem> {
        let scan =
            Scan { prefix: self.request.remaining()[prefix].clone(), after, limit, values, txns: self.txn_query()? };
        let operation =
            Operation::ScanMany { partitions: partitions.clone(), scan, consistency: self.request.consistency };
        let MergedPage { page, indexes } =
            match self.edge.router.submit(partitions[0].group(), operation, self.left()).await {
                Reply::ScanMany(merged) if merged.indexes.len() == partitions.len() => merged,
                // The requests for single partitions report the cause.
                _ => MergedPage { indexes: vec![None; partitions.len()], ..MergedPage::default() },
            };
        let part = (self.kind.part)(Reply::Scan(page))?;
        let all = || partitions.iter().copied().zip(&indexes);
        let read = all().filter_map(|(partition, index)| Some((Section { prefix, partition }, (*index)?)));
        self.record_read(read, part.txns.as_ref(), is_first);
        Ok((part, all().filter(|(_, index)| index.is_none()).map(|(partition, _)| partition).collect()))
    }

    fn txn_query(&self) -> Result<Option<TxnQuery>, Problem> {
        let txns = self.with_txns.then(|| TxnQuery {
            within_us: micros(self.started.elapsed() + REPORTED_MARGIN),
            after_index: None,
            pause_us: micros(self.pause),
        });
        // The report also has the index, which a stale listing needs for its id.
        Ok(txns.or((self.edge.map()?.level >= WATCH_LEVEL && self.request.moment.is_none()).then(TxnQuery::default)))
    }

    /// Records the log indexes of the sections in one reply, and the transactions that it reports.
    fn record_read(&self, read: impl Iterator<Item = (Section, u64)>, report: Option<&TxnReport>, is_first: bool) {
        let report = report.filter(|_| self.with_txns);
        let (mut indexes, mut first_reads) = (self.indexes.borrow_mut(), self.first_reads.borrow_mut());
        for (section, index) in read {
            indexes.entry(section.partition).and_modify(|known| *known = index.min(*known)).or_insert(index);
            if report.is_some() {
                first_reads.entry(section).and_modify(|(_, several)| *several = true).or_insert((index, !is_first));
            }
        }
        let Some(TxnReport { within_us, ended, .. }) = report else { return };
        // The times are measured by other clocks, which run at nearly the same speed.
        let since_start = self.started.elapsed();
        let since_start_us = micros(since_start + since_start / 1000) + 10;
        let counts = |ended: &&EndedKey| ended.age_us <= since_start_us && !(ended.is_local && is_first);
        let mut txn_keys = self.txn_keys.borrow_mut();
        txn_keys.extend(ended.iter().filter(counts).map(|ended| detach(&ended.key)));
        txn_keys.extend((*within_us <= since_start_us).then(Bytes::new));
    }

    async fn submit(
        &self,
        section: Section,
        after: Option<Bytes>,
        limit: u32,
        values: bool,
        txns: Option<TxnQuery>,
    ) -> Result<Part<T>, Problem> {
        let scan = Scan { prefix: self.request.remaining()[section.prefix].clone(), after, limit, values, txns };
        let operation = in_moment((self.kind.operation)(scan, self.request.consistency), self.request.moment);
        let reply = self.edge.router.submit(section.partition.group(), operation, self.left()).await;
        (self.kind.part)(reply)
    }

    /// Whether a transaction with keys of the page ended after the listing started. If not, the page shows all of every transaction or
    /// nothing of it.
    async fn txn_ended_since_start(&self, page: &Page<T>) -> Result<bool, Problem> {
        if !self.with_txns {
            return Ok(false);
        }
        if self.has_single_reads.get() {
            let sections = self.sections(self.edge.map()?.partitions());
            let requests = sections.map(|section| self.fetch(section, self.request.after.clone(), 1, false, false));
            let mut replies = iter(requests).buffer_unordered(CONCURRENCY);
            while let Some(part) = replies.next().await {
                part?;
            }
        }
        Ok(self.txn_keys.borrow().iter().any(|key| is_in(page, key)))
    }

    /// Whether a transaction with keys of the page was prepared in a partition after the first read there. If not, all transactions that the
    /// page shows were prepared before that in all partitions. Reads wait for prepared transactions, so it shows all of their changes.
    async fn txn_prepared_since_read(&self, page: &Page<T>) -> Result<bool, Problem> {
        let (first_reads, has_single_reads) = (self.first_reads.take(), self.has_single_reads.get());
        if first_reads.len() != self.opened.get() * self.edge.map()?.partitions() as usize {
            return Ok(true);
        }
        let requests = first_reads.into_iter().map(|(section, (index, several))| async move {
            let query = TxnQuery { within_us: 0, after_index: Some(index), pause_us: micros(self.pause) };
            let part = self.submit(section, self.request.after.clone(), 1, false, Some(query)).await?;
            let prepared = part.txns.and_then(|report| report.prepared);
            Ok::<bool, Problem>(prepared.is_none_or(|keys| {
                keys.iter()
                    .any(|written| is_in(page, &written.key) && (several || has_single_reads || !written.is_local))
            }))
        });
        let mut replies = iter(requests).buffer_unordered(CONCURRENCY);
        while let Some(was_prepared) = replies.next().await {
            if was_prepared? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Ends the pause of transactions early. If a request fails, the pause expires.
    async fn end_pause(&self) {
        let Some(map) = self.edge.map().ok().filter(|_| !self.pause.is_zero()) else { return };
        let end = Some(TxnQuery { after_index: Some(u64::MAX), ..TxnQuery::default() });
        let sections = self.sections(map.partitions());
        let requests = sections.map(|section| self.submit(section, self.request.after.clone(), 1, false, end));
        iter(requests).buffer_unordered(CONCURRENCY).for_each(|_| ready(())).await;
    }

    /// Reads the content of one name.
    async fn read(&self, name: &Bytes, merge: &mut Merge<T>) -> Result<Read<T>, Problem> {
        self.has_single_reads.set(true);
        let _room = self.reserve_reply((self.kind.largest)(&self.edge.resources.limits, self.request.values)).await?;
        let operation = in_moment((self.kind.one)(name.clone(), self.request.consistency)?, self.request.moment);
        let group = self.edge.map()?.partition_of(name).group();
        let reply = self.edge.router.submit(group, operation, self.left()).await;
        let Some(content) = (self.kind.found)(reply)? else { return Ok(Read::Gone) };
        let bytes = (self.kind.bytes)(&content);
        if merge.room.grow(bytes) {
            return Ok(Read::Found(content));
        }
        merge.drop_content();
        Ok(if merge.room.grow(bytes) { Read::Found(content) } else { Read::NoMemory })
    }

    /// Waits until a reply of up to this many bytes may arrive.
    async fn reserve_reply(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Problem> {
        let room = self.edge.resources.replies.take(bytes);
        timeout(self.left(), room).await.map_err(|_| {
            let detail = "the request timed out before all partitions were read; nothing was changed";
            Problem::temporary(Kind::TimedOut, detail)
        })
    }

    fn left(&self) -> Duration {
        self.request.left()
    }
}

/// Whether a key of a transaction can be in the page. The empty key matches any.
fn is_in<T>(page: &Page<T>, key: &Bytes) -> bool {
    let last = page.items.last().filter(|_| page.cursor.is_some());
    last.is_none_or(|(last, _)| key <= last)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_is_between_a_name_and_the_last_one_before_it() {
        let before = |name: &[u8]| last_before(name);
        assert_eq!(before(b"a\0").as_deref(), Some(&b"a"[..]));
        assert_eq!((before(b""), before(b"\0")), (None, None));
        let b = before(b"b").unwrap();
        assert_eq!((b.len(), &b[..2], b[MAX_KEY_BYTES - 1]), (MAX_KEY_BYTES, &b"a\xff"[..], 0xff));
    }
}
