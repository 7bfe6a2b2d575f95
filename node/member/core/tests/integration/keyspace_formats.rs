//! The entries and records of keyspaces, as the first builds with format levels 12 to 14 have written them.

use std::cmp::Ordering;

use annulus_core::codec::Reader;
use annulus_core::id::{GroupId, MomentId};
use annulus_core::partition::keyspace::{
    Action, Command, Comparison, End, Item, KeyRange, Load, LoadMode, Name, Output, Position, Read, RequestLimits,
    Scan, Settings, Target, Txn, View,
};
use annulus_core::partition::{self, Entry, Partition, Rules, moment};
use annulus_core::state::{MemoryState, State, TableId};
use annulus_types::keyspace_record::{self, KeyState, Row};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::old_formats::assert_entries;

const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };
const SETTINGS: Settings = Settings { quota_bytes: 1 << 20, history_ms: 10_000, requests: RequestLimits::DEFAULT };

fn loaded_row() -> Row {
    let state = KeyState { create_revision: 3, mod_revision: 5, version: 2, lease: 0, value: "one".into() };
    Row::Key { key: "a".into(), state: Some(state) }
}

fn commands() -> Vec<Command> {
    let range = |end| KeyRange { start: "a".into(), end };
    let comparisons = [
        (End::Single, Target::Version(1), Some(Ordering::Equal)),
        (End::Open, Target::CreateRevision(2), Some(Ordering::Less)),
        (End::Before("b".into()), Target::ModRevision(3), Some(Ordering::Greater)),
        (End::Single, Target::Lease(-4), None),
        (End::Single, Target::Value("one".into()), None),
    ];
    let scan =
        Scan { mod_revisions: 1..=2, create_revisions: 3..=4, limit: 5, counts_all: false, ..Scan::of(KeyRange::ALL) };
    let txn = Txn {
        comparisons: comparisons.map(|(end, target, order)| Comparison { range: range(end), target, order }).into(),
        then: vec![
            Action::Range { scan, revision: Some(6) },
            Action::Put { key: "a".into(), value: Some("two".into()), lease: None, with_previous: true },
            Action::Put { key: "b".into(), value: None, lease: Some(7), with_previous: false },
        ],
        otherwise: vec![Action::Txn(Txn::of(Action::Delete { range: range(End::Open), with_previous: true }))],
    };
    let rows =
        vec![loaded_row(), Row::Key { key: "b".into(), state: None }, Row::Lease { lease: 7, ttl_ms: Some(1500) }];
    let begin = |mode| Command::Load(Load::Begin { restore: 9, mode, settings: SETTINGS });
    vec![
        Command::Create(SETTINGS),
        Command::Configure { quota_bytes: Some(2 << 20), history_ms: None, request_bytes: None, operations: None },
        Command::Delete,
        Command::Txn(txn),
        Command::Compact(8),
        Command::Grant { lease: 7, ttl_ms: 1500 },
        Command::Revoke(7),
        Command::KeepAlive(vec![7, -1]),
        begin(LoadMode::New),
        begin(LoadMode::Replace),
        begin(LoadMode::Store),
        Command::Load(Load::Rows { id: 3, step: 1, rows }),
        Command::Load(Load::Finish { id: 3, tally: Tally::new(2, 0x0102), version_base: 1 << 32 }),
        Command::Load(Load::Cancel { id: 3 }),
    ]
}

#[test]
fn the_entries_of_a_keyspace_are_read() {
    let commands = commands().into_iter().map(|command| partition::Command::Keyspace(Name::DEFAULT, command));
    assert_entries(include_bytes!("../fixtures/entries-keyspace"), commands);
}

/// Added in format level 13.
#[test]
fn an_entry_with_the_fourth_rules_is_read() {
    let put = Action::Put { key: "a".into(), value: Some("one".into()), lease: Some(0), with_previous: false };
    let command = partition::Command::Keyspace(Name::DEFAULT, Command::Txn(Txn::of(put)));
    let entry = Entry { clock_ms: 77, rules: Rules::Fourth, command };
    let bytes = Bytes::from_static(include_bytes!("../fixtures/entry-fourth-rules"));
    assert_eq!((entry.encode(), Entry::decode(bytes.clone())), (bytes, Ok(entry)));
}

