//! Parses and validates the body of `POST /v1/txn`.
//!
//! Errors name the invalid item, such as `then[2]` or `if[0].key`.

use std::collections::BTreeMap;
use std::fmt;

use annulus_api::txn::{KEEP_TTL, TxnCondition, TxnIncrement, TxnKey, TxnPut, UncheckedOperation, UncheckedTxn};
use annulus_core::partition::txn::{
    Action, Check, Condition, LockHeld, MAX_BYTES, MAX_NAME_BYTES, MAX_OPERATIONS, Name,
};
use annulus_core::partition::{Key, KeyError, MAX_KEY_BYTES, lock};
use annulus_core::txn::{Invalid, Transaction};
use annulus_http::{Kind, Problem};
use bytes::Bytes;
use rand::RngExt;
use serde_json::{Number, Value};

use crate::http::protocol::base64_field;
use crate::http::protocol::failure::value_too_large;
use crate::http::protocol::json::{from_json, ttl_ms};
use crate::http::protocol::query::invalid_lock_name;

/// The position of an item in the body, such as `then[2]`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Place {
    list: &'static str,
    at: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]", self.list, self.at)
    }
}

/// The position in `if` of each condition of a [`Transaction`]: first of those on keys, then of those on locks.
pub(super) type ConditionIndexes = Vec<usize>;

/// Parses a body. The transaction has no fence yet. Without an `id`, it gets a random name.
pub(super) fn read(body: &[u8], max_value_bytes: usize) -> Result<(Transaction, ConditionIndexes), Problem> {
    let UncheckedTxn { id, conditions, then, otherwise } = from_json(body).map_err(with_place)?;
    let count = conditions.count + then.count + otherwise.count;
    if count > MAX_OPERATIONS {
        return Err(invalid(&Invalid::TooManyOperations(count)));
    }
    let name = id.map_or_else(|| Ok(Name::made_up(rand::rng().random())), name)?;
    let mut indexes: Vec<_> = (0..conditions.items.len()).collect();
    indexes.sort_by_key(|at| is_lock(&conditions.items[*at]));
    let (conditions, locks) = read_conditions(conditions.items)?;
    let then = read_branch("then", then.items, max_value_bytes)?;
    let otherwise = read_branch("else", otherwise.items, max_value_bytes)?;
    let transaction = Transaction { name, conditions, locks, then, otherwise, fence: None };
    transaction.check().map_err(|error| invalid(&error))?;
    Ok((transaction, indexes))
}

/// Adds the item, such as `then[2]`, to a problem about one of its fields.
fn with_place(problem: Problem) -> Problem {
    let place = |field: &Value| Some(field.as_str()?.split_once(']')?.0.to_owned() + "]");
    let place = problem.body().other.get("field").and_then(place);
    place.into_iter().fold(problem, |problem, place| problem.with("place", place))
}

fn is_lock(condition: &TxnCondition<Number>) -> bool {
    condition.lock.is_some() || condition.lock_base64.is_some()
}

/// Validates a client's id, which must not look like a generated one.
fn name(id: String) -> Result<Name, Problem> {
    let name = Name::new(Bytes::from(id)).map_err(|error| invalid_id(&error))?;
    if name.is_made_up() {
        Err(invalid_id(&"it must not begin with `~`, which is reserved for generated ids"))
    } else {
        Ok(name)
    }
}

/// The problem with a transaction's id.
pub(super) fn invalid_id(fault: &dyn fmt::Display) -> Problem {
    Problem::new(Kind::InvalidTxnId, format!("`id`: {fault}")).with("field", "id").with("limit", MAX_NAME_BYTES)
}

fn invalid(error: &Invalid) -> Problem {
    let detail = error.to_string();
    let (limit, found) = match error {
        Invalid::Empty => {
            return Problem::new(Kind::InvalidJson, format!("the transaction is empty: {detail}"));
        }
        Invalid::KeyTwice { branch, first, second } => {
            return twice("key", Place { list: branch, at: *first }, Place { list: branch, at: *second });
        }
        Invalid::TooManyOperations(found) => (MAX_OPERATIONS, *found),
        Invalid::TooLarge(found) => (MAX_BYTES, *found),
    };
    let detail = format!("the transaction is too large: {detail}");
    Problem::new(Kind::TxnTooLarge, detail).with("limit", limit).with("found", found)
}

