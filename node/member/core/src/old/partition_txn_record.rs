//! The handwritten encodings of `partition/txn/record.rs`.

use super::{FinishedRecord, OpenRecord, State};
use crate::codec::{Result, Writer};
use crate::old::Reader;
use crate::partition::txn::codec::old::{
    read_decision, read_digest, read_part, read_participants, read_results, write_decision, write_part,
    write_participants, write_results,
};
use annulus_types::id::PartitionId;
use bytes::Bytes;

const VERSION: u8 = 1;

impl OpenRecord {
    pub(crate) fn old_encode(&self) -> Bytes {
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

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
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
    pub(crate) fn old_encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(64);
        writer.u8(VERSION);
        write_decision(&mut writer, self.decision);
        writer.raw(&self.digest);
        write_results(&mut writer, self.results.as_ref());
        writer.u64(self.deadline_ms);
        writer.finish()
    }

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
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

#[test]
fn records_are_the_same() {
    crate::old::Comparison::new("transactions", 5000)
        .record("open", OpenRecord::old_encode, OpenRecord::old_decode, OpenRecord::encode, OpenRecord::decode)
        .record(
            "finished",
            FinishedRecord::old_encode,
            FinishedRecord::old_decode,
            FinishedRecord::encode,
            FinishedRecord::decode,
        )
        .finish();
}
