//! Encoding of partition requests and responses. Writes and outcomes are also stored (see `docs/storage.md`). Reads,
//! scans, items and pages are only sent between members.

use annulus_types::key::{Consistency, Key, MAX_IDEMPOTENCY_KEY_BYTES, MAX_SCAN_KEYS, MAX_TTL_MS, MAX_VALUE_BYTES};
use annulus_types::lock;
use annulus_types::record::{self, Record};
use bytes::Bytes;

use crate::codec::{Codec, JointCodec, Omitted, Reader, Result, Writer, encodings};
use crate::partition::command::{
    Change, Condition, EndedKey, Item, Many, MergedPage, Outcome, Page, PreparedKey, Scan, TxnQuery, TxnReport, Write,
};
use crate::partition::fence::Fence;

encodings! {
    convert Key { Bytes, |key| key.bytes(), |bytes| Key::new(bytes).ok() }
    pub(super) check Value for Bytes { |value| value.len() <= MAX_VALUE_BYTES }
    pub(super) check Ttl for u64 { |ttl_ms| (1..=MAX_TTL_MS).contains(&ttl_ms) }
    pub(super) convert Records for Vec<Record> {
        Bytes, |records| &record::encode(records), |bytes| record::decode(bytes).ok(),
    }

    pub(crate) struct WriteWith<F: Codec<Option<Fence>>> for Write {
        fence: F, key: Key, condition: Condition, idempotency_key & age_ms: IdempotencyKey, change: Change,
    }
    struct Fence { lock: lock::Name, token: u64, is_held: bool }
    enum Condition {
        0 => Always,
        1 => Exists,
        2 => Absent,
        3 => Version(version: u64),
    }
    enum Change {
        1 => Put { ttl_ms: Option<Ttl>, value: Value },
        2 => Delete,
        3 => Update { value: Value },
        4 => Touch { ttl_ms: Option<Ttl> },
    }
    enum Outcome {
        1 => Written { version: u64, created: bool, ttl_ms: Omitted },
        2 => Deleted,
        3 => NotFound,
        4 => ConditionFailed { current: Option<u64> },
        5 => IdempotencyConflict,
        6 => StaleFence { newest: Option<u64> },
        7 => TooManyFences,
        8 => Blocked,
        9 => Forgotten,
    }

    enum Consistency {
        1 => Linearizable,
        2 => Quorum,
        3 => Stale,
    }
    struct Item { version: u64, value: Bytes, ttl_ms: Omitted }
    pub(crate) struct TimedItem for Item { version: u64, value: Bytes, ttl_ms: Option<u64> }
    struct Many { items: Vec<Option<Item>>, deletions: u64 }

    pub(crate) struct ScanWith<Q: Codec<Option<TxnQuery>>> for Scan {
        txns: Q, prefix: Bytes, after: Option<Bytes>, limit: u32 where (1..=MAX_SCAN_KEYS).contains(&limit),
        values & sizes: ScanContent,
    }
    struct TxnQuery { within_us: u64, after_index: Option<u64>, pause_us: u64 }
    pub(crate) struct PageWith<I: Codec<Item>, R: Codec<Option<TxnReport>>> for Page {
        items: Vec<(Bytes, I)>, more: bool, txns: R,
    }
    struct MergedPage { page: PageWith<TimedItem, Option<TxnReport>>, indexes: Vec<Option<u64>> }
    struct TxnReport { index: u64, within_us: u64, ended: Vec<EndedKey>, prepared: Option<Vec<PreparedKey>> }
    struct EndedKey { key: Bytes, age_us: u64, is_local: bool }
    struct PreparedKey { key: Bytes, is_local: bool }
}

/// Encodes a [`Write`] without its fence.
pub(super) fn write_write(writer: &mut Writer, write: &Write) {
    WriteWith::<Omitted>::write(writer, write);
}

/// An idempotency key and its age: `0 | 1 key:bytes | 2 key:bytes age_ms:u64`.
struct IdempotencyKey;

impl JointCodec<Option<Bytes>, u64> for IdempotencyKey {
    fn write_both(writer: &mut Writer, key: &Option<Bytes>, age_ms: &u64) {
        let Some(key) = key else { return writer.u8(0) };
        writer.u8(if *age_ms == 0 { 1 } else { 2 });
        writer.bytes(key);
        if *age_ms != 0 {
            writer.u64(*age_ms);
        }
    }

    fn read_both(reader: &mut Reader) -> Result<(Option<Bytes>, u64)> {
        let (key, age_ms) = match reader.u8()? {
            0 => return Ok((None, 0)),
            1 => (reader.bytes()?, 0),
            2 => (reader.bytes()?, reader.u64()?),
            id => return Err(reader.unknown(id)),
        };
        let fits = (1..=MAX_IDEMPOTENCY_KEY_BYTES).contains(&key.len());
        if fits { Ok((Some(key), age_ms)) } else { Err(reader.out_of_range()) }
    }
}

/// The content that a scan returns with its keys: `0` nothing, `1` values, `2` sizes.
struct ScanContent;

impl JointCodec<bool, bool> for ScanContent {
    fn write_both(writer: &mut Writer, values: &bool, sizes: &bool) {
        writer.u8(if *values { 1 } else { 2 * u8::from(*sizes) });
    }

    fn read_both(reader: &mut Reader) -> Result<(bool, bool)> {
        match reader.u8()? {
            id @ 0..=2 => Ok((id == 1, id == 2)),
            _ => Err(reader.out_of_range()),
        }
    }
}

/// An [`Outcome::Written`], then the remaining time of the key.
pub(crate) struct TimedOutcome;

impl Codec<Outcome> for TimedOutcome {
    fn write(writer: &mut Writer, outcome: &Outcome) {
        let Outcome::Written { ttl_ms: Some(ttl_ms), .. } = outcome else { unreachable!("the key has a TTL") };
        Outcome::write(writer, outcome);
        writer.u64(*ttl_ms);
    }

    fn read(reader: &mut Reader) -> Result<Outcome> {
        let Outcome::Written { version, created, .. } = Outcome::read(reader)? else {
            return Err(reader.out_of_range());
        };
        Ok(Outcome::Written { version, created, ttl_ms: Some(reader.u64()?) })
    }
}
