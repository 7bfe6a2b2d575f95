//! The history of transactions in virtual time.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::id::GroupId;
use annulus_core::partition::Item;
use annulus_core::partition::txn::Name;

use super::violation::Violation;
use super::{Account, AccountId, OPENING_BALANCE, Reported, TxnId};
use crate::history::WriteId;

/// A recorded transaction, or a plain write of an account.
#[derive(Debug, Clone)]
pub struct Txn {
    /// `None` for a plain write.
    pub name: Option<Name>,
    /// Time of the first attempt.
    pub invoked: u64,
    /// Time at which the outcome was reported.
    pub returned: Option<u64>,
    pub reported: Reported,
    /// Time at which a false condition was reported, if there is no `otherwise` branch.
    pub failed_by: Option<u64>,
    /// The last writer of each account that the transaction must have seen if it committed.
    pub reads: Vec<(AccountId, Option<TxnId>)>,
    /// The accounts that it writes.
    pub writes: BTreeSet<AccountId>,
    /// Writes to the keys of the key-value clients.
    pub keys: Vec<WriteId>,
    /// The groups that it touches.
    pub groups: BTreeSet<GroupId>,
}

/// An atomic read of some accounts.
#[derive(Debug, Clone)]
pub struct AccountRead {
    pub invoked: u64,
    pub returned: u64,
    /// The last writer of each account.
    pub seen: Vec<(AccountId, Option<TxnId>)>,
}

/// An account value that a transaction writes if it commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenValue {
    /// The baton's place, or 0 for other accounts.
    pub place: usize,
    pub account: Account,
    /// The version of its value, once that was seen.
    pub version: Option<u64>,
}

/// A situation that some listings must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListingCase {
    /// A page with several accounts was checked.
    Page,
    /// Such a page started after a cursor.
    LaterPage,
    /// A page was discarded because of a transaction.
    Conflict,
    MergedByLane,
    /// A value was read after its key.
    SingleRead,
}

/// All transactions and account reads of a run.
#[derive(Debug, Default)]
pub struct Record {
    /// Number of accounts, excluding the baton.
    pub accounts: usize,
    /// Indexed by [`TxnId`].
    pub txns: Vec<Txn>,
    pub account_reads: Vec<AccountRead>,
    /// Index of the final read of all accounts.
    pub last: Option<usize>,
    /// The value that each transaction writes to each account.
    pub written_values: BTreeMap<(AccountId, TxnId), WrittenValue>,
    pub listings: BTreeMap<ListingCase, u64>,
}

impl Record {
    pub(crate) fn count(&mut self, case: ListingCase, has_occurred: bool) {
        *self.listings.entry(case).or_default() += u64::from(has_occurred);
    }

    /// Returns the baton's account number.
    pub fn baton(&self) -> AccountId {
        self.accounts
    }

    /// Returns the number of reads and transactions with a known outcome.
    pub fn answered(&self) -> usize {
        self.account_reads.len() + self.txns.iter().filter(|txn| txn.reported != Reported::Unknown).count()
    }

    /// Records the value that a transaction will write if it commits.
    pub fn put(&mut self, account_id: AccountId, place: usize, account: Account) {
        let mark = *account.marks.last().expect("a written account lists its writer");
        self.written_values.insert((account_id, mark), WrittenValue { place, account, version: None });
    }

    /// Records the version of a write, and checks that it has no other.
    pub fn written(&mut self, account_id: AccountId, txn: TxnId, version: u64) -> Result<(), Violation> {
        let value = self.written_values.get_mut(&(account_id, txn)).expect("the write was recorded");
        let known = *value.version.get_or_insert(version);
        if known == version { Ok(()) } else { Err(Violation::TwoVersions { account_id, txn, version, other: known }) }
    }

    /// Checks a value that was read against the recorded writes, and returns its last writer.
    pub fn observe(
        &mut self,
        account_id: AccountId,
        place: usize,
        item: Option<&Item>,
    ) -> Result<Option<TxnId>, Violation> {
        let Some(item) = item else { return Ok(None) };
        let account = Account::decode(item.value.clone());
        let mark = account.as_ref().and_then(|account| account.marks.last().copied());
        let value = mark.and_then(|mark| self.written_values.get(&(account_id, mark)));
        match value.zip(mark) {
            Some((value, mark)) if Some(&value.account) == account.as_ref() && value.place == place => {
                self.written(account_id, mark, item.version)?;
                Ok(Some(mark))
            }
            _ => Err(Violation::NeverWritten { account_id, place, account }),
        }
    }

    /// Records an atomic read. If it covers all accounts, checks the total balance.
    pub fn add_read(&mut self, read: AccountRead) -> Result<(), Violation> {
        self.check_total(&read.seen)?;
        self.account_reads.push(read);
        Ok(())
    }

    fn check_total(&self, seen: &[(AccountId, Option<TxnId>)]) -> Result<(), Violation> {
        let balances: BTreeMap<AccountId, i64> = seen
            .iter()
            .filter(|(account_id, _)| *account_id < self.accounts)
            .map(|(account_id, last)| {
                (
                    *account_id,
                    last.map_or(OPENING_BALANCE, |last| self.written_values[&(*account_id, last)].account.balance),
                )
            })
            .collect();
        let (found, expected) = (balances.values().sum::<i64>(), OPENING_BALANCE * self.accounts as i64);
        if balances.len() < self.accounts || found == expected {
            return Ok(());
        }
        Err(Violation::WrongTotal { found, expected, seen: seen.to_vec() })
    }
}
