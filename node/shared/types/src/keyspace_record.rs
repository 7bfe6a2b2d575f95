//! The content of keyspaces, as a backup reads it and a restore writes it.
//!
//! Each [`Entry`] is stored as one [`Record`], so that chunks and marks work as they do for other keys.
//! `docs/backup-format.md` has the bytes.
//!
//! # Why records have the id of their keyspace
//!
//! A keyspace that is created again has a new id. So a mark deletes a keyspace by deleting only its summary, and a restore
//! skips the rows of all ids without a summary.

use bytes::{Buf, BufMut, Bytes};
use sha2::{Digest, Sha256};

use crate::key::Key;
use crate::keyspace::{MAX_KEY_BYTES, Name, RequestLimits, Settings};
use crate::record::{Content, DecodeError, Record};
use crate::tally::Tally;

/// The keys of all summaries, and of no rows, start with this prefix.
pub const SUMMARY_PREFIX: &[u8] = &[0];
const LEASE: u8 = 1;
const KEY: u8 = 2;
/// The key of a record has at most this many bytes of a row's key. Its value has the rest.
const KEY_START_BYTES: usize = 2048;

/// The keyspace to which an entry belongs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub name: Name,
    pub id: u64,
}

/// The content of one record. `None`, here and in a row, is a deletion in a list of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Summary(Option<Summary>),
    Row(Row),
}

/// The settings and the counters of a keyspace at a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub settings: Settings,
    pub revision: u64,
    pub keys: u64,
    /// The size that the quota limits.
    pub bytes: u64,
    /// The sum of [`Row::tally`] over all rows. The store replicates it.
    pub tally: Tally,
}

/// A lease or a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Row {
    Lease { lease: i64, ttl_ms: Option<u64> },
    Key { key: Bytes, state: Option<KeyState> },
}

/// The state of a key that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyState {
    pub create_revision: u64,
    pub mod_revision: u64,
    /// At least 1.
    pub version: u64,
    pub lease: i64,
    pub value: Bytes,
}

impl Origin {
    /// Returns the prefix of the record keys of all rows.
    pub fn prefix(&self) -> Vec<u8> {
        [self.name.bytes(), &[0][..], &self.id.to_le_bytes()].concat()
    }
}

impl Entry {
    /// Returns the record of the entry.
    pub fn encode(&self, origin: &Origin) -> Record {
        let (mut record_key, mut value) = (origin.prefix(), Vec::new());
        let version = match self {
            Self::Summary(summary) => {
                record_key = [SUMMARY_PREFIX, &record_key].concat();
                summary.map(|Summary { settings, revision, keys, bytes, tally }| {
                    let numbers = [settings.quota_bytes, settings.history_ms, keys, bytes, tally.count, tally.hash];
                    value.put_slice(numbers.map(u64::to_le_bytes).as_flattened());
                    if settings.requests != RequestLimits::DEFAULT {
                        value.put_u64_le(settings.requests.bytes);
                        value.put_u64_le(settings.requests.operations);
                    }
                    revision
                })
            }
            Self::Row(Row::Lease { lease, ttl_ms }) => {
                record_key.put_u8(LEASE);
                record_key.put_i64_le(*lease);
                *ttl_ms
            }
            Self::Row(Row::Key { key, state }) => {
                let (start, rest) = key.split_at(key.len().min(KEY_START_BYTES));
                record_key.put_u8(KEY);
                record_key.put_slice(start);
                if !rest.is_empty() {
                    record_key.put_slice(&Sha256::digest(rest));
                }
                value.put_u32_le(u32::try_from(rest.len()).expect("keys have a limit"));
                value.put_slice(rest);
                // A deletion also needs the rest of its key, so it is a record with the version 0.
                Some(state.as_ref().map_or(0, |state| {
                    value.put_u64_le(state.create_revision);
                    value.put_u64_le(state.mod_revision);
                    value.put_i64_le(state.lease);
                    value.put_slice(&state.value);
                    state.version
                }))
            }
        };
        let key = Key::new(record_key.into()).expect("the name and the start of the key have limits");
        Record { key, content: version.map(|version| Content { version, deadline_ms: None, value: value.into() }) }
    }

    /// Returns the entry of a record, and its keyspace.
    pub fn decode(record: &Record) -> Result<(Origin, Self), DecodeError> {
        Self::read(record.key.bytes().clone(), record.content.clone()).ok_or(DecodeError)
    }

    fn read(mut key: Bytes, content: Option<Content>) -> Option<(Origin, Self)> {
        let is_summary = key.starts_with(SUMMARY_PREFIX);
        key.advance(usize::from(is_summary));
        let name = Name::new(key.split_to(key.iter().position(|byte| *byte == 0)?)).ok()?;
        key.advance(1);
        let origin = Origin { name, id: key.try_get_u64_le().ok()? };
        let entry = match (is_summary, key.try_get_u8().ok(), content) {
            (true, None, None) => Self::Summary(None),
            (true, None, Some(content)) => Self::Summary(Some(read_summary(content)?)),
            (false, Some(LEASE), content) => {
                let lease = i64::from_le_bytes(key[..].try_into().ok()?);
                Self::Row(Row::Lease { lease, ttl_ms: content.map(|content| content.version) })
            }
            (false, Some(KEY), Some(content)) => Self::Row(read_key(key, content)?),
            _ => return None,
        };
        Some((origin, entry))
    }
}

