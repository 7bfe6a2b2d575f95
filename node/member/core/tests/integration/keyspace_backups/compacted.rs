//! The reads that look at a whole keyspace with its history: for quiet watches, and for etcd's snapshots.

use std::collections::BTreeMap;

use annulus_core::bugs::with_small_limits;
use annulus_core::partition::Rules;
use annulus_core::partition::keyspace::{
    Changes, Command, End, Failure, Header, KeyRange, Output, Page, Position, Read, View,
};
use annulus_types::keyspace_record::{KeyState, Row};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::store::{Store, key, name};

const HOUR_MS: u64 = 3_600_000;
const KEYS: u32 = 40;

#[derive(Debug, Clone)]
enum Step {
    Put(u32),
    Delete(u32, u32),
    Pass(u64),
    Compact,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        20 => (0..KEYS).prop_map(Step::Put),
        10 => (0..KEYS, 1..4_u32).prop_map(|(from, count)| Step::Delete(from, from + count)),
        8 => prop_oneof![Just(40_000), Just(HOUR_MS / 2), Just(HOUR_MS)].prop_map(Step::Pass),
        1 => Just(Step::Compact),
    ]
}

/// A keyspace, with the revision of each change of each key.
struct History {
    store: Store,
    changes: BTreeMap<Bytes, Vec<u64>>,
    compacted_by_client: u64,
}

impl History {
    fn of(rules: Rules, steps: &[Step]) -> Self {
        let store = Store { rules, ..Store::with(&["a"]) };
        let mut history = Self { store, changes: BTreeMap::new(), compacted_by_client: 0 };
        steps.iter().for_each(|step| history.take(step));
        history
    }

    fn header(&self) -> Header {
        self.store.header("a").unwrap()
    }

    fn take(&mut self, step: &Step) {
        let (before, revision) = (self.keys(), self.header().revision);
        match *step {
            Step::Put(number) => drop(self.store.put("a", number, 10, 0).unwrap()),
            Step::Delete(from, to) => drop(self.store.delete("a", from, to).unwrap()),
            Step::Pass(ms) => self.store.pass(ms),
            Step::Compact if self.store.run("a", Command::Compact(revision)).is_ok() => {
                self.compacted_by_client = revision;
            }
            Step::Compact => {}
        }
        self.store.pass(0);
        let after = self.keys();
        for key in (0..KEYS).map(key).filter(|key| before.get(key) != after.get(key)) {
            self.changes.entry(key).or_default().push(revision + 1);
        }
    }

    fn keys(&self) -> BTreeMap<Bytes, KeyState> {
        let rows = self.store.rows("a").into_iter();
        rows.filter_map(|row| if let Row::Key { key, state } = row { Some((key, state?)) } else { None }).collect()
    }

    fn can_resume(&self, mut range: KeyRange, since: u64) -> bool {
        let (Header { id, compacted, .. }, Store { partition, state, .. }) = (self.header(), &self.store);
        loop {
            let read =
                Read::Unchanged { view: View { id, before: Position::after(compacted) }, range: range.clone(), since };
            match partition.read_keyspace(state, &name("a"), &read, 0).unwrap().result {
                Ok(Output::Page(Page { next: Some(next), .. })) => range.start = next,
                Ok(_) => return true,
                Err(failure) => {
                    assert_eq!(failure, Failure::Compacted);
                    return false;
                }
            }
        }
    }

    /// Compares the answers for all revisions with the changes. Unless `is_exact`, a watch may be rejected without a reason.
    fn check_watches(&self, from: u32, count: u32, is_exact: bool) {
        let compacted = self.header().compacted;
        for end in [End::Single, End::Before(key(from + count)), End::Open] {
            let range = KeyRange { start: key(from), end };
            let changes = self.changes.iter().filter(|(key, _)| range.contains(key)).flat_map(|(_, changes)| changes);
            let last_change = changes.copied().filter(|revision| *revision <= compacted).max().unwrap_or(0);
            for since in 1..compacted {
                let (found, expected) =
                    (self.can_resume(range.clone(), since), since > last_change && since >= self.compacted_by_client);
                assert!(found == expected || (expected && !is_exact), "{range:?} since {since}: {found}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn a_watch_resumes_exactly_if_it_has_missed_nothing(steps in vec(step(), 0..120), from in 0..KEYS, count in 1..6_u32) {
        History::of(Rules::Fifth, &steps).check_watches(from, count, true);
    }

    #[test]
    fn merged_spans_hide_no_change(steps in vec(step(), 0..120), from in 0..KEYS, count in 1..6_u32) {
        with_small_limits(|| History::of(Rules::Fifth, &steps).check_watches(from, count, false));
    }

    #[test]
    fn the_keys_by_revision_are_those_of_the_view(steps in vec(step(), 0..120), later in vec(0..KEYS, 0..60)) {
        with_small_limits(|| {
            let mut history = History::of(Rules::Fifth, &steps);
            let (Header { id, revision, .. }, mut expected) = (history.header(), Vec::from_iter(history.keys()));
            expected.sort_by_key(|(_, state)| state.mod_revision);
            let (view, mut from, mut found) = (View { id, before: Position::after(revision) }, Position::default(), Vec::new());
            let mut later = later.into_iter();
            while from < view.before {
                for number in later.by_ref().take(20) {
                    history.take(&if number % 3 == 0 { Step::Delete(number, number + 2) } else { Step::Put(number) });
                }
                let output = history.store.read("a", Read::KeysByRevision(view, from));
                let Output::Changes(Changes { events, next, .. }) = output else { panic!("{output:?}") };
                found.extend(events.into_iter().map(|event| (event.item.key, event.item.value)));
                from = next;
            }
            assert_eq!(found, Vec::from_iter(expected.into_iter().map(|(key, state)| (key, state.value))));
        });
    }
}

#[test]
fn history_that_an_earlier_release_has_compacted_is_unknown() {
    let steps = [Step::Put(1), Step::Put(2), Step::Put(2), Step::Pass(HOUR_MS), Step::Pass(HOUR_MS)];
    let mut history = History::of(Rules::Fourth, &steps);
    history.store.rules = Rules::Fifth;
    steps[1..].iter().for_each(|step| history.take(step));
    assert_eq!(history.header().compacted, 6);
    assert_eq!([3, 4].map(|since| history.can_resume(KeyRange::single(key(1)), since)), [false, true]);
}
