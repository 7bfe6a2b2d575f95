//! A page of what all partitions hold, in the order of names: keys, or locks.
//!
//! Names are spread over the partitions by their hash, so every partition is asked for its first ones after the cursor,
//! and their pages are merged. A partition whose page is used up before it said that it has no more is asked again
//! before the merge goes on: the next name could be there. If one partition can't answer, there is no page at all; a page
//! that leaves names out would look like a page without them.
//!
//! ```text
//! partitions ─▶ names with their content ─▶ merge ─▶ page
//!                     │ too much to keep               ▲
//!                     └─▶ names only ─▶ merge ─▶ read ─┘  one name after the other
//! ```
//!
//! A page has all changes of a transaction, or none. The leaders report the keys of transactions that ended lately. If none of the page's keys is
//! among them, the page is consistent. Otherwise they are asked for transactions that were prepared after the page was read. If there are such, too,
//! the page is read again, and the leaders pause transactions that write keys of the listing.
//!
//! A caller may see only some prefixes within the one that it asks for. They are read one after the other, and nothing else is read.
//!
//! Memory does not depend on the number of partitions: a request keeps the content of about two pages. Replies whose size is not
//! known yet wait for their turn (`Resources::replies`).

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::future::ready;
use std::time::{Duration, Instant};

use annulus_access::Can;
use annulus_clock::BootInstant;
use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::{Consistency, EndedKey, MAX_KEY_BYTES, MAX_PAGE_BYTES, Scan, TxnQuery, TxnReport};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{FuturesUnordered, iter};
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use super::caller::Caller;
use super::edge::Edge;
use super::limits::Limits;
use super::page::Page;
use super::problem::{Kind, Problem};
use super::{cursor, query};
use crate::router::Router;
use annulus_http::Reservation;

/// Number of partitions that are asked at the same time.
const CONCURRENCY: usize = 32;
/// Leaders report transactions that ended this long before the request, too, because the response takes time.
const REPORTED_MARGIN: Duration = Duration::from_millis(100);
/// Longest time for which a listing asks the leaders to pause transactions that write its keys. It ends the pause when it has its page.
const PAUSE: Duration = Duration::from_millis(500);

/// What is listed. `T` is the content of a name.
pub(super) struct Of<T> {
    /// Distinguishes cursors of this listing from those of others.
    pub(super) cursors: &'static str,
    /// Maximum number of names that a partition returns at once.
    pub(super) most: u32,
    /// Maximum size of the content of one name, with or without its value, in bytes.
    pub(super) largest: fn(&Limits, bool) -> usize,
    /// Asks a partition for a page.
    pub(super) operation: fn(Scan, Consistency) -> Operation,
    /// Its answer.
    pub(super) part: fn(Reply) -> Result<Part<T>, Problem>,
    /// Asks for the content of one name.
    pub(super) one: fn(Bytes, Consistency) -> Result<Operation, Problem>,
    /// Its answer; `None` if the name no longer exists.
    pub(super) found: fn(Reply) -> Result<Option<T>, Problem>,
    /// Size of the content beside the name, in bytes.
    pub(super) bytes: fn(&T) -> usize,
}

/// Names of one partition in their order.
pub(super) struct Part<T> {
    pub(super) items: Vec<(Bytes, T)>,
    /// Whether there are more after them.
    pub(super) more: bool,
    /// Transactions with keys of the part, if they were asked for.
    pub(super) txns: Option<TxnReport>,
}

/// What a client asks for.
pub(super) struct Asked {
    pub(super) prefix: Bytes,
    /// The parts of `prefix` that the caller may see, in their order.
    visible: Vec<Bytes>,
    pub(super) limit: usize,
    pub(super) values: bool,
    pub(super) consistency: Consistency,
    /// Where the page before ended.
    after: Option<Bytes>,
    deadline: Instant,
}