fn twice(what: &str, first: Place, second: Place) -> Problem {
    let detail = format!("`{first}` and `{second}` name the same {what}; each {what} may appear only once in a list");
    Problem::new(Kind::TxnKeyTwice, detail).with("places", vec![first.to_string(), second.to_string()])
}

/// Returns the problem for an invalid item.
fn invalid_item(place: Place, detail: String) -> Problem {
    Problem::new(Kind::InvalidJson, detail).with("place", place.to_string())
}

fn read_conditions(entry: Vec<TxnCondition<Number>>) -> Result<(Vec<Condition>, Vec<LockHeld>), Problem> {
    let (mut conditions, mut locks) = (Vec::new(), Vec::new());
    let (mut keys_at, mut locks_at) = (BTreeMap::new(), BTreeMap::new());
    for (at, entry) in entry.into_iter().enumerate() {
        let place = Place { list: "if", at };
        if is_lock(&entry) {
            let held = read_lock(place, entry)?;
            if let Some(first) = locks_at.insert(held.lock.bytes().clone(), place) {
                return Err(twice("lock", first, place));
            }
            locks.push(held);
        } else {
            let condition = read_condition(place, entry)?;
            if let Some(first) = keys_at.insert(condition.key.clone(), place) {
                return Err(twice("key", first, place));
            }
            conditions.push(condition);
        }
    }
    Ok((conditions, locks))
}

fn read_lock(place: Place, entry: TxnCondition<Number>) -> Result<LockHeld, Problem> {
    let TxnCondition { key, key_base64, version, exists, value, value_base64, lock, lock_base64, token } = entry;
    let texts = [key, key_base64, value, value_base64];
    let Some(token) = token else { return Err(not_one_check(place)) };
    if texts.iter().any(Option::is_some) || version.is_some() || exists.is_some() {
        return Err(not_one_check(place));
    }
    let bytes = bytes(place, "lock", lock, lock_base64)?;
    let lock = lock::Name::new(bytes).map_err(|error| invalid_lock_name(error).with("place", place.to_string()))?;
    Ok(LockHeld { lock, token: whole(place, "token", &token)? })
}

fn read_condition(place: Place, entry: TxnCondition<Number>) -> Result<Condition, Problem> {
    let TxnCondition { key, key_base64, version, exists, value, value_base64, token, .. } = entry;
    let value = if value.is_some() || value_base64.is_some() { Some((value, value_base64)) } else { None };
    let has_key = key.is_some() || key_base64.is_some();
    let check = match (version, exists, value, token) {
        _ if !has_key => return Err(not_one_check(place)),
        (Some(version), None, None, None) => match whole(place, "version", &version)? {
            // Version 0 means a key that does not exist, as in `If-Match`.
            0 => Check::Exists(false),
            version => Check::Version(version),
        },
        (None, Some(exists), None, None) => Check::Exists(exists),
        (None, None, Some((text, base64)), None) => Check::Value(bytes(place, "value", text, base64)?),
        _ => return Err(not_one_check(place)),
    };
    Ok(Condition { key: read_key(place, "", key, key_base64)?, check })
}

fn not_one_check(place: Place) -> Problem {
    let detail = format!(
        "`{place}` must have a `key` and exactly one of `version`, `exists` and `value`, or a `lock` and its `token`"
    );
    invalid_item(place, detail)
}

fn read_branch(
    list: &'static str,
    steps: Vec<UncheckedOperation>,
    max_value_bytes: usize,
) -> Result<Vec<Action>, Problem> {
    let numbered = steps.into_iter().enumerate();
    numbered.map(|(at, step)| read_step(Place { list, at }, step, max_value_bytes)).collect()
}

