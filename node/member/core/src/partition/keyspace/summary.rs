//! The record of a keyspace: its settings, its counters, and the progress of its background work.

use annulus_types::id::MomentId;
use annulus_types::keyspace::{Name, Settings};
use annulus_types::keyspace_record::Summary;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::{RecordFormat, Result, encodings};
use crate::partition::keyspace::model::{LeaseId, Position};
use crate::partition::keyspace::record::OVERHEAD_BYTES;
use crate::partition::keyspace::request::LoadMode;
use crate::partition::keyspace::response::{Header, Status};

const RECORD: RecordFormat = RecordFormat { what: "keyspace", version: 1, usual_bytes: 384 };

/// The record of a keyspace. All times are on the partition clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Keyspace {
    /// The version of the entry that created it.
    pub(super) id: u64,
    pub(super) name: Name,
    pub(super) stage: Stage,
    pub(super) settings: Settings,
    pub(super) revision: u64,
    pub(super) compacted: u64,
    /// The lowest revision that is still complete. It follows `compacted` with a delay, so that running reads can finish.
    pub(super) floor: u64,
    /// The next floor, and the time from which it applies.
    pub(super) next_floor: Option<Sample>,
    /// The changes before this position no longer have the records that they replaced.
    pub(super) swept: Position,
    /// Revisions that will be compacted when they are old enough, the oldest first.
    pub(super) samples: Vec<Sample>,
    pub(super) sampled_ms: u64,
    /// The tally of the current keys. Like the sizes, it includes the applied part of an unfinished revision.
    pub(super) tally: Tally,
    pub(super) leases: u64,
    pub(super) bytes: u64,
    pub(super) history_bytes: u64,
    /// No lease has an earlier deadline.
    pub(super) next_lease_ms: u64,
    pub(super) unfinished: Option<Unfinished>,
    pub(super) lease_tally: Tally,
    /// Time at which the restored keyspace began to serve, or 0. Each lease lasts for its TTL from then on.
    pub(super) restored_ms: u64,
    pub(super) captures: Vec<Capture>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    Active,
    /// The keyspace was deleted. Its records before this key are removed.
    Removed(Bytes),
    Loading(Loading),
}

impl Stage {
    pub(super) const REMOVED: Self = Self::Removed(Bytes::new());
}

/// The progress of a keyspace that is being restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Loading {
    pub(super) restore: u64,
    pub(super) mode: LoadMode,
    /// The highest step that was started.
    pub(super) step: u64,
    /// Number of rows that were written.
    pub(super) rows: u64,
    pub(super) deadline_ms: u64,
}

/// The state of a keyspace in a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Capture {
    pub(super) moment: MomentId,
    /// `None` until the revision that was unfinished at the mark is complete.
    pub(super) summary: Option<Summary>,
}

/// A revision and a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) revision: u64,
    pub(super) clock_ms: u64,
}

/// The progress of a revision that is being applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unfinished {
    /// Position of the next change.
    pub(super) next: Position,
    /// The key at which the current delete continues, or empty.
    pub(super) from: Bytes,
    /// The lease that is being revoked. With 0, a record has the operations of a transaction.
    pub(super) lease: LeaseId,
    /// The tally of the last complete revision.
    pub(super) tally_before: Tally,
}

impl Keyspace {
    pub(super) fn new(id: u64, name: &Name, settings: Settings, clock_ms: u64) -> Self {
        Self {
            id,
            // A shared name would keep the whole log entry in memory.
            name: name.as_str().parse().expect("the name is valid"),
            stage: Stage::Active,
            settings,
            revision: 1,
            compacted: 0,
            floor: 0,
            next_floor: None,
            swept: Position::after(0),
            samples: Vec::new(),
            sampled_ms: clock_ms,
            tally: Tally::default(),
            leases: 0,
            bytes: 0,
            history_bytes: 0,
            next_lease_ms: u64::MAX,
            unfinished: None,
            lease_tally: Tally::default(),
            restored_ms: 0,
            captures: Vec::new(),
        }
    }

    /// Returns the position after the changes that reads may see.
    pub(super) fn end(&self) -> Position {
        let partial = self.unfinished.as_ref().filter(|_| planted(Bug::UnfinishedRevisionVisible));
        partial.map_or(Position::after(self.revision), |unfinished| unfinished.next)
    }

    /// Returns the tally of the keys that reads see.
    pub(super) fn visible_tally(&self) -> Tally {
        self.unfinished.as_ref().map_or(self.tally, |unfinished| unfinished.tally_before)
    }

    /// Returns the header without a term.
    pub(super) fn header(&self) -> Header {
        Header { id: self.id, revision: self.revision, compacted: self.compacted, term: 0 }
    }

    pub(super) fn status(&self) -> Status {
        let Self { settings, revision, compacted, leases, bytes, history_bytes, .. } = *self;
        let (name, keys) = (self.name.clone(), self.visible_tally().count);
        Status { name, settings, revision, compacted, keys, leases, bytes, history_bytes }
    }

    /// Returns the size of the keys and values. It is 0 only if there are no keys, and no revision is unfinished.
    pub(super) fn content_bytes(&self) -> u64 {
        let bytes = self.bytes.saturating_sub((self.tally.count + self.leases) * OVERHEAD_BYTES);
        bytes.max(u64::from(self.tally.count > 0 || self.unfinished.is_some()))
    }

    /// Describes the current state for a backup.
    pub(super) fn summary(&self) -> Summary {
        let Self { settings, revision, bytes, mut tally, .. } = *self;
        tally += self.lease_tally;
        Summary { settings, revision, keys: self.tally.count, bytes, tally }
    }

    pub(super) fn capture(&self, moment: MomentId) -> Option<&Capture> {
        self.captures.iter().find(|capture| capture.moment == moment)
    }

    /// Gives the new captures their summary, unless a revision is unfinished.
    pub(super) fn complete_captures(&mut self) {
        let summary = self.unfinished.is_none().then(|| self.summary());
        self.captures.iter_mut().for_each(|capture| capture.summary = capture.summary.or(summary));
    }

    pub(super) fn encode(&self) -> Bytes {
        RECORD.encode(self)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        RECORD.decode(bytes)
    }
}

encodings! {
    struct Keyspace {
        id: u64, name: Name, stage: Stage, settings: Settings, revision: u64, compacted: u64, floor: u64,
        next_floor: Option<Sample>, swept: Position, samples: Vec<Sample>, sampled_ms: u64, tally: Tally, leases: u64,
        bytes: u64, history_bytes: u64, next_lease_ms: u64, unfinished: Option<Unfinished>, lease_tally: Tally,
        restored_ms: u64, captures: Vec<Capture>,
    }
    enum Stage {
        1 => Active,
        2 => Removed(from: Bytes),
        3 => Loading(loading: Loading),
    }
    struct Loading { mode: LoadMode, restore: u64, step: u64, rows: u64, deadline_ms: u64 }
    struct Sample { revision: u64, clock_ms: u64 }
    struct Unfinished { next: Position, from: Bytes, lease: LeaseId, tally_before: Tally }
    struct Capture { moment: MomentId, summary: Option<Summary> }
    struct Summary { settings: Settings, revision: u64, keys: u64, bytes: u64, tally: Tally }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::pinned::Examples;

    #[test]
    fn records_keep_their_bytes() {
        Examples::new(include_str!("../../../tests/fixtures/pinned/keyspaces.txt"))
            .record("keyspace", Keyspace::encode, Keyspace::decode)
            .finish();
    }
}
