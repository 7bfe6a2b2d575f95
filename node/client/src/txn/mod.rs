//! Transactions, which read and change several keys atomically, across partitions.
//!
//! ```text
//!  Request::send ─▶ attempt with its id ─┬─ completed ───────────▶ Done: `then` or `else`
//!                     ▲                  ├─ conflict ───────┐
//!                     │                  ├─ response lost ──┤
//!                     └───── back off ───│◀─────────────────┘
//!                                        └─ timeout ─────────────▶ TxnConflict, OutcomeUnknown
//! ```
//!
//! Each transaction has an id, which is random by default. The store applies an id only once, so the client can retry
//! on any member after a lost response. A read-only transaction without an explicit id is a snapshot read, which the
//! store does not record. See `docs/transactions.md#commit-protocol` for the server side.
//!
//! A rejection is never treated as final while an earlier attempt may still commit. A failed condition is a result
//! rather than a rejection, and the store records it under the id.
//!
//! ```no_run
//! # async fn example(client: annulus_client::Client) -> Result<(), annulus_client::Error> {
//! let [alice, bob] = client.get_many(["alice", "bob"]).await?.try_into().expect("one item per key");
//! let (alice, bob) = (alice.expect("the account exists"), bob.expect("the account exists"));
//! let transfer = client.txn().if_version("alice", alice.version).if_version("bob", bob.version);
//! let done = transfer.put("alice", "70").put("bob", "30").send().await?;
//! assert!(done.committed, "another client changed an account");
//! # Ok(())
//! # }
//! ```

mod done;
mod list;
mod sending;
mod wire;

use std::time::Duration;

use annulus_types::key::Key;
use annulus_types::txn::{MAX_NAME_BYTES, Name};
use bytes::Bytes;

use crate::client::invalid;
use crate::lock::Fence;
use crate::options::millis;
use crate::{Client, Error, Item, Result, Version, text};
pub use annulus_types::txn::MAX_OPERATIONS;
pub use done::{Done, Outcome};
pub use list::{Fate, Open, Opens};
pub(crate) use list::{fate, open};
use sending::Submission;
pub(crate) use sending::timeout as store_timeout;
use wire::{Body, Increment, Put, Step, WireCondition, WireKey};
pub use wire::{Operation, Verb};

/// A transaction, to be sent with [`Request::send`].
///
/// If all conditions hold, the operations run. Otherwise those of [`Request::or_else`] run. A key may appear once in
/// the conditions and once in each branch. Reads see the values from before the branch's writes.
#[derive(Debug, Clone)]
pub struct Request {
    client: Client,
    body: Body,
    /// The caller's id, or a random one.
    id: String,
    fence: Option<Fence>,
    deadline: Option<Duration>,
    /// The first validation error, which `send` returns.
    fault: Option<Error>,
}

/// The operations that run if a condition fails (see [`Request::or_else`]).
#[derive(Debug, Clone, Default)]
pub struct Branch {
    steps: Vec<Step>,
    fault: Option<Error>,
}

impl Branch {
    /// Sets the value of a key.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| Step { put: Some(Put::new(key, value.as_ref(), None)), ..Step::default() })
    }

    /// Sets the value of a key, which expires after `ttl` (1 ms to 10 years).
    pub fn put_ttl(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Self {
        let ttl_ms = Some(millis(ttl));
        self.push(key.as_ref(), |key| Step { put: Some(Put::new(key, value.as_ref(), ttl_ms)), ..Step::default() })
    }

    /// Sets the value of a key and keeps its expiry time, if any.
    pub fn put_keep_ttl(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| Step { put: Some(Put::keeping_ttl(key, value.as_ref())), ..Step::default() })
    }

    /// Adds to the number under a key, which is decimal text. An absent key counts as 0. The result is an [`Outcome::Got`] with the new value.
    pub fn increment(self, key: impl AsRef<[u8]>, by: i64) -> Self {
        self.push(key.as_ref(), |key| Step { increment: Some(Increment::new(key, by)), ..Step::default() })
    }

    /// Deletes a key.
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| Step { delete: Some(WireKey::new(key)), ..Step::default() })
    }

    /// Reads a key.
    pub fn get(self, key: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| Step { get: Some(WireKey::new(key)), ..Step::default() })
    }

    fn push(mut self, key: &[u8], step: impl FnOnce(&[u8]) -> Step) -> Self {
        keep_first_error(&mut self.fault, check(key));
        self.steps.push(step(key));
        self
    }
}

