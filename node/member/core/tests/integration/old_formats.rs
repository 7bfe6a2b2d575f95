//! Data written by earlier builds is still readable. `../fixtures/` has one value in each old format, written by that
//! build. `docs/storage.md` describes the formats. The fixtures of `annulus-storage` contain whole volumes.

use annulus_core::codec::{Codec, Reader, Writer};
use annulus_core::frame::{FrameWriter, HEADER_BYTES, Item, Ticket};
use annulus_core::id::{ClusterId, GroupId, MemberId, MomentId};
use annulus_core::lane::{LogPosition, Reply, UnknownCause};
use annulus_core::map::change::Entry;
use annulus_core::map::policy;
use annulus_core::map::{Map, Member, MemberState};
use annulus_core::partition::{self, Change, Condition, Item as Value, Key, Outcome, Page, Partition, Write};
use annulus_core::partition::{check, moment, restore, txn};
use annulus_core::replica::{Configuration, GroupRecord};
use annulus_core::state::{MemoryState, State, TableId};
use annulus_types::record::{Content, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;
use raft::eraftpb::ConfState;

#[test]
fn a_version_1_map_has_no_moves() {
    let bytes = include_bytes!("../fixtures/map-1");
    assert_eq!(bytes[0], 1, "version");
    let members = (1..=4u64).map(|number| Member {
        id: MemberId::new(number).expect("not 0"),
        name: format!("m{number}"),
        zone: format!("z{}", number % 2),
        weight: 100 * u32::try_from(number).expect("a small number"),
        state: match number {
            3 => MemberState::Joining,
            4 => MemberState::Leaving,
            _ => MemberState::Active,
        },
        client_address: format!("m{number}:7070"),
        peer_address: format!("m{number}:7270"),
        admin_address: format!("m{number}:7170"),
    });
    let expected = Map::bootstrap(ClusterId(*b"an early cluster"), 4, 3, members.collect()).expect("valid members");
    let map = Map::decode(Bytes::from_static(bytes)).expect("a map of version 1");
    assert_eq!(map, expected);
    assert_eq!(map.map_target, map.map_voters);
    assert_eq!(map.groups_off_target().collect::<Vec<GroupId>>(), []);
    assert_eq!(Map::decode(map.encode()), Ok(map), "it is written as the newest version");
}

/// The fixtures are a map with format level 1, and the entry that raised it.
#[test]
fn a_map_and_an_entry_with_a_format_level_are_read() {
    let bytes = include_bytes!("../fixtures/map-3");
    assert_eq!(bytes[..3], [3, 1, 0], "version 3, level 1");
    let map = Map::decode(Bytes::from_static(bytes)).expect("a map of version 3");
    assert_eq!((map.level, map.epoch, map.members.len()), (1, 2, 3));
    assert_eq!(map.encode(), bytes[..], "the map round-trips");
    let bytes = include_bytes!("../fixtures/map-entry-2");
    assert_eq!(bytes[..3], [2, 1, 0], "version 2, level 1");
    let Ok(Entry::Change(change)) = Entry::decode(Bytes::from_static(bytes)) else { panic!("an entry of version 2") };
    let before = Map { level: 0, epoch: 1, ..map.clone() };
    assert_eq!(change.apply(&before), Some(map), "the entry produces the map");
}

/// Added in format level 17.
#[test]
fn a_map_with_a_first_version_and_a_wanted_factor_is_read() {
    let bytes = include_bytes!("../fixtures/map-4");
    let map = Map::decode(Bytes::from_static(bytes)).expect("a map of version 4");
    assert_eq!((bytes[0], map.level, map.first_version, map.wanted_factor), (4, 17, 1 << 40, 5));
    assert_eq!(map.encode(), bytes[..], "the map round-trips");
}

#[test]
fn an_unsupported_format_level_is_reported_with_the_remedy() {
    let mut bytes = include_bytes!("../fixtures/map-3").to_vec();
    bytes[1] = 18;
    let error = Map::decode(bytes.into()).unwrap_err();
    assert!(error.is_newer());
    assert_eq!(
        error.to_string(),
        "the store has format level 18, and this release supports levels up to 17; start this member with the release that \
         the other members run, or a newer one"
    );
}

#[test]
fn a_version_1_group_record_has_epoch_0() {
    let bytes = include_bytes!("../fixtures/group-1");
    assert_eq!(bytes[0], 1, "version");
    let record = GroupRecord::decode(Bytes::from_static(bytes)).expect("a record of version 1");
    let state = ConfState { voters: vec![1, 2, 3], learners: vec![4], ..ConfState::default() };
    let applied = LogPosition { index: 40, term: 3 };
    let configuration = Configuration { state, epoch: 0 };
    assert_eq!(record, GroupRecord { generation: 2, applied, configuration, tombstone: None });
}

#[test]
fn the_format_level_frame_is_stable() {
    let frame = FrameWriter::with_level().finish();
    assert_eq!(
        frame[HEADER_BYTES..],
        [3, 7, 17, 0],
        "version, item, level: other releases read this before they know anything else"
    );
}

/// Added in format level 2.
#[test]
fn an_entry_that_keeps_the_expiry_time_of_its_key_is_read() {
    let bytes = Bytes::from_static(include_bytes!("../fixtures/entry-update"));
    let write = Write {
        key: Key::new("key".into()).expect("a short key"),
        condition: Condition::Always,
        change: Change::Update { value: "value".into() },
        idempotency_key: None,
        age_ms: 0,
        fence: None,
    };
    let entry =
        partition::Entry { clock_ms: 77, rules: partition::Rules::First, command: partition::Command::Write(write) };
    assert_eq!(entry.encode(), bytes);
    assert_eq!(partition::Entry::decode(bytes), Ok(entry));
}

/// Added in format level 3.
#[test]
fn an_entry_with_the_second_rules_is_read() {
    let bytes = Bytes::from_static(include_bytes!("../fixtures/entry-touch"));
    assert_eq!(bytes[0], 2, "the version names the rules");
    let write = Write {
        key: Key::new("key".into()).expect("a short key"),
        condition: Condition::Always,
        change: Change::Touch { ttl_ms: Some(1500) },
        idempotency_key: None,
        age_ms: 0,
        fence: None,
    };
    let entry =
        partition::Entry { clock_ms: 77, rules: partition::Rules::Second, command: partition::Command::Write(write) };
    assert_eq!(entry.encode(), bytes);
    assert_eq!(partition::Entry::decode(bytes), Ok(entry));
}

#[test]
fn members_below_format_level_2_receive_no_remaining_times() {
    let item = Value { version: 3, value: "value".into(), ttl_ms: Some(1500) };
    let page = Page { items: vec![("key".into(), item.clone())], more: false, txns: None };
    let written = |ttl_ms| Reply::Write(Outcome::Written { version: 3, created: true, ttl_ms });
    for (reply, known) in [
        (written(Some(1500)), vec![1, 1, 3, 0, 0, 0, 0, 0, 0, 0, 1]),
        (Reply::Get(Some(item)), [&[2, 1, 3, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0][..], b"value"].concat()),
        (
            Reply::Scan(page),
            [&[3, 1, 0, 0, 0, 3, 0, 0, 0][..], b"key", &[3, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0], b"value", &[0]].concat(),
        ),
    ] {
        let encode = |level| {
            let mut writer = Writer::default();
            Reply::write(&mut writer, &reply.clone().for_level(|| level));
            writer.finish()
        };
        assert_eq!(encode(1), known, "the only form that releases of level 1 know");
        assert_eq!(Reply::read(&mut Reader::new(encode(2), "reply")), Ok(reply.clone()));
    }
}

#[test]
fn members_of_format_level_0_receive_an_unknown_outcome_without_its_cause() {
    let payload = |level| {
        let mut frame = FrameWriter::default();
        let reply = Reply::OutcomeUnknown(UnknownCause::ReplicaMoved).for_level(|| level);
        frame.push(&Item::Forwarded { ticket: Ticket { life: 0, number: 0 }, reply });
        frame.finish().slice(HEADER_BYTES + 2 + 16..)
    };
    assert_eq!(payload(0)[..], [6], "the only form that releases of level 0 know");
    assert_eq!(payload(1)[..], [18, 4]);
}

/// Added in format level 4.
#[test]
fn a_rebased_group_in_the_wal_is_read() {
    let bytes = Bytes::from_static(include_bytes!("../fixtures/wal-rebased"));
    let groups = annulus_core::wal::read_groups(bytes.clone(), 2).expect("a record of version 2");
    let rebased = groups[0].rebased.as_ref().expect("it is rebased");
    assert_eq!(rebased.position, LogPosition { index: (1 << 32) + 9, term: (1 << 32) + 2 });
    assert_eq!(rebased.configuration.state.voters, [3]);
    assert_eq!(rebased.plan.as_ref().map(|plan| (plan.at_ms, &*plan.message)), Some((77, "the store was recovered")));
    let mut writer = Writer::default();
    annulus_core::wal::write_groups(&mut writer, &groups);
    assert_eq!(writer.finish(), bytes);
}

/// Added in format level 5.
#[test]
fn an_entry_with_a_policy_is_read() {
    let bytes = Bytes::from_static(include_bytes!("../fixtures/map-entry-policy"));
    let record = policy::Record::new(3, Bytes::from_static(b"{}"));
    assert_eq!(Entry::decode(bytes), Ok(Entry::Policy(policy::Replace { fence: Some(7), base: 2, record })));
}

/// Asserts that a fixture is a `list<bytes>` with the entries of these commands.
pub fn assert_entries(fixture: &'static [u8], commands: impl IntoIterator<Item = partition::Command>) {
    let stored = Reader::new(Bytes::from_static(fixture), "fixture").list(Reader::bytes).expect("a list");
    let entry = |command| partition::Entry { clock_ms: 77, rules: partition::Rules::Second, command };
    let entries: Vec<_> = commands.into_iter().map(entry).collect();
    assert_eq!(entries.iter().map(partition::Entry::encode).collect::<Vec<_>>(), stored);
    assert_eq!(stored.into_iter().map(partition::Entry::decode).collect::<Result<Vec<_>, _>>(), Ok(entries));
}

fn record(key: &'static str, content: Option<(u64, Option<u64>, &'static str)>) -> Record {
    let content = content.map(|(version, deadline_ms, value)| Content { version, deadline_ms, value: value.into() });
    Record { key: Key::new(key.into()).expect("a short key"), content }
}