fn read_step(place: Place, step: UncheckedOperation, max_value_bytes: usize) -> Result<Action, Problem> {
    match (step.put, step.increment, step.delete, step.get) {
        (Some(put), None, None, None) => read_put(place, put, max_value_bytes),
        (None, Some(TxnIncrement { key, key_base64, by }), None, None) => Ok(Action::Increment {
            key: read_key(place, "increment.", key, key_base64)?,
            by: read_by(place, by.as_ref())?,
        }),
        (None, None, Some(TxnKey { key, key_base64 }), None) => {
            Ok(Action::Delete { key: read_key(place, "delete.", key, key_base64)? })
        }
        (None, None, None, Some(TxnKey { key, key_base64 })) => {
            Ok(Action::Get { key: read_key(place, "get.", key, key_base64)? })
        }
        _ => Err(invalid_item(
            place,
            format!("`{place}` must have exactly one of `put`, `increment`, `delete` and `get`"),
        )),
    }
}

/// Parses the amount of an increment. The default is 1.
fn read_by(place: Place, by: Option<&Number>) -> Result<i64, Problem> {
    let Some(by) = by else { return Ok(1) };
    by.as_i64().ok_or_else(|| {
        let detail =
            format!("`{place}.increment.by` is {by}; it must be a whole number from {} to {}", i64::MIN, i64::MAX);
        invalid_item(place, detail)
    })
}

fn read_put(place: Place, put: TxnPut<Number, Value>, max_value_bytes: usize) -> Result<Action, Problem> {
    let TxnPut { key, key_base64, value, value_base64, ttl_ms, ttl } = put;
    let key = read_key(place, "put.", key, key_base64)?;
    let value = bytes(place, "put.value", value, value_base64)?;
    if value.len() > max_value_bytes {
        let problem = value_too_large(&format!("`{place}.put.value`"), max_value_bytes, Some(value.len() as u64));
        return Err(problem.with("place", place.to_string()));
    }
    match (ttl_ms, ttl) {
        (ttl_ms, None) => {
            let ttl_ms = ttl_ms.map(|number| self::ttl_ms(&format!("{place}.put.ttl_ms"), &number)).transpose();
            let ttl_ms = ttl_ms.map_err(|problem| problem.with("place", place.to_string()))?;
            Ok(Action::Put { key, value, ttl_ms })
        }
        (None, Some(ttl)) if ttl == KEEP_TTL => Ok(Action::Update { key, value }),
        (_, Some(_)) => {
            let detail = format!(
                "`{place}.put`: `ttl` must be \"keep\". To set a TTL, send `ttl_ms` instead, such as 30000. Do not send both"
            );
            Err(invalid_item(place, detail))
        }
    }
}

/// `before`: the name of the operation and a dot, or nothing.
fn read_key(place: Place, before: &str, text: Option<String>, base64: Option<String>) -> Result<Key, Problem> {
    let field = format!("{before}key");
    Key::new(bytes(place, &field, text, base64)?).map_err(|error| {
        let kind = match error {
            KeyError::Empty => Kind::EmptyKey,
            KeyError::TooLong(_) => Kind::KeyTooLong,
        };
        let problem = Problem::new(kind, format!("`{place}.{field}`: {error}"));
        problem.with("place", place.to_string()).with("limit", MAX_KEY_BYTES)
    })
}

/// Reads bytes from exactly one of a text field and its `_base64` variant.
fn bytes(place: Place, field: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes, Problem> {
    match (text, base64) {
        (Some(text), None) => Ok(Bytes::from(text)),
        (None, Some(base64)) => base64_field::decode(&format!("{place}.{field}_base64"), &base64)
            .map_err(|detail| invalid_item(place, detail)),
        _ => Err(invalid_item(place, format!("`{place}` must have exactly one of `{field}` and `{field}_base64`"))),
    }
}

fn whole(place: Place, field: &str, number: &Number) -> Result<u64, Problem> {
    number.as_u64().ok_or_else(|| {
        invalid_item(place, format!("`{place}.{field}` is {number}; it must be a whole number from 0 to {}", u64::MAX))
    })
}
