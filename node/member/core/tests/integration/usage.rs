//! Counters and surveys against a naive count, and the encoding of format level 15.

use std::collections::BTreeMap;

use annulus_core::codec::{Codec, Reader, Writer};
use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::txn::{Id, Name, Resource};
use annulus_core::partition::usage::{
    Accuracy, Amount, Child, Counts, Figure, Holds, Page, Report, Request, Response, Survey,
};
use annulus_core::partition::{Change, Command, Condition, Entry, Key, Partition, Rules, Write};
use annulus_core::phases::Phases;
use annulus_core::state::{MemoryState, TableId};
use bytes::Bytes;
use proptest::prelude::*;
use sha2::{Digest, Sha256};

const TABLE: TableId = TableId { group: GroupId(1), generation: 1 };

/// A partition, and the size and the deadline of each of its keys.
struct Modelled {
    partition: Partition,
    state: MemoryState,
    keys: BTreeMap<Vec<u8>, (usize, Option<u64>)>,
    index: u64,
    clock_ms: u64,
}

impl Modelled {
    fn new() -> Self {
        let state = MemoryState::default();
        let partition = Partition::load(&state, TABLE).expect("an empty state");
        Self { partition, state, keys: BTreeMap::new(), index: 0, clock_ms: 0 }
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let entry = Entry { clock_ms: self.clock_ms, rules: Rules::at_level(15), command };
        self.partition.apply(&mut self.state, self.index, entry.encode()).expect("a valid entry");
    }

    /// Puts a value of this size, or deletes the key.
    fn write(&mut self, key: &[u8], value: Option<(usize, Option<u64>)>) {
        let change = value.map_or(Change::Delete, |(size, ttl_ms)| Change::Put { value: vec![0; size].into(), ttl_ms });
        match value {
            Some((size, ttl_ms)) => self.keys.insert(key.to_vec(), (size, ttl_ms.map(|ttl| self.clock_ms + ttl))),
            None => self.keys.remove(key),
        };
        let (key, condition) = (Key::new(key.to_vec().into()).expect("a short key"), Condition::Always);
        self.apply(Command::Write(Write { key, condition, change, idempotency_key: None, age_ms: 0, fence: None }));
    }

    fn expire(&mut self) {
        self.clock_ms += 1000;
        self.keys.retain(|_, (_, deadline_ms)| deadline_ms.is_none());
        self.apply(Command::Expire);
    }

    fn amount(&self, selects: impl Fn(&[u8]) -> bool) -> Amount {
        let keys = self.keys.iter().filter(|(key, _)| selects(key));
        keys.map(|(key, (size, deadline_ms))| Amount::of_key(key.len(), *size, deadline_ms.is_some())).sum()
    }
}

fn store(partitions: usize, keys: impl IntoIterator<Item = (Vec<u8>, usize)>) -> Vec<Modelled> {
    let mut store: Vec<_> = (0..partitions).map(|_| Modelled::new()).collect();
    for (key, size) in keys {
        store[usize::from(Sha256::digest(&key)[0]) % partitions].write(&key, Some((size, None)));
    }
    store
}

/// Runs a survey that has time to read `samples` partitions completely.
fn survey(store: &[Modelled], prefix: &[u8], within: &[&[u8]], samples: usize, limit: usize) -> Report {
    let within = within.iter().map(|part| Bytes::copy_from_slice(part)).collect();
    let mut survey = Survey::new(prefix, within, b'/', u32::try_from(store.len()).expect("few partitions"));
    let measure = |at: usize, query| store[at].partition.measure(&store[at].state, &query).expect("a state in memory");
    (0..store.len()).for_each(|at| survey.add_first(at, measure(at, survey.first_query())));
    for at in survey.incomplete().into_iter().take(samples) {
        while let Some(query) = survey.next_query(at) {
            survey.add_next(at, measure(at, query));
        }
    }
    survey.report(limit)
}

fn numbered(prefix: &str, count: usize, size: usize) -> impl Iterator<Item = (Vec<u8>, usize)> {
    (0..count).map(move |number| (prefix.replace('#', &format!("{number:06}")).into_bytes(), size))
}