/// Added in format level 7.
#[test]
fn the_entries_of_a_moment_are_read() {
    let id = MomentId(0x0102);
    let commands = [
        moment::Command::Mark { id, after: LogPosition { index: 40, term: 3 }, max_moments: 8, spare_bytes: 4096 },
        moment::Command::Settle { id, included: vec![38, 39], keep_ms: 1500 },
        moment::Command::Keep { id, keep_ms: 2500 },
        moment::Command::End { id },
    ];
    assert_entries(include_bytes!("../fixtures/entries-moment"), commands.map(partition::Command::Moment));
}

/// Added in format level 7.
#[test]
fn the_entries_of_a_restore_are_read() {
    let records =
        vec![record("a", Some((5, None, "one"))), record("b", Some((6, Some(1500), "two"))), record("c", None)];
    let commands = [
        restore::Command::Begin { id: 9, time_ms: 1234, version_base: 100 },
        restore::Command::Load { id: 9, step: 2, records },
        restore::Command::Finish { id: 9, version_base: 1 << 32 },
        restore::Command::Cancel,
    ];
    assert_entries(include_bytes!("../fixtures/entries-restore"), commands.map(partition::Command::Restore));
}

/// Added in format level 7. The fixture is a `list<key:bytes value:bytes>` of a restored partition. Its moment is not
/// settled, and has the results of a transaction that put `a` and deleted `b`. The key `c` is newer than the mark.
#[test]
fn the_records_of_a_moment_and_of_a_restore_are_read() {
    let (mut state, table) = (MemoryState::default(), TableId { group: GroupId(1), generation: 1 });
    let mut reader = Reader::new(Bytes::from_static(include_bytes!("../fixtures/records-moment")), "fixture");
    for (key, value) in reader.list(|reader| Ok((reader.bytes()?, reader.bytes()?))).expect("a list") {
        state.put(table, key, value);
    }
    let partition = Partition::load(&state, table).expect("records of version 1");
    partition.check(&state).expect("the records are readable");
    let (id, stage) = (MomentId(0x0102), restore::Stage::Finished);
    let progress = restore::Progress { stage, id: 9, time_ms: 1234, step: 2, version_base: 100 };
    assert_eq!(partition.restore_status().progress, progress);
    let (version, clock_ms, deadline_ms, is_settled) = (106, 77, 30_077, false);
    let (bytes, saved_bytes, max_saved_bytes) = (8, 118, 4104);
    let moment = moment::Moment {
        id,
        version,
        clock_ms,
        deadline_ms,
        is_settled,
        bytes,
        saved_bytes,
        max_saved_bytes,
        keyspaces: 0,
    };
    assert_eq!(partition.moments_at(77).collect::<Vec<_>>(), [moment]);

    let without_txn = vec![record("a", Some((5, None, "one"))), record("b", Some((6, Some(1577), "two")))];
    for (included, records) in [(vec![], without_txn), (vec![105], vec![record("a", Some((105, None, "txn")))])] {
        let (mut state, mut partition) = (state.clone(), Partition::load(&state, table).expect("it was read before"));
        let command = partition::Command::Moment(moment::Command::Settle { id, included, keep_ms: 1500 });
        let entry = partition::Entry { clock_ms, rules: partition::Rules::Second, command };
        partition.apply(&mut state, 9, entry.encode()).expect("the results are readable");
        let query = moment::RecordsQuery { id, since: None, from: Bytes::new() };
        let found = partition.moment_records(&state, &query, clock_ms, usize::MAX);
        assert_eq!(found, Ok(moment::Response::Records { records, next: None }));
    }
}

