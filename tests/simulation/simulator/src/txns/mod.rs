//! The transaction workload and its checks. Clients transfer money, append to lists and move a baton across partitions.
//!
//! ```text
//!   plan ─ parameters        client ──transactions, reads of many keys──▶ serving of a member ──────▶ leaders
//!                             │   ├──plain reads and writes of the same keys──▶ members       (Coordinator, Snapshot, Recovery)
//!          random_txns ───────┘   ├──writes of the keys that all clients use──▶ the history of keys
//!                                 ▼
//!                    record: responses ──▶ checks: atomicity; graph: strict serializability
//!                       └──▶ pages: the results of listing_client
//! ```
//!
//! An account contains a balance and the ids of all transactions that have written it. Each value therefore shows which
//! transactions were applied, and in which order. Every write is conditional on the state that the client last saw.
//!
//! The baton is an extra account that exists under exactly one of several keys, called its places. A transaction moves
//! it by deleting one key and writing another.

pub mod agents;
pub mod checks;
pub mod graph;
pub(crate) mod pages;
pub mod plan;
pub mod record;
pub mod violation;

use annulus_core::partition::Key;
use bytes::{Buf, BufMut, Bytes, BytesMut};

pub use plan::Plan;

/// The index of a transaction in the record.
pub type TxnId = u32;

/// An account, by number, or the baton, which has the number after the last account.
pub type AccountId = usize;

/// The initial balance of an account.
pub const OPENING_BALANCE: i64 = 100;

/// The outcome of a transaction, as reported to its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reported {
    Unknown,
    /// The `then` branch was applied.
    Committed,
    /// The transaction had no effect and never will.
    Aborted,
    /// A condition was false, so only the reads of the `otherwise` branch ran.
    Otherwise,
}

/// The value of an account key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub balance: i64,
    /// The transactions that have written the account, oldest first.
    pub marks: Vec<TxnId>,
}

impl Default for Account {
    fn default() -> Self {
        Self { balance: OPENING_BALANCE, marks: Vec::new() }
    }
}

impl Account {
    /// Encodes the account as a value.
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(8 + 4 * self.marks.len());
        bytes.put_i64(self.balance);
        self.marks.iter().for_each(|mark| bytes.put_u32(*mark));
        bytes.freeze()
    }

    /// Decodes a value. Returns `None` if it is malformed.
    pub fn decode(mut value: Bytes) -> Option<Self> {
        if value.len() < 8 || !value.len().is_multiple_of(4) {
            return None;
        }
        let balance = value.get_i64();
        let marks = std::iter::from_fn(|| value.has_remaining().then(|| value.get_u32())).collect();
        Some(Self { balance, marks })
    }

    /// Returns a copy with `amount` added to the balance and `mark` appended to the writers.
    pub fn with(&self, amount: i64, mark: TxnId) -> Self {
        let mut account = self.clone();
        account.balance += amount;
        account.marks.push(mark);
        account
    }
}

/// The key of an account.
pub fn account_key(number: usize) -> Key {
    Key::new(Bytes::from(format!("account-{number:02}"))).expect("a short key")
}

/// Returns the key of one of the baton's places.
pub fn baton_key(place: usize) -> Key {
    Key::new(Bytes::from(format!("baton-{place:02}"))).expect("a short key")
}
