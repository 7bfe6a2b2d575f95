//! Compares the moments of one partition with a simple model: a copy of all keys at each mark.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use annulus_core::id::{GroupId, MomentId, PartitionId};
use annulus_core::lane::LogPosition;
use annulus_core::partition::moment::{self, RecordsQuery, Response, SKIPPED_VERSION};
use annulus_core::partition::{
    Applied, Change, Command, Condition, Entry, Item, Key, MAX_SCAN_KEYS, Partition, Rules, Scan, Write, txn,
};
use annulus_core::state::{MemoryState, State, TableId};
use annulus_types::record::{self, Content, MAX_LIST_BYTES, Record};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };
/// First key bytes of the records of moments (see `docs/storage.md`).
const MOMENT_RECORD: u8 = 0x0d;
const CONTENT_RECORD: u8 = 0x0e;
/// More than one batch of saved records.
const KEYS: u32 = 150;

type Keys = BTreeMap<Bytes, Content>;

#[derive(Debug, Clone)]
enum Step {
    /// Changes `count` consecutive keys.
    Write {
        first: u32,
        count: u32,
        change: Change,
    },
    /// Advances the clock, and removes what has expired.
    Expire(u64),
    Mark,
    /// A transaction that puts one key and deletes the next is prepared before a mark, and finished after it.
    MarkDuringTxn {
        first: u32,
        is_included: bool,
        commits: bool,
    },
    End(prop::sample::Index),
    Reload,
}

fn step() -> impl Strategy<Value = Step> {
    let value = || vec(any::<u8>(), 0..4).prop_map(Bytes::from);
    let change = prop_oneof![
        3 => (value(), option::of(1..300u64)).prop_map(|(value, ttl_ms)| Change::Put { value, ttl_ms }),
        1 => value().prop_map(|value| Change::Update { value }),
        1 => option::of(1..300u64).prop_map(|ttl_ms| Change::Touch { ttl_ms }),
        2 => Just(Change::Delete),
    ];
    let write = (0..KEYS, prop_oneof![1..4u32, 1..KEYS], change);
    let during_txn = |(first, is_included, commits)| Step::MarkDuringTxn { first, is_included, commits };
    prop_oneof![
        10 => write.prop_map(|(first, count, change)| Step::Write { first, count, change }),
        2 => (0..200u64).prop_map(Step::Expire),
        2 => Just(Step::Mark),
        2 => (0..KEYS, any::<bool>(), any::<bool>()).prop_map(during_txn),
        1 => any::<prop::sample::Index>().prop_map(Step::End),
        1 => Just(Step::Reload),
    ]
}

/// Some keys are prefixes of others.
fn key(number: u32) -> Key {
    Key::new(format!("k{number}").into()).expect("a short key")
}

/// A partition, and the model of its keys and moments.
struct Store {
    state: MemoryState,
    partition: Partition,
    index: u64,
    clock_ms: u64,
    keys: Keys,
    /// The id, the clock and the keys of each readable moment, oldest first.
    moments: Vec<(MomentId, u64, Keys)>,
}

impl Store {
    fn new() -> Self {
        let state = MemoryState::default();
        let partition = Partition::load(&state, TABLE).unwrap();
        Self { state, partition, index: 1, clock_ms: 0, keys: Keys::new(), moments: Vec::new() }
    }

    fn apply(&mut self, command: Command) -> Applied {
        self.index += 1;
        let entry = Entry { clock_ms: self.clock_ms, rules: Rules::Third, command }.encode();
        self.partition.apply(&mut self.state, self.index, entry).unwrap()
    }

    fn write(&mut self, key: Key, change: Change) {
        let (name, condition) = (key.bytes().clone(), Condition::Always);
        let write = Write { key, condition, change: change.clone(), idempotency_key: None, age_ms: 0, fence: None };
        self.apply(Command::Write(write));
        let (version, before) = (self.index, self.keys.remove(&name));
        let deadline = |ttl_ms: Option<u64>| ttl_ms.map(|ttl_ms| self.clock_ms + ttl_ms);
        let after = match change {
            Change::Put { value, ttl_ms } => Some(Content { version, deadline_ms: deadline(ttl_ms), value }),
            Change::Update { value } => {
                Some(Content { version, deadline_ms: before.and_then(|before| before.deadline_ms), value })
            }
            Change::Touch { ttl_ms } => before.map(|before| Content { deadline_ms: deadline(ttl_ms), ..before }),
            Change::Delete => None,
        };
        self.keys.extend(after.map(|content| (name, content)));
    }

    fn expire(&mut self, passed_ms: u64) {
        self.clock_ms += passed_ms;
        while self.partition.next_expiry_ms() <= self.clock_ms {
            self.apply(Command::Expire);
        }
        self.keys.retain(|_, content| content.deadline_ms.is_none_or(|deadline_ms| deadline_ms > self.clock_ms));
    }