fn verdict() -> check::Verdict {
    let ids = |id| Vec::from_iter(MemberId::new(id));
    check::Verdict { at_ms: 1234, different: ids(2), missing: ids(3), is_disputed: false, is_miscounted: true }
}

/// Added in format level 8.
#[test]
fn the_entries_of_a_check_are_read() {
    let commands =
        [check::Command::Count, check::Command::Request, check::Command::Start, check::Command::Finish(verdict())];
    assert_entries(include_bytes!("../fixtures/entries-check"), commands.map(partition::Command::Check));
}

/// Added in format level 8. The fixture is a `list<key:bytes value:bytes>` of a counted partition with two keys and a moment.
/// Its hashes are from the reference implementation of XXH3.
#[test]
fn the_tallies_of_a_partition_and_of_a_moment_are_read() {
    let (mut state, table) = (MemoryState::default(), TableId { group: GroupId(1), generation: 1 });
    let mut reader = Reader::new(Bytes::from_static(include_bytes!("../fixtures/records-check")), "fixture");
    let records = reader.list(|reader| Ok((reader.bytes()?, reader.bytes()?))).expect("a list");
    let is_consistent_without = |missing: &[u8]| {
        let mut audit = check::Audit::default();
        records.iter().filter(|(key, _)| key != missing).for_each(|(key, value)| audit.add(key, value));
        audit.finding().is_consistent
    };
    assert_eq!([&b""[..], b"\0", b"\0\x01", b"\x01a"].map(is_consistent_without), [true, false, false, false]);
    records.into_iter().for_each(|(key, value)| state.put(table, key, value));
    let partition = Partition::load(&state, table).expect("a meta record of version 4");
    partition.check(&state).expect("the records are readable");
    let expected = check::Status { is_pending: true, complete_ms: Some(1000), last: Some(verdict()), bytes: 8 };
    assert_eq!(partition.check_status(), expected);
    let values = Tally::of_records(&[record("a", Some((5, None, "one"))), record("b", Some((6, Some(1500), "two")))]);
    assert_eq!(partition.read_moment_tally(&state, MomentId(9), 77), Ok(moment::Response::Tally(Some(values))));
}

