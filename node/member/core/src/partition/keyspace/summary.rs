//! The record of a keyspace: its settings, its counters, and the progress of its background work.

use annulus_types::id::MomentId;
use annulus_types::keyspace::{Name, Settings};
use annulus_types::keyspace_record::Summary;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::{Reader, Result, Writer};
use crate::partition::keyspace::codec::{
    read_lease, read_mode, read_name, read_position, read_settings, write_lease, write_mode, write_position,
    write_settings,
};
use crate::partition::keyspace::model::{LeaseId, Position};
use crate::partition::keyspace::record::OVERHEAD_BYTES;
use crate::partition::keyspace::request::LoadMode;
use crate::partition::keyspace::response::{Header, Status};
use crate::partition::tallies::{read_tally, write_tally};

const VERSION: u8 = 1;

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
        let mut writer = Writer::with_capacity(384);
        writer.u8(VERSION);
        writer.u64(self.id);
        writer.bytes(self.name.bytes());
        match &self.stage {
            Stage::Active => writer.u8(1),
            Stage::Removed(from) => {
                writer.u8(2);
                writer.bytes(from);
            }
            Stage::Loading(Loading { restore, mode, step, rows, deadline_ms }) => {
                writer.u8(3);
                write_mode(&mut writer, *mode);
                for number in [restore, step, rows, deadline_ms] {
                    writer.u64(*number);
                }
            }
        }
        write_settings(&mut writer, self.settings);
        for number in [self.revision, self.compacted, self.floor] {
            writer.u64(number);
        }
        writer.option(self.next_floor.as_ref(), write_sample);
        write_position(&mut writer, self.swept);
        writer.list(&self.samples, write_sample);
        writer.u64(self.sampled_ms);
        write_tally(&mut writer, self.tally);
        for number in [self.leases, self.bytes, self.history_bytes, self.next_lease_ms] {
            writer.u64(number);
        }
        writer.option(self.unfinished.as_ref(), |writer, unfinished| {
            write_position(writer, unfinished.next);
            writer.bytes(&unfinished.from);
            write_lease(writer, unfinished.lease);
            write_tally(writer, unfinished.tally_before);
        });
        write_tally(&mut writer, self.lease_tally);
        writer.u64(self.restored_ms);
        writer.list(&self.captures, write_capture);
        writer.finish()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "keyspace");
        reader.version(VERSION)?;
        let keyspace = Self {
            id: reader.u64()?,
            name: read_name(&mut reader)?,
            stage: match reader.u8()? {
                1 => Stage::Active,
                2 => Stage::Removed(reader.bytes()?),
                3 => Stage::Loading(Loading {
                    mode: read_mode(&mut reader)?,
                    restore: reader.u64()?,
                    step: reader.u64()?,
                    rows: reader.u64()?,
                    deadline_ms: reader.u64()?,
                }),
                id => return Err(reader.unknown(id)),
            },
            settings: read_settings(&mut reader)?,
            revision: reader.u64()?,
            compacted: reader.u64()?,
            floor: reader.u64()?,
            next_floor: reader.option(read_sample)?,
            swept: read_position(&mut reader)?,
            samples: reader.list(read_sample)?,
            sampled_ms: reader.u64()?,
            tally: read_tally(&mut reader)?,
            leases: reader.u64()?,
            bytes: reader.u64()?,
            history_bytes: reader.u64()?,
            next_lease_ms: reader.u64()?,
            unfinished: reader.option(|reader| {
                let (next, from) = (read_position(reader)?, reader.bytes()?);
                Ok(Unfinished { next, from, lease: read_lease(reader)?, tally_before: read_tally(reader)? })
            })?,
            lease_tally: read_tally(&mut reader)?,
            restored_ms: reader.u64()?,
            captures: reader.list(read_capture)?,
        };
        reader.end()?;
        Ok(keyspace)
    }
}

fn write_sample(writer: &mut Writer, sample: &Sample) {
    writer.u64(sample.revision);
    writer.u64(sample.clock_ms);
}

fn read_sample(reader: &mut Reader) -> Result<Sample> {
    Ok(Sample { revision: reader.u64()?, clock_ms: reader.u64()? })
}

fn write_capture(writer: &mut Writer, capture: &Capture) {
    writer.u64(capture.moment.0);
    writer.option(capture.summary, |writer, Summary { settings, revision, keys, bytes, tally }| {
        write_settings(writer, settings);
        for number in [revision, keys, bytes] {
            writer.u64(number);
        }
        write_tally(writer, tally);
    });
}

fn read_capture(reader: &mut Reader) -> Result<Capture> {
    let summary = |reader: &mut Reader| {
        let (settings, revision) = (read_settings(reader)?, reader.u64()?);
        Ok(Summary { settings, revision, keys: reader.u64()?, bytes: reader.u64()?, tally: read_tally(reader)? })
    };
    Ok(Capture { moment: MomentId(reader.u64()?), summary: reader.option(summary)? })
}
