//! The records of a partition's table. The first byte of a record's key is its kind.
//!
//! ```text
//! 0x00                               meta         see `Meta`
//! 0x00 0x01                          checks       see `check::codec`
//! 0x00 0x02 id:u64be                 tally of a moment's values  count:u64 hash:u64
//! 0x01 key                           value        version:u8 key_version:u64 deadline_ms:option<u64> value[..]
//! 0x02 length:u32be key name         idempotency  version:u8 deadline_ms:u64 digest[32] outcome
//! 0x03 deadline_ms:u64be record_key     expiry of a value        (empty)
//! 0x04 deadline_ms:u64be record_key     expiry of an idempotency record  (empty)
//! 0x05 name                          lock         see `lock::codec`
//! 0x06 deadline_ms:u64be record_key     next deadline of a lock  (empty)
//! 0x07 lock's name                   fence        version:u8 token:u64 deadline_ms:u64
//! 0x08 deadline_ms:u64be record_key     expiry of a fence  (empty)
//! 0x09 length:u8 name coordinator:u64be attempt:u32be  open transaction      see `txn::record`
//! 0x0a length:u8 name coordinator:u64be attempt:u32be  finished transaction  see `txn::record`
//! 0x0b deadline_ms:u64be record_key     expiry of a finished transaction  (empty; with a generated name, the value of 0x0a)
//! 0x0c token:u64be                   released lock             version:u8 released_ms:u64 name[..]
//! 0x0d id:u64be                      moment       see `moment::codec`
//! 0x0e id:u64be 0x00 key             saved value  the value record in the moment, or empty
//! 0x0e id:u64be 0x01 key             result       prepared:u64, then the value record after that transaction, or nothing
//! 0x0e id:u64be 0x02 …               saved key or lease of a keyspace  see `keyspace::saving`
//! 0x0f                               restore      see `restore::codec`
//! 0x10 deadline_ms:u64be sequence:u32be  batch of outcomes of transactions  see `outcomes::batch`
//! 0x11, 0x12                         keyspaces    see `keyspace::record`
//! 0x13 deadline_ms:u64be sequence:u32be  batch of outcomes of writes        see `outcomes::batch`
//! 0x14                               role         see `standby::codec`
//! 0x15                               origin       version:u8 first_version:u64 has_deleted_keyspace:bool
//! ```

use annulus_types::key::after_prefix;
use annulus_types::record::Content;
use annulus_types::tally::Tally;
use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::codec::{Reader, RecordFormat, Result, Writer, encodings};
use crate::partition::command::{Item, Outcome};
use crate::partition::tallies::Tallies;
use crate::partition::txn;

pub(super) const META: u8 = 0;
pub(super) const CHECK_KEY: &[u8] = &[META, 1];
pub(super) const MOMENT_TALLY: &[u8] = &[META, 2];
pub(super) const VALUE: u8 = 1;
pub(super) const IDEMPOTENCY: u8 = 2;
pub(super) const VALUE_EXPIRY: u8 = 3;
pub(super) const IDEMPOTENCY_EXPIRY: u8 = 4;
pub(super) const LOCK: u8 = 5;
pub(super) const LOCK_EXPIRY: u8 = 6;
pub(super) const FENCE: u8 = 7;
pub(super) const FENCE_EXPIRY: u8 = 8;
pub(super) const OPEN_TXN: u8 = 9;
pub(super) const FINISHED_TXN: u8 = 10;
pub(super) const FINISHED_TXN_EXPIRY: u8 = 11;
pub(super) const RELEASED: u8 = 12;
pub(super) const MOMENT: u8 = 13;
pub(super) const MOMENT_CONTENT: u8 = 14;
pub(super) const RESTORE: u8 = 15;
pub(super) const TXN_OUTCOMES: u8 = 16;
pub(super) const WRITE_OUTCOMES: u8 = 19;
pub(super) const ROLE: u8 = 20;
pub(super) const ORIGIN: u8 = 21;
/// The kinds of expiry records.
pub(super) const EXPIRIES: [u8; 5] = [VALUE_EXPIRY, IDEMPOTENCY_EXPIRY, LOCK_EXPIRY, FENCE_EXPIRY, FINISHED_TXN_EXPIRY];
const VERSION: u8 = 1;
const META_VERSION: u8 = 4;
/// The version without tallies, which is written until the first count.
const UNCOUNTED_META_VERSION: u8 = 3;

/// The clock and the counters of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Meta {
    /// The highest clock that any applied entry carried.
    pub(super) clock_ms: u64,
    pub(super) idempotency_records: u64,
    /// Bytes of all keys and values.
    pub(super) bytes: u64,
    /// Every lease lasts at least one full TTL from this time on the partition clock.
    pub(super) leases_from_ms: u64,
    pub(super) locks: u64,
    /// Number of clients that wait for a lock.
    pub(super) waiting: u64,
    pub(super) fences: u64,
    /// Number of finished transactions that have their own records.
    pub(super) finished: u64,
    /// Total number of deleted or expired keys. While it is unchanged, an absent key has been absent the whole time.
    pub(super) deletions: u64,
    /// `None` before the first count.
    pub(super) tallies: Option<Tallies>,
}