/// Added in format level 10. Below it, the outcome has its earlier form.
#[test]
fn an_outcome_with_failed_conditions_is_read() {
    let fixture = include_bytes!("../fixtures/outcome-failed-conditions");
    let outcome = txn::Outcome::read(&mut Reader::new(Bytes::from_static(fixture), "fixture")).expect("an outcome");
    assert_eq!(outcome, txn::Outcome::ConditionFailed(txn::FailedConditions([0b101, 1 << 63])));
    for (level, bytes) in [(10, &fixture[..]), (9, &[3])] {
        let mut writer = Writer::default();
        txn::Outcome::write(&mut writer, &outcome.clone().at_level(level));
        assert_eq!(writer.finish(), bytes);
    }
}

fn attempt(name: &'static str, coordinator: u64, attempt: u32) -> txn::Id {
    txn::Id { name: txn::Name::stored(name.into()).expect("a valid name"), coordinator, attempt }
}

/// Added in format level 11.
#[test]
fn an_entry_with_finish_steps_is_read() {
    let (key, condition, change) = (Key::new("a".into()).expect("a short key"), Condition::Always, Change::Delete);
    let write = Write { key, condition, change, idempotency_key: None, age_ms: 0, fence: None };
    let steps = vec![
        txn::FinishStep::Decide { id: attempt("~1", 5, 0), decision: txn::Decision::Then, results: None },
        txn::FinishStep::Close { id: attempt("t2", 6, 1) },
    ];
    let command = partition::Command::WithSteps(Box::new(partition::Command::Write(write)), steps);
    let entry = partition::Entry { clock_ms: 77, rules: partition::Rules::Third, command };
    let bytes = Bytes::from_static(include_bytes!("../fixtures/entry-with-steps"));
    assert_eq!(entry.encode(), bytes);
    assert_eq!(partition::Entry::decode(bytes.clone()), Ok(entry));
    // Neither an expiry nor another shared entry can take steps.
    for (kind, rest) in [(&[2][..], &[0; 4][..]), (&bytes[9..], &[0; 4])] {
        assert!(partition::Entry::decode([&bytes[..10], kind, rest].concat().into()).is_err());
    }
}

