//! Large responses, read from a real partition.

use std::cmp::Reverse;

use annulus_core::id::GroupId;
use annulus_core::partition::keyspace::{Command, Failure, Name, Output, Read, Settings};
use annulus_core::partition::{self, Applied, Entry, Partition, Rules};
use annulus_core::state::{MemoryState, TableId};
use futures_util::FutureExt;

use super::*;
use crate::json::Json;
use crate::messages::{Compare, RangeResponse, TxnResponse};
use crate::{Format, Plan, Results, Source, Status};

struct Store {
    state: MemoryState,
    partition: Partition,
    index: u64,
    reserved: usize,
    reads: usize,
}

impl Source for Store {
    async fn read(&mut self, read: Read) -> Result<Output, Status> {
        self.reads += 1;
        Ok(self.partition.read_keyspace(&self.state, &Name::DEFAULT, &read, 0).unwrap().result?)
    }

    async fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        self.reserved = self.reserved.max(bytes);
        Ok(())
    }
}

fn run<T>(future: impl Future<Output = Result<T, Status>>) -> T {
    future.now_or_never().unwrap().unwrap()
}

impl Store {
    /// Keys, values and revisions have different orders.
    fn with(keys: usize, key_bytes: usize, value_bytes: usize) -> Self {
        let state = MemoryState::default();
        let partition = Partition::load(&state, TableId { group: GroupId(1), generation: 0 }).unwrap();
        let mut store = Self { state, partition, index: 0, reserved: 0, reads: 0 };
        store.write(Command::Create(Settings::default()));
        let padded = |number: usize, bytes| format!("{number:05}{}", "x".repeat(bytes));
        for number in 0..keys {
            let put = put(padded(number * 7 % keys, key_bytes), padded(number % 11, value_bytes));
            store.write(Command::Txn(Plan::txn(txn(vec![put])).unwrap().txn));
        }
        store
    }

    fn write(&mut self, command: Command) -> Output {
        self.index += 1;
        let entry =
            Entry { clock_ms: 0, rules: Rules::Third, command: partition::Command::Keyspace(Name::DEFAULT, command) };
        let Ok(Applied::Keyspace(mut applied)) = self.partition.apply(&mut self.state, self.index, entry.encode())
        else {
            panic!("the entry is for a keyspace")
        };
        self.partition.add_pages(&self.state, &mut applied).unwrap();
        applied.response.result.unwrap()
    }

    fn try_measure(&mut self, Plan { txn, shape, .. }: Plan) -> Result<Results, Status> {
        let output = if txn.writes() {
            self.write(Command::Txn(txn))
        } else {
            self.read(Read::Txn(txn)).now_or_never().unwrap()?
        };
        let Output::Txn(outcome) = output else { panic!("{output:?}") };
        let mut results = Results::new(shape, outcome).unwrap();
        results.measure(self).now_or_never().unwrap().map(|_| results)
    }

    fn measure(&mut self, plan: Plan) -> Results {
        self.try_measure(plan).unwrap()
    }

    fn stream<M: prost::Message + Json>(&mut self, results: Results, format: Format) -> M {
        let mut parts = results.into_parts(format, None).unwrap();
        let body = std::iter::from_fn(|| run(parts.next(self))).collect::<Vec<_>>().concat();
        if format == Format::Json {
            return M::read_json(&serde_json::from_slice(&body).unwrap(), &[]).unwrap();
        }
        assert_eq!(body[1..5], u32::try_from(body.len() - 5).unwrap().to_be_bytes());
        M::decode(&body[5..]).unwrap()
    }

    fn range(&mut self, request: RangeRequest) -> RangeResponse {
        let results = self.measure(Plan::range(request).unwrap());
        self.stream(results, Format::Grpc)
    }
}

