//! Finds out whether a range has changed in the revisions that a keyspace has compacted by itself.
//!
//! A client resumes a watch after its last event, which can be hours old. The watch has missed nothing if no key of its range has
//! changed since. The head of a key shows its last change, until the sweep removes the head of a deleted key. [`Deletions`] then
//! keeps a span that covers the key.
//!
//! # Invariants
//!
//! - A range that has changed is never reported as unchanged. The opposite happens only to a range that overlaps a span.
//! - A compaction by a client, a restore and a recovery end all earlier watches, because their callers expect that.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::bugs::tunable;
use crate::codec::{RecordFormat, Result as CodecResult, encodings};
use crate::partition::keyspace::model::{End, Head, KeyRange, Position};
use crate::partition::keyspace::plan::Stop;
use crate::partition::keyspace::read::{BYTES_PER_WORK, Budget, LOOKUP_WORK, Records};
use crate::partition::keyspace::record::{DELETIONS, HEAD, content_key, head_key, take};
use crate::partition::keyspace::response::Failure;
use crate::partition::table::Error;

const RECORD: RecordFormat = RecordFormat { what: "deletions of a keyspace", version: 1, usual_bytes: 1024 };
/// Entries depend on both limits, so a change needs a new format level.
const MAX_SPANS: usize = 512;
/// A span has only this many bytes of a key.
const KEY_BYTES: usize = 128;

/// The deleted keys that have no head.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Deletions {
    /// The first revision that the spans cover.
    since: u64,
    /// The record is valid only while the keyspace has this compacted revision. So other causes of compaction need not know it.
    pub(super) compacted: u64,
    /// In ascending order, without overlaps.
    spans: Vec<Span>,
}

/// The keys whose shortened form is in `first..=last`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    first: Bytes,
    last: Bytes,
    /// The revision of the latest deletion.
    revision: u64,
}

impl Deletions {
    pub(super) fn starting_at(compacted: u64) -> Self {
        Self { since: compacted, compacted, spans: Vec::new() }
    }

    /// Returns the record, if it is valid for a keyspace with this compacted revision.
    pub(super) fn read(records: Records<'_>, compacted: u64) -> Result<Option<Self>, Error> {
        let record = records.table.get(&content_key(records.id, DELETIONS, &[]))?;
        let found = record.map(Self::decode).transpose().map_err(|source| records.damaged(source))?;
        Ok(found.filter(|found| found.compacted == compacted))
    }

    pub(super) fn encode(&self) -> Bytes {
        RECORD.encode(self)
    }

    fn decode(bytes: Bytes) -> CodecResult<Self> {
        RECORD.decode(bytes)
    }

    /// Adds keys, each with the revision of its deletion.
    pub(super) fn add(&mut self, keys: impl Iterator<Item = (Bytes, u64)>) {
        for (key, revision) in keys.filter(|(_, revision)| *revision >= self.since) {
            let key = key.slice(..shorten(&key).len());
            self.spans.push(Span { first: key.clone(), last: key, revision });
        }
        self.spans.sort();
        self.spans.dedup_by(|later, earlier| later.first <= earlier.last && earlier.absorb(later));
        let mut is_closed = self.gaps_to_close().into_iter();
        self.spans.dedup_by(|later, earlier| is_closed.next() == Some(true) && earlier.absorb(later));
    }

    /// Chooses the gaps between spans that are least likely to have a quiet watch: those between the keys of one folder, and first
    /// in the folder with the most gaps.
    fn gaps_to_close(&self) -> Vec<bool> {
        let excess = self.spans.len().saturating_sub(tunable(MAX_SPANS, 3));
        let gaps = Vec::from_iter(self.spans.windows(2).map(|pair| Gap::between(&pair[0].last, &pair[1].first)));
        let mut counts = BTreeMap::<&[u8], usize>::new();
        gaps.iter().for_each(|gap| *counts.entry(gap.folder).or_default() += 1);
        let mut order = Vec::from_iter(0..gaps.len());
        order.sort_by_cached_key(|&at| (gaps[at].depth, Reverse((counts[gaps[at].folder], gaps[at].shared_bytes))));
        let mut is_closed = vec![false; gaps.len()];
        order.into_iter().take(excess).for_each(|at| is_closed[at] = true);
        is_closed
    }

    /// Whether no key of the range was deleted in this revision or later.
    fn excludes(&self, range: &KeyRange, since: u64) -> bool {
        let start = shorten(&range.start);
        let overlaps = |span: &Span| {
            let starts_in_time = match &range.end {
                End::Single => span.first <= start,
                End::Before(end) => span.first < *end,
                End::Open => true,
            };
            starts_in_time && span.last >= start
        };
        since >= self.since && !self.spans.iter().any(|span| span.revision >= since && overlaps(span))
    }
}