/// Added in format level 11. The fixture is a `list<key:bytes value:bytes>` with two batches.
#[test]
fn batches_of_outcomes_are_read() {
    let (mut state, table) = (MemoryState::default(), TableId { group: GroupId(1), generation: 1 });
    let mut reader = Reader::new(Bytes::from_static(include_bytes!("../fixtures/records-outcomes")), "fixture");
    for (key, value) in reader.list(|reader| Ok((reader.bytes()?, reader.bytes()?))).expect("a list") {
        state.put(table, key, value);
    }
    let partition = Partition::load(&state, table).expect("batches of version 1");
    partition.check(&state).expect("the records are readable");
    assert_eq!(partition.next_expiry_ms(), 125_077);
    let finished =
        |id, decision| txn::Known::Finished(txn::Finished { id, decision, results: None, participants: Vec::new() });
    let (first, second, scoped) = (attempt("~1", 5, 0), attempt("~1", 5, 1), attempt("~2@alice", 6, 0));
    let known = [&first, &scoped].map(|id| partition.known_of(&state, &id.name, 77).expect("they are readable"));
    assert_eq!(known[0], [finished(first, txn::Decision::Abort), finished(second, txn::Decision::Then)]);
    assert_eq!(known[1], [finished(scoped, txn::Decision::Otherwise)]);
}
