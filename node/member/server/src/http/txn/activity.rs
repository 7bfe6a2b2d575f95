//! Describes the keys of a transaction for `top` and the audit log.

use annulus_api::activity::AuditAction;
use annulus_core::partition::txn::{Action, Done};
use annulus_core::txn::{Answer, Failure, Transaction};

use crate::activity::sample::Work;
use crate::activity::top::List;
use crate::http::admission::audited::Audited;
use crate::http::admission::visit::{Access, Visit};
use crate::transactions::Outcome;

/// Counts all keys and locks that a transaction names.
pub(super) fn count(visit: &Visit<'_>, Transaction { conditions, locks, then, otherwise, .. }: &Transaction) {
    let keys =
        || then.iter().chain(otherwise).map(Action::key).chain(conditions.iter().map(|condition| &condition.key));
    keys().next().inspect(|key| visit.set_first_key(key.bytes()));
    let work = then.iter().chain(otherwise).map(|action| Work::of_key(written_bytes(action))).sum();
    if !visit.sample().announce(work) {
        return;
    }
    conditions.iter().for_each(|condition| visit.count_key(condition.key.bytes(), Access::Read, 0));
    locks.iter().for_each(|held| visit.count(List::Locks, held.lock.bytes(), Access::Read, 0));
    for action in then.iter().chain(otherwise) {
        visit.count_key(action.key().bytes(), access(action), written_bytes(action));
    }
}

/// Counts the values that the gets of a branch return.
pub(super) fn count_results(visit: &Visit<'_>, actions: &[Action], results: &[Done]) {
    let work =
        |done: &Done| Work { keys: 0, bytes: if let Done::Got(Some(item)) = done { item.value.len() } else { 0 } };
    let mut sample = visit.sample();
    if sample.announce(results.iter().map(work).sum()) {
        for (action, done) in actions.iter().zip(results) {
            sample.count_key(None, action.key().bytes(), access(action), work(done));
        }
    }
}

fn access(action: &Action) -> Access {
    if action.is_write() { Access::Write } else { Access::Read }
}

fn written_bytes(action: &Action) -> usize {
    if let Action::Put { value, .. } | Action::Update { value, .. } = action { value.len() } else { 0 }
}

/// Starts the audit of both branches. The operations of `else` are numbered after those of `then`.
pub(super) fn audit<'a>(visit: &'a Visit<'a>, transaction: &Transaction) -> Audited<'a> {
    let mut audited = Audited::new(visit);
    for (number, action) in transaction.then.iter().chain(&transaction.otherwise).enumerate() {
        let name = match action {
            Action::Put { .. } => AuditAction::Put,
            Action::Update { .. } => AuditAction::Update,
            Action::Increment { .. } => AuditAction::Increment,
            Action::Delete { .. } => AuditAction::Delete,
            Action::Get { .. } => continue,
        };
        audited.add_key(number, name, action.key().bytes());
    }
    audited
}

/// Ends the audit, and counts the conflicts.
pub(super) fn finish(visit: &Visit<'_>, audited: Audited<'_>, transaction: &Transaction, outcome: &Outcome) {
    let Transaction { conditions, locks, then, otherwise, .. } = transaction;
    match &outcome.answer {
        Answer::Committed { then: is_then, results, .. } => {
            count_results(visit, if *is_then { then } else { otherwise }, results.as_deref().unwrap_or_default());
            let ran = if *is_then { 0..then.len() } else { then.len()..then.len() + otherwise.len() };
            let was_absent =
                |at| results.as_ref().is_some_and(|results| results.get(at) == Some(&Done::Deleted(false)));
            audited.applied(|number| ran.contains(&number) && !was_absent(number - ran.start));
        }
        Answer::Failed(_) => audited.applied(|_| false),
        Answer::Unknown(_) => drop(audited),
    }
    let conflict = |key: &[u8]| visit.count(List::Conflicts, key, Access::Write, 0);
    if let Answer::Committed { then: false, failed, .. } = &outcome.answer {
        // A single condition has failed, even if no partition has reported it.
        let has_failed = |number| failed.contains(number) || conditions.len() + locks.len() == 1;
        let keys = conditions.iter().enumerate().filter(|(number, _)| has_failed(*number));
        keys.for_each(|(_, condition)| conflict(condition.key.bytes()));
    } else if outcome.attempts > 1 || matches!(outcome.answer, Answer::Failed(Failure::Conflict)) {
        // The contended key is not known. It is the one that most of these transactions share.
        then.iter().for_each(|action| conflict(action.key().bytes()));
    }
}