#[test]
fn a_large_range_has_every_order_with_little_memory() {
    let mut store = Store::with(400, 12_000, 30_000);
    let items = store.range(all()).kvs;
    assert!(items.len() == 400 && items.is_sorted_by(|a, b| a.key < b.key));
    assert!(
        items.iter().all(|item| item.value.starts_with(format!("{:05}x", (item.mod_revision - 2) % 11).as_bytes()))
    );
    for (sort_target, sort_order) in [(0, 1), (0, 2), (1, 2), (2, 1), (3, 2), (4, 1)] {
        let mut expected = items.clone();
        expected.retain(|item| item.mod_revision >= 12);
        match (sort_target, sort_order) {
            (0, 2) => expected.reverse(),
            (2, _) => expected.sort_by_key(|item| item.create_revision),
            (3, _) => expected.sort_by_key(|item| Reverse(item.mod_revision)),
            (4, _) => expected.sort_by_key(|item| item.value.clone()),
            _ => {}
        }
        for (limit, keys_only) in [(390, false), (1, false), (300, true)] {
            expected.iter_mut().filter(|_| keys_only).for_each(|item| item.value.clear());
            let found =
                store.range(RangeRequest { sort_target, sort_order, limit, keys_only, min_mod_revision: 12, ..all() });
            assert!(found.kvs == expected[..limit as usize], "target {sort_target}, limit {limit}");
            assert_eq!((found.count, found.more), (400, limit < 390));
        }
    }
    assert!(store.reserved < 5 << 20, "{}", store.reserved);
}

#[test]
fn later_writes_do_not_change_a_running_response() {
    let mut store = Store::with(200, 10_000, 10_000);
    let (expected, results) = (store.range(all()), store.measure(Plan::range(all()).unwrap()));
    store.measure(Plan::txn(txn(vec![delete("0019", "1"), put("z", "")])).unwrap());
    assert!(store.stream::<RangeResponse>(results, Format::Grpc) == expected);
}

#[test]
fn a_transaction_in_parts_equals_the_whole_message() {
    let measured = || {
        let mut store = Store::with(10, 0, 60_000);
        let inner = nested(vec![put("00000", "new"), nested(vec![], vec![]), delete("00005", "1")], vec![]);
        let count = range(RangeRequest { count_only: true, ..all() });
        (store.measure(Plan::txn(txn(vec![range(all()), inner, put("z", ""), count])).unwrap()), store)
    };
    let (mut results, mut store) = measured();
    run(results.load(&mut store));
    let whole = results.into_message(None).response_txn.unwrap();
    let deleted =
        whole.responses[1].response_txn.as_ref().unwrap().responses[2].response_delete_range.as_ref().unwrap();
    assert_eq!((deleted.deleted, deleted.prev_kvs[4].value.len()), (5, 60_005));
    assert_eq!(whole.responses[3].response_range.as_ref().unwrap().count, 6);
    for format in [Format::Grpc, Format::Json] {
        let (results, mut store) = measured();
        assert!(store.stream::<TxnResponse>(results, format) == whole, "{format:?}");
    }
}

#[test]
fn a_sort_above_the_limit_fails_after_one_pass() {
    let mut store = Store::with(141, 0, 1 << 20);
    let by_value = |limit| Plan::range(RangeRequest { sort_target: 4, sort_order: 1, limit, ..all() }).unwrap();
    assert!(store.try_measure(by_value(0)).map(drop).unwrap_err().message.contains("128 MiB to sort"));
    assert_eq!(store.reads, 141);
    assert!(store.try_measure(by_value(2)).is_ok());
}

#[test]
fn the_sorts_of_a_transaction_share_the_limit() {
    let mut store = Store::with(2, 0, 1 << 20);
    let by_value = range(RangeRequest { sort_target: 4, sort_order: 1, ..all() });
    let sorts = |count| Plan::txn(txn(vec![by_value.clone(); count])).unwrap();
    assert!(store.try_measure(sorts(63)).is_ok());
    assert!(store.try_measure(sorts(64)).map(drop).unwrap_err().message.contains("128 MiB to sort"));
}

#[test]
fn a_comparison_for_equality_reads_only_values_with_the_same_length() {
    let mut store = Store::with(71, 0, 1 << 20);
    let mut compare = |result| {
        let (key, range_end, value) = ("\0".into(), "\0".into(), "short".into());
        let compare = vec![Compare { target: 3, result, key, range_end, value, ..Compare::default() }];
        let results = store.try_measure(Plan::txn(TxnRequest { compare, ..TxnRequest::default() }).unwrap());
        results.map(|results| results.into_message(None).response_txn.unwrap().succeeded)
    };
    let (equal, less, not_equal) = (compare(0), compare(2), compare(3));
    assert_eq!((equal, less, not_equal), (Ok(false), Err(Failure::ComparesTooMuch.into()), Ok(true)));
}