fn entry(report: &Report, name: &str) -> Figure {
    let found = report.entries.iter().find(|(own, _)| own.as_deref() == Some(name.as_bytes()));
    found.unwrap_or_else(|| panic!("{name} is missing in {report:?}")).1
}

fn name(sizes: std::ops::Range<usize>) -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&b"\0/a\xff"[..]), sizes)
}

#[derive(Debug, Clone)]
enum Event {
    Write(Vec<u8>, Option<(usize, Option<u64>)>),
    Expire,
    Count(Vec<Bytes>),
}

fn event() -> impl Strategy<Value = Event> {
    let value = prop::option::weighted(0.8, (0..20_usize, prop::option::of(Just(500))));
    let prefixes = prop::collection::btree_set(name(0..3), 0..12);
    prop_oneof![
        10 => (name(1..4), value).prop_map(|(key, value)| Event::Write(key, value)),
        1 => Just(Event::Expire),
        2 => prefixes.prop_map(|prefixes| Event::Count(prefixes.into_iter().map(Bytes::from).collect())),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn counters_follow_writes_expiry_and_new_prefixes(events in prop::collection::vec(event(), 0..80)) {
        let (mut one, mut prefixes) = (Modelled::new(), Vec::new());
        for event in events {
            match event {
                Event::Write(key, value) => one.write(&key, value),
                Event::Expire => one.expire(),
                Event::Count(new) => prefixes = new,
            }
            let amounts = prefixes.iter().map(|prefix| one.amount(|key| key.starts_with(prefix))).collect();
            prop_assert_eq!(one.partition.count_prefixes(&one.state, &prefixes)?, Counts { amounts, is_complete: true });
        }
    }

    #[test]
    fn a_figure_is_exact_or_marked(keys in prop::collection::vec(name(1..7), 0..600), prefix in name(0..2), samples in 0..3_usize) {
        let store = store(2, keys.into_iter().map(|key| (key, 3)));
        let report = survey(&store, &prefix, &[&prefix], samples, 1000);
        let is_direct = |key: &[u8]| key.strip_prefix(&prefix[..]).is_some_and(|rest| !rest.contains(&b'/'));
        for (name, figure) in report.entries.iter().chain(&[(Some(prefix.clone().into()), report.total)]) {
            let selects = |key: &[u8]| name.as_ref().map_or(is_direct(key), |name| key.starts_with(name));
            let truth: Amount = store.iter().map(|one| one.amount(selects)).sum();
            match figure.accuracy {
                Accuracy::Exact => prop_assert_eq!(figure.amount, truth),
                Accuracy::AtLeast => prop_assert!(samples == 0 && truth.at_least(figure.amount) == truth),
                Accuracy::Estimate => prop_assert_eq!(samples, 1),
            }
        }
        prop_assert_eq!(report.entries.iter().map(|(_, figure)| figure.amount).sum::<Amount>().keys > 0, report.total.amount.keys > 0);
    }
}

#[test]
fn writes_during_the_first_count_are_counted_once() {
    let mut one = store(1, numbered("a/#", 10_000, 5)).remove(0);
    let (prefixes, mut pages) = ([Bytes::from("a/")], 1);
    while !one.partition.count_prefixes(&one.state, &prefixes).unwrap().is_complete {
        for number in (pages..10_000).step_by(7).chain([4095, 4096, 4097]) {
            one.write(format!("a/{number:06}").as_bytes(), (number % 2 == 0).then_some((pages * 10, None)));
        }
        pages += 1;
    }
    assert_eq!(
        (pages, one.partition.count_prefixes(&one.state, &prefixes).unwrap().amounts),
        (3, vec![one.amount(|_| true)])
    );
}

#[test]
fn a_sample_estimates_large_prefixes_and_small_ones_stay_exact() {
    let keys =
        numbered("logs/#", 40_000, 10).chain(numbered("small/#", 5, 100)).chain(numbered("videos/#", 3, 900_000));
    let report = survey(&store(16, keys), b"", &[b""], 2, 2);
    let (logs, videos) = (entry(&report, "logs/"), entry(&report, "videos/"));
    assert!(logs.accuracy == Accuracy::Estimate && logs.amount.keys.abs_diff(40_000) < 2000, "{logs:?}");
    assert_eq!(videos, Figure { amount: Amount { keys: 3, bytes: 3 * 900_013 }, accuracy: Accuracy::Exact });
    assert!(report.entries[0].1 == videos && report.rest.is_some(), "{report:?}");
}

#[test]
fn a_large_child_is_found_behind_more_small_ones_than_are_remembered() {
    let report = survey(&store(2, numbered("#/a", 20_000, 1).chain(numbered("z/#", 100, 50))), b"", &[b""], 2, 1);
    assert_eq!(entry(&report, "z/"), Figure { amount: Amount { keys: 100, bytes: 5800 }, accuracy: Accuracy::Exact });
    assert_eq!(
        report.rest,
        Some(Figure { amount: Amount { keys: 20_000, bytes: 180_000 }, accuracy: Accuracy::Exact })
    );
}

#[test]
fn only_the_selected_parts_of_a_prefix_are_counted() {
    let keys = ["a/1/#", "a/2/#", "a/3/#", "b/#"].into_iter().flat_map(|prefix| numbered(prefix, 200, 0));
    let report = survey(&store(2, keys), b"", &[b"a/1/", b"a/3/"], 2, 10);
    assert_eq!((report.entries.len(), entry(&report, "a/").amount.keys, report.total.amount.keys), (1, 400, 400));
}

#[test]
fn a_partition_that_does_not_respond_makes_no_figure_exact() {
    let one = store(1, numbered("a/#", 3, 0)).remove(0);
    let mut survey = Survey::new(b"", vec![Bytes::new()], b'/', 2);
    survey.add_first(0, one.partition.measure(&one.state, &survey.first_query()).unwrap());
    let report = survey.report(10);
    assert_eq!((report.total.accuracy, entry(&report, "a/").accuracy), (Accuracy::AtLeast, Accuracy::AtLeast));
}

/// Added in format level 15.
#[test]
fn requests_and_replies_keep_their_encoding() {
    let query = Survey::new(b"a/", vec!["a/b".into(), "a/c".into()], b'/', 128).first_query();
    let requests = [Request::Measure(query), Request::Count(vec!["".into(), "a".into()]), Request::Holds];
    let amount = Amount { keys: 2, bytes: 30 };
    let children = vec![Child { name: "a/b/".into(), amount, is_cut: true }];
    let resources = vec![Resource::Key("k".into()), Resource::Lock("l".into()), Resource::Fence("f".into())];
    let id = Id { name: Name::made_up(7), coordinator: 1, attempt: 2 };
    let replies = [
        Reply::Usage(Response::Page(Page { direct: amount, children, next: Some("a/c".into()) })),
        Reply::Usage(Response::Counts(Counts { amounts: vec![amount], is_complete: true })),
        Reply::Usage(Response::Holds(vec![Holds { id, resources, blocked: 3 }])),
        Reply::Slow(Phases { holds_us: 1, disk_us: 2, consensus_us: 3 }, Box::new(Reply::Get(None))),
    ];
    let (operations, mut writer) = (requests.map(Operation::Usage), Writer::with_capacity(256));
    operations.iter().for_each(|operation| Operation::write(&mut writer, operation));
    replies.iter().for_each(|reply| Reply::write(&mut writer, reply));
    let stored = Bytes::from_static(include_bytes!("../fixtures/usage-messages"));

    assert_eq!(writer.finish(), stored);
    let mut reader = Reader::new(stored, "fixture");
    assert_eq!([(); 3].map(|()| Operation::read(&mut reader).unwrap()), operations);
    assert_eq!([(); 4].map(|()| Reply::read(&mut reader).unwrap()), replies);
}

#[test]
fn a_slow_reply_inside_a_slow_reply_is_rejected() {
    let (slow, mut writer) = (|reply| Reply::Slow(Phases::default(), Box::new(reply)), Writer::with_capacity(64));
    Reply::write(&mut writer, &slow(slow(Reply::Get(None))));
    assert!(Reply::read(&mut Reader::new(writer.finish(), "reply")).is_err());
}
