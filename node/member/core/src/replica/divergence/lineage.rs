//! The terms of a log, which outlast its entries, and the rules that prove that two logs have diverged.
//!
//! Each rule follows from Raft's safety alone. None depends on the time at which an [`Outline`] was made.

use annulus_types::id::GroupId;
use bytes::Bytes;

use crate::codec::{self, Codec, Reader, Writer, encodings};
use crate::group::LogPosition;
use crate::recovery::JUMP;
use crate::replica::error::Error;
use crate::state::{State, TableId};

const VERSION: u8 = 1;
/// Number of terms that a replica remembers.
const MAX_KEPT_SPANS: usize = 128;
/// Number of terms in a message. The receiver compares them with all that it remembers.
const MAX_SENT_SPANS: usize = 4;

/// Entries of one term. If a snapshot has skipped entries, the term can have others before and after them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    term: u64,
    first: u64,
    last: u64,
    /// Index and CRC-32 of the first entry with a payload. It distinguishes two leaders that had the same term.
    sample: Option<(u64, u32)>,
}

impl Span {
    fn at(LogPosition { index, term }: LogPosition) -> Self {
        Self { term, first: index, last: index, sample: None }
    }

    /// Returns an index that shows that no log can have both spans.
    fn contradiction(self, other: Self) -> Option<u64> {
        if self.term == other.term {
            let (ours, theirs) = self.sample.zip(other.sample)?;
            return (ours.0 == theirs.0 && ours.1 != theirs.1).then_some(ours.0);
        }
        let (earlier, later) = if self.term < other.term { (self, other) } else { (other, self) };
        (earlier.last >= later.first).then_some(later.first)
    }
}

/// The latest terms of a log, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage {
    spans: Vec<Span>,
}

/// The description of a whole log, including the entries that are not committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outline {
    pub committed: LogPosition,
    pub lineage: Lineage,
}

encodings! {
    struct Span { term: u64, first: u64, last: u64 where first <= last, sample: Option<(u64, u32)> }
    struct Lineage { spans: Vec<Span> where spans.len() <= MAX_KEPT_SPANS }
    struct Outline { committed: LogPosition, lineage: Lineage }
}

impl Lineage {
    /// Adds an entry, or the position of a snapshot. Returns whether more than the last index has changed.
    pub fn push<'a>(&mut self, position: LogPosition, payload: impl FnOnce() -> Option<&'a Bytes>) -> bool {
        let last = self.last();
        if position.index <= last.index {
            return false;
        }
        if is_across_recovery(last, position) {
            self.spans.clear();
        }
        let is_new = position.term != last.term;
        if is_new {
            self.spans.drain(..self.spans.len().saturating_sub(MAX_KEPT_SPANS - 1));
            self.spans.push(Span::at(position));
        }
        let Some(span) = self.spans.last_mut() else { return false };
        span.last = position.index;
        if span.sample.is_some() {
            return false;
        }
        span.sample = payload().filter(|bytes| !bytes.is_empty()).map(|bytes| (position.index, crc32fast::hash(bytes)));
        is_new || span.sample.is_some()
    }

    /// Returns the end of the log.
    pub fn last(&self) -> LogPosition {
        self.spans.last().map(|span| LogPosition { index: span.last, term: span.term }).unwrap_or_default()
    }

    /// Whether the log certainly does not have this entry.
    pub fn lacks(&self, entry: LogPosition) -> bool {
        entry.index > self.last().index || self.spans.iter().any(|span| span.contradiction(Span::at(entry)).is_some())
    }

    /// Reads the record of the last checkpoint, and continues it to the position of the state.
    pub fn load(state: &dyn State, group: GroupId, applied: LogPosition) -> Result<Self, Error> {
        let decoded = state.get(TableId::LINEAGES, &key(group))?.map(decode::<Self>).transpose();
        let mut lineage = decoded.map_err(|source| Error::Damaged { group, source })?.unwrap_or_default();
        lineage.push(applied, || None);
        Ok(lineage)
    }

    /// Encodes the lineage for the receiver of a snapshot.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes the lineage of a snapshot.
    pub fn decode(bytes: Bytes) -> codec::Result<Self> {
        decode(bytes)
    }

    /// Writes the record for the next checkpoint.
    pub fn store(&self, state: &mut dyn State, group: GroupId) {
        state.put(TableId::LINEAGES, key(group), encode(self));
    }

    /// Deletes the record of a replica that is removed.
    pub fn forget(state: &mut dyn State, group: GroupId) {
        if state.get(TableId::LINEAGES, &key(group)) != Ok(None) {
            state.delete(TableId::LINEAGES, key(group));
        }
    }
}

impl Outline {
    /// Encodes the last terms for a message.
    pub fn encode(mut self) -> Bytes {
        let spans = &mut self.lineage.spans;
        spans.drain(..spans.len().saturating_sub(MAX_SENT_SPANS));
        encode(&self)
    }

    /// Decodes the outline in a message.
    pub fn decode(bytes: Bytes) -> codec::Result<Self> {
        decode(bytes)
    }

