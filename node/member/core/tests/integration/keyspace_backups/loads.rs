//! Restores of keyspaces, alone and with their store.

use annulus_core::partition::keyspace::{Command, Failure, Header, Load, LoadMode, Loaded, Output, Read, Settings};
use annulus_core::partition::restore::{self, LAST_STEP, Stage, Status};
use annulus_core::partition::{self, Applied};
use annulus_types::keyspace::MAX_PER_PARTITION;
use annulus_types::keyspace_record::{KeyState, Row};

use super::store::{Store, key, name, tally};

const BASE: u64 = 1 << 40;
const RESTORE: u64 = 7;
const LEASE: Row = Row::Lease { lease: 5, ttl_ms: Some(60_000) };

fn row(number: u32, version: u64, lease: i64) -> Row {
    let state = KeyState { create_revision: 900, mod_revision: 1000, version, lease, value: "value".into() };
    Row::Key { key: key(number), state: Some(state) }
}

fn begin(restore: u64, mode: LoadMode) -> Load {
    Load::Begin { restore, mode, settings: Settings::default() }
}

impl Store {
    fn load(&mut self, keyspace: &str, load: Load) -> Result<Loaded, Failure> {
        let Output::Load(loaded) = self.run(keyspace, Command::Load(load))? else { panic!("not a load") };
        Ok(loaded)
    }

    fn begin_with(&mut self, keyspace: &str, mode: LoadMode, rows: &[Row]) -> u64 {
        let Ok(Loaded::Loading { id, step: 0 }) = self.load(keyspace, begin(RESTORE, mode)) else {
            panic!("not begun")
        };
        self.load(keyspace, Load::Rows { id, step: 0, rows: rows.to_vec() }).unwrap();
        id
    }

    fn finish(&mut self, keyspace: &str, id: u64, rows: &[Row]) -> Result<Loaded, Failure> {
        self.load(keyspace, Load::Finish { id, tally: tally(rows), version_base: BASE })
    }

    fn restore(&mut self, command: restore::Command) -> Status {
        let Applied::Restore(status) = self.apply(partition::Command::Restore(command)) else {
            panic!("not a restore")
        };
        status
    }

    fn begin_restore(&mut self) -> Stage {
        self.restore(restore::Command::Begin { id: RESTORE, time_ms: 0, version_base: 0 }).progress.stage
    }
}

#[test]
fn the_old_keyspace_serves_until_the_load_is_verified() {
    let mut store = Store::with(&["a"]);
    let first = vec![row(1, 1, 5), row(2, 1, 5), row(3, 16, 5), LEASE];
    let id = store.begin_with("a", LoadMode::Replace, &first);
    store.put("a", 9, 1, 0).unwrap();
    let (old, expected) = (store.content(), [row(1, 2, 0), row(3, 16, 5), LEASE]);
    assert_eq!(store.finish("a", id, &expected), Ok(Loaded::Mismatch));
    let second = Load::Rows { id, step: 1, rows: vec![row(1, 2, 0), Row::Key { key: key(2), state: None }] };
    for load in [second.clone(), second, Load::Rows { id, step: 0, rows: first }, begin(RESTORE, LoadMode::Replace)] {
        store.pass(500_000);
        assert_eq!(store.load("a", load), Ok(Loaded::Loading { id, step: 1 }));
    }
    assert_eq!(store.finish("a", id, &expected[..2]), Ok(Loaded::Mismatch), "leases are verified too");
    assert_eq!(store.content(), old);
    for _ in 0..2 {
        assert_eq!(store.finish("a", id, &expected), Ok(Loaded::Serving));
        assert_eq!(store.header("a"), Some(Header { id, revision: BASE, compacted: BASE, term: 0 }));
    }
    assert!(matches!(
        store.read("a", Read::Lease { lease: 5, keys_from: None }),
        Output::Lease { remaining_ms: 60_000, .. }
    ));
    store.pass(60_000);
    assert_eq!(store.rows("a"), expected);
    assert!(store.partition.version_at(store.index) >= BASE, "a recovery starts above the versions");
    store.pass(1);
    assert_eq!(store.rows("a"), expected[..1], "the lease has expired");

    let id = store.begin_with("a", LoadMode::Replace, &expected);
    store.finish("a", id, &expected).unwrap();
    assert!(store.header("a").unwrap().compacted > BASE + 1);
}

#[test]
fn only_an_empty_default_is_replaced_without_consent() {
    let mut store = Store::with(&["a", "default"]);
    assert_eq!(store.load("a", begin(1, LoadMode::New)), Err(Failure::KeyspaceExists));
    let id = store.begin_with("default", LoadMode::New, &[]);
    store.put("default", 1, 1, 0).unwrap();
    assert_eq!(store.finish("default", id, &[]), Err(Failure::KeyspaceExists));
    store.delete("default", 1, 2).unwrap();
    assert_eq!(store.finish("default", id, &[]), Ok(Loaded::Serving));
}