/// Added in format level 14.
#[test]
fn the_entries_of_an_import_are_read() {
    let begin = |replaces| Load::Begin { restore: 9, mode: LoadMode::Import { replaces }, settings: SETTINGS };
    let commands = [false, true].map(|it| partition::Command::Keyspace(Name::DEFAULT, Command::Load(begin(it))));
    assert_entries(include_bytes!("../fixtures/entries-import"), commands);
}

/// The fixture is a `list<key:bytes value:bytes>` with a deleted keyspace, the load 3 of `loaded`, and `default` with the id 2:
///
/// | revision | content |
/// | --- | --- |
/// | 2 | puts `a` with the lease 7; it is compacted, and the moment 9 has it |
/// | 3, 4 | put `a` again, and `k0` to `k9` |
/// | 5 | deletes `k0` to `k9`, and puts `z`; it is unfinished |
#[test]
fn the_records_of_keyspaces_are_read() {
    let mut state = MemoryState::default();
    let mut reader = Reader::new(Bytes::from_static(include_bytes!("../fixtures/records-keyspace")), "fixture");
    for (key, value) in reader.list(|reader| Ok((reader.bytes()?, reader.bytes()?))).expect("a list") {
        state.put(TABLE, key, value);
    }
    let mut partition = Partition::load(&state, TABLE).expect("records of version 1");
    partition.check(&state).expect("the records are readable");
    let found: Vec<_> =
        partition.keyspaces().map(|it| (it.settings, it.revision, it.compacted, it.keys, it.leases)).collect();
    assert_eq!(found, [(SETTINGS, 4, 2, 11, 1)]);

    let query = moment::RecordsQuery { id: MomentId(9), since: None, from: Bytes::new() };
    let Ok(moment::Response::Records { records, .. }) = partition.moment_keyspaces(&state, &query, 2000, usize::MAX)
    else {
        panic!("the moment is kept")
    };
    let entries: Vec<_> = records.iter().map(|it| keyspace_record::Entry::decode(it).expect("a record").1).collect();
    let saved = KeyState { create_revision: 2, mod_revision: 2, version: 1, lease: 7, value: "one".into() };
    assert!(
        entries.contains(&keyspace_record::Entry::Row(Row::Key { key: "a".into(), state: Some(saved) })),
        "{entries:?}"
    );

    let loaded: Name = "loaded".parse().expect("a valid name");
    let finish = Command::Load(Load::Finish { id: 3, tally: loaded_row().tally(), version_base: 100 });
    for (index, command) in
        (50..).zip([partition::Command::Expire, partition::Command::Keyspace(loaded.clone(), finish)])
    {
        let entry = Entry { clock_ms: 9000, rules: Rules::Third, command };
        partition.apply(&mut state, index, entry.encode()).expect("the records are readable");
        partition.check(&state).expect("the records are readable");
    }
    let keys = |name: &Name, id, revision| {
        let read = Read::Page(View { id, before: Position::after(revision) }, Scan::of(KeyRange::ALL));
        let response = partition.read_keyspace(&state, name, &read, 9000).expect("the records are readable");
        let Ok(Output::Page(page)) = response.result else { panic!("{response:?}") };
        let show =
            |Item { key, head, value }| format!("{}={} v{}", key.escape_ascii(), value.escape_ascii(), head.version);
        page.items.into_iter().map(show).collect::<Vec<_>>().join(", ")
    };
    assert_eq!([2, 5, 6].map(|revision| keys(&Name::DEFAULT, 2, revision)), ["a=one v1", "a=two v2, z=x v1", "z=x v1"]);
    assert_eq!(keys(&loaded, 3, 100), "a=one v2");
}