/// A stored value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) item: Item,
    /// Expiry time on the partition clock.
    pub(super) deadline_ms: Option<u64>,
}

/// The outcome of a write with an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Idempotency {
    pub(super) deadline_ms: u64,
    /// SHA-256 of the write, to detect reuse of the key for a different write.
    pub(super) digest: [u8; 32],
    pub(super) outcome: Outcome,
}

pub(super) fn value_key(key: &[u8]) -> Bytes {
    kind_key(VALUE, key)
}

/// Returns the first record key after those of the values with a prefix.
pub(super) fn end_of_values(prefix: &[u8]) -> Bytes {
    after_prefix(&value_key(prefix)).expect("the kind of values is below 255")
}

pub(super) fn idempotency_key(key: &[u8], name: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(5 + key.len() + name.len());
    bytes.put_u8(IDEMPOTENCY);
    bytes.put_u32(u32::try_from(key.len()).expect("keys are short"));
    bytes.put_slice(key);
    bytes.put_slice(name);
    bytes.freeze()
}

pub(super) fn lock_key(name: &[u8]) -> Bytes {
    kind_key(LOCK, name)
}

pub(super) fn fence_key(lock: &[u8]) -> Bytes {
    kind_key(FENCE, lock)
}

pub(super) fn released_key(token: u64) -> Bytes {
    kind_key(RELEASED, &token.to_be_bytes())
}

/// Returns the key prefix that all attempts of a transaction share.
pub(super) fn txn_prefix(kind: u8, name: &txn::Name) -> BytesMut {
    let name = name.bytes();
    let mut bytes = BytesMut::with_capacity(14 + name.len());
    bytes.put_u8(kind);
    bytes.put_u8(u8::try_from(name.len()).expect("names are short"));
    bytes.put_slice(name);
    bytes
}

pub(super) fn txn_key(kind: u8, id: &txn::Id) -> Bytes {
    let mut bytes = txn_prefix(kind, &id.name);
    bytes.put_u64(id.coordinator);
    bytes.put_u32(id.attempt);
    bytes.freeze()
}

/// Parses the attempt id from a record key.
pub(super) fn split_txn_key(key: &[u8]) -> Result<txn::Id> {
    let mut reader = Reader::new(Bytes::copy_from_slice(key), "key of a transaction");
    reader.u8()?;
    let length = usize::from(reader.u8()?);
    let name = reader.raw(length)?;
    let name = txn::Name::stored(name).map_err(|_| reader.out_of_range())?;
    let (mut coordinator, mut attempt) = (reader.raw(8)?, reader.raw(4)?);
    reader.end()?;
    Ok(txn::Id { name, coordinator: coordinator.get_u64(), attempt: attempt.get_u32() })
}

fn kind_key(kind: u8, name: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(1 + name.len());
    bytes.push(kind);
    bytes.extend_from_slice(name);
    bytes.into()
}

pub(super) fn expiry_key(kind: u8, deadline_ms: u64, record_key: &[u8]) -> Bytes {
    [&[kind][..], &deadline_ms.to_be_bytes(), record_key].concat().into()
}

/// Splits an expiry key into the deadline and the key of the expiring record.
pub(super) fn split_expiry_key(key: &[u8]) -> Option<(u64, Bytes)> {
    let deadline = key.get(1..9)?.try_into().ok()?;
    Some((u64::from_be_bytes(deadline), Bytes::copy_from_slice(&key[9..])))
}

/// Returns the tallies of one record. A value has the hash that a backup computes from its fields.
pub(super) fn measure(key: &[u8], record: &[u8]) -> Tallies {
    match key.strip_prefix(&[VALUE]).and_then(|key| value_tally(key, record)) {
        Some(values) => Tallies { values, ..Tallies::default() },
        None => Tallies { others: Tally::of_parts(&[key, record]), ..Tallies::default() },
    }
}

/// Returns the tally of a value record, or `None` if it is not one.
pub(super) fn value_tally(key: &[u8], record: &[u8]) -> Option<Tally> {
    let mut rest = record.strip_prefix(&[VERSION])?;
    let version = rest.try_get_u64_le().ok()?;
    let deadline_ms = if rest.try_get_u8().ok()? == 0 { None } else { Some(rest.try_get_u64_le().ok()?) };
    Some(Tally::of_value(key, version, deadline_ms, rest))
}

