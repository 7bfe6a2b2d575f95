//! Records the reads of one attempt, and decides whether its page can have a part of a transaction.
//! `replica/requests/txns/recent.rs` is the side of the leaders.

use std::time::Duration;

use annulus_types::id::PartitionId;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::changes::Position;
use crate::listing::content::detach;
use crate::partition::{EndedKey, PreparedKey, TxnReport};
use crate::time::Instant;

/// Leaders report transactions that ended this long before the attempt, too, because the response takes time.
const REPORTED_MARGIN_US: u64 = 100_000;

/// The names with one prefix in one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Section {
    /// Index in the prefixes of the query.
    pub(super) prefix: usize,
    pub(super) partition: PartitionId,
}

/// The log indexes and the transactions that the partitions have reported.
#[derive(Debug)]
pub(super) struct Reads {
    started: Instant,
    /// For each partition, the log index of its earliest read.
    indexes: Vec<Option<u64>>,
    /// By prefix and partition. Only has reads with a report.
    first_reads: Vec<Vec<Option<FirstRead>>>,
    /// The smallest key of the transactions that ended after the start. It is empty if a leader does not know them all.
    smallest_ended: Option<Bytes>,
}

#[derive(Debug, Clone, Copy)]
struct FirstRead {
    index: u64,
    /// Whether the page has no other read of the partition. One read shows a local transaction completely or not at all.
    is_only: bool,
}

impl Reads {
    pub(super) fn new(started: Instant, partitions: u32) -> Self {
        Self { started, indexes: vec![None; partitions as usize], first_reads: Vec::new(), smallest_ended: None }
    }

    /// Returns the time for which a leader must report the ended transactions.
    pub(super) fn window_us(&self, now: Instant) -> u64 {
        self.max_age_us(now) + REPORTED_MARGIN_US
    }

    /// Returns the longest time that a leader can have measured since the start. As with leader leases, this member's clock
    /// may be 20 % slower than that of the leader.
    fn max_age_us(&self, now: Instant) -> u64 {
        let elapsed = now.since(self.started);
        micros(elapsed + elapsed / 4) + 10
    }

    /// Records the log indexes of the sections in one reply, and its report. `is_first`: the page has no other result of these
    /// partitions so far.
    pub(super) fn record(
        &mut self,
        now: Instant,
        read: impl IntoIterator<Item = (Section, u64)>,
        report: Option<&TxnReport>,
        is_first: bool,
    ) {
        for (Section { prefix, partition }, index) in read {
            let earliest = &mut self.indexes[partition.0 as usize];
            *earliest = Some(earliest.map_or(index, |known| known.min(index)));
            if report.is_some() {
                while self.first_reads.len() <= prefix {
                    self.first_reads.push(vec![None; self.indexes.len()]);
                }
                match &mut self.first_reads[prefix][partition.0 as usize] {
                    Some(first) => first.is_only = false,
                    first => *first = Some(FirstRead { index, is_only: is_first }),
                }
            }
        }
        let Some(TxnReport { within_us, ended, .. }) = report else { return };
        let since_start_us = self.max_age_us(now);
        let counts = |ended: &&EndedKey| ended.age_us <= since_start_us && !(ended.is_local && is_first);
        let smallest = match *within_us <= since_start_us {
            true => Some(Bytes::new()),
            false => ended.iter().filter(counts).map(|ended| &ended.key).min().map(detach),
        };
        self.smallest_ended = self.smallest_ended.take().into_iter().chain(smallest).min();
    }

    /// Whether a transaction with keys up to `end` ended after the start. If not, the page shows all of every transaction or
    /// nothing of it.
    pub(super) fn has_ended_txn(&self, end: Option<&Bytes>) -> bool {
        self.smallest_ended.as_ref().is_some_and(|key| is_in_page(key, end))
    }

    /// Returns the log index of the first read of a section, if its leader has reported transactions.
    pub(super) fn first_index(&self, section: Section) -> Option<u64> {
        self.first_read(section).map(|first| first.index)
    }

    fn first_read(&self, section: Section) -> Option<FirstRead> {
        self.first_reads.get(section.prefix)?[section.partition.0 as usize]
    }

    /// Whether a transaction with keys up to `end` was prepared in a section after the first read there. If that is false for all
    /// sections, each transaction that the page shows was prepared before all reads. Reads wait for prepared transactions, so the
    /// page shows all of their changes.
    pub(super) fn has_prepared_txn(&self, section: Section, report: Option<TxnReport>, end: Option<&Bytes>) -> bool {
        let is_only = self.first_read(section).expect("only sections with a report are verified").is_only;
        let counts = |written: &PreparedKey| is_in_page(&written.key, end) && !(written.is_local && is_only);
        let prepared = report.and_then(|report| report.prepared);
        prepared.is_none_or(|keys| keys.iter().any(counts) && !planted(Bug::ListingIgnoresLaterPrepare))
    }

    /// Returns the position of each partition. One without an index makes a watch reset.
    pub(super) fn positions(&self) -> Vec<Position> {
        self.indexes.iter().map(|index| Position::after(index.unwrap_or_default())).collect()
    }
}

/// The last page has no end.
fn is_in_page(key: &Bytes, end: Option<&Bytes>) -> bool {
    end.is_none_or(|end| key <= end)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
