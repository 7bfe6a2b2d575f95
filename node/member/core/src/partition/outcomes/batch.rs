//! The record that several outcomes share. It only grows at its end.
//!
//! ```text
//! kind:u8 deadline_ms:u64be sequence:u32be ─▶ version:u8 outcome…
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::codec::{Codec, Reader, Result, Writer};

const VERSION: u8 = 1;
/// A batch of this size takes no other outcome. Two batches then fill a page of redb. This is a rule of the format,
/// because all replicas must store the same records.
pub(super) const FULL_BYTES: usize = 1800;
/// Space for the outcome that fills a batch.
const SPARE_BYTES: usize = 192;

/// The key of a batch. Later batches have higher keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BatchKey {
    /// Expiry time on the partition clock.
    pub(super) deadline_ms: u64,
    /// Number of earlier batches with the same deadline.
    pub(super) sequence: u32,
}

impl BatchKey {
    pub(super) fn encode(self, kind: u8) -> Bytes {
        let mut bytes = BytesMut::with_capacity(13);
        bytes.put_u8(kind);
        bytes.put_u64(self.deadline_ms);
        bytes.put_u32(self.sequence);
        bytes.freeze()
    }

    pub(super) fn decode(key: &[u8]) -> Result<Self> {
        let mut reader = Reader::new(Bytes::copy_from_slice(key), "key of a batch of outcomes");
        reader.u8()?;
        let (mut deadline_ms, mut sequence) = (reader.raw(8)?, reader.raw(4)?);
        reader.end()?;
        Ok(Self { deadline_ms: deadline_ms.get_u64(), sequence: sequence.get_u32() })
    }
}

/// Adds an outcome to a record. An empty buffer becomes a new record.
pub(super) fn append<T: Codec<T>>(record: &mut Vec<u8>, outcome: &T) {
    if record.is_empty() {
        record.reserve(FULL_BYTES + SPARE_BYTES);
        record.put_u8(VERSION);
    }
    let mut writer = Writer::after(std::mem::take(record));
    T::write(&mut writer, outcome);
    *record = writer.into_buffer();
}

/// Returns the outcomes in a record.
pub(super) fn decode<T: Codec<T>>(record: Bytes) -> Result<Vec<T>> {
    let mut reader = Reader::new(record, "batch of outcomes");
    reader.version(VERSION)?;
    let mut outcomes = Vec::new();
    while reader.remaining() > 0 {
        outcomes.push(T::read(&mut reader)?);
    }
    Ok(outcomes)
}
