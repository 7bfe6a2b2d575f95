//! Properties of the codec: values round-trip, and no input makes a decoder panic or allocate much memory.
//!
//! `ANNULUS_CODEC_CASES` sets the number of cases per property (default 256).

use annulus_core::codec::{Codec, Error, Reader, Writer};
use annulus_core::frame::{FrameWriter, HEADER_BYTES, MAX_PAYLOAD_BYTES, read_header, read_payload};
use annulus_core::id::GroupId;
use annulus_core::lane::{LogPosition, Operation, Reply};
use annulus_core::map::change::Entry as MapEntry;
use annulus_core::map::{Map, RECORD_KEY, machine::Machine};
use annulus_core::message::{Body, Chunk, PeerMessage, Stream};
use annulus_core::partition::{Applied, Command, Entry, Partition, Rules, keyspace, restore};
use annulus_core::replica::{Configuration, GroupRecord};
use annulus_core::state::{MemoryState, State, TableId};
use annulus_core::wal::{self, read_groups, write_groups};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::Config;
use raft::eraftpb::ConfState;

use crate::values;

const TABLE: TableId = TableId { group: GroupId::MAP, generation: 1 };

#[allow(clippy::disallowed_methods, reason = "only the test reads the environment, not the core")]
fn cases() -> Config {
    let cases = std::env::var("ANNULUS_CODEC_CASES").ok().and_then(|cases| cases.parse().ok());
    Config::with_cases(cases.unwrap_or(256))
}

/// Runs every decoder that accepts external input.
fn read_everything(bytes: &Bytes) {
    let _ = read_payload(bytes.clone(), crc32fast::hash(bytes));
    for version in 1..=wal::VERSION {
        let _ = read_groups(bytes.clone(), version);
    }
    let _ = Entry::decode(bytes.clone());
    let _ = Operation::read(&mut Reader::new(bytes.clone(), "operation"));
    let _ = Reply::read(&mut Reader::new(bytes.clone(), "reply"));
    let _ = MapEntry::decode(bytes.clone());
    read_map_group(bytes);
    let _ = GroupRecord::decode(bytes.clone());
    if let Ok(map) = Map::decode(bytes.clone()) {
        map.check();
    }
    if let Some(header) = bytes.first_chunk::<HEADER_BYTES>() {
        let _ = read_header(*header);
    }
}

/// Loads the map group's table with `bytes` as a history event, and then as the map.
fn read_map_group(bytes: &Bytes) {
    let mut state = MemoryState::default();
    state.put(TABLE, [&b"history/"[..], &7u64.to_be_bytes()].concat().into(), bytes.clone());
    let machine = Machine::load(&state, TABLE).expect("a table without a map");
    let _ = (machine.events(&state), machine.map_at(&state, 7));
    state.put(TABLE, Bytes::from_static(RECORD_KEY), bytes.clone());
    let _ = Machine::load(&state, TABLE);
}