    fn mark(&mut self) -> MomentId {
        // The order of ids differs from the order of marks.
        let (id, after) = (MomentId(self.index.reverse_bits()), LogPosition::default());
        self.apply(Command::Moment(moment::Command::Mark { id, after, max_moments: 100, spare_bytes: 1 << 30 }));
        self.moments.push((id, self.clock_ms, self.keys.clone()));
        id
    }

    fn settle(&mut self, id: MomentId, included: Vec<u64>) {
        let applied = self.apply(Command::Moment(moment::Command::Settle { id, included, keep_ms: 1 << 30 }));
        assert!(matches!(applied, Applied::Moment(Response::Kept(_))), "{applied:?}");
    }

    fn add_moment(&mut self) -> MomentId {
        let id = self.mark();
        self.settle(id, Vec::new());
        id
    }

    fn mark_during_txn(&mut self, first: u32, is_included: bool, commits: bool) {
        let id = txn::Id { name: txn::Name::made_up(self.index.into()), coordinator: 1, attempt: 0 };
        let (put, deleted, value) = (key(first), key(first + 1), Bytes::from("txn"));
        let then = vec![
            txn::Action::Put { key: put.clone(), value: value.clone(), ttl_ms: None },
            txn::Action::Delete { key: deleted.clone() },
        ];
        self.apply(Command::Txn(txn::Command::Prepare(txn::Prepare {
            id: id.clone(),
            priority: 1,
            digest: [7; 32],
            anchor: PartitionId(1),
            participants: Vec::new(),
            without_else: true,
            is_patient: false,
            part: txn::Part { then, ..txn::Part::default() },
        })));
        let (version, moment) = (self.index, self.mark());
        let decision = if commits { txn::Decision::Then } else { txn::Decision::Abort };
        self.apply(Command::Txn(txn::Command::Finish(vec![txn::FinishStep::Resolve { id, decision }])));
        if commits {
            self.keys.insert(put.bytes().clone(), Content { version, deadline_ms: None, value });
            self.keys.remove(deleted.bytes());
        }
        if is_included {
            self.moments.last_mut().unwrap().2 = self.keys.clone();
        }
        self.write(put, Change::Update { value: "later".into() });
        self.settle(moment, is_included.then_some(version).into_iter().collect());
    }

    fn end(&mut self, at: usize) {
        let (id, ..) = self.moments.remove(at);
        self.apply(Command::Moment(moment::Command::End { id }));
        assert_eq!(self.partition.get_in_moment(&self.state, id, &key(0), self.clock_ms), Ok(None));
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Write { first, count, change } => {
                (first..first + count).for_each(|number| self.write(key(number % KEYS), change.clone()));
            }
            Step::Expire(passed_ms) => self.expire(passed_ms),
            Step::Mark => drop(self.add_moment()),
            Step::MarkDuringTxn { first, is_included, commits } => self.mark_during_txn(first, is_included, commits),
            Step::End(_) if self.moments.is_empty() => {}
            Step::End(at) => self.end(at.index(self.moments.len())),
            Step::Reload => self.partition = Partition::load(&self.state, TABLE).unwrap(),
        }
    }

    /// Returns the items of all pages, including those that only end a page.
    fn scan(&self, id: MomentId, mut scan: Scan) -> Vec<(Bytes, Item)> {
        let mut items = Vec::new();
        loop {
            let page = self.partition.scan_moment(&self.state, id, &scan, self.clock_ms).unwrap().unwrap();
            assert!(page.items.len() <= scan.limit as usize);
            scan.after = page.items.last().map(|(key, _)| key.clone());
            items.extend(page.items);
            if !page.more {
                return items;
            }
            assert!(scan.after.is_some(), "the next page has a start");
        }
    }

    /// Returns the records of all pages, and the number of pages.
    fn records(&self, id: MomentId, since: Option<MomentId>) -> (Vec<Record>, usize) {
        let (mut all, mut pages, mut from) = (Vec::new(), 0, Some(Bytes::new()));
        while let Some(query) = from.map(|from| RecordsQuery { id, since, from }) {
            let response = self.partition.moment_records(&self.state, &query, self.clock_ms, usize::MAX).unwrap();
            let Response::Records { records, next } = response else { panic!("{response:?}") };
            assert!(record::encode(&records).len() <= MAX_LIST_BYTES);
            all.extend(records);
            (pages, from) = (pages + 1, next);
        }
        assert!(all.is_sorted_by(|a, b| a.key.bytes() < b.key.bytes()));
        (all, pages)
    }

    /// Compares every kind of read of every moment with the model.
    fn check(&self, scan: &Scan) {
        self.partition.check(&self.state).unwrap();
        for (at, (id, clock_ms, keys)) in self.moments.iter().enumerate() {
            let item = |content: &Content, values: bool| Item {
                version: content.version,
                value: if values { content.value.clone() } else { Bytes::new() },
                ttl_ms: content.deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(*clock_ms)),
            };
            for key in (0..=KEYS).map(key) {
                let found = self.partition.get_in_moment(&self.state, *id, &key, self.clock_ms).unwrap();
                assert_eq!(found, Some(keys.get(key.bytes()).map(|content| item(content, true))), "{key:?}");
            }
            let selected = keys.iter().filter(|(key, _)| key.starts_with(&scan.prefix));
            let expected: Vec<_> = selected.map(|(key, content)| (key.clone(), item(content, scan.values))).collect();
            let mut items = self.scan(*id, scan.clone());
            items.retain(|(_, item)| item.version != SKIPPED_VERSION);
            assert_eq!(items, expected);
            assert_eq!(&with_records(Keys::new(), self.records(*id, None).0), keys);
            for (since, _, earlier) in &self.moments[..=at] {
                assert_eq!(&with_records(earlier.clone(), self.records(*id, Some(*since)).0), keys);
            }
        }
    }

    /// Ends all moments, and checks that they leave no records.
    fn check_removal(&mut self) {
        while !self.moments.is_empty() {
            self.end(0);
        }
        self.expire(0);
        let visit = &mut |key: &[u8], _: &[u8]| -> ControlFlow<()> { panic!("{key:?} was not removed") };
        self.state.range(TABLE, &[MOMENT_RECORD], Some(&[CONTENT_RECORD + 1]), visit).unwrap();
        assert_eq!(self.partition.saved_bytes(), 0);
    }
}