#[test]
fn an_abandoned_load_is_removed() {
    let rows = [row(1, 1, 5), LEASE];
    for (cause, other_records) in [("expiry", 0), ("cancel", 0), ("load", 1), ("create", 1), ("restore", 1)] {
        let mut store = Store::with(&[]);
        let id = store.begin_with("a", LoadMode::New, &rows);
        match cause {
            "expiry" => store.pass(600_000),
            "cancel" => drop(store.load("a", Load::Cancel { id })),
            "load" => drop(store.load("a", begin(RESTORE + 1, LoadMode::New))),
            "create" => drop(store.run("a", Command::Create(Settings::default()))),
            _ => assert_eq!(store.begin_restore(), Stage::Loading),
        }
        assert_eq!(store.finish("a", id, &rows), Ok(Loaded::Gone), "{cause}");
        store.pass(0);
        assert_eq!(store.stored_records(), other_records, "{cause}");
    }
}

#[test]
fn loads_count_for_the_limit_of_a_partition() {
    let mut store = Store::with(&["a"]);
    for number in 1..MAX_PER_PARTITION {
        store.load(&number.to_string(), begin(1, LoadMode::New)).unwrap();
    }
    assert_eq!(store.load("b", begin(1, LoadMode::New)), Err(Failure::TooManyKeyspaces));
    assert_eq!(store.run("b", Command::Create(Settings::default())), Err(Failure::TooManyKeyspaces));
    assert!(store.load("a", begin(1, LoadMode::Replace)).is_ok());
}

#[test]
fn keyspaces_serve_when_the_restore_of_their_store_finishes() {
    let (mut store, rows) = (Store::with(&["default", "other"]), [row(1, 1, 5), LEASE]);
    store.put("default", 1, 0, 0).unwrap();
    assert_eq!(store.begin_restore(), Stage::None, "the store is not empty");
    assert_eq!(store.load("default", begin(RESTORE, LoadMode::Store)), Ok(Loaded::Gone));
    store.delete("default", 1, 2).unwrap();
    assert_eq!(store.begin_restore(), Stage::Loading);
    for command in [Command::Delete, Command::Load(begin(1, LoadMode::Replace))] {
        assert_eq!(store.apply(partition::Command::Keyspace(name("default"), command)), Applied::Restoring);
    }
    let id = store.begin_with("default", LoadMode::Store, &rows);
    store.pass(86_400_000);
    store.finish("default", id, &rows).unwrap();
    for load in [Load::Cancel { id }, Load::Rows { id, step: LAST_STEP, rows: vec![row(2, 1, 0)] }] {
        assert_eq!(store.load("default", load), Ok(Loaded::Loading { id, step: LAST_STEP }));
    }
    assert_eq!(store.restore(restore::Command::Finish { id: RESTORE, version_base: BASE }).bytes, 9);
    store.pass(60_000);
    assert_eq!(store.rows("default"), rows);
    assert!(store.partition.keyspaces().all(|it| it.revision > BASE && it.compacted == it.revision));
}

#[test]
fn a_cancelled_restore_keeps_the_keyspaces_from_before() {
    let (mut store, rows) = (Store::with(&["default"]), [row(1, 1, 0)]);
    let before = store.content();
    store.begin_restore();
    let id = store.begin_with("default", LoadMode::Store, &rows);
    store.finish("default", id, &rows).unwrap();
    store.begin_with("other", LoadMode::Store, &rows);
    let Status { progress, bytes } = store.restore(restore::Command::Cancel);
    store.pass(0);
    assert_eq!((progress.stage, bytes, store.content(), store.stored_records()), (Stage::None, 0, before, 2));
}

#[test]
fn an_import_replaces_only_an_empty_keyspace_without_consent() {
    let (mut store, rows) = (Store::with(&["a"]), [row(1, 1, 0)]);
    let id = store.begin_with("a", LoadMode::Import { replaces: false }, &rows);
    store.put("a", 9, 1, 0).unwrap();
    assert_eq!(store.finish("a", id, &rows), Err(Failure::KeyspaceExists));
    assert_eq!(store.load("a", begin(RESTORE, LoadMode::Import { replaces: false })), Err(Failure::KeyspaceExists));
    let continued = store.load("a", begin(RESTORE, LoadMode::Import { replaces: true }));
    assert_eq!(continued, Ok(Loaded::Loading { id, step: 0 }));
    assert_eq!(store.finish("a", id, &rows), Ok(Loaded::Serving));
    assert_eq!(store.rows("a"), rows);
}

#[test]
fn an_interrupted_import_is_readable_for_a_day() {
    let mut store = Store::with(&[]);
    let rows = Vec::from_iter((0..1100).map(|number| row(number, 1, 5)).chain([LEASE]));
    let id = store.begin_with("a", LoadMode::Import { replaces: false }, &rows);
    store.pass(23 * 3_600_000);
    let (mut found, mut pages, mut from) = (Vec::new(), 0, Some(bytes::Bytes::new()));
    while let Some(start) = from {
        let Output::Rows { rows, next } = store.read("a", Read::Loaded { id, from: start }) else { panic!("no rows") };
        (found, pages, from) = ([found, rows].concat(), pages + 1, next);
    }
    assert_eq!((tally(&found), pages), (tally(&rows), 3));
    store.pass(2 * 3_600_000);
    assert_eq!(store.finish("a", id, &rows), Ok(Loaded::Gone));
}

#[test]
fn an_import_does_not_cancel_a_restore() {
    let (mut store, rows) = (Store::with(&["a"]), [row(1, 1, 0)]);
    let id = store.begin_with("a", LoadMode::Replace, &rows);
    assert_eq!(store.load("a", begin(RESTORE, LoadMode::Import { replaces: true })), Ok(Loaded::Gone));
    assert_eq!(store.finish("a", id, &rows), Ok(Loaded::Serving));
}
