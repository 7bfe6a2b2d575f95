//! Transactions of lock holders. They use the lock as a condition, as a fence, or as both.

use annulus_core::partition::txn::{Action, Check, Condition, Done, LockHeld, Name};
use annulus_core::partition::{self, Change, Fence};
use annulus_core::txn::{Answer, Failure, Transaction};

use crate::history::WriteId;
use crate::locks::lock_name;
use crate::names::key_name;
use crate::rng::Rng;

/// A write of one key under a lock.
pub struct LockedTxn {
    pub id: WriteId,
    pub key: usize,
    pub condition: partition::Condition,
    pub change: Change,
    pub lock: usize,
    pub token: u64,
    /// Whether holding the lock is a condition of the transaction.
    pub names_lock: bool,
    /// Whether the token is a fence.
    pub is_fenced: bool,
}

/// The outcome of a [`LockedTxn`].
pub enum TxnOutcome {
    Unknown,
    /// Nothing was changed, and the client may retry.
    Retry,
    /// Committed. `None` if the result was not kept.
    Done(Option<Done>),
    /// A condition did not hold.
    NotHeld,
    /// The partition has seen a newer token.
    Stale {
        newest: Option<u64>,
    },
    BadResponse,
}

impl LockedTxn {
    /// Builds the transaction, with either a client-chosen or a generated id.
    pub fn transaction(self, rng: &mut Rng) -> Transaction {
        let Self { id, key, condition, change, lock, token, names_lock, is_fenced } = self;
        let check = match condition {
            partition::Condition::Always => None,
            partition::Condition::Exists => Some(Check::Exists(true)),
            partition::Condition::Absent => Some(Check::Exists(false)),
            partition::Condition::Version(version) => Some(Check::Version(version)),
        };
        let key = key_name(key);
        let conditions = check.into_iter().map(|check| Condition { key: key.clone(), check }).collect();
        let then = vec![match change {
            Change::Put { value, ttl_ms } => Action::Put { key, value, ttl_ms },
            Change::Update { value } => Action::Update { key, value },
            Change::Delete => Action::Delete { key },
            Change::Touch { .. } => unreachable!("transactions can't touch keys"),
        }];
        let name = if rng.chance(600) {
            Name::new(format!("under-{id}").into()).expect("a short name")
        } else {
            Name::made_up(u128::from(id) | 1 << 101)
        };
        let locks = names_lock.then(|| LockHeld { lock: lock_name(lock), token }).into_iter().collect();
        let fence = is_fenced.then(|| Fence { lock: lock_name(lock), token, is_held: true });
        Transaction { name, conditions, locks, then, otherwise: Vec::new(), fence }
    }
}

/// Classifies the response to a [`LockedTxn`].
pub fn read(answer: Answer) -> TxnOutcome {
    match answer {
        Answer::Unknown(_) => TxnOutcome::Unknown,
        Answer::Committed { then: true, results: None, .. } => TxnOutcome::Done(None),
        Answer::Committed { then: true, results: Some(mut results), .. } if results.len() == 1 => {
            TxnOutcome::Done(results.pop())
        }
        Answer::Committed { then: true, .. } => TxnOutcome::BadResponse,
        Answer::Committed { then: false, .. } => TxnOutcome::NotHeld,
        Answer::Failed(Failure::StaleFence { newest }) => TxnOutcome::Stale { newest },
        Answer::Failed(Failure::NameConflict | Failure::TooManyFences | Failure::ReadsTooMuch) => {
            TxnOutcome::BadResponse
        }
        Answer::Failed(_) => TxnOutcome::Retry,
    }
}