/// Returns three copies of `bytes`: with a changed byte, truncated, and with an extra byte.
fn damaged(bytes: &Bytes, place: prop::sample::Index, change: u8) -> Vec<Bytes> {
    let mut flipped = bytes.to_vec();
    let at = place.index(bytes.len());
    flipped[at] ^= change.max(1);
    let mut longer = bytes.to_vec();
    longer.push(change);
    vec![flipped.into(), bytes.slice(..at), longer.into()]
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn frames_round_trip(items in vec(values::item(), 0..6)) {
        let mut frame = FrameWriter::default();
        prop_assert!(frame.is_empty());
        items.iter().for_each(|item| frame.push(item));
        prop_assert_eq!(frame.is_empty(), items.is_empty());
        let length = frame.len();
        let mut bytes = frame.finish();
        prop_assert_eq!(bytes.len(), length);
        let header = bytes.split_to(HEADER_BYTES);
        let (length, checksum) = read_header(header[..].try_into().expect("eight bytes")).expect("a header");
        prop_assert_eq!(bytes.len(), length);
        prop_assert_eq!(read_payload(bytes, checksum), Ok(items));
    }

    #[test]
    fn a_damaged_frame_is_refused(item in values::item(), place: prop::sample::Index, change: u8) {
        let mut frame = FrameWriter::default();
        frame.push(&item);
        let mut bytes = frame.finish();
        let header = bytes.split_to(HEADER_BYTES);
        let (_, checksum) = read_header(header[..].try_into().expect("eight bytes")).expect("a header");
        for damaged in damaged(&bytes, place, change) {
            prop_assert_eq!(read_payload(damaged.clone(), checksum), Err(Error::Checksum));
            read_everything(&damaged);
        }
    }

    #[test]
    fn wal_records_round_trip(
        groups in vec(values::group_write(), 0..4),
        place: prop::sample::Index,
        change: u8,
    ) {
        let mut writer = Writer::default();
        write_groups(&mut writer, &groups);
        let bytes = writer.finish();
        prop_assert_eq!(read_groups(bytes.clone(), wal::VERSION), Ok(groups));
        damaged(&bytes, place, change).iter().for_each(read_everything);
    }

    #[test]
    fn entries_round_trip(entry in values::entry(), place: prop::sample::Index, change: u8) {
        let bytes = entry.encode();
        prop_assert_eq!(Entry::decode(bytes.clone()), Ok(entry));
        damaged(&bytes, place, change).iter().for_each(read_everything);
    }

    #[test]
    fn requests_and_replies_of_backups_and_keyspaces_round_trip(
        operation in prop_oneof![values::backups::operation(), values::keyspaces::request().prop_map(Operation::Keyspace)],
        reply in prop_oneof![values::backups::reply(), values::keyspaces::response().prop_map(Reply::Keyspace)],
        place: prop::sample::Index,
        change: u8,
    ) {
        let (mut request, mut response) = (Writer::default(), Writer::default());
        Operation::write(&mut request, &operation);
        Reply::write(&mut response, &reply);
        let (request, response) = (request.finish(), response.finish());
        let mut reader = Reader::new([&request[..], &response[..]].concat().into(), "request and reply");
        prop_assert_eq!(Operation::read(&mut reader), Ok(operation));
        prop_assert_eq!(Reply::read(&mut reader), Ok(reply));
        prop_assert_eq!(reader.end(), Ok(()));
        [request, response].iter().flat_map(|bytes| damaged(bytes, place, change)).for_each(|it| read_everything(&it));
    }

    /// An entry that can't be applied would stop all replicas of its partition.
    #[test]
    fn any_entries_of_backups_can_be_applied(
        entries in vec(
            (
                prop_oneof![20 => 0u64..3, 1 => values::backups::number()],
                prop_oneof![
                    8 => values::backups::command(),
                    1 => values::write().prop_map(Command::Write),
                    1 => Just(Command::Expire),
                    4 => values::keyspaces::command().prop_map(|it| Command::Keyspace(keyspace::Name::DEFAULT, it)),
                ],
            ),
            0..40,
        ),
    ) {
        let (mut state, table) = (MemoryState::default(), TableId { group: GroupId(1), generation: 1 });
        let mut partition = Partition::load(&state, table).expect("an empty table");
        for (index, (clock_ms, command)) in (2..).zip(entries) {
            let entry = Entry { clock_ms, rules: Rules::Second, command };
            partition.apply(&mut state, index, entry.encode()).expect("the entry is valid");
            partition.check(&state).expect("the records are readable");
        }
    }

    /// A failed read would stop the replica too. These requests need not pass the checks of the edge.
    #[test]
    fn any_requests_to_keyspaces_can_be_served(
        requests in vec((prop_oneof![40 => 0u64..3, 10 => Just(30_000), 1 => Just(u64::MAX)], values::keyspaces::request()), 0..60),
    ) {
        let (mut state, table) = (MemoryState::default(), TableId { group: GroupId(1), generation: 1 });
        let mut partition = Partition::load(&state, table).expect("an empty table");
        let create = keyspace::Request::Write(keyspace::Name::DEFAULT, keyspace::Command::Create(Default::default()));
        for (index, (passed_ms, request)) in (2..).zip([(0, create)].into_iter().chain(requests)) {
            let (clock_ms, mut command) = (partition.clock_ms().saturating_add(passed_ms), Command::Expire);
            match request {
                keyspace::Request::Write(name, write) => command = Command::Keyspace(name, write),
                keyspace::Request::Read(name, read, _) => drop(partition.read_keyspace(&state, &name, &read, clock_ms)?),
                keyspace::Request::Changes(name, query) => drop(partition.keyspace_changes(&state, &name, &query, true)?),
                keyspace::Request::List => {}
            }
            let entry = Entry { clock_ms, rules: Rules::Third, command };
            if let Applied::Keyspace(mut applied) = partition.apply(&mut state, index, entry.encode())? {
                partition.add_pages(&state, &mut applied)?;
            }
            partition.check(&state)?;
        }
    }

    #[test]
    fn map_entries_round_trip(
        entry in values::map_entry(),
        place: prop::sample::Index,
        change: u8,
    ) {
        let bytes = entry.encode();
        prop_assert_eq!(MapEntry::decode(bytes.clone()), Ok(entry));
        damaged(&bytes, place, change).iter().for_each(read_everything);
    }

    #[test]
    fn any_change_is_rejected_or_produces_a_valid_map(map in values::map(), mut change in values::map_change()) {
        change.base = map.epoch;
        if let Some(next) = change.apply(&map) {
            next.check();
            prop_assert_eq!(next.epoch, map.epoch + 1);
        }
    }

    #[test]
    fn group_records_round_trip(
        record in values::group_record(),
        place: prop::sample::Index,
        change: u8,
    ) {
        let bytes = record.encode();
        prop_assert_eq!(GroupRecord::decode(bytes.clone()), Ok(record));
        damaged(&bytes, place, change).iter().for_each(read_everything);
    }

    #[test]
    fn maps_round_trip_and_decoded_maps_are_always_valid(
        map in values::map(),
        place: prop::sample::Index,
        change: u8,
    ) {
        let bytes = map.encode();
        prop_assert_eq!(Map::decode(bytes.clone()), Ok(map));
        damaged(&bytes, place, change).iter().for_each(read_everything);
    }

    #[test]
    fn random_bytes_never_panic(bytes in vec(any::<u8>(), 0..2048)) {
        read_everything(&bytes.into());
    }

    /// A valid version and id let the input reach more of the decoders.
    #[test]
    fn random_bytes_after_a_valid_prefix_never_panic(
        version in 0u8..3,
        id in 0u8..12,
        group in 0u32..3,
        body in 0u8..5,
        rest in vec(prop_oneof![Just(0u8), Just(1), Just(255), any::<u8>()], 0..512),
    ) {
        let mut writer = Writer::default();
        writer.u8(version);
        writer.u8(id);
        writer.u32(group);
        writer.u8(body);
        writer.raw(&rest);
        read_everything(&writer.finish());
    }

    /// Counts and lengths are checked against the remaining input.
    #[test]
    fn a_forged_count_allocates_no_memory(count in 1000u32.., rest in vec(any::<u8>(), 0..999)) {
        let mut writer = Writer::default();
        writer.u32(count);
        writer.raw(&rest);
        let bytes = writer.finish();
        let truncated = Err(Error::Truncated { what: "list" });
        prop_assert_eq!(Reader::new(bytes.clone(), "list").list(Reader::u8), truncated.map(|(): ()| vec![]));
        prop_assert_eq!(Reader::new(bytes.clone(), "list").bytes(), truncated.map(|(): ()| Bytes::new()));
        prop_assert!(read_groups(bytes, wal::VERSION).is_err());
    }

    #[test]
    fn an_oversized_frame_is_rejected_by_its_header(length: u32, checksum: u32) {
        let mut header = [0; HEADER_BYTES];
        header[..4].copy_from_slice(&length.to_le_bytes());
        header[4..].copy_from_slice(&checksum.to_le_bytes());
        let fits = length > 0 && length as usize <= MAX_PAYLOAD_BYTES;
        prop_assert_eq!(read_header(header).ok(), fits.then_some((length as usize, checksum)));
    }
}

