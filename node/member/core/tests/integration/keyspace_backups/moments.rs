//! Compares the keyspaces of moments with the content that clients have read at each mark.

use annulus_core::id::MomentId;
use annulus_core::partition::keyspace::{Command, Load, LoadMode, Settings};
use annulus_core::partition::moment::{RecordsQuery, Response};
use annulus_types::keyspace_record::{Entry, Row};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::store::{Content, Store, tally};

const NAMES: &[&str] = &["a", "b"];
/// More than one batch of records.
const KEYS: u32 = 90;

#[derive(Debug, Clone)]
enum Step {
    Put {
        first: u32,
        count: u32,
        lease: i64,
    },
    Delete {
        first: u32,
        count: u32,
    },
    Run(Command),
    Compact,
    /// Replaces the keyspace with a copy of the first one.
    Restore,
    Pass(u64),
    Mark,
    End(Index),
}

fn step() -> impl Strategy<Value = Step> {
    let (count, lease) = (|| prop_oneof![1..4u32, 1..KEYS], || select(&[1, -1][..]));
    let put = (0..KEYS, count(), prop_oneof![Just(0), lease()]);
    prop_oneof![
        8 => put.prop_map(|(first, count, lease)| Step::Put { first, count, lease }),
        4 => (0..KEYS, count()).prop_map(|(first, count)| Step::Delete { first, count }),
        4 => (lease(), 1..60_000u64).prop_map(|(lease, ttl_ms)| Step::Run(Command::Grant { lease, ttl_ms })),
        2 => lease().prop_map(|lease| Step::Run(Command::Revoke(lease))),
        1 => Just(Step::Run(Command::Configure { quota_bytes: None, history_ms: Some(10_000), request_bytes: Some(2 << 20), operations: None })),
        1 => Just(Step::Run(Command::Delete)),
        2 => Just(Step::Run(Command::Create(Settings::default()))),
        2 => Just(Step::Compact),
        1 => Just(Step::Restore),
        2 => (0..60_000u64).prop_map(Step::Pass),
        4 => Just(Step::Mark),
        1 => any::<Index>().prop_map(Step::End),
    ]
}

/// Applies changes as a restore does.
fn with_changes(mut content: Content, changes: Content) -> Content {
    for (key, record) in changes {
        match Entry::decode(&record).unwrap() {
            (origin, Entry::Summary(None)) => {
                content.retain(|it, _| *it != key && !it.bytes().starts_with(&origin.prefix()))
            }
            (_, Entry::Row(Row::Key { state: None, .. } | Row::Lease { ttl_ms: None, .. })) => {
                assert!(content.remove(&key).is_some())
            }
            _ => assert_ne!(content.insert(key, record.clone()), Some(record), "only differences are read"),
        }
    }
    content
}

/// Checks each moment and each pair of moments, and that nothing remains of them.
fn check_and_remove(mut store: Store, moments: &[(MomentId, Content)]) {
    store.pass(0);
    for (at, (id, content)) in moments.iter().enumerate() {
        assert!(store.backup(*id, None) == *content, "moment {at} differs");
        for (since, earlier) in &moments[..at] {
            assert!(
                with_changes(earlier.clone(), store.backup(*id, Some(*since))) == *content,
                "{since} to {id} differs"
            );
        }
    }
    NAMES.iter().for_each(|name| drop(store.run(name, Command::Delete)));
    moments.iter().for_each(|(id, _)| store.end(*id));
    store.pass(0);
    assert!(store.stored_records() <= 1, "only the record of the last restore remains");
}