    /// Returns an index at which the two logs differ, although Raft guarantees that they are equal there.
    pub fn divergence(&self, other: &Self) -> Option<u64> {
        if is_across_recovery(self.committed, other.committed) {
            return None;
        }
        // Two logs with entries of one term are copies of that leader's log up to there.
        let is_shared = |term: &u64| other.lineage.spans.iter().any(|span| span.term == *term);
        let shared = self.lineage.spans.iter().map(|span| span.term).rfind(is_shared).unwrap_or_default();
        let in_shared = contradiction(self.spans_up_to_term(shared), &other.spans_up_to_term(shared));
        in_shared.or_else(|| contradiction(self.committed_spans(), &other.committed_spans()))
    }

    fn spans_up_to_term(&self, term: u64) -> impl Iterator<Item = Span> + Clone {
        self.lineage.spans.iter().copied().filter(move |span| span.term <= term)
    }

    fn committed_spans(&self) -> impl Iterator<Item = Span> + Clone {
        let begun = self.lineage.spans.iter().filter(|span| span.first <= self.committed.index);
        begun.map(|span| Span { last: span.last.min(self.committed.index), ..*span }).chain([Span::at(self.committed)])
    }
}

fn contradiction(mut ours: impl Iterator<Item = Span>, theirs: &(impl Iterator<Item = Span> + Clone)) -> Option<u64> {
    ours.find_map(|span| theirs.clone().find_map(|other| span.contradiction(other)))
}

/// A recovery gives up entries on purpose, so nothing from before it is compared.
fn is_across_recovery(first: LogPosition, second: LogPosition) -> bool {
    first.term.abs_diff(second.term) >= JUMP / 2
}

fn encode<T: Codec>(value: &T) -> Bytes {
    let mut writer = Writer::with_capacity(192);
    writer.u8(VERSION);
    T::write(&mut writer, value);
    writer.finish()
}

fn decode<T: Codec>(bytes: Bytes) -> codec::Result<T> {
    let mut reader = Reader::new(bytes, "lineage");
    reader.version(VERSION)?;
    let value = T::read(&mut reader)?;
    reader.end().map(|()| value)
}

fn key(group: GroupId) -> Bytes {
    Bytes::copy_from_slice(&group.0.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is an entry: a term, and maybe a payload. `|` follows the last committed one. A snapshot has skipped `_`.
    fn outline(log: &str) -> Outline {
        let (mut lineage, mut committed) = (Lineage::default(), LogPosition::default());
        for (index, word) in (1..).zip(log.split_whitespace()).filter(|(_, word)| *word != "_") {
            let position = LogPosition { index, term: word[..1].parse().unwrap() };
            let payload = Bytes::from(word[1..].replace('|', ""));
            lineage.push(position, || Some(&payload));
            committed = if word.ends_with('|') { position } else { committed };
        }
        Outline { committed, lineage }
    }

    #[test]
    fn only_logs_that_raft_rules_out_have_diverged() {
        for (first, second, expected) in [
            ("1 2 2a|", "", None),
            ("1 2 2a 2b|", "1 2|", None),
            ("1 2| 2a 2b", "1 2 3 3c|", None),
            ("1 2| 3 3a", "1 2 2b 4|", None),
            ("1 2 2a 2b 3|", "1 _ 2 2b|", None),
            ("1 2 2a 2b|", "1 2 3|", Some(3)),
            ("1 2 4 4a|", "1 2 3 3b 3c 5|", Some(3)),
            ("1 2 2a 2b 2c|", "1 _ _ 3|", Some(4)),
            ("1 2 3 3a|", "1 2 3 3b|", Some(4)),
            ("1 2| 3 3a", "1 2| 3 3b", Some(4)),
            ("1 2| 2a 3", "1 2| 3", Some(3)),
        ] {
            let (ours, theirs) = (outline(first), outline(second));
            assert_eq!((ours.divergence(&theirs), theirs.divergence(&ours)), (expected, expected), "{first}, {second}");
        }
    }

    #[test]
    fn a_recovery_ends_a_divergence() {
        let committed = LogPosition { index: JUMP + 4, term: JUMP + 3 };
        let [mut first, mut second] = ["1 2 3 3a|", "1 2 2b|"].map(outline);
        first.lineage.push(committed, || None);
        first.committed = committed;
        assert_eq!(first.divergence(&second), None);
        second.lineage.push(committed, || None);
        assert_eq!(first.divergence(&Outline { committed, ..second }), None);
    }

    #[test]
    fn records_and_messages_have_only_the_latest_terms() {
        let mut lineage = Lineage::default();
        assert!((1..=500).all(|index| lineage.push(LogPosition { index, term: index }, || None)));
        assert_eq!(decode::<Lineage>(encode(&lineage)).unwrap().spans.len(), MAX_KEPT_SPANS);
        let sent = Outline::decode(Outline { committed: lineage.last(), lineage }.encode()).unwrap();
        assert_eq!(Vec::from_iter(sent.lineage.spans.iter().map(|span| span.term)), [497, 498, 499, 500]);
    }

    #[test]
    fn records_and_messages_keep_their_bytes() {
        let outline = outline("3| 3a");
        let spans = "0100000003000000000000000100000000000000020000000000000001020000000000000043beb7e8";
        assert_eq!(format!("{:x}", encode(&outline.lineage)), format!("01{spans}"));
        assert_eq!(format!("{:x}", outline.encode()), format!("0101000000000000000300000000000000{spans}"));
    }
}
