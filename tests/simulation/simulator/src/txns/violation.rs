//! The failures that the checks of transactions report.

use std::collections::BTreeSet;

use annulus_core::partition::txn::Name;

use super::{Account, AccountId, Reported, TxnId};

/// A violated guarantee for transactions.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("account {account_id} held {account:?} at place {place}, which was never written")]
    NeverWritten { account_id: AccountId, place: usize, account: Option<Account> },
    #[error("the write of transaction {txn} to account {account_id} has versions {version} and {other}")]
    TwoVersions { account_id: AccountId, txn: TxnId, version: u64, other: u64 },
    #[error("the total balance is {found} instead of {expected}: {seen:?}")]
    WrongTotal {
        found: i64,
        expected: i64,
        /// The last writer of each account.
        seen: Vec<(AccountId, Option<TxnId>)>,
    },
    #[error("the baton was in two places: {seen:?}")]
    TwoBatons { seen: Vec<Option<TxnId>> },
    #[error("a page shows transaction {txn} in the accounts {shown:?}, but must also show it in {missing:?}")]
    IncompletePage { txn: TxnId, shown: BTreeSet<AccountId>, missing: BTreeSet<AccountId> },
    #[error("a listing has failed: {0}")]
    ListingFailed(String),
    #[error("a repeated transaction got a different response: {answer}")]
    AnsweredTwice { answer: String },
    /// A transaction was applied to only some of its accounts.
    #[error("transaction {txn} ({reported:?}) was applied to {found:?}, but writes {writes:?}")]
    PartlyApplied { txn: TxnId, reported: Reported, found: BTreeSet<AccountId>, writes: BTreeSet<AccountId> },
    /// The reported outcome contradicts the final state.
    #[error("transaction {txn} was reported as {reported:?}, but was applied to {found:?}")]
    WrongOutcome { txn: TxnId, reported: Reported, found: BTreeSet<AccountId> },
    #[error("transaction {txn} was applied twice to account {account_id}")]
    AppliedTwice { txn: TxnId, account_id: AccountId },
    #[error("the write of transaction {txn} to account {account_id} was read, but is missing from the final value")]
    LostWrite { account_id: AccountId, txn: TxnId },
    #[error("transaction {txn} reported a false condition, but its conditions were always true")]
    FalseConflict { txn: TxnId },
    #[error("the history has a dependency cycle: {0}")]
    Cycle(String),
    #[error("partitions recorded different decisions for one attempt of {name:?}: {decisions}")]
    DecidedTwice { name: Name, decisions: String },
    #[error("{name:?} was committed twice: {attempts}")]
    CommittedTwice { name: Name, attempts: String },
    #[error("transaction {txn} was reported as {reported:?}, but the partitions recorded {known}")]
    RecordsDiffer { txn: TxnId, reported: Reported, known: String },
}
