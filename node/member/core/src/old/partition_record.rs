//! The handwritten encodings of `partition/record.rs`.

use super::{FenceRecord, Idempotency};
use crate::codec::{Result, Writer};
use crate::old::Reader;
use crate::partition::codec::old::{read_outcome, write_outcome};
use bytes::Bytes;

const VERSION: u8 = 1;

fn versioned(bytes: Bytes, what: &'static str) -> Result<Reader> {
    let mut reader = Reader::new(bytes, what);
    reader.version(VERSION)?;
    Ok(reader)
}

impl Idempotency {
    pub(crate) fn old_encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(64);
        writer.u8(VERSION);
        writer.u64(self.deadline_ms);
        writer.raw(&self.digest);
        write_outcome(&mut writer, self.outcome);
        writer.finish()
    }

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
        let mut reader = versioned(bytes, "idempotency record")?;
        let deadline_ms = reader.u64()?;
        let digest = reader.raw(32)?;
        let record = Self {
            deadline_ms,
            digest: digest[..].try_into().map_err(|_| reader.out_of_range())?,
            outcome: read_outcome(&mut reader)?,
        };
        reader.end()?;
        Ok(record)
    }
}

impl FenceRecord {
    pub(crate) fn old_encode(self) -> Bytes {
        let mut writer = Writer::with_capacity(17);
        writer.u8(VERSION);
        writer.u64(self.token);
        writer.u64(self.deadline_ms);
        writer.finish()
    }

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
        let mut reader = versioned(bytes, "fence")?;
        let record = Self { token: reader.u64()?, deadline_ms: reader.u64()? };
        reader.end()?;
        Ok(record)
    }
}

#[test]
fn records_are_the_same() {
    crate::old::Comparison::new("partition", 5000)
        .record(
            "idempotency",
            Idempotency::old_encode,
            Idempotency::old_decode,
            Idempotency::encode,
            Idempotency::decode,
        )
        .record(
            "fence",
            |it| FenceRecord::old_encode(*it),
            FenceRecord::old_decode,
            |it| it.encode(),
            FenceRecord::decode,
        )
        .finish();
}