impl Asked {
    /// Reads the parameters that every listing takes, in this order: prefix, limit, cursor, consistency, timeout.
    pub(super) fn read<R: Router, T>(
        edge: &Edge<R>,
        caller: &Caller,
        can: Can,
        of: &Of<T>,
        [prefix, limit, cursor, consistency, timeout]: [Option<&str>; 5],
    ) -> Result<Self, Problem> {
        let prefix = Bytes::from(query::bytes("prefix", prefix.unwrap_or(""))?);
        let visible = caller.visible(can, &prefix)?;
        let limit = query::limit(limit)?;
        let consistency = query::consistency(consistency)?;
        let deadline = Instant::now() + edge.timeout(timeout)?;
        let cluster = edge.map()?.cluster;
        let after = cursor.map(|cursor| cursor::read(of.cursors, cluster, &prefix, cursor)).transpose()?;
        Ok(Self { prefix, visible, limit, values: false, consistency, after, deadline })
    }

    /// Lets the listing start with this name, or the next one.
    pub(super) fn start_at(&mut self, start: &[u8]) {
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

/// The page that was asked for.
pub(super) async fn page<R: Router, T>(edge: &Edge<R>, of: &Of<T>, asked: &Asked) -> Result<Page<T>, Problem> {
    // Members of older releases can't report transactions. Stale reads promise nothing about them.
    let with_txns = edge.map()?.level >= 3 && asked.consistency != Consistency::Stale;
    let mut attempts = 0;
    loop {
        let started = BootInstant::now();
        let pause = if attempts == 0 { Duration::ZERO } else { PAUSE };
        let (names_only, reads_alone) = (Cell::new(false), Cell::new(false));
        let (txn_keys, first_reads) = (RefCell::default(), RefCell::default());
        let opened = Cell::new(0);
        let listing = Listing {
            edge,
            of,
            asked,
            with_txns,
            pause,
            started,
            names_only,
            txn_keys,
            first_reads,
            reads_alone,
            opened,
        };
        let page = read_page(&listing).await?;
        if !listing.txn_ended_meanwhile(&page).await? || !listing.txn_began_meanwhile(&page).await? {
            listing.end_pause().await;
            return Ok(page);
        }
        drop(page);
        attempts += 1;
        if Instant::now() >= asked.deadline {
            listing.end_pause().await;
            let detail = "transactions changed keys of this page each time it was read; ask for fewer keys, or with \
                          `consistency=stale` for a page that may show a part of a transaction";
            return Err(Problem::temporary(Kind::TimedOut, detail));
        }
    }
}

/// Reads a page once.
async fn read_page<R: Router, T>(listing: &Listing<'_, R, T>) -> Result<Page<T>, Problem> {
    let Listing { edge, of, asked, .. } = *listing;
    let (cluster, room) = (edge.map()?.cluster, edge.resources.memory.reserve(0)?);
    let mut merge = Merge { sources: Vec::new(), heads: BinaryHeap::new(), dry: Vec::new(), kept: 0, room };
    let mut items: Vec<(Bytes, T)> = Vec::with_capacity(asked.limit.min(128));
    let mut bytes = 0;
    // Whether names are left although the merge has given out all that it had.
    let mut is_cut = false;
    while items.len() < asked.limit && bytes < edge.resources.limits.max_page_bytes {
        let Some((name, content)) = listing.next(&mut merge).await? else { break };
        let content = match content {
            Some(content) => content,
            None => match listing.read(&name, &mut merge).await? {
                Read::Found(content) => content,
                Read::Gone => continue,
                // The next page begins with this name.
                Read::NoRoom if !items.is_empty() => {
                    is_cut = true;
                    break;
                }
                Read::NoRoom => return Err(edge.resources.memory.exhausted()),
            },
        };
        bytes += name.len() + (of.bytes)(&content);
        items.push((name, content));
    }
    listing.open_next_prefix(&mut merge).await?;
    let last = items.last().filter(|_| is_cut || merge.has_more());
    let cursor = last.map(|(last, _)| cursor::write(of.cursors, cluster, &asked.prefix, last));
    let Merge { mut room, .. } = merge;
    room.shrink_to(bytes);
    Ok(Page { items, cursor, room })
}

/// One request for a page.
struct Listing<'a, R, T> {
    edge: &'a Edge<R>,
    of: &'a Of<T>,
    asked: &'a Asked,
    /// Whether the partitions are asked for transactions.
    with_txns: bool,
    /// Pause that the leaders are asked for.
    pause: Duration,
    started: BootInstant,
    /// Whether partitions are asked for names without values, because the values take more than is kept.
    names_only: Cell<bool>,
    /// Keys of transactions that ended after the start; the empty name stands for any.
    txn_keys: RefCell<Vec<Bytes>>,
    /// For each section, the log index of the first read, and whether there were others.
    first_reads: RefCell<BTreeMap<Section, (u64, bool)>>,
    /// Whether values were read one by one, after the partitions had reported transactions.
    reads_alone: Cell<bool>,
    /// Number of remaining prefixes that were read.
    opened: Cell<usize>,
}

/// The names with one visible prefix in one partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Section {
    /// Index in [`Asked::remaining`].
    prefix: usize,
    partition: PartitionId,
}