impl Request {
    pub(crate) fn new(client: Client) -> Self {
        // The prefix distinguishes it from ids that the store generates.
        let id = format!("txn-{:032x}", rand::random::<u128>());
        Self { client, body: Body::default(), id, fence: None, deadline: None, fault: None }
    }

    /// Parses the JSON format of the HTTP API: `{"if":[…],"then":[…],"else":[…]}`.
    pub(crate) fn from_json(client: Client, json: &[u8]) -> Result<Self> {
        let body: Body = serde_json::from_slice(text::without_bom(json))
            .map_err(|error| invalid("transaction", "JSON", &error.to_string()))?;
        let request = Self::new(client);
        match body.id.clone() {
            Some(id) => Ok(Self { body, ..request }.id(id)),
            None => Ok(Self { body, ..request }),
        }
    }

    /// Requires that the key has exactly this version.
    pub fn if_version(self, key: impl AsRef<[u8]>, version: Version) -> Self {
        self.add_condition(key.as_ref(), |condition| condition.version = Some(version.0))
    }

    /// Requires that the key exists (`true`) or does not exist (`false`).
    pub fn if_exists(self, key: impl AsRef<[u8]>, exists: bool) -> Self {
        self.add_condition(key.as_ref(), |condition| condition.exists = Some(exists))
    }

    /// Requires that the key has this value.
    pub fn if_value(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.add_condition(key.as_ref(), |condition| {
            (condition.value, condition.value_base64) = wire::pair(value.as_ref())
        })
    }

    /// Requires that the lock is held with this token when the transaction takes effect.
    pub fn if_held(mut self, lock: impl Into<Fence>) -> Self {
        let fence = lock.into();
        let (lock, lock_base64) = wire::pair(fence.name());
        self.body.conditions.push(WireCondition {
            lock,
            lock_base64,
            token: Some(fence.token()),
            ..WireCondition::default()
        });
        self
    }