/// Applies records, each of which must change something.
fn with_records(mut keys: Keys, records: Vec<Record>) -> Keys {
    for Record { key, content } in records {
        assert_ne!(keys.remove(key.bytes()), content, "{key:?} is unchanged");
        keys.extend(content.map(|content| (key.bytes().clone(), content)));
    }
    keys
}

fn scan_of(prefix: &'static str, limit: u32, values: bool) -> Scan {
    Scan { prefix: prefix.into(), after: None, limit, values, sizes: false, txns: None }
}

fn put(value: impl Into<Bytes>) -> Change {
    Change::Put { value: value.into(), ttl_ms: None }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_read_of_a_moment_matches_the_model(
        steps in vec(step(), 0..40),
        prefix in prop::sample::select(vec!["", "k", "k1", "k14", "x"]),
        limit in prop_oneof![1..5u32, 1..200u32],
        values: bool,
    ) {
        let mut store = Store::new();
        steps.into_iter().for_each(|step| store.run(step));
        store.check(&scan_of(prefix, limit, values));
        store.check_removal();
    }
}

#[test]
fn pages_end_after_many_newer_keys() {
    for newer in [4095, 4096, 4097, 9000] {
        let mut store = Store::new();
        for name in ["a", "z"] {
            store.write(Key::new(name.into()).unwrap(), put("old"));
        }
        let first = store.add_moment();
        (0..newer).for_each(|number| store.write(key(number), put("new")));
        let second = store.add_moment();
        let items = store.scan(first, scan_of("", MAX_SCAN_KEYS, true));
        let skipped = items.iter().filter(|(_, item)| item.version == SKIPPED_VERSION);
        assert_eq!(skipped.count(), newer as usize / 4096);
        assert!(store.records(first, None).1 > 1 && store.records(second, Some(first)).1 > 1);
        store.check(&scan_of("", MAX_SCAN_KEYS, true));
        store.check(&scan_of("k", 700, false));
        store.check_removal();
    }
}

#[test]
fn pages_of_large_values_stay_within_their_limit() {
    let mut store = Store::new();
    (0..20).for_each(|number| store.write(key(number), put(vec![1; 200_000])));
    let first = store.add_moment();
    (5..25).for_each(|number| store.write(key(number), put(vec![2; 200_000])));
    let second = store.add_moment();
    (0..10).for_each(|number| store.write(key(number), Change::Delete));
    assert!(store.records(first, None).1 > 5 && store.records(second, Some(first)).1 > 5);
    store.check(&scan_of("", MAX_SCAN_KEYS, true));
    store.check_removal();
}

/// The position of the removal is only in memory, so it must not affect the records.
#[test]
fn a_restart_does_not_change_the_removal_of_a_moment() {
    let mut stores = [Store::new(), Store::new()];
    for store in &mut stores {
        store.add_moment();
        store.add_moment();
        (0..3000).for_each(|number| store.write(key(number), put("new")));
        store.end(0);
    }
    for round in 0..7 {
        stores[1].run(Step::Reload);
        for store in &mut stores {
            if round == 1 {
                store.end(0);
            }
            store.apply(Command::Expire);
        }
        assert_eq!(format!("{:?}", stores[0].state), format!("{:?}", stores[1].state));
    }
    assert_eq!(stores[0].partition.next_expiry_ms(), u64::MAX);
}