/// The names of one partition that have arrived, and where the next ones begin.
struct Source<T> {
    section: Section,
    /// Names with their content, or without if it was too much to keep.
    items: VecDeque<(Bytes, Option<T>)>,
    after: Option<Bytes>,
    more: bool,
    limit: usize,
}

/// The partitions' names on their way into one order. Each partition is in `heads`, or in `dry`, or has nothing left.
struct Merge<T> {
    sources: Vec<Source<T>>,
    /// The first name of each source that has one, smallest on top.
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
    /// Sources without a name that have more. No name may be given out while there is one: its next could be the smallest.
    dry: Vec<usize>,
    /// Bytes of content in all sources.
    kept: usize,
    /// Memory for what has arrived.
    room: Reservation,
}

/// Names that a partition has returned.
struct Arrived<'a, T> {
    at: usize,
    part: Part<T>,
    /// Whether they came with all that was asked for.
    is_complete: bool,
    /// Returned when the names are counted.
    room: SemaphorePermit<'a>,
}

/// The content of a name that was read alone.
enum Read<T> {
    Found(T),
    Gone,
    /// Other requests use the memory.
    NoRoom,
}

impl<T> Source<T> {
    fn new(section: Section, after: Option<Bytes>, limit: usize) -> Self {
        Self { section, items: VecDeque::new(), after, more: true, limit }
    }

    /// Checks the order of a page, and continues after it.
    fn follow(&mut self, of: &Of<T>, Part { items, more, .. }: &Part<T>) -> Result<(), Problem> {
        let ascending = items.is_sorted_by(|a, b| a.0 < b.0);
        let begins_later = items.first().is_none_or(|(name, _)| self.after.as_ref().is_none_or(|after| name > after));
        // A page that says "more" and brings nothing would be asked for again without end.
        if !ascending || !begins_later || (items.is_empty() && *more) {
            return Err(Problem::new(Kind::Internal, format!("{} gave a page out of order", self.section.partition)));
        }
        if let Some((last, _)) = items.last() {
            self.after = Some(alone(last));
        }
        self.more = *more;
        self.limit = (self.limit * 2).min(of.most as usize);
        Ok(())
    }
}

impl<T> Merge<T> {
    fn has_more(&self) -> bool {
        !self.heads.is_empty() || !self.dry.is_empty()
    }

    fn pop(&mut self, of: &Of<T>) -> Option<(Bytes, Option<T>)> {
        assert!(self.dry.is_empty(), "every source that has more shows its next name");
        let Reverse((_, at)) = self.heads.pop()?;
        let smallest = self.sources[at].items.pop_front();
        self.kept -= smallest.as_ref().and_then(|(_, content)| content.as_ref()).map_or(0, of.bytes);
        self.rank(at);
        smallest
    }

