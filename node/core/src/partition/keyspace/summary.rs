//! The record of a keyspace: its settings, its counters, and the progress of its background work.

use annulus_types::keyspace::{Name, Settings};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::bugs::{Bug, planted};
use crate::codec::{Reader, Result, Writer};
use crate::partition::keyspace::codec::{
    read_lease, read_name, read_position, read_settings, write_lease, write_position, write_settings,
};
use crate::partition::keyspace::model::{LeaseId, Position};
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
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    Active,
    /// The keyspace was deleted. Its records before this key are removed.
    Removed(Bytes),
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