impl Meta {
    pub(super) fn encode(self) -> Bytes {
        let Self { clock_ms, idempotency_records, bytes, leases_from_ms, locks, waiting, fences, .. } = self;
        let Self { finished, deletions, tallies, .. } = self;
        let mut writer = Writer::with_capacity(105);
        writer.u8(if tallies.is_some() { META_VERSION } else { UNCOUNTED_META_VERSION });
        let counts = [locks, waiting, fences, finished, deletions];
        for number in [clock_ms, idempotency_records, bytes, leases_from_ms].into_iter().chain(counts) {
            writer.u64(number);
        }
        tallies.inspect(|tallies| tallies.write(&mut writer));
        writer.finish()
    }

    /// Decodes the record. Also returns whether it contains `bytes`, which was added in version 2.
    pub(super) fn decode(bytes: Bytes) -> Result<(Self, bool)> {
        let mut reader = Reader::new(bytes, "partition meta");
        let version = reader.version(META_VERSION)?;
        let mut meta = Self { clock_ms: reader.u64()?, idempotency_records: reader.u64()?, ..Self::default() };
        if version > 1 {
            meta.bytes = reader.u64()?;
        }
        if version > 2 {
            meta.leases_from_ms = reader.u64()?;
            meta.locks = reader.u64()?;
            meta.waiting = reader.u64()?;
            meta.fences = reader.u64()?;
            meta.finished = reader.u64()?;
            meta.deletions = reader.u64()?;
        }
        if version > 3 {
            meta.tallies = Some(Tallies::read(&mut reader)?);
        }
        reader.end()?;
        Ok((meta, version > 1))
    }
}

/// Maximum size of the header of a [`Value`] record: format version, key version and deadline.
const HEAD_BYTES: usize = PLAIN_HEAD_BYTES + 8;
/// Size of that header without a deadline.
pub(super) const PLAIN_HEAD_BYTES: usize = 1 + 8 + 1;

impl Value {
    pub(super) fn encode(version: u64, deadline_ms: Option<u64>, value: &[u8]) -> Bytes {
        let mut writer = Writer::with_capacity(HEAD_BYTES + value.len());
        writer.u8(VERSION);
        writer.u64(version);
        writer.option(deadline_ms, Writer::u64);
        writer.raw(value);
        writer.finish()
    }

    /// Returns a prefix of `record` that contains the whole header.
    pub(super) fn head(record: &[u8]) -> &[u8] {
        &record[..record.len().min(HEAD_BYTES)]
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = versioned(bytes, "value")?;
        let version = reader.u64()?;
        let deadline_ms = reader.option(Reader::u64)?;
        let value = reader.raw(reader.remaining())?;
        Ok(Self { item: Item { version, value, ttl_ms: None }, deadline_ms })
    }

    pub(super) fn into_content(self) -> Content {
        Content { version: self.item.version, deadline_ms: self.deadline_ms, value: self.item.value }
    }

    /// The item with its remaining time at this clock.
    pub(super) fn item_at(self, clock_ms: u64) -> Item {
        let ttl_ms = self.deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(clock_ms));
        Item { ttl_ms, ..self.item }
    }
}

encodings! {
    struct Idempotency { deadline_ms: u64, digest: [u8; 32], outcome: Outcome }
    struct FenceRecord { token: u64, deadline_ms: u64 }
}

impl Idempotency {
    const FORMAT: RecordFormat = RecordFormat { what: "idempotency record", version: VERSION, usual_bytes: 64 };

    pub(super) fn encode(&self) -> Bytes {
        Self::FORMAT.encode(self)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        Self::FORMAT.decode(bytes)
    }
}

/// The highest token of a lock that a write to this partition has carried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FenceRecord {
    pub(super) token: u64,
    /// Expiry time on the partition clock.
    pub(super) deadline_ms: u64,
}

impl FenceRecord {
    const FORMAT: RecordFormat = RecordFormat { what: "fence", version: VERSION, usual_bytes: 17 };

    pub(super) fn encode(self) -> Bytes {
        Self::FORMAT.encode(&self)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        Self::FORMAT.decode(bytes)
    }
}

/// A lock that was released.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReleasedRecord {
    /// Time of the release on the partition clock.
    pub(super) released_ms: u64,
    /// Name of the lock.
    pub(super) name: Bytes,
}

impl ReleasedRecord {
    pub(super) fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(9 + self.name.len());
        writer.u8(VERSION);
        writer.u64(self.released_ms);
        writer.raw(&self.name);
        writer.finish()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = versioned(bytes, "released lock")?;
        Ok(Self { released_ms: reader.u64()?, name: reader.raw(reader.remaining())? })
    }
}