    fn rank(&mut self, at: usize) {
        let source = &self.sources[at];
        if let Some((name, _)) = source.items.front() {
            self.heads.push(Reverse((name.clone(), at)));
        } else if source.more {
            self.dry.push(at);
        }
    }

    /// Adds a part of a source. Its content is kept if it fits into `most` bytes with that of all others (`None`: never). Returns
    /// whether it was kept, or `None` if there is no memory for the names either.
    fn add(&mut self, of: &Of<T>, at: usize, items: Vec<(Bytes, T)>, most: Option<usize>) -> Option<bool> {
        let names: usize = items.iter().map(|(name, _)| name.len()).sum();
        let content: usize = items.iter().map(|(_, content)| (of.bytes)(content)).sum();
        let source = &mut self.sources[at].items;
        if most.is_some_and(|most| self.kept + content <= most) && self.room.grow(names + content) {
            self.kept += content;
            source.extend(items.into_iter().map(|(name, content)| (name, Some(content))));
            return Some(true);
        }
        if !self.room.grow(names) {
            return None;
        }
        source.extend(items.into_iter().map(|(name, _)| (alone(&name), None)));
        Some(false)
    }

    /// Drops the content of all names that have arrived. It is read again when it is needed.
    fn drop_content(&mut self) {
        for (name, content) in self.sources.iter_mut().flat_map(|source| &mut source.items) {
            (*name, *content) = (alone(name), None);
        }
        self.heads = self.heads.drain().map(|Reverse((name, at))| Reverse((alone(&name), at))).collect();
        self.room.shrink_to(self.room.amount() - self.kept);
        self.kept = 0;
    }
}

/// A copy of a name. The original is a slice of the message that it came in, and keeps all of that in memory.
fn alone(name: &Bytes) -> Bytes {
    Bytes::copy_from_slice(name)
}

