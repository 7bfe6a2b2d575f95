//! Checks that transaction responses, final account values and the partitions' transaction records agree.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::id::GroupId;
use annulus_core::partition::txn::{Decision, Finished, Known};

use super::record::Record;
use super::violation::Violation;
use super::{AccountId, Reported, TxnId, graph};
use crate::history::WriteId;

/// Checks all transactions of a run, after the final read of all accounts.
pub fn check(record: &Record) -> Result<(), Violation> {
    let Some(last) = record.last else { return Ok(()) };
    let mut final_marks: BTreeMap<AccountId, Vec<TxnId>> = BTreeMap::new();
    for (account_id, mark) in &record.account_reads[last].seen {
        let marks =
            mark.map_or_else(Vec::new, |mark| record.written_values[&(*account_id, mark)].account.marks.clone());
        final_marks.insert(*account_id, marks);
    }
    check_effects(record, &final_marks)?;
    check_failures(record, &final_marks)?;
    graph::check(record, &final_marks)
}

/// Checks that each transaction was applied exactly once to all its accounts, or to none, as reported.
fn check_effects(record: &Record, final_marks: &BTreeMap<AccountId, Vec<TxnId>>) -> Result<(), Violation> {
    let mut found: BTreeMap<TxnId, BTreeSet<AccountId>> = BTreeMap::new();
    for (account_id, marks) in final_marks {
        for txn in marks {
            if !found.entry(*txn).or_default().insert(*account_id) {
                return Err(Violation::AppliedTwice { txn: *txn, account_id: *account_id });
            }
        }
    }
    for (txn, this) in record.txns.iter().enumerate() {
        let txn = TxnId::try_from(txn).expect("few transactions");
        let (reported, found) = (this.reported, found.get(&txn).cloned().unwrap_or_default());
        if this.writes.is_empty() {
            continue;
        }
        if !found.is_empty() && found != this.writes {
            return Err(Violation::PartlyApplied { txn, reported, found, writes: this.writes.clone() });
        }
        if (reported == Reported::Committed && found.is_empty())
            || (reported == Reported::Aborted || reported == Reported::Otherwise) && !found.is_empty()
        {
            return Err(Violation::WrongOutcome { txn, reported, found });
        }
    }
    Ok(())
}

/// Checks that each failed condition can be explained by a conflicting write that was invoked before the response.
fn check_failures(record: &Record, final_marks: &BTreeMap<AccountId, Vec<TxnId>>) -> Result<(), Violation> {
    for (number, txn) in record.txns.iter().enumerate() {
        let Some(by) = txn.failed_by.filter(|_| txn.keys.is_empty()) else { continue };
        let may_fail = txn.reads.iter().any(|(account_id, last)| {
            let marks = &final_marks[account_id];
            let next = match last {
                None => marks.first(),
                Some(last) => marks.iter().skip_while(|mark| *mark != last).nth(1),
            };
            let may_come = next.is_some_and(|next| record.txns[*next as usize].invoked < by);
            // The condition may also refer to a write that is missing from the final value.
            may_come || last.is_some_and(|last| !marks.contains(&last))
        });
        if !may_fail {
            return Err(Violation::FalseConflict { txn: TxnId::try_from(number).expect("few transactions") });
        }
    }
    Ok(())
}

/// Checks that a transaction was applied to its accounts if any of its writes to shared keys was observed.
pub fn check_keys(record: &Record, versions: &BTreeMap<WriteId, u64>) -> Result<(), Violation> {
    let Some(last) = record.last else { return Ok(()) };
    let is_done = |txn: TxnId| {
        let marks = record.account_reads[last]
            .seen
            .iter()
            .filter_map(|(account_id, mark)| Some(&record.written_values[&(*account_id, (*mark)?)]));
        marks.into_iter().any(|value| value.account.marks.contains(&txn))
    };
    for (number, txn) in record.txns.iter().enumerate() {
        let number = TxnId::try_from(number).expect("few transactions");
        let is_seen = txn.keys.iter().any(|write| versions.contains_key(write));
        if is_seen && !txn.writes.is_empty() && !is_done(number) {
            let (reported, writes) = (txn.reported, txn.writes.clone());
            return Err(Violation::PartlyApplied { txn: number, reported, found: BTreeSet::new(), writes });
        }
    }
    Ok(())
}

/// Each partition's records of one transaction.
pub type KnownBy = BTreeMap<GroupId, Vec<Known>>;

/// Checks that the partitions agree on a transaction's outcome, with each other and with the client.
pub fn check_known(record: &Record, txn: TxnId, known: &KnownBy) -> Result<(), Violation> {
    let this = &record.txns[txn as usize];
    let Some(name) = this.name.clone() else { return Ok(()) };
    let mut attempts = BTreeMap::<_, BTreeMap<GroupId, Decision>>::new();
    for (group, known) in known {
        for known in known {
            // Open transactions are checked separately.
            let Known::Finished(Finished { id, decision, .. }) = known else { continue };
            attempts.entry((id.coordinator, id.attempt)).or_default().insert(*group, *decision);
        }
    }
    let differ = |decisions_by_group: &&BTreeMap<GroupId, Decision>| {
        decisions_by_group.values().any(|decision| Some(decision) != decisions_by_group.values().next())
    };
    if let Some(decisions) = attempts.values().find(differ) {
        return Err(Violation::DecidedTwice { name, decisions: format!("{decisions:?}") });
    }
    let is_committed = |decisions_by_group: &&BTreeMap<GroupId, Decision>| {
        decisions_by_group.values().any(|decision| *decision != Decision::Abort)
    };
    let committed: Vec<_> = attempts.values().filter(is_committed).collect();
    if committed.len() > 1 {
        return Err(Violation::CommittedTwice { name, attempts: format!("{committed:?}") });
    }
    let expected = match this.reported {
        Reported::Committed => Some(Decision::Then),
        Reported::Otherwise => Some(Decision::Otherwise),
        Reported::Aborted | Reported::Unknown => None,
    };
    let everywhere = |decision: Decision| {
        let here =
            |group| committed.first().and_then(|decisions_by_group| decisions_by_group.get(group)) == Some(&decision);
        this.groups.iter().all(here)
    };
    let is_right = match expected {
        Some(decision) => everywhere(decision),
        // All participants must have recorded a commit.
        None => match committed.first().and_then(|decisions_by_group| decisions_by_group.values().next()) {
            Some(Decision::Then) => this.reported == Reported::Unknown && everywhere(Decision::Then),
            Some(decision) => everywhere(*decision),
            None => true,
        },
    };
    if is_right {
        return Ok(());
    }
    Err(Violation::RecordsDiffer { txn, reported: this.reported, known: format!("{attempts:?} of {:?}", this.groups) })
}
