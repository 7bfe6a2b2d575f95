//! Stored records of open and finished transactions.

use annulus_types::id::PartitionId;
use bytes::Bytes;

use crate::codec::{Reader, Result, Writer};
use crate::partition::txn::codec::{
    read_decision, read_digest, read_part, read_participants, read_results, write_decision, write_part,
    write_participants, write_results,
};
use crate::partition::txn::command::{Decision, Part};

const VERSION: u8 = 1;

/// An open attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRecord {
    pub(super) priority: u64,
    pub(super) digest: [u8; 32],
    pub(super) anchor: PartitionId,
    pub(super) participants: Vec<PartitionId>,
    /// Time of the prepare or the decision, on the partition clock.
    pub(super) since_ms: u64,
    pub(super) state: State,
}

/// The stage of an open attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    Prepared {
        /// Index of the prepare entry. It becomes the version of the written keys.
        index: u64,
        /// Whether the conditions in this partition hold.
        holds: bool,
        part: Part,
    },
    /// Decided, but other participants may not have the decision yet.
    Decided {
        decision: Decision,
        /// The encoded results, if they are small enough to store.
        results: Option<Bytes>,
    },
}

/// A finished attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedRecord {
    pub(super) decision: Decision,
    pub(super) digest: [u8; 32],
    pub(super) results: Option<Bytes>,
    /// Expiry time on the partition clock.
    pub(super) deadline_ms: u64,
}

impl OpenRecord {
    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(256);
        writer.u8(VERSION);
        writer.u64(self.priority);
        writer.raw(&self.digest);
        writer.u32(self.anchor.0);
        write_participants(&mut writer, &self.participants);
        writer.u64(self.since_ms);
        match &self.state {
            State::Prepared { index, holds, part } => {
                writer.u8(1);
                writer.u64(*index);
                writer.bool(*holds);
                write_part(&mut writer, part);
            }
            State::Decided { decision, results } => {
                writer.u8(2);
                write_decision(&mut writer, *decision);
                write_results(&mut writer, results.as_ref());
            }
        }
        writer.finish()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "open transaction");
        reader.version(VERSION)?;
        let record = Self {
            priority: reader.u64()?,
            digest: read_digest(&mut reader)?,
            anchor: PartitionId(reader.u32()?),
            participants: read_participants(&mut reader)?,
            since_ms: reader.u64()?,
            state: match reader.u8()? {
                1 => State::Prepared { index: reader.u64()?, holds: reader.bool()?, part: read_part(&mut reader)? },
                2 => State::Decided { decision: read_decision(&mut reader)?, results: read_results(&mut reader)? },
                id => return Err(reader.unknown(id)),
            },
        };
        reader.end()?;
        Ok(record)
    }
}

impl FinishedRecord {
    pub(super) fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(64);
        writer.u8(VERSION);
        write_decision(&mut writer, self.decision);
        writer.raw(&self.digest);
        write_results(&mut writer, self.results.as_ref());
        writer.u64(self.deadline_ms);
        writer.finish()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "finished transaction");
        reader.version(VERSION)?;
        let record = Self {
            decision: read_decision(&mut reader)?,
            digest: read_digest(&mut reader)?,
            results: read_results(&mut reader)?,
            deadline_ms: reader.u64()?,
        };
        reader.end()?;
        Ok(record)
    }
}
