//! The stages of a listing, and their requests.
//!
//! ```text
//!  Merging ──▶ Reporting ──no transaction has ended───────────────────────────┐
//!     ▲            └──▶ Verifying ──none was prepared since the reads──────────┼─▶ Resuming ──▶ page or error
//!     │                     └──▶ Conflict ──deadline───────────────────────────┘
//!     └──again, with a pause────────┘
//! ```
//!
//! A stage ends when all its calls have their replies. Only a conflict cancels the open calls. Usually only `Merging` has any.

use std::collections::VecDeque;
use std::sync::Arc;

use annulus_types::id::{GroupId, PartitionId};
use bytes::Bytes;

use crate::changes::{Space, WATCH_LEVEL};
use crate::listing::batches::{batches, singles};
use crate::listing::content::{Content, Part, in_moment};
use crate::listing::merge::{Cursor, Merge};
use crate::listing::query::{Error, Host, Limits, Page, Query};
use crate::listing::reads::{Reads, Section};
use crate::map::Map;
use crate::partition::{Consistency, MAX_KEY_BYTES, MAX_PAGE_BYTES, MergedPage, Scan, TxnQuery};
use crate::request::{Operation, Reply};
use crate::time::Instant;

/// Maximum number of open calls.
const CONCURRENCY: usize = 32;
/// Maximum time for which leaders pause transactions that write keys of a listing. The pause ends when the page is complete.
const PAUSE_US: u64 = 500_000;
/// Format level from which leaders report transactions.
const REPORT_LEVEL: u16 = 3;

/// State machine of one page. It is over after [`Next::Page`], and after any error.
#[derive(Debug)]
pub struct Listing<T> {
    query: Query,
    limits: Limits,
    map: Arc<Map>,
    deadline: Instant,
    stage: Stage,
    attempt: Attempt<T>,
    /// Time for which the leaders must pause transactions. It is 0 in the first attempt.
    pause_us: u64,
    /// The calls of the stage that the runtime has not taken yet.
    queued: VecDeque<Purpose>,
    open_calls: usize,
}

/// The next task of the runtime.
#[derive(Debug)]
pub enum Next<T> {
    /// Reserve [`Call::reply_bytes`], route [`Listing::request`], and pass the reply to [`Listing::on_reply`]. Calls run
    /// concurrently.
    Call(Call),
    /// Wait for the reply to an open call.
    Wait,
    /// Drop all open calls without their replies.
    CancelCalls,
    Page(Page<T>),
}

/// One request to a partition or to a lane.
#[derive(Debug)]
pub struct Call {
    /// Maximum size of the reply, or `None` if that is small.
    pub reply_bytes: Option<usize>,
    purpose: Purpose,
    /// Whether a request for names was also for their values.
    values: bool,
}

#[derive(Debug)]
enum Purpose {
    /// The next names of this source of the merge.
    Names(usize),
    Content(Bytes),
    /// A query for transactions, which depends on the stage.
    Txns(Section),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Merging,
    /// After reads of single names, the leaders report the ended transactions again.
    Reporting,
    /// The leaders report the transactions that were prepared after the first read.
    Verifying,
    /// The page may show a part of a transaction.
    Conflict,
    /// The leaders end their pause early. If a request fails, the pause expires.
    Resuming {
        is_consistent: bool,
    },
}

/// One read of the page.
#[derive(Debug)]
struct Attempt<T> {
    /// Number of prefixes that were opened. The merge has the last of them.
    opened: usize,
    merge: Merge<T>,
    reads: Reads,
    items: Vec<(Bytes, T)>,
    bytes: usize,
    /// Whether names follow after the page. Once it is set, the page is complete.
    more: bool,
    /// Set when the values exceed the buffer. Later requests then fetch only names.
    names_only: bool,
    /// Whether values were read one by one, after the partitions had reported transactions.
    has_single_reads: bool,
}

impl<T: Content> Attempt<T> {
    fn new(now: Instant, query: &Query, map: &Map) -> Self {
        Self {
            opened: 0,
            merge: Merge::new(),
            reads: Reads::new(now, map.partitions()),
            items: Vec::with_capacity(query.limit.min(128)),
            bytes: 0,
            more: false,
            names_only: false,
            has_single_reads: false,
        }
    }

    fn push(&mut self, name: Bytes, content: T) {
        self.bytes += name.len() + content.bytes();
        self.items.push((name, content));
    }

    /// Returns the last name, unless this is the last page.
    fn end(&self) -> Option<&Bytes> {
        self.items.last().filter(|_| self.more).map(|(name, _)| name)
    }
}

