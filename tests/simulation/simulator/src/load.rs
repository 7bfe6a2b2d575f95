//! The requests of the clients in a measurement. Each client uses its own keys in turn, so that requests don't conflict.

use annulus_core::id::GroupId;
use annulus_core::lane::Operation;
use annulus_core::map::Map;
use annulus_core::partition::lock::{self, Acquire, Mode};
use annulus_core::partition::txn::{Action, Name};
use annulus_core::partition::{Change, Condition, Consistency, Key, Write};
use annulus_core::txn::Transaction;
use bytes::Bytes;

use crate::events::{ClientRequest, NodeEvent, TxnRequest};

/// Number of keys of each client.
pub(crate) const KEYS: u64 = 32;
const VALUE_BYTES: usize = 256;
const TIMEOUT_MS: u32 = 10_000;
const LEASE_MS: u64 = 10_000;

/// The workload of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// Linearizable reads.
    Get,
    /// Unconditional puts.
    Put,
    /// Puts with an idempotency key, as the client libraries send them.
    IdempotentPut,
    /// Acquisitions of a free lock. Each is one operation together with its release.
    Lock,
    /// Transactions without an id that put two keys in two partitions.
    Transaction,
}

impl Load {
    /// All loads, with their names in the recorded costs.
    pub const ALL: [(&str, Self); 5] = [
        ("get", Self::Get),
        ("put", Self::Put),
        ("idempotent-put", Self::IdempotentPut),
        ("lock-and-unlock", Self::Lock),
        ("transaction", Self::Transaction),
    ];
}

/// A request for the leader of a group.
pub(crate) struct LoadRequest {
    pub(crate) group: GroupId,
    pub(crate) event: NodeEvent,
}

/// A client with one request in flight.
#[derive(Debug)]
pub(crate) struct LoadClient {
    number: usize,
    /// Number of keys that it has used, with repetitions.
    pub(crate) used_keys: u64,
}

impl LoadClient {
    pub(crate) fn new(number: usize) -> Self {
        Self { number, used_keys: 0 }
    }

    /// Returns the first request of the next operation.
    pub(crate) fn next_request(&mut self, load: Load, map: &Map) -> LoadRequest {
        let key = self.next_key();
        let (partition, value) = (map.partition_of(key.bytes()), || Bytes::from(vec![b'v'; VALUE_BYTES]));
        let operation = match load {
            Load::Get => Operation::Get { key, consistency: Consistency::Linearizable },
            Load::Put | Load::IdempotentPut => {
                let idempotency_key =
                    (load == Load::IdempotentPut).then(|| format!("{:032x}", self.request_id()).into());
                let (condition, change) = (Condition::Always, Change::Put { value: value(), ttl_ms: None });
                Operation::Write(Write { key, condition, change, idempotency_key, age_ms: 0, fence: None })
            }
            Load::Lock => Operation::Lock(lock::Command::Acquire(Acquire {
                name: self.lock_name(),
                owner: Bytes::from(format!("client-{:04}", self.number)),
                request: Bytes::copy_from_slice(&self.request_id().to_be_bytes()),
                description: Bytes::new(),
                mode: Mode::Exclusive,
                ttl_ms: LEASE_MS,
                wait_ms: 0,
            })),
            Load::Transaction => {
                let other = (0..KEYS).map(|_| self.next_key()).find(|key| map.partition_of(key.bytes()) != partition);
                let keys = [key, other.expect("the keys of a client are in several partitions")];
                let then = keys.map(|key| Action::Put { key, value: value(), ttl_ms: None }).to_vec();
                let (name, conditions, locks) = (Name::made_up(self.request_id()), Vec::new(), Vec::new());
                let transaction = Transaction { name, conditions, locks, then, otherwise: Vec::new(), fence: None };
                let request = TxnRequest { client: self.number, attempt: 0, timeout_ms: TIMEOUT_MS, transaction };
                return LoadRequest { group: partition.group(), event: NodeEvent::TxnRequest(request) };
            }
        };
        self.request(operation, map)
    }

    /// Returns the request that releases the lock that was just granted.
    pub(crate) fn release(&self, token: u64, map: &Map) -> LoadRequest {
        self.request(Operation::Lock(lock::Command::Release { name: self.lock_name(), token }), map)
    }

    /// Addresses an operation on the current key, or on the lock of the same name.
    fn request(&self, operation: Operation, map: &Map) -> LoadRequest {
        let (client, group) = (self.number, map.partition_of(&self.name()).group());
        let request = ClientRequest { client, attempt: 0, group, timeout_ms: TIMEOUT_MS, forward: true, operation };
        LoadRequest { group, event: NodeEvent::Request(request) }
    }

    fn next_key(&mut self) -> Key {
        self.used_keys += 1;
        Key::new(self.name()).expect("a short key")
    }

    fn lock_name(&self) -> lock::Name {
        lock::Name::new(self.name()).expect("a short name")
    }

    fn name(&self) -> Bytes {
        Bytes::from(format!("bench-{:04}{:04}", self.number, self.used_keys % KEYS))
    }

    fn request_id(&self) -> u128 {
        (self.number as u128) << 64 | u128::from(self.used_keys)
    }
}