fn versioned(bytes: Bytes, what: &'static str) -> Result<Reader> {
    let mut reader = Reader::new(bytes, what);
    reader.version(VERSION)?;
    Ok(reader)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::pinned::Examples;

    #[test]
    fn records_keep_their_bytes() {
        Examples::new(include_str!("../../tests/fixtures/pinned/partition.txt"))
            .record("idempotency", Idempotency::encode, Idempotency::decode)
            .record("fence", |fence| FenceRecord::encode(*fence), FenceRecord::decode)
            .finish();
    }

    fn outcome() -> impl Strategy<Value = Outcome> {
        prop_oneof![
            any::<(u64, bool)>().prop_map(|(version, created)| Outcome::Written { version, created, ttl_ms: None }),
            any::<Option<u64>>().prop_map(|current| Outcome::ConditionFailed { current }),
            Just(Outcome::Deleted),
            Just(Outcome::NotFound),
        ]
    }

    proptest! {
        #[test]
        fn records_round_trip(
            numbers: [u64; 10],
            deadline_ms: Option<u64>,
            value in vec(any::<u8>(), 0..40),
            digest: [u8; 32],
            outcome in outcome(),
        ) {
            let [version, clock_ms, idempotency_records, bytes, leases_from_ms, locks, waiting, fences, finished, deletions] =
                numbers;
            let meta = Meta {
                clock_ms, idempotency_records, bytes, leases_from_ms, locks, waiting, fences, finished, deletions,
                tallies: deadline_ms.map(|hash| Tallies { values: Tally::new(1, hash), others: Tally::new(2, 3) }),
            };
            let fence = FenceRecord { token: version, deadline_ms: bytes };
            prop_assert_eq!(FenceRecord::decode(fence.encode()), Ok(fence));
            let released = ReleasedRecord { released_ms: version, name: value.clone().into() };
            prop_assert_eq!(ReleasedRecord::decode(released.encode()), Ok(released));
            prop_assert_eq!(Meta::decode(meta.encode()), Ok((meta, true)));
            let item = Item { version, value: value.into(), ttl_ms: None };
            let bytes = Value::encode(version, deadline_ms, &item.value);
            prop_assert_eq!(value_tally(b"k", &bytes), Some(Tally::of_value(b"k", version, deadline_ms, &item.value)));
            prop_assert_eq!(Value::decode(bytes), Ok(Value { item, deadline_ms }));
            let known = Idempotency { deadline_ms: clock_ms, digest, outcome };
            prop_assert_eq!(Idempotency::decode(known.encode()), Ok(known));
        }

        /// As version 1 wrote it: `version:u8 clock_ms:u64 idempotency_records:u64`.
        #[test]
        fn meta_version_1_has_no_byte_count(clock_ms: u64, idempotency_records: u64) {
            let bytes = [&[1][..], &clock_ms.to_le_bytes(), &idempotency_records.to_le_bytes()].concat();
            let meta = Meta { clock_ms, idempotency_records, ..Meta::default() };
            prop_assert_eq!(Meta::decode(bytes.into()), Ok((meta, false)));
        }

        /// As version 2 wrote it: `version:u8 clock_ms:u64 idempotency_records:u64 bytes:u64`.
        #[test]
        fn meta_version_2_has_no_lock_counts(clock_ms: u64, idempotency_records: u64, count: u64) {
            let numbers = [clock_ms, idempotency_records, count].map(u64::to_le_bytes).concat();
            let meta = Meta { clock_ms, idempotency_records, bytes: count, ..Meta::default() };
            prop_assert_eq!(Meta::decode([&[2][..], &numbers].concat().into()), Ok((meta, true)));
        }

        #[test]
        fn decoding_never_panics(bytes in vec(prop_oneof![Just(1u8), any::<u8>()], 0..80)) {
            let bytes = Bytes::from(bytes);
            let _ = (Meta::decode(bytes.clone()), Value::decode(bytes.clone()), Idempotency::decode(bytes.clone()));
            let _ = (split_expiry_key(&bytes), FenceRecord::decode(bytes.clone()), ReleasedRecord::decode(bytes.clone()));
        }

        #[test]
        fn expiry_keys_sort_by_deadline(a: u64, b: u64, key in vec(any::<u8>(), 0..9), other in vec(any::<u8>(), 0..9)) {
            let (first, second) = (expiry_key(VALUE_EXPIRY, a, &key), expiry_key(VALUE_EXPIRY, b, &other));
            prop_assert_eq!(split_expiry_key(&first), Some((a, Bytes::from(key))));
            prop_assert!(a == b || (a < b) == (first < second));
        }

        #[test]
        fn idempotency_record_keys_do_not_collide(
            key in vec(0u8..3, 1..4),
            name in vec(0u8..3, 1..4),
            other_key in vec(0u8..3, 1..4),
            other_name in vec(0u8..3, 1..4),
        ) {
            let same = key == other_key && name == other_name;
            prop_assert_eq!(idempotency_key(&key, &name) == idempotency_key(&other_key, &other_name), same);
        }
    }
}