impl<T: Content> Listing<T> {
    /// Starts a listing. The caller's clock must include suspension.
    pub fn new(mut query: Query, limits: Limits, map: Arc<Map>, now: Instant, deadline: Instant) -> Self {
        query.skip_passed_prefixes();
        let (stage, attempt) = (Stage::Merging, Attempt::new(now, &query, &map));
        Self { query, limits, map, deadline, stage, attempt, pause_us: 0, queued: VecDeque::new(), open_calls: 0 }
    }

    /// Continues until the runtime has a task.
    pub fn next(&mut self, now: Instant, host: &mut dyn Host) -> Result<Next<T>, Error> {
        loop {
            if self.open_calls < CONCURRENCY
                && let Some(purpose) = self.queued.pop_front()
            {
                self.open_calls += 1;
                return Ok(Next::Call(Call { reply_bytes: self.reply_bytes(&purpose), purpose, values: false }));
            }
            match self.stage {
                Stage::Conflict => {
                    self.retry(now, host);
                    return Ok(Next::CancelCalls);
                }
                _ if self.open_calls > 0 => return Ok(Next::Wait),
                Stage::Merging => self.merge_next(now, host)?,
                Stage::Reporting if self.attempt.reads.has_ended_txn(self.attempt.end()) => {
                    let can_verify = self.sections().all(|section| self.attempt.reads.first_index(section).is_some());
                    self.enter(if can_verify { Stage::Verifying } else { Stage::Conflict });
                }
                Stage::Reporting | Stage::Verifying => self.enter(Stage::Resuming { is_consistent: true }),
                Stage::Resuming { is_consistent: false } => return Err(Error::Contended),
                Stage::Resuming { is_consistent: true } => {
                    let (more, positions) = (self.attempt.end().is_some(), self.attempt.reads.positions());
                    return Ok(Next::Page(Page { items: std::mem::take(&mut self.attempt.items), more, positions }));
                }
            }
        }
    }

    /// Builds the request of a call, once the memory for its reply is reserved. Replies that arrived during that wait may have
    /// shown that the values are large.
    pub fn request(&self, now: Instant, call: &mut Call) -> Result<(GroupId, Operation), Error> {
        let (Query { prefixes, consistency, moment, sizes, .. }, txns) = (&self.query, self.ended_query(now));
        let (partition, operation) = match &call.purpose {
            Purpose::Names(source) => {
                call.values = self.wants_values();
                let Cursor { partitions, after, limit } = self.attempt.merge.cursor(*source);
                let prefix = prefixes[self.attempt.opened - 1].clone();
                let scan =
                    Scan { prefix, after: after.clone(), limit: *limit, values: call.values, sizes: *sizes, txns };
                let operation = match partitions.len() {
                    1 => T::scan(scan, *consistency),
                    _ => Operation::ScanMany { partitions: partitions.clone(), scan, consistency: *consistency },
                };
                (partitions[0], operation)
            }
            Purpose::Content(name) => (self.map.partition_of(name), T::get(name.clone(), *consistency)?),
            Purpose::Txns(section) => {
                let after_index = self.attempt.reads.first_index(*section);
                let txns = match self.stage {
                    Stage::Reporting => txns,
                    Stage::Resuming { .. } => Some(TxnQuery { after_index: Some(u64::MAX), ..TxnQuery::default() }),
                    _ => Some(TxnQuery { within_us: 0, after_index, pause_us: self.pause_us }),
                };
                let (prefix, after) = (prefixes[section.prefix].clone(), self.query.after.clone());
                (
                    section.partition,
                    T::scan(Scan { prefix, after, limit: 1, values: false, sizes: false, txns }, *consistency),
                )
            }
        };
        Ok((partition.group(), in_moment(operation, *moment)))
    }

    /// Handles the final reply to a call. After this, the runtime can release the memory for the reply.
    pub fn on_reply(&mut self, now: Instant, call: Call, reply: Reply, host: &mut dyn Host) -> Result<(), Error> {
        self.open_calls -= 1;
        match (call.purpose, self.stage) {
            (Purpose::Names(source), _) => {
                let items = self.follow_source(now, source, reply)?.items;
                let max_bytes = (call.values == self.query.values).then(|| self.max_buffered_bytes());
                self.attempt.names_only |= !self.attempt.merge.add(source, items, max_bytes, host)?;
                self.read_drained();
            }
            (Purpose::Content(name), _) => {
                match T::found(reply)?.map(|it| if self.query.sizes { it.into_size() } else { it }) {
                    None => {}
                    Some(content) if self.attempt.merge.make_room(content.bytes(), host) => {
                        self.attempt.push(name, content)
                    }
                    Some(_) if self.attempt.items.is_empty() => return Err(Error::NoMemory),
                    // The next page begins with this name.
                    Some(_) => self.attempt.more = true,
                }
            }
            (Purpose::Txns(section), Stage::Reporting) => {
                let Part { index, txns, .. } = T::part(reply)?;
                self.attempt.reads.record(now, index.map(|index| (section, index)), txns.as_ref(), false);
            }
            (Purpose::Txns(section), Stage::Verifying) => {
                if self.attempt.reads.has_prepared_txn(section, T::part(reply)?.txns, self.attempt.end()) {
                    self.enter(Stage::Conflict);
                }
            }
            (Purpose::Txns(_), _) => {}
        }
        Ok(())
    }

