//! Evaluates the comparisons of a transaction, and checks the chosen operations. Nothing is written before all checks have passed.

use std::cmp::Ordering;

use crate::partition::entry::Rules;
use crate::partition::keyspace::model::{Head, Position};
use crate::partition::keyspace::read::{BYTES_PER_WORK, Budget, LOOKUP_WORK, Records};
use crate::partition::keyspace::record::OVERHEAD_BYTES;
use crate::partition::keyspace::request::{Action, Comparison, Scan, Target, Txn};
use crate::partition::keyspace::response::{Failure, MAX_COMPARED_KEYS};
use crate::partition::keyspace::summary::Keyspace;
use crate::partition::table::Error;

/// kube-apiserver writes a revision to this key before each compaction, so a full keyspace accepts it.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
const COMPACTION_VALUE_BYTES: usize = 32;

/// The reason why a request ends early.
#[derive(Debug)]
pub(super) enum Stop {
    Failure(Failure),
    Error(Error),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Stop {
    /// Separates the errors of the replica from the result for the client.
    pub(super) fn split<T>(result: Result<T, Self>) -> Result<Result<T, Failure>, Error> {
        match result {
            Ok(output) => Ok(Ok(output)),
            Err(Self::Failure(failure)) => Ok(Err(failure)),
            Err(Self::Error(error)) => Err(error),
        }
    }
}

/// The operations that a transaction runs.
#[derive(Debug, Default)]
pub(super) struct Plan<'a> {
    pub(super) path: Vec<bool>,
    /// Ranges, puts and deletes.
    pub(super) actions: Vec<&'a Action>,
    /// Size of the puts.
    added_bytes: u64,
}

impl<'a> Plan<'a> {
    pub(super) fn new(records: Records<'_>, keyspace: &Keyspace, txn: &'a Txn) -> Result<Self, Stop> {
        let mut plan = Self::default();
        plan.choose(records, keyspace.end(), txn, &mut Budget(MAX_COMPARED_KEYS))?;
        for action in &plan.actions {
            plan.added_bytes += check_put(records, action)?;
        }
        for action in &plan.actions {
            let Action::Range { revision: Some(revision), .. } = action else { continue };
            if *revision > keyspace.revision {
                return Err(Failure::FutureRevision.into());
            }
            if *revision < keyspace.compacted {
                return Err(Failure::Compacted.into());
            }
        }
        Ok(plan)
    }

    /// Fails if the puts enlarge the keyspace beyond its quota. Deletes of the same transaction make no room.
    pub(super) fn check_quota(&self, records: Records<'_>, keyspace: &Keyspace, rules: Rules) -> Result<(), Stop> {
        let mut room = keyspace.settings.quota_bytes.saturating_sub(keyspace.bytes);
        for action in &self.actions {
            // Most transactions fit without the keys that they replace, and need no read here.
            if let Action::Put { key, .. } = action
                && self.added_bytes > room
                && rules >= Rules::Fourth
            {
                let head = records.current(key)?.head;
                room += if head.exists() { counted_bytes(key, head.value_bytes as usize) } else { 0 };
            }
        }
        if self.added_bytes > room { Err(Failure::QuotaExceeded.into()) } else { Ok(()) }
    }

    /// Returns the scans of the operations, each with its index.
    pub(super) fn scans(&self) -> impl Iterator<Item = (usize, Scan)> {
        self.actions.iter().enumerate().filter_map(|(at, action)| Some((at, action.scan()?)))
    }

    fn choose(&mut self, records: Records<'_>, end: Position, txn: &'a Txn, budget: &mut Budget) -> Result<(), Stop> {
        let mut are_true = true;
        for comparison in &txn.comparisons {
            are_true = are_true && is_true(records, end, comparison, budget)?;
        }
        self.path.push(are_true);
        for action in if are_true { &txn.then } else { &txn.otherwise } {
            match action {
                Action::Txn(nested) => self.choose(records, end, nested, budget)?,
                action => self.actions.push(action),
            }
        }
        Ok(())
    }
}

/// Returns the position before which an operation reads. `current` is the position of the operation itself.
pub(super) fn view_of(action: &Action, current: Position) -> Position {
    if let Action::Range { revision: Some(revision), .. } = action { Position::after(*revision) } else { current }
}

/// Checks the key and the lease of a put, and returns its size.
fn check_put(records: Records<'_>, action: &Action) -> Result<u64, Stop> {
    let Action::Put { key, value, lease, .. } = action else { return Ok(0) };
    let needs_key = value.is_none() || lease.is_none();
    let head = if needs_key { records.current(key)?.head } else { Head::default() };
    let lacks_lease = match *lease {
        None | Some(0) => false,
        Some(lease) => records.lease(lease)?.is_none(),
    };
    let value_bytes = value.as_ref().map_or(head.value_bytes as usize, |value| value.len());
    match (needs_key && !head.exists(), lacks_lease) {
        (true, true) => Err(Failure::KeyAndLeaseNotFound.into()),
        (true, false) => Err(Failure::KeyNotFound.into()),
        (false, true) => Err(Failure::LeaseNotFound.into()),
        (false, false) => Ok(counted_bytes(key, value_bytes)),
    }
}

/// Returns the room that a key needs in the quota.
fn counted_bytes(key: &[u8], value_bytes: usize) -> u64 {
    let is_exempt = key == COMPACTION_KEY && value_bytes <= COMPACTION_VALUE_BYTES;
    if is_exempt { 0 } else { OVERHEAD_BYTES + (key.len() + value_bytes) as u64 }
}

fn is_true(records: Records<'_>, end: Position, comparison: &Comparison, budget: &mut Budget) -> Result<bool, Stop> {
    if budget.is_spent() {
        return Err(Failure::ComparesTooMuch.into());
    }
    let Comparison { range, target, order } = comparison;
    let fits = |found: Ordering| order.map_or(found.is_ne(), |order| order == found);
    let (mut has_keys, mut all_fit, mut unread) = (false, true, Vec::new());
    let rest = records.visit(range, end, budget, |_, head| {
        has_keys = true;
        let by_length = match target {
            Target::Value(value) if !comparison.orders_values() => {
                Some((head.value_bytes as usize).cmp(&value.len())).filter(|order| order.is_ne())
            }
            _ => None,
        };
        let Some(found) = order_of_number(head, target).or(by_length) else {
            unread.push(*head);
            return Some(LOOKUP_WORK + head.value_bytes as usize / BYTES_PER_WORK);
        };
        all_fit = fits(found);
        all_fit.then_some(0)
    })?;
    if let Target::Value(value) = target {
        for head in &unread {
            let read_ahead = |_: &Error| records.read_changes_ahead(unread.iter().map(|head| head.position));
            all_fit = all_fit && fits(records.value(head).inspect_err(read_ahead)?.cmp(value));
        }
    }
    if all_fit && rest.is_some() {
        return Err(Failure::ComparesTooMuch.into());
    }
    Ok(if has_keys { all_fit } else { order_of_number(&Head::default(), target).is_some_and(fits) })
}

/// Compares a field with its target. Returns `None` for the value.
fn order_of_number(head: &Head, target: &Target) -> Option<Ordering> {
    Some(match target {
        Target::Version(target) => head.version.cast_signed().cmp(target),
        Target::CreateRevision(target) => head.create_revision.cast_signed().cmp(target),
        Target::ModRevision(target) => head.position.revision.cast_signed().cmp(target),
        Target::Lease(target) => head.lease.cmp(target),
        Target::Value(_) => return None,
    })
}
