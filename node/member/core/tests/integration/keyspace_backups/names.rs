//! What a partition remembers about its start and its deleted keyspaces, and revocations within prefixes.

use annulus_core::codec::Reader;
use annulus_core::partition::keyspace::{Command, Failure, Settings};
use annulus_core::partition::{self, Partition, Rules};
use annulus_core::state::State;
use bytes::Bytes;

use super::store::{Store, TABLE};

const FIRST_VERSION: u64 = 1 << 40;

fn create(store: &mut Store) -> u64 {
    store.run("a", Command::Create(Settings::default())).unwrap();
    store.header("a").unwrap().revision
}

#[test]
fn the_revisions_of_a_name_never_repeat() {
    for first_version in [None, Some(FIRST_VERSION)] {
        let mut store = Store { rules: Rules::Sixth, ..Store::with(&[]) };
        first_version.map(|version| store.apply(partition::Command::Start(version)));
        assert_eq!(create(&mut store), 1, "as in etcd");
        (0..5).for_each(|number| drop(store.put("a", number, 1, 0).unwrap()));
        let last = store.header("a").unwrap().revision;
        store.run("a", Command::Delete).unwrap();
        store.pass(1000);
        store.partition = Partition::load(&store.state, TABLE).unwrap();
        assert!(create(&mut store) > last);
    }
}

/// The fixture is a `list<key:bytes value:bytes>` of a partition that has deleted a keyspace. Added in format level 17.
#[test]
fn the_record_of_a_deletion_is_read() {
    let mut store = Store { rules: Rules::Sixth, ..Store::with(&[]) };
    let mut reader = Reader::new(Bytes::from_static(include_bytes!("../../fixtures/records-origin")), "fixture");
    for (key, value) in reader.list(|reader| Ok((reader.bytes()?, reader.bytes()?))).unwrap() {
        store.state.put(TABLE, key, value);
    }
    store.partition = Partition::load(&store.state, TABLE).unwrap();
    store.pass(1000);
    assert!(create(&mut store) > 1);
}

#[test]
fn only_the_first_start_raises_the_versions() {
    let mut store = Store::with(&[]);
    store.apply(partition::Command::Start(FIRST_VERSION));
    store.apply(partition::Command::Start(FIRST_VERSION));
    assert_eq!(Partition::load(&store.state, TABLE).unwrap().version_at(0), FIRST_VERSION);
}

#[test]
fn a_revocation_within_prefixes_deletes_no_other_key() {
    let mut store = Store::with(&["a"]);
    store.run("a", Command::Grant { lease: 1, ttl_ms: 60_000 }).unwrap();
    for number in [100, 101, 205, 300] {
        store.put("a", number, 1, 1).unwrap();
    }
    let mut revoke = |prefixes: &[&'static str]| {
        store.run("a", Command::RevokeWithin(1, prefixes.iter().map(|prefix| (*prefix).into()).collect())).map(drop)
    };
    for prefixes in [&[][..], &["01", "02"], &["01", "03"], &["0100", "02", "03"]] {
        assert_eq!(revoke(prefixes), Err(Failure::KeyOutsidePrefixes), "{prefixes:?}");
    }
    assert_eq!(revoke(&["01", "02", "03"]), Ok(()));
    assert_eq!(store.rows("a"), []);
}