    /// Sets the value of a key.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.then(|branch| branch.put(key, value))
    }

    /// Sets the value of a key, which expires after `ttl` (1 ms to 10 years).
    pub fn put_ttl(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Self {
        self.then(|branch| branch.put_ttl(key, value, ttl))
    }

    /// Sets the value of a key and keeps its expiry time, if any.
    pub fn put_keep_ttl(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.then(|branch| branch.put_keep_ttl(key, value))
    }

    /// Adds to the number under a key, which is decimal text. An absent key counts as 0. The result is an [`Outcome::Got`] with the new value.
    pub fn increment(self, key: impl AsRef<[u8]>, by: i64) -> Self {
        self.then(|branch| branch.increment(key, by))
    }

    /// Deletes a key.
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.then(|branch| branch.delete(key))
    }

    /// Reads a key.
    pub fn get(self, key: impl AsRef<[u8]>) -> Self {
        self.then(|branch| branch.get(key))
    }

    /// Adds operations that run instead if a condition fails.
    pub fn or_else(mut self, branch: impl FnOnce(Branch) -> Branch) -> Self {
        let Branch { steps, fault } = branch(Branch { steps: std::mem::take(&mut self.body.otherwise), fault: None });
        self.body.otherwise = steps;
        self.fault = self.fault.or(fault);
        self
    }

    /// Protects the writes with a lock ([`Lock::fence`](crate::lock::Lock::fence)). The transaction is rejected if the
    /// token does not hold the lock, or after a write with a newer token (see [`Fence`]).
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fence = Some(fence);
        self
    }

    /// Sets the id, which ensures that the transaction is applied only once. It has 1 to 64 letters, digits, `-`, `_`,
    /// `.` or `~`, and must not start with `~`. The store remembers it for ten minutes.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = id.into();
        let name = Name::new(Bytes::from(self.id.clone())).ok().filter(|name| !name.is_made_up());
        if name.is_none() {
            let reason =
                format!("it must be 1 to {MAX_NAME_BYTES} letters, digits, -, _, . or ~, and not begin with ~");
            keep_first_error(&mut self.fault, Err(invalid("transaction id", &self.id, &reason)));
        }
        self.body.id = Some(self.id.clone());
        self
    }

    /// Sets the timeout, including retries. The default is the client's timeout.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Returns the id of the transaction.
    pub fn name(&self) -> &str {
        &self.id
    }

    /// Returns the operations of the `then` branch (`true`) or the `else` branch (`false`).
    pub fn operations(&self, then: bool) -> Vec<Operation> {
        let steps = if then { &self.body.then } else { &self.body.otherwise };
        steps.iter().filter_map(Step::operation).collect()
    }

    /// Returns whether the transaction only reads and has no explicit id.
    fn is_snapshot(&self) -> bool {
        let Body { id, conditions, then, otherwise } = &self.body;
        id.is_none() && conditions.is_empty() && otherwise.is_empty() && then.iter().all(|step| step.get.is_some())
    }

    /// Runs the transaction. Retries until the timeout after a lost response, a conflict or a temporary failure.
    ///
    /// # Errors
    ///
    /// - [`Error::TxnConflict`] if it conflicted with other transactions until the timeout.
    /// - [`Error::OutcomeUnknown`] if an attempt may have committed or may still commit. Call [`Client::txn_fate`], or
    ///   retry with the same id.
    /// - [`Error::Conflict`] if the id was used for a different transaction.
    pub async fn send(self) -> Result<Done> {
        Submission::new(self)?.done().await
    }

    fn then(mut self, grow: impl FnOnce(Branch) -> Branch) -> Self {
        let Branch { steps, fault } = grow(Branch { steps: std::mem::take(&mut self.body.then), fault: None });
        self.body.then = steps;
        self.fault = self.fault.or(fault);
        self
    }

    fn add_condition(mut self, key: &[u8], configure: impl FnOnce(&mut WireCondition)) -> Self {
        keep_first_error(&mut self.fault, check(key));
        let (key, key_base64) = wire::pair(key);
        let mut condition = WireCondition { key, key_base64, ..WireCondition::default() };
        configure(&mut condition);
        self.body.conditions.push(condition);
        self
    }
}

fn check(key: &[u8]) -> Result<()> {
    Ok(Key::new(Bytes::copy_from_slice(key)).map(drop)?)
}

fn keep_first_error(fault: &mut Option<Error>, checked: Result<()>) {
    if let Err(error) = checked {
        fault.get_or_insert(error);
    }
}

/// Reads keys atomically. Duplicate keys are read once.
pub(crate) async fn get_many(client: &Client, keys: Vec<Bytes>) -> Result<Vec<Option<Item>>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut distinct = keys.clone();
    distinct.sort_unstable();
    distinct.dedup();
    let request = distinct.iter().fold(Request::new(client.clone()), |request, key| request.get(key));
    let done = request.send().await?;
    let items = done.results.into_iter().flatten().map(Outcome::into_item).collect::<Option<Vec<_>>>();
    let items = items.filter(|items| done.committed && items.len() == distinct.len());
    let items = items.ok_or_else(|| crate::client::unexpected_read("the results do not match the requested keys"))?;
    let item = |key: &Bytes| items[distinct.binary_search(key).expect("the list contains every key")].clone();
    Ok(keys.iter().map(item).collect())
}