impl Span {
    /// Extends the span over one that starts later. Returns `true`.
    fn absorb(&mut self, later: &Self) -> bool {
        self.last = (&self.last).max(&later.last).clone();
        self.revision = self.revision.max(later.revision);
        true
    }
}

/// The keys between two spans. A folder is a prefix that ends with `/`.
struct Gap<'a> {
    /// The longest folder of both ends.
    folder: &'a [u8],
    /// Number of further folders around its ends.
    depth: usize,
    shared_bytes: usize,
}

impl<'a> Gap<'a> {
    fn between(low: &'a [u8], high: &[u8]) -> Self {
        let shared_bytes = low.iter().zip(high).take_while(|(one, other)| one == other).count();
        let folder_bytes = low[..shared_bytes].iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1);
        let depth = low[shared_bytes..].iter().chain(&high[shared_bytes..]).filter(|byte| **byte == b'/').count();
        Self { folder: &low[..folder_bytes], depth, shared_bytes }
    }
}

fn shorten(key: &[u8]) -> &[u8] {
    &key[..key.len().min(tunable(KEY_BYTES, 3))]
}

/// Checks that the first keys of a range have no change from the revision `since` up to `before`. Returns the start of the rest.
pub(super) fn check_unchanged(
    records: Records<'_>,
    compacted: u64,
    range: &KeyRange,
    since: u64,
    before: Position,
) -> Result<Option<Bytes>, Stop> {
    Deletions::read(records, compacted)?.filter(|found| found.excludes(range, since)).ok_or(Failure::Compacted)?;
    let to = match &range.end {
        End::Single => content_key(records.id, HEAD, &[&range.start, &[0]]),
        End::Before(end) => head_key(records.id, end),
        End::Open => records.end_of(HEAD),
    };
    let (mut budget, mut recent, mut next) = (Budget::of_read(), Vec::new(), None);
    records.scan(&head_key(records.id, &range.start), &to, |key, mut record| {
        if budget.is_spent() {
            next = Some(Bytes::copy_from_slice(key));
            return Ok(false);
        }
        let head = take::<Head>(&mut record)?;
        budget.spend(1 + key.len() / BYTES_PER_WORK);
        if head.position.revision >= since {
            budget.spend(16 * LOOKUP_WORK);
            recent.push((Bytes::copy_from_slice(key), head));
        }
        Ok(true)
    })?;
    for (key, head) in recent {
        let read_ahead = |_: &Error| records.read_history_ahead(&key, &to, before);
        // The revision of a key without a change is 0.
        if records.head_before(&key, head, before, &mut budget).inspect_err(read_ahead)?.position.revision
            >= since.max(1)
        {
            return Err(Failure::Compacted.into());
        }
    }
    Ok(next)
}

encodings! {
    struct Deletions { since: u64, compacted: u64, spans: Vec<Span> }
    struct Span { first: Bytes, last: Bytes, revision: u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_keeps_its_bytes() {
        let spans = vec![Span { first: "a".into(), last: "bc".into(), revision: 3 }];
        let deletions = Deletions { since: 2, compacted: 4, spans };
        let bytes = b"\x01\x02\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0a\x02\0\0\0bc\x03\0\0\0\0\0\0\0";
        assert_eq!(deletions.encode(), &bytes[..]);
        assert_eq!(Deletions::decode(Bytes::from_static(bytes)), Ok(deletions));
    }

    #[test]
    fn many_deletions_in_one_folder_leave_the_other_folders_exact() {
        let mut deletions = Deletions::starting_at(0);
        let few = ["/a/long/path/config/a", "/a/long/path/config/c", "/services/one/1", "/services/two/1"];
        deletions.add(few.into_iter().map(|key| (key.into(), 5)));
        for round in 0..20_u64 {
            let key =
                |number: u64| format!("/events/{:016x}", (round * 500 + number).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            deletions.add((0..500).map(|number| (key(number).into(), 6 + round)));
            assert!(deletions.spans.len() <= MAX_SPANS);
        }
        let excludes = |key: &'static str, since| deletions.excludes(&KeyRange::single(key.into()), since);
        assert!(excludes("/a/long/path/config/b", 1) && excludes("/services/three/1", 1) && excludes("/leader", 1));
        assert!(few.iter().all(|key| !excludes(key, 5) && excludes(key, 6)));
    }
}