    /// Panics if an invariant is broken.
    pub fn check(&self, host: &dyn Host) {
        let Attempt { merge, items, bytes, .. } = &self.attempt;
        let names = || items.iter().map(|(name, _)| name);
        assert!(self.open_calls <= CONCURRENCY && items.len() <= self.query.limit);
        assert!(self.query.after.iter().chain(names()).is_sorted_by(|a, b| a < b), "the names ascend from the start");
        assert!(names().all(|name| self.query.prefixes.iter().any(|prefix| name.starts_with(prefix))));
        assert_eq!(*bytes, items.iter().map(|(name, content)| name.len() + content.bytes()).sum::<usize>());
        let spare_bytes = host.reserved_bytes().checked_sub(*bytes).expect("the memory of the page is reserved");
        merge.check(names().next_back(), spare_bytes.min(self.max_buffered_bytes()));
        let is_merging = self.stage == Stage::Merging;
        assert!(self.queued.iter().all(|purpose| matches!(purpose, Purpose::Txns(_)) != is_merging));
        assert!(self.pause_us == 0 || self.checks_txns(), "only a conflict pauses transactions");
    }

    /// Members of older releases can't report transactions. Stale reads promise nothing about them. A moment has each one
    /// completely or not at all.
    fn checks_txns(&self) -> bool {
        self.map.level >= REPORT_LEVEL && self.query.consistency != Consistency::Stale && self.query.moment.is_none()
    }

    fn ended_query(&self, now: Instant) -> Option<TxnQuery> {
        if self.checks_txns() {
            let within_us = self.attempt.reads.window_us(now);
            return Some(TxnQuery { within_us, after_index: None, pause_us: self.pause_us });
        }
        // The report also has the index, which a stale listing needs for its positions.
        (self.map.level >= WATCH_LEVEL && self.query.moment.is_none()).then(TxnQuery::default)
    }

    fn wants_values(&self) -> bool {
        self.query.values && !self.attempt.names_only
    }

    /// The page, and about as much again for the next names of partitions that are not part of it.
    fn max_buffered_bytes(&self) -> usize {
        2 * self.limits.max_page_bytes
    }

    fn reply_bytes(&self, purpose: &Purpose) -> Option<usize> {
        match purpose {
            Purpose::Names(source) => {
                let each = MAX_KEY_BYTES + T::max_bytes(self.limits, self.wants_values());
                Some((self.attempt.merge.cursor(*source).limit as usize * each).min(MAX_PAGE_BYTES + each))
            }
            Purpose::Content(_) => Some(T::max_bytes(self.limits, self.query.values)),
            Purpose::Txns(_) => None,
        }
    }

    /// Returns all sections that were read.
    fn sections(&self) -> impl Iterator<Item = Section> + use<T> {
        let partitions = self.map.partitions();
        (0..self.attempt.opened)
            .flat_map(move |prefix| (0..partitions).map(move |at| Section { prefix, partition: PartitionId(at) }))
    }

    fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        self.queued.clear();
        let queries_leaders = match stage {
            Stage::Merging | Stage::Conflict => false,
            Stage::Reporting => self.checks_txns() && self.attempt.has_single_reads,
            Stage::Verifying => true,
            Stage::Resuming { .. } => self.pause_us > 0,
        };
        if queries_leaders {
            self.queued.extend(self.sections().map(Purpose::Txns));
        }
    }

    /// Discards the page. Reads it again unless the deadline has passed.
    fn retry(&mut self, now: Instant, host: &mut dyn Host) {
        self.open_calls = 0;
        if now < self.deadline {
            (self.attempt, self.pause_us) = (Attempt::new(now, &self.query, &self.map), PAUSE_US);
            self.enter(Stage::Merging);
        } else {
            (self.attempt.items, self.attempt.bytes) = (Vec::new(), 0);
            self.enter(Stage::Resuming { is_consistent: false });
        }
        host.shrink_to(0);
    }

    /// Moves one name to the page, or queues the calls that this needs, or ends the stage.
    fn merge_next(&mut self, now: Instant, host: &mut dyn Host) -> Result<(), Error> {
        let attempt = &mut self.attempt;
        let has_names = attempt.merge.has_more();
        // A full page also needs the next prefix, to know whether it is the last page.
        if !has_names && attempt.opened < self.query.prefixes.len() {
            return self.open_prefix(now, host);
        }
        let is_full = attempt.items.len() >= self.query.limit || attempt.bytes >= self.limits.max_page_bytes;
        attempt.more |= has_names && is_full;
        if attempt.more || !has_names {
            attempt.merge = Merge::new();
            host.shrink_to(attempt.bytes);
            self.enter(Stage::Reporting);
            return Ok(());
        }
        match attempt.merge.pop() {
            None => self.read_drained(),
            Some((_, Some(content))) if content.is_skipped() => {}
            Some((name, Some(content))) => attempt.push(name, content),
            Some((name, None)) => {
                attempt.has_single_reads = true;
                self.queued.push_back(Purpose::Content(name));
            }
        }
        Ok(())
    }

    fn open_prefix(&mut self, now: Instant, host: &dyn Host) -> Result<(), Error> {
        let Self { query, map, attempt, .. } = self;
        if attempt.opened > 0 && now >= self.deadline {
            return Err(Error::PrefixesTimedOut);
        }
        let may_batch = T::SPACE == Space::Keys && query.moment.is_none() && self.pause_us == 0;
        let sources = if may_batch { batches(host, map, query) } else { singles(map) };
        let cursor = |partitions| first_cursor::<T>(query, map, partitions, query.after.clone());
        (attempt.opened, attempt.merge) = (attempt.opened + 1, Merge::new());
        attempt.merge.add_sources(sources.into_iter().map(cursor));
        self.read_drained();
        Ok(())
    }

    fn read_drained(&mut self) {
        self.queued.extend(self.attempt.merge.take_drained().map(Purpose::Names));
    }

    /// Decodes and records the reply of a source. Partitions that a lane has not read become sources of their own.
    fn follow_source(&mut self, now: Instant, source: usize, reply: Reply) -> Result<Part<T>, Error> {
        let checks_txns = self.checks_txns();
        let Self { query, map, attempt: Attempt { opened, merge, reads, .. }, .. } = self;
        let Cursor { partitions, after, .. } = merge.cursor(source);
        // With several prefixes, one read does not show all that a transaction has written in this partition.
        let is_first = *after == query.after && query.prefixes.len() == 1;
        let section = |partition| Section { prefix: *opened - 1, partition };
        if let [partition] = partitions[..] {
            let part = T::part(reply)?;
            let read = part.index.map(|index| (section(partition), index));
            reads.record(now, read, part.txns.as_ref().filter(|_| checks_txns), is_first);
            return merge.follow(source, &part, &[]).map(|()| part);
        }
        let MergedPage { page, indexes } = match reply {
            Reply::ScanMany(merged) if merged.indexes.len() == partitions.len() => merged,
            // The requests for single partitions report the cause.
            _ => MergedPage { indexes: vec![None; partitions.len()], ..MergedPage::default() },
        };
        let (part, after) = (T::part(Reply::Scan(page))?, after.clone());
        let all = || partitions.iter().copied().zip(&indexes);
        let read = all().filter_map(|(partition, index)| Some((section(partition), (*index)?)));
        reads.record(now, read, part.txns.as_ref().filter(|_| checks_txns), is_first);
        let unread: Vec<_> = all().filter(|(_, index)| index.is_none()).map(|(partition, _)| partition).collect();
        merge.add_sources(unread.iter().map(|one| first_cursor::<T>(query, map, vec![*one], after.clone())));
        merge.follow(source, &part, &unread).map(|()| part)
    }
}

/// The first request of a source is for more than its average part of the page, so that it seldom needs a second one.
fn first_cursor<T: Content>(query: &Query, map: &Map, partitions: Vec<PartitionId>, after: Option<Bytes>) -> Cursor {
    let average = (query.limit * partitions.len()).div_ceil(map.partitions() as usize);
    let wanted = if query.values && partitions.len() == 1 { average + 1 } else { 2 * average + 4 };
    let limit = u32::try_from(wanted.min(query.limit)).unwrap_or(u32::MAX).min(T::MAX_NAMES);
    Cursor { partitions, after, limit }
}
