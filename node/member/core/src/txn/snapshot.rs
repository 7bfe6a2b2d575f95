//! Consistent reads across partitions without holds. The keys are read twice, and must be unchanged in between.

use std::collections::BTreeMap;

use annulus_types::id::PartitionId;
use annulus_types::key::{Consistency, Key};

use crate::partition::txn::Outcome;
use crate::partition::{Item, Many};
use crate::request::{Operation, Refusal, Reply};
use crate::txn::transaction::{InFlight, Machine, Transaction, Turn};

/// Reads keys until two consecutive rounds return the same versions. A partition delays its reply while an open
/// transaction writes one of the keys.
///
/// ```text
/// GetMany everywhere ─▶ again ─┬─ same versions, and no deletions where a key is absent ─▶ answer
///                              └─ changed ─▶ again, up to 8 rounds
/// ```
#[derive(Debug)]
pub struct Snapshot {
    keys: Vec<Key>,
    places: BTreeMap<PartitionId, Vec<usize>>,
    in_flight: InFlight,
    before: Option<Collected>,
    now: Collected,
    rounds: u32,
    is_over: bool,
}

type Collected = BTreeMap<PartitionId, (Vec<Option<Item>>, u64)>;

/// The result of a [`Snapshot`] read.
#[derive(Clone, PartialEq, Debug)]
pub enum Seen {
    /// The values at one moment, in the order of the keys.
    Items(Vec<Option<Item>>),
    /// The keys changed in every round. The caller should fall back to a transaction with holds.
    Changing,
    /// The reads in one partition exceed the size limit.
    ReadsTooMuch,
    /// A partition rejected the read or did not reply.
    Refused(Refusal),
}

/// Maximum number of rounds before the read falls back to holds.
const MAX_ROUNDS: u32 = 8;

impl Snapshot {
    /// Returns the keys of a transaction that can run as a snapshot. The outcome of a transaction with a client's id must be recorded, and
    /// a snapshot records nothing.
    pub fn keys_of(transaction: &Transaction) -> Option<Vec<Key>> {
        transaction.name.is_made_up().then(|| transaction.only_reads())?
    }

    /// Creates a consistent read of `keys`.
    pub fn new(keys: Vec<Key>, partition_of: impl Fn(&[u8]) -> PartitionId) -> Self {
        let mut places = BTreeMap::<_, Vec<usize>>::new();
        for (at, key) in keys.iter().enumerate() {
            places.entry(partition_of(key.bytes())).or_default().push(at);
        }
        Self {
            keys,
            places,
            in_flight: InFlight::default(),
            before: None,
            now: Collected::new(),
            rounds: 0,
            is_over: false,
        }
    }

    fn collect(&mut self) -> Turn<Seen> {
        self.rounds += 1;
        let mut turn = Turn::default();
        for (partition, places) in &self.places {
            let keys = places.iter().map(|at| self.keys[*at].clone()).collect();
            let operation = Operation::GetMany { keys, consistency: Consistency::Linearizable };
            turn.asks.push(self.in_flight.request(*partition, operation));
        }
        turn
    }

    fn end(&mut self, seen: Seen) -> Turn<Seen> {
        self.is_over = true;
        self.in_flight.cancel_all();
        Turn { answer: Some(seen), is_over: true, ..Turn::default() }
    }

    fn all_collected(&mut self) -> Turn<Seen> {
        let now = std::mem::take(&mut self.now);
        // A read from a single partition is atomic.
        let is_stable = self.places.len() == 1 || self.before.as_ref().is_some_and(|before| is_same(before, &now));
        if is_stable {
            let mut items = vec![None; self.keys.len()];
            for (partition, (found, _)) in now {
                for (at, item) in self.places[&partition].iter().zip(found) {
                    items[*at] = item;
                }
            }
            return self.end(Seen::Items(items));
        }
        self.before = Some(now);
        if self.rounds >= MAX_ROUNDS { self.end(Seen::Changing) } else { self.collect() }
    }
}

fn is_same(before: &Collected, now: &Collected) -> bool {
    now.iter().all(|(partition, (items, deletions))| {
        let (items_before, deletions_before) = &before[partition];
        let version = |item: &Option<Item>| item.as_ref().map(|item| item.version);
        let is_same = items.iter().map(version).eq(items_before.iter().map(version));
        is_same && (items.iter().all(Option::is_some) || deletions == deletions_before)
    })
}

impl Machine for Snapshot {
    type Answer = Seen;

    fn begin(&mut self) -> Turn<Seen> {
        self.collect()
    }

    fn hear(&mut self, number: u32, reply: Reply) -> Turn<Seen> {
        let Some(from) = self.in_flight.complete(number) else { return Turn::default() };
        match reply {
            Reply::Many(Many { items, deletions }) if items.len() == self.places[&from].len() => {
                self.now.insert(from, (items, deletions));
                if self.in_flight.is_empty() { self.all_collected() } else { Turn::default() }
            }
            Reply::Txn(Outcome::ReadsTooMuch) => self.end(Seen::ReadsTooMuch),
            Reply::Refused(refusal) => self.end(Seen::Refused(refusal)),
            _ => self.end(Seen::Refused(Refusal::TimedOut)),
        }
    }

    fn wake(&mut self) -> Turn<Seen> {
        Turn::default()
    }
}