impl<R: Router, T> Listing<'_, R, T> {
    /// The next name of all partitions.
    async fn next(&self, merge: &mut Merge<T>) -> Result<Option<(Bytes, Option<T>)>, Problem> {
        while !merge.dry.is_empty() {
            self.fill(merge).await?;
        }
        self.open_next_prefix(merge).await?;
        Ok(merge.pop(self.of))
    }

    /// If the merge has no names left, continues with the next visible prefix that has some.
    async fn open_next_prefix(&self, merge: &mut Merge<T>) -> Result<(), Problem> {
        let asked = self.asked;
        while !merge.has_more() && self.opened.get() < asked.remaining().len() {
            let (prefix, partitions) = (self.opened.replace(self.opened.get() + 1), self.edge.map()?.partitions());
            if prefix > 0 && Instant::now() >= asked.deadline {
                let detail = "the request timed out before all allowed prefixes were read; ask for a longer prefix";
                return Err(Problem::temporary(Kind::TimedOut, detail));
            }
            // Twice its share and a few, so that a partition is seldom asked again for being a little ahead of the others.
            let share = asked.limit.div_ceil(partitions as usize);
            let first = if asked.values { share + 1 } else { 2 * share + 4 };
            let first = first.min(asked.limit).min(self.of.most as usize);
            let sections = (0..partitions).map(|at| Section { prefix, partition: PartitionId(at) });
            merge.sources = sections.map(|section| Source::new(section, asked.after.clone(), first)).collect();
            merge.dry = (0..merge.sources.len()).collect();
            self.fill(merge).await?;
        }
        Ok(())
    }

    /// All sections that were read.
    fn sections(&self, partitions: u32) -> impl Iterator<Item = Section> {
        (0..self.opened.get())
            .flat_map(move |prefix| (0..partitions).map(move |at| Section { prefix, partition: PartitionId(at) }))
    }

    /// Asks each source that is dry for its next page.
    async fn fill(&self, merge: &mut Merge<T>) -> Result<(), Problem> {
        // The page, and about as much again for the next names of partitions that are not part of it.
        let most = 2 * self.edge.resources.limits.max_page_bytes;
        let mut waiting = std::mem::take(&mut merge.dry).into_iter();
        let mut asked = FuturesUnordered::new();
        loop {
            for at in waiting.by_ref().take(CONCURRENCY - asked.len()) {
                let Source { section, after, limit, .. } = &merge.sources[at];
                asked.push(self.part(at, *section, after.clone(), *limit));
            }
            let Some(answer) = asked.next().await else { return Ok(()) };
            let Arrived { at, part, is_complete, room } = answer?;
            merge.sources[at].follow(self.of, &part)?;
            let is_kept = merge.add(self.of, at, part.items, is_complete.then_some(most));
            if !is_kept.ok_or_else(|| self.edge.resources.memory.exhausted())? {
                self.names_only.set(true);
            }
            drop(room);
            merge.rank(at);
        }
    }

    /// Asks a partition for its next names.
    async fn part(
        &self,
        at: usize,
        section: Section,
        after: Option<Bytes>,
        limit: usize,
    ) -> Result<Arrived<'_, T>, Problem> {
        let wants_values = || self.asked.values && !self.names_only.get();
        let each = MAX_KEY_BYTES + (self.of.largest)(&self.edge.resources.limits, wants_values());
        let room = self.room_to_arrive((limit * each).min(MAX_PAGE_BYTES + each)).await?;
        // Earlier answers may have shown meanwhile that the values are large.
        let values = wants_values();
        let limit = u32::try_from(limit).unwrap_or(self.of.most);
        // With several prefixes, one read does not show all that a transaction has written in this partition.
        let is_first = after == self.asked.after && self.asked.remaining().len() == 1;
        let part = self.ask(section, after, limit, values, is_first).await?;
        Ok(Arrived { at, part, is_complete: values == self.asked.values, room })
    }

    /// Asks a partition for names. `is_first`: nothing that it has returned before is in the page.
    async fn ask(
        &self,
        section: Section,
        after: Option<Bytes>,
        limit: u32,
        values: bool,
        is_first: bool,
    ) -> Result<Part<T>, Problem> {
        let txns = self.with_txns.then(|| TxnQuery {
            within_us: micros(self.started.elapsed() + REPORTED_MARGIN),
            after_index: None,
            pause_us: micros(self.pause),
        });
        let part = self.submit(section, after, limit, values, txns).await?;
        if let Some(TxnReport { index, within_us, ended, .. }) = &part.txns {
            let mut first_reads = self.first_reads.borrow_mut();
            first_reads.entry(section).and_modify(|(_, several)| *several = true).or_insert((*index, !is_first));
            // The times are measured by other clocks, which run at nearly the same speed.
            let since_start = self.started.elapsed();
            let since_start_us = micros(since_start + since_start / 1000) + 10;
            let counts = |ended: &&EndedKey| ended.age_us <= since_start_us && !(ended.is_local && is_first);
            let mut txn_keys = self.txn_keys.borrow_mut();
            txn_keys.extend(ended.iter().filter(counts).map(|ended| alone(&ended.key)));
            txn_keys.extend((*within_us <= since_start_us).then(Bytes::new));
        }
        Ok(part)
    }

    async fn submit(
        &self,
        section: Section,
        after: Option<Bytes>,
        limit: u32,
        values: bool,
        txns: Option<TxnQuery>,
    ) -> Result<Part<T>, Problem> {
        let scan = Scan { prefix: self.asked.remaining()[section.prefix].clone(), after, limit, values, txns };
        let operation = (self.of.operation)(scan, self.asked.consistency);
        let reply = self.edge.router.submit(section.partition.group(), operation, self.left()).await;
        (self.of.part)(reply)
    }

    /// Whether a transaction with keys of the page ended after the listing started. If not, the page shows all of every transaction or
    /// nothing of it.
    async fn txn_ended_meanwhile(&self, page: &Page<T>) -> Result<bool, Problem> {
        if !self.with_txns {
            return Ok(false);
        }
        if self.reads_alone.get() {
            let sections = self.sections(self.edge.map()?.partitions());
            let asking = sections.map(|section| self.ask(section, self.asked.after.clone(), 1, false, false));
            let mut asked = iter(asking).buffer_unordered(CONCURRENCY);
            while let Some(part) = asked.next().await {
                part?;
            }
        }
        Ok(self.txn_keys.borrow().iter().any(|key| is_in(page, key)))
    }

    /// Whether a transaction with keys of the page was prepared in a partition after the first read there. If not, all transactions that the
    /// page shows were prepared before that in all partitions. Reads wait for prepared transactions, so it shows all of their changes.
    async fn txn_began_meanwhile(&self, page: &Page<T>) -> Result<bool, Problem> {
        let (first_reads, reads_alone) = (self.first_reads.take(), self.reads_alone.get());
        if first_reads.len() != self.opened.get() * self.edge.map()?.partitions() as usize {
            return Ok(true);
        }
        let asking = first_reads.into_iter().map(|(section, (index, several))| async move {
            let query = TxnQuery { within_us: 0, after_index: Some(index), pause_us: micros(self.pause) };
            let part = self.submit(section, self.asked.after.clone(), 1, false, Some(query)).await?;
            let prepared = part.txns.and_then(|report| report.prepared);
            Ok::<bool, Problem>(prepared.is_none_or(|keys| {
                keys.iter().any(|written| is_in(page, &written.key) && (several || reads_alone || !written.is_local))
            }))
        });
        let mut asked = iter(asking).buffer_unordered(CONCURRENCY);
        while let Some(began) = asked.next().await {
            if began? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lets transactions go on before the end of the pause. Without a response, that takes a little longer.
    async fn end_pause(&self) {
        let Some(map) = self.edge.map().ok().filter(|_| !self.pause.is_zero()) else { return };
        let end = Some(TxnQuery { after_index: Some(u64::MAX), ..TxnQuery::default() });
        let sections = self.sections(map.partitions());
        let asking = sections.map(|section| self.submit(section, self.asked.after.clone(), 1, false, end));
        iter(asking).buffer_unordered(CONCURRENCY).for_each(|_| ready(())).await;
    }

    /// Reads the content of one name.
    async fn read(&self, name: &Bytes, merge: &mut Merge<T>) -> Result<Read<T>, Problem> {
        self.reads_alone.set(true);
        let _room = self.room_to_arrive((self.of.largest)(&self.edge.resources.limits, self.asked.values)).await?;
        let operation = (self.of.one)(name.clone(), self.asked.consistency)?;
        let group = self.edge.map()?.partition_of(name).group();
        let reply = self.edge.router.submit(group, operation, self.left()).await;
        let Some(content) = (self.of.found)(reply)? else { return Ok(Read::Gone) };
        let bytes = (self.of.bytes)(&content);
        if merge.room.grow(bytes) {
            return Ok(Read::Found(content));
        }
        merge.drop_content();
        Ok(if merge.room.grow(bytes) { Read::Found(content) } else { Read::NoRoom })
    }

    /// Waits until a reply of up to this many bytes may arrive.
    async fn room_to_arrive(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Problem> {
        let room = self.edge.resources.replies.take(bytes);
        timeout(self.left(), room).await.map_err(|_| {
            let detail = "the time of the request was over before all partitions were read; nothing was changed";
            Problem::temporary(Kind::TimedOut, detail)
        })
    }

    fn left(&self) -> Duration {
        self.asked.left()
    }
}

/// Whether a key of a transaction can be in the page. The empty key stands for any.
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
