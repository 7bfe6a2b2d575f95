//! Keys with their versions and expiry times, as a backup reads them and a restore writes them.
//!
//! A list of records has this form in requests and in log entries. Numbers are little-endian.
//!
//! ```text
//! record   key_length:u32 key kind:u8 content
//! content  kind 0, deleted:      (empty)
//!          kind 1, no expiry:    version:u64 value_length:u32 value
//!          kind 2, with expiry:  version:u64 deadline_ms:u64 value_length:u32 value
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::key::{Key, MAX_KEY_BYTES};
use crate::keyspace::REQUEST_BYTES;

/// A list ends with the record that reaches this size.
pub const LIST_BYTES: usize = 512 * 1024;
/// Maximum size of an encoded list.
pub const MAX_LIST_BYTES: usize = LIST_BYTES + OVERHEAD_BYTES + MAX_KEY_BYTES + MAX_VALUE_BYTES;
/// The largest value is that of a row of a keyspace, with its revisions and its lease.
const MAX_VALUE_BYTES: usize = *REQUEST_BYTES.end() as usize + 64;
/// Maximum size of an encoded record without its key and value.
const OVERHEAD_BYTES: usize = 4 + 1 + 8 + 8 + 4;

/// The state of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub key: Key,
    /// `None` in a list of changes: the key was deleted.
    pub content: Option<Content>,
}

/// The content of a key that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    pub version: u64,
    /// Expiry time on the clock of the key's partition. In a restore, that clock is 0, so this is the remaining time.
    pub deadline_ms: Option<u64>,
    pub value: Bytes,
}

/// The bytes are not a list of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a record is truncated, has an unknown kind, or exceeds the limits of keys and values")]
pub struct DecodeError;

impl Record {
    /// Returns an upper bound of the encoded size.
    pub fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.key.bytes().len() + self.content.as_ref().map_or(0, |content| content.value.len())
    }

    /// Appends the encoded record.
    pub fn write(&self, out: &mut impl BufMut) {
        write_bytes(out, self.key.bytes());
        let Some(Content { version, deadline_ms, value }) = &self.content else { return out.put_u8(0) };
        out.put_u8(1 + u8::from(deadline_ms.is_some()));
        out.put_u64_le(*version);
        deadline_ms.iter().for_each(|deadline_ms| out.put_u64_le(*deadline_ms));
        write_bytes(out, value);
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let key = Key::new(read_bytes(input)?).ok()?;
        let kind = input.try_get_u8().ok().filter(|kind| *kind <= 2)?;
        if kind == 0 {
            return Some(Self { key, content: None });
        }
        let version = input.try_get_u64_le().ok()?;
        let deadline_ms = if kind == 2 { Some(input.try_get_u64_le().ok()?) } else { None };
        let value = read_bytes(input).filter(|value| value.len() <= MAX_VALUE_BYTES)?;
        Some(Self { key, content: Some(Content { version, deadline_ms, value }) })
    }
}

/// Encodes a list.
pub fn encode(records: &[Record]) -> Bytes {
    let mut out = BytesMut::with_capacity(records.iter().map(Record::bytes).sum());
    records.iter().for_each(|record| record.write(&mut out));
    out.freeze()
}

/// Decodes a list. The records share the memory of `input`.
pub fn decode(mut input: Bytes) -> Result<Vec<Record>, DecodeError> {
    let mut records = Vec::new();
    while !input.is_empty() {
        records.push(Record::read(&mut input).ok_or(DecodeError)?);
    }
    Ok(records)
}

fn write_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    out.put_u32_le(u32::try_from(bytes.len()).expect("keys and values have limits"));
    out.put_slice(bytes);
}

fn read_bytes(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32_le().ok()? as usize;
    (length <= input.len()).then(|| input.split_to(length))
}

/// Decodes a page of keyspaces: the start of the next page, if there is one, and a list.
pub fn decode_page(mut page: Bytes) -> Result<(Vec<Record>, Option<String>), DecodeError> {
    let length = page.try_get_u32_le().map_err(|_| DecodeError)? as usize;
    let next = page.get(..length).and_then(|next| str::from_utf8(next).ok()).ok_or(DecodeError)?;
    Ok((decode(page.slice(length..))?, (length > 0).then(|| next.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_round_trip_and_truncated_records_are_rejected() {
        let content = |deadline_ms| Some(Content { version: 7, deadline_ms, value: "value".into() });
        for content in [None, content(None), content(Some(9))] {
            let records = vec![Record { key: Key::new("key".into()).unwrap(), content }];
            let bytes = encode(&records);
            assert!(bytes.len() <= records[0].bytes());
            assert!((1..bytes.len()).all(|length| decode(bytes.slice(..length)).is_err()));
            assert_eq!(decode(bytes), Ok(records));
        }
    }
}