fn read_summary(Content { version: revision, mut value, .. }: Content) -> Option<Summary> {
    let mut number = || value.try_get_u64_le().ok();
    let (quota_bytes, history_ms, keys, bytes) = (number()?, number()?, number()?, number()?);
    let tally = Tally::new(number()?, number()?);
    let requests = match number() {
        Some(bytes) => RequestLimits { bytes, operations: number()? },
        None => RequestLimits::DEFAULT,
    };
    Some(Summary { settings: Settings { quota_bytes, history_ms, requests }, revision, keys, bytes, tally })
}

fn read_key(start: Bytes, Content { version, mut value, .. }: Content) -> Option<Row> {
    let rest_bytes = value.try_get_u32_le().ok()? as usize;
    let key = match rest_bytes {
        0 => start,
        _ => [start.get(..KEY_START_BYTES)?, value.get(..rest_bytes)?].concat().into(),
    };
    value.advance(rest_bytes);
    let mut state = None;
    if version > 0 {
        let (create_revision, mod_revision) = (value.try_get_u64_le().ok()?, value.try_get_u64_le().ok()?);
        state = Some(KeyState { create_revision, mod_revision, version, lease: value.try_get_i64_le().ok()?, value });
    }
    (key.len() <= MAX_KEY_BYTES).then_some(Row::Key { key, state })
}

impl Row {
    /// Returns the size of the key and the value.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Lease { .. } => 0,
            Self::Key { key, state } => key.len() + state.as_ref().map_or(0, |state| state.value.len()),
        }
    }

    /// Returns the tally of the row. That of a deletion is zero.
    pub fn tally(&self) -> Tally {
        match self {
            Self::Lease { lease, ttl_ms: Some(ttl_ms) } => {
                Tally::of_parts(&[&lease.to_le_bytes(), &ttl_ms.to_le_bytes()])
            }
            Self::Key { key, state: Some(state) } => {
                let numbers = [state.create_revision, state.mod_revision, state.version, state.lease.cast_unsigned()];
                Tally::of_parts(&[key, numbers.map(u64::to_le_bytes).as_flattened(), &state.value])
            }
            _ => Tally::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::keyspace::MAX_NAME_BYTES;

    fn entries(exists: bool) -> Vec<Entry> {
        let summary =
            Summary { settings: Settings::default(), revision: 9, keys: 1, bytes: 2, tally: Tally::new(3, 4) };
        let state = KeyState { create_revision: 2, mod_revision: 3, version: 4, lease: -5, value: Bytes::new() };
        let key = |length| Entry::Row(Row::Key { key: vec![0; length].into(), state: exists.then(|| state.clone()) });
        let lease = Entry::Row(Row::Lease { lease: -5, ttl_ms: exists.then_some(1000) });
        let keys = [1, KEY_START_BYTES, KEY_START_BYTES + 1, MAX_KEY_BYTES].map(key);
        [Entry::Summary(exists.then_some(summary)), lease].into_iter().chain(keys).collect()
    }

    #[test]
    fn entries_round_trip_and_share_a_record_key_only_with_their_deletion() {
        let origin = Origin { name: "n".repeat(MAX_NAME_BYTES).parse().unwrap(), id: 256 };
        let mut keys = BTreeSet::new();
        for exists in [true, false] {
            for entry in entries(exists) {
                let record = entry.encode(&origin);
                assert_eq!(Entry::decode(&record), Ok((origin.clone(), entry)));
                assert_eq!(keys.insert(record.key), exists);
            }
        }
    }

    #[test]
    fn raised_limits_follow_the_other_numbers_of_a_summary() {
        let settings = Settings { quota_bytes: 1, history_ms: 2, requests: RequestLimits { bytes: 7, operations: 8 } };
        let entry = Entry::Summary(Some(Summary { settings, revision: 9, keys: 3, bytes: 4, tally: Tally::new(5, 6) }));
        let record = entry.encode(&Origin { name: Name::DEFAULT, id: 1 });
        assert_eq!(record.content.as_ref().unwrap().value, Vec::from_iter((1..=8).flat_map(u64::to_le_bytes)));
        assert_eq!(Entry::decode(&record).unwrap().1, entry);
    }

    #[test]
    fn truncated_records_are_rejected() {
        let origin = Origin { name: Name::DEFAULT, id: 1 };
        for entry in entries(true) {
            let Record { key, content } = entry.encode(&origin);
            let content = content.unwrap();
            for length in 0..content.value.len() {
                let content = Some(Content { value: content.value.slice(..length), ..content });
                assert!(Entry::decode(&Record { key: key.clone(), content }).is_err());
            }
            for length in 1..=origin.prefix().len() {
                let key = Key::new(key.bytes().slice(..length)).unwrap();
                assert!(Entry::decode(&Record { key, content: Some(content.clone()) }).is_err());
            }
        }
    }
}
