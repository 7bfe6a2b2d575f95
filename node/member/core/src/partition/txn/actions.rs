//! Evaluates the conditions and the actions of a transaction, and applies its writes.

use bytes::Bytes;

use crate::partition::command::{Change, Item};
use crate::partition::context::Context;
use crate::partition::keys::KeyEditor;
use crate::partition::lock::apply::holds_lock;
use crate::partition::table::{Error, Table};
use crate::partition::txn::command::{Action, Condition, Done, FailedConditions, MAX_READ_BYTES, Outcome, Part};
use crate::partition::values;

pub(super) fn condition_holds(table: Table<'_>, condition: &Condition) -> Result<bool, Error> {
    Ok(condition.check.holds_of(values::get(table, &condition.key)?.as_ref()))
}

pub(super) fn failed_conditions(table: Table<'_>, part: &Part) -> Result<FailedConditions, Error> {
    let keys = part.conditions.iter().map(|condition| condition_holds(table, condition));
    let locks = part.locks.iter().map(|held| holds_lock(table, &held.lock, held.token));
    let mut failed = FailedConditions::NONE;
    for (number, holds) in keys.chain(locks).enumerate() {
        if !holds? {
            failed.insert(number);
        }
    }
    Ok(failed)
}

/// Computes the results of `actions` at this version without applying them, or the outcome that rejects them.
pub(super) fn results_of(
    table: Table<'_>,
    version: u64,
    actions: &[Action],
) -> Result<Result<Vec<Done>, Outcome>, Error> {
    let mut bytes = 0;
    let mut results = Vec::with_capacity(actions.len());
    for action in actions {
        results.push(match action {
            Action::Put { .. } | Action::Update { .. } => Done::Put(version),
            Action::Increment { key, by } => match incremented(values::get(table, key)?.as_ref(), *by) {
                Some(number) => Done::Incremented { version, number },
                None => return Ok(Err(Outcome::NotANumber)),
            },
            Action::Delete { key } => Done::Deleted(values::get(table, key)?.is_some()),
            Action::Get { key } => {
                let item = values::get(table, key)?;
                bytes += item.as_ref().map_or(0, |item| item.value.len());
                Done::Got(item)
            }
        });
    }
    Ok(if bytes <= MAX_READ_BYTES { Ok(results) } else { Err(Outcome::ReadsTooMuch) })
}

/// Applies the writes among `actions`.
pub(super) fn do_actions(
    context: &mut Context<'_>,
    keys: &mut KeyEditor<'_>,
    version: u64,
    actions: &[Action],
) -> Result<(), Error> {
    for action in actions {
        match action {
            Action::Put { key, value, ttl_ms } => {
                let change = Change::Put { value: value.clone(), ttl_ms: *ttl_ms };
                keys.change(context, version, key, &change)?;
            }
            Action::Update { key, value } => {
                keys.change(context, version, key, &Change::Update { value: value.clone() })?;
            }
            Action::Increment { key, by } => {
                // The increment was valid at the prepare, and the key has been held since.
                if let Some(number) = incremented(values::get(context.table(), key)?.as_ref(), *by) {
                    let value = Bytes::from(number.to_string());
                    keys.change(context, version, key, &Change::Update { value })?;
                }
            }
            Action::Delete { key } => {
                keys.change(context, version, key, &Change::Delete)?;
            }
            Action::Get { .. } => {}
        }
    }
    keys.keep_results(context, version, actions)
}

/// Adds `by` to the number in `item`. Returns `None` if the value is not a number or the sum overflows 64 bits.
fn incremented(item: Option<&Item>, by: i64) -> Option<i64> {
    let Some(item) = item else { return Some(by) };
    let text = std::str::from_utf8(&item.value).ok().filter(|text| !text.starts_with('+'))?;
    text.parse::<i64>().ok()?.checked_add(by)
}
