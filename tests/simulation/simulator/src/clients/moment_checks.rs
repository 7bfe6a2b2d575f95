//! Compares moments with the histories of keys and of transactions.
//!
//! A moment counts as one read of each key, and as one read of all accounts. These reads end with the response to the
//! attempt. They start with the attempt, or with the latest write that the moment contains. So the checkers of the
//! histories also require every write that was acknowledged before that write began.
//!
//! # Why ordinary reads of accounts are left out
//!
//! A write can be proposed before the mark of its partition, and committed after a write that follows the mark of
//! another partition. A client can then read the second write without the first, while the moment has only the first.
//! No order has both reads, and the guarantees of a moment don't require one.

use std::collections::BTreeSet;

use annulus_core::id::MomentId;
use annulus_core::partition::{Item, Key};

use crate::clients::key_client::seen;
use crate::error::RunError;
use crate::history::{History, Read};
use crate::moments::violation::Violation;
use crate::moments::{Counts, Keys};
use crate::names::key_name;
use crate::scenario::Scenario;
use crate::txns::record::{AccountRead, Record as TxnRecord};
use crate::txns::{self, TxnId, account_key, baton_key};

/// All moments of a run that were read.
#[derive(Debug, Default)]
pub struct Record {
    pub seen: Vec<Seen>,
    pub counts: Counts,
}

/// The first complete read of a moment.
#[derive(Debug)]
pub struct Seen {
    pub id: MomentId,
    /// Start of the attempt that created the moment.
    pub invoked: u64,
    /// End of that attempt.
    pub returned: u64,
    pub keys: Keys,
}

/// Checks all moments. Call this after the other checks of the histories, because it changes their reads.
pub fn check(
    record: &Record,
    scenario: &Scenario,
    history: &mut History,
    txns: &mut TxnRecord,
) -> Result<(), RunError> {
    let Some(last) = txns.last.filter(|_| !record.seen.is_empty()) else { return Ok(()) };
    txns.account_reads = vec![txns.account_reads.swap_remove(last)];
    txns.last = Some(0);
    for moment in &record.seen {
        add_reads(moment, scenario, history, txns)?;
    }
    let differs = |error: &dyn std::error::Error| Violation::History(error.to_string());
    txns::checks::check(txns).map_err(|error| differs(&error))?;
    crate::checks::check_history(history, scenario.keys).map_err(|error| differs(&error))?;
    Ok(())
}

/// Adds a moment to the histories. Checks the total of its accounts, and the transactions that also write other keys.
fn add_reads(moment: &Seen, scenario: &Scenario, history: &mut History, txns: &mut TxnRecord) -> Result<(), RunError> {
    let item = |key: Key| {
        let content = moment.keys.get(key.bytes())?;
        Some(Item { version: content.version, value: content.value.clone(), ttl_ms: None })
    };
    let mut accounts = Vec::new();
    for account in 0..scenario.txns.accounts {
        accounts.push((account, txns.observe(account, 0, item(account_key(account)).as_ref())?));
    }
    let mut batons = Vec::new();
    for place in 0..scenario.txns.places {
        batons.extend(txns.observe(txns.baton(), place, item(baton_key(place)).as_ref())?);
    }
    if batons.len() > 1 {
        return Err(txns::violation::Violation::TwoBatons { seen: batons.into_iter().map(Some).collect() }.into());
    }
    accounts.extend((scenario.txns.places > 0).then(|| (txns.baton(), batons.pop())));

    let values = accounts.iter().filter_map(|(account, last)| Some(&txns.written_values[&(*account, (*last)?)]));
    let included: BTreeSet<TxnId> = values.flat_map(|value| value.account.marks.iter().copied()).collect();
    let keys = (0..scenario.keys).map(|key| item(key_name(key)).map(seen).transpose());
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    for (txn, recorded) in (0..).zip(&txns.txns).filter(|(_, recorded)| !recorded.writes.is_empty()) {
        for id in &recorded.keys {
            let write = &history.writes[*id as usize];
            let Some(found) = keys[write.key] else { continue };
            let is_older = write.committed.is_some_and(|(_, version)| found.version < version);
            let differs = if included.contains(&txn) { is_older } else { found.write == *id };
            if differs {
                return Err(Violation::PartOfTxn { id: moment.id, txn, key: write.key }.into());
            }
        }
    }

    let of_txns = included.iter().map(|txn| txns.txns[*txn as usize].invoked);
    let of_keys = keys.iter().flatten().map(|found| history.writes[found.write as usize].invoked);
    let (invoked, returned) = (of_txns.chain(of_keys).fold(moment.invoked, u64::max), moment.returned);
    if invoked > returned {
        return Err(Violation::History(format!("{} has a write that began after it", moment.id)).into());
    }
    history.reads.extend(keys.into_iter().enumerate().map(|(key, seen)| Read { key, invoked, returned, seen }));
    Ok(txns.add_read(AccountRead { invoked, returned, seen: accounts })?)
}