fn run(steps: Vec<(&str, Step)>) {
    let (mut store, mut moments) = (Store::with(NAMES), Vec::new());
    for (name, step) in steps {
        match step {
            Step::Put { first, count, lease } => {
                (first..first + count).for_each(|it| drop(store.put(name, it, it as usize % 3, lease)))
            }
            Step::Delete { first, count } => drop(store.delete(name, first, first + count)),
            Step::Run(command) => drop(store.run(name, command)),
            Step::Compact => drop(store.run(name, Command::Compact(store.header(name).unwrap_or_default().revision))),
            Step::Restore if store.header("a").is_some() => {
                let (rows, id) = (store.rows("a"), store.partition.version_at(store.index + 1));
                let begin = Load::Begin { restore: 1, mode: LoadMode::Replace, settings: Settings::default() };
                let finish = Load::Finish { id, tally: tally(&rows), version_base: 0 };
                for load in [begin, Load::Rows { id, step: 0, rows }, finish] {
                    store.run(name, Command::Load(load)).unwrap();
                }
                assert_eq!(store.header(name).unwrap().id, id);
            }
            Step::Pass(ms) => store.pass(ms),
            Step::Mark => moments.push((store.mark(), store.content())),
            Step::End(index) if !moments.is_empty() => store.end(moments.remove(index.index(moments.len())).0),
            Step::Restore | Step::End(_) => {}
        }
    }
    check_and_remove(store, &moments);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn moments_and_their_changes_have_the_content_at_the_marks(steps in vec((select(NAMES), step()), 0..60)) {
        run(steps);
    }
}

#[test]
fn a_revision_that_is_unfinished_at_the_mark_belongs_to_the_moment() {
    for (revokes, deletes_keyspace) in [(false, false), (true, false), (true, true)] {
        let start = || {
            let mut store = Store::with(&["a"]);
            store.run("a", Command::Grant { lease: 1, ttl_ms: 1000 }).unwrap();
            (0..1210).for_each(|number| drop(store.put("a", number, 1, i64::from(number < 1200)).unwrap()));
            let before = (store.mark(), store.content());
            if revokes { store.run("a", Command::Revoke(1)) } else { store.delete("a", 0, 1200) }.unwrap();
            (store, before)
        };
        let ((mut store, before), (mut finished, _)) = (start(), start());
        finished.pass(0);
        let id = store.mark();
        assert!(matches!(
            store.page(&RecordsQuery { id, since: None, from: Bytes::new() }, 1),
            Response::Throttled { .. }
        ));
        assert!(store.backup(before.0, None) == before.1, "the earlier moment has no part of the revision");
        if deletes_keyspace {
            store.run("a", Command::Delete).unwrap();
        }
        store.pass(0);
        assert_eq!(store.put("a", 1205, 5, 0).is_err(), deletes_keyspace);
        check_and_remove(store, &[before, (id, finished.content())]);
    }
}

#[test]
fn an_entry_saves_only_a_portion_of_large_values() {
    for revokes in [false, true] {
        let mut store = Store::with(&["a"]);
        store.run("a", Command::Grant { lease: 1, ttl_ms: 1000 }).unwrap();
        (0..7).for_each(|number| drop(store.put("a", number, 1 << 20, 1).unwrap()));
        let before = (store.mark(), store.content());
        if revokes { store.run("a", Command::Revoke(1)) } else { store.delete("a", 0, 7) }.unwrap();
        assert_eq!(store.partition.saved_bytes() >> 20, 4);
        store.pass(0);
        assert_eq!(store.partition.keyspaces().next().unwrap().keys, 0);
        check_and_remove(store, &[before]);
    }
}

#[test]
fn rewritten_and_short_lived_keys_do_not_grow_a_moment() {
    let mut store = Store::with(&["a"]);
    store.put("a", 0, 100, 0).unwrap();
    let before = (store.mark(), store.content());
    for number in 1..100 {
        store.put("a", 0, 1000, 0).unwrap();
        store.run("a", Command::Grant { lease: number.into(), ttl_ms: 1000 }).unwrap();
        store.put("a", number, 1000, number.into()).unwrap();
        store.run("a", Command::Revoke(number.into())).unwrap();
    }
    store.run("a", Command::Compact(store.header("a").unwrap().revision)).unwrap();
    store.pass(60_000);
    assert!(store.partition.saved_bytes() < 200 && store.partition.keyspace_bytes() < 2000);
    check_and_remove(store, &[before]);
}
