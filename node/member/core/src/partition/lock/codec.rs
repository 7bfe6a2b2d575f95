//! Encoding of lock commands, records, outcomes and views. Commands and records are stored (see `docs/storage.md`).
//! Outcomes and views are only sent between members.

use annulus_types::lock::{Mode, Name};
use bytes::Bytes;

use crate::changes;
use crate::codec::{Codec, Copied, Omitted, Reader, Result, Writer, encodings};
use crate::partition::lock::command::{Acquire, Command, Holder, Outcome, PlaceView, View, is_ttl};
use crate::partition::lock::queue::{Lock, Place};

/// Without absent clients.
const VERSION_1: u8 = 1;
/// With a mark for absent clients. Written only if there are some, because older releases can't read it.
const VERSION: u8 = 2;

encodings! {
    convert Name { Bytes, |name| name.bytes(), |bytes| Name::new(bytes).ok() }
    enum Command {
        1 => Acquire(acquire: Acquire where acquire.is_valid()),
        2 => Renew { name: Name, token: u64, ttl_ms: u64 where is_ttl(ttl_ms) },
        3 => Release { name: Name, token: u64 },
        4 => Leave { name: Name, token: u64, asked: u64 },
        5 => Disconnect { name: Name, token: u64, asked: u64 },
    }
    struct Acquire {
        name: Name, owner: Bytes, request: Bytes, description: Bytes, mode: Mode, ttl_ms: u64, wait_ms: u64,
    }
    enum Mode {
        1 => Exclusive,
        2 => Shared,
    }
    struct PlaceWith<A: Codec<bool>> for Place {
        token: u64, asked: u64, mode: Mode, owner: Bytes, request: Bytes, description: Bytes, ttl_ms: u64,
        since_ms: u64, deadline_ms: u64, is_absent: A,
    }

    enum Outcome {
        1 => Granted { token: u64, valid_ms: u64 },
        2 => Queued { token: u64, clock_ms: u64 },
        3 => Held { by: Holder, waiting: u32 },
        4 => Full,
        5 => RequestConflict,
        6 => Renewed { valid_ms: u64 },
        7 => Released,
        8 => NotHeld { by: Option<Holder> },
        9 => Pinned,
    }
    struct Holder { token: u64, owner: Bytes, description: Bytes }

    struct View { name: Name, holders: Vec<PlaceView>, waiting: Vec<PlaceView>, waiting_count: u32 }
    struct PlaceView {
        token: u64, owner: Bytes, description: Bytes, mode & is_absent: Copied<ShownMode>, ttl_ms: u64, since_ms: u64,
        left_ms: u64,
    }
    /// The mode of a place, and whether its client is absent. Releases up to format level 2 can't read the marks for
    /// absent clients, and never get them.
    enum ShownMode for (Mode, bool) {
        1 => [(Mode::Exclusive, false)],
        2 => [(Mode::Shared, false)],
        3 => [(Mode::Exclusive, true)],
        4 => [(Mode::Shared, true)],
    }
}

/// Writes a lock's record.
pub(super) fn write_lock(writer: &mut Writer, lock: &Lock) {
    let has_absent = lock.holders.iter().chain(&lock.waiting).any(|place| place.is_absent);
    let place = if has_absent { PlaceWith::<bool>::write } else { PlaceWith::<Omitted>::write };
    writer.u8(if has_absent { VERSION } else { VERSION_1 });
    writer.option(lock.expiry_ms, Writer::u64);
    writer.list(&lock.holders, place);
    writer.u32(u32::try_from(lock.waiting.len()).expect("a queue is short"));
    lock.waiting.iter().for_each(|waiting| place(writer, waiting));
}

/// Reads a lock's record.
pub(super) fn read_lock(reader: &mut Reader) -> Result<Lock> {
    let version = reader.version(VERSION)?;
    let place = if version >= VERSION { PlaceWith::<bool>::read } else { PlaceWith::<Omitted>::read };
    Ok(Lock {
        expiry_ms: reader.option(Reader::u64)?,
        holders: reader.list(place)?,
        waiting: reader.list(place)?.into(),
    })
}

/// Returns the holders in the record of a lock.
pub(crate) fn read_holders(record: Bytes) -> Result<Vec<changes::Holder>> {
    Ok(read_lock(&mut Reader::new(record, "lock"))?.watched_holders())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::pinned::Examples;

    #[test]
    fn records_keep_their_bytes() {
        Examples::new(include_str!("../../../tests/fixtures/pinned/locks.txt"))
            .value("lock", write_lock, read_lock)
            .finish();
    }

    fn place() -> impl Strategy<Value = Place> {
        let bytes = || vec(any::<u8>(), 0..9).prop_map(Bytes::from);
        let mode = prop_oneof![Just(Mode::Exclusive), Just(Mode::Shared)];
        (any::<[u64; 5]>(), mode, bytes(), bytes(), bytes()).prop_map(|(numbers, mode, owner, request, description)| {
            let [token, asked, ttl_ms, since_ms, deadline_ms] = numbers;
            Place { token, asked, mode, owner, request, description, ttl_ms, since_ms, deadline_ms, is_absent: false }
        })
    }

    /// In the fixture, an absent client holds the lock and another client waits.
    #[test]
    fn lock_with_absent_client_keeps_its_encoding() {
        let bytes = include_bytes!("../../../tests/fixtures/lock-2");
        let mut reader = Reader::new(Bytes::from_static(bytes), "lock");
        let lock = read_lock(&mut reader).unwrap();
        reader.end().unwrap();
        let places: Vec<_> = lock.holders.iter().chain(&lock.waiting).map(|it| (it.token, it.is_absent)).collect();
        assert_eq!(places, [(3, true), (4, false)]);
        let mut writer = Writer::default();
        write_lock(&mut writer, &lock);
        assert_eq!(writer.finish(), &bytes[..]);
    }

    proptest! {
        #[test]
        fn lock_round_trips(
            holders in vec(place(), 0..4),
            waiting in vec(place(), 0..4),
            expiry_ms: Option<u64>,
            absent: Option<prop::sample::Index>,
        ) {
            let mut lock = Lock { holders, waiting: waiting.into(), expiry_ms };
            if let Some(absent) = absent.filter(|_| !lock.waiting.is_empty()) {
                let count = lock.waiting.len();
                lock.waiting[absent.index(count)].is_absent = true;
            }
            let mut writer = Writer::default();
            write_lock(&mut writer, &lock);
            let mut reader = Reader::new(writer.finish(), "lock");
            prop_assert_eq!(read_lock(&mut reader), Ok(lock));
            prop_assert_eq!(reader.end(), Ok(()));
        }

        #[test]
        fn decoding_never_panics(bytes in vec(prop_oneof![Just(1u8), Just(2), Just(0), any::<u8>()], 0..120)) {
            let _ = read_lock(&mut Reader::new(bytes.into(), "lock"));
        }
    }
}