/// In the old format, the last chunk of a snapshot lists voters and learners, but has no epoch.
#[test]
fn a_chunk_without_an_epoch_is_still_read() {
    let stream = Stream { term: 3, position: LogPosition { index: 40, term: 2 }, attempt: 1 };
    let state = ConfState { voters: vec![1, 2, 3], learners: vec![4], ..ConfState::default() };
    let records = vec![(Bytes::from_static(b"key"), Bytes::from_static(b"value"))];
    let mut writer = Writer::default();
    writer.u32(7);
    writer.u8(2);
    writer.u64(stream.term);
    LogPosition::write(&mut writer, &stream.position);
    writer.u32(stream.attempt);
    writer.u32(5);
    Vec::<(Bytes, Bytes)>::write(&mut writer, &records);
    writer.option(Some(&state), ConfState::write);
    let mut reader = Reader::new(writer.finish(), "message");
    let last = Some(Configuration { state, epoch: 0 });
    let chunk = Chunk { stream, number: 5, records, last };
    assert_eq!(PeerMessage::read(&mut reader), Ok(PeerMessage { group: GroupId(7), body: Body::Chunk(chunk) }));
    assert_eq!(reader.end(), Ok(()));
}

#[test]
fn a_keyspace_can_be_written_after_a_restore_with_the_highest_version() {
    let of_keyspace = |command| Command::Keyspace(keyspace::Name::DEFAULT, command);
    let store = vec![
        Command::Restore(restore::Command::Begin { id: 1, time_ms: 0, version_base: 0 }),
        Command::Restore(restore::Command::Finish { id: 1, version_base: u64::MAX }),
        of_keyspace(keyspace::Command::Create(Default::default())),
    ];
    // The id of a load is the version of its first entry.
    let loads = [
        keyspace::Load::Begin { restore: 1, mode: keyspace::LoadMode::New, settings: Default::default() },
        keyspace::Load::Finish { id: 2, tally: Default::default(), version_base: u64::MAX },
    ];
    let put = keyspace::Action::Put { key: "a".into(), value: Some("1".into()), lease: Some(0), with_previous: false };
    let txn = keyspace::Txn { comparisons: Vec::new(), then: vec![put], otherwise: Vec::new() };
    for mut commands in [store, loads.map(|load| of_keyspace(keyspace::Command::Load(load))).into()] {
        commands.push(of_keyspace(keyspace::Command::Txn(txn.clone())));
        let (mut state, mut revisions) = (MemoryState::default(), Vec::new());
        let mut partition = Partition::load(&state, TableId { group: GroupId(1), generation: 1 }).unwrap();
        for (index, command) in (2..).zip(commands) {
            let entry = Entry { clock_ms: 0, rules: Rules::Third, command };
            if let Applied::Keyspace(applied) = partition.apply(&mut state, index, entry.encode()).unwrap() {
                revisions.push(applied.response.header.revision);
            }
            partition.check(&state).unwrap();
        }
        assert!(matches!(revisions[..], [.., restored, written] if written == restored + 1), "{revisions:?}");
    }
}
