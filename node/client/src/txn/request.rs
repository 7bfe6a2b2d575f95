//! Builds a transaction.

use std::time::Duration;

use annulus_api::txn::{KEEP_TTL, Txn, TxnCondition, TxnIncrement, TxnOperation, TxnPut};
use annulus_types::id::ClusterId;
use annulus_types::key::Key;
use annulus_types::txn::{MAX_NAME_BYTES, Name};
use bytes::Bytes;

use super::body::{self, Operation};
use super::done::{Done, Outcome, Report};
use super::id::new_id;
use super::sending::Submission;
use crate::client::Client;
use crate::error::{Error, Result, invalid, unexpected_read};
use crate::fence::Fence;
use crate::options::{Item, millis};
use crate::text::without_bom;
use crate::version::Version;

/// A transaction, to be sent with [`Request::send`].
///
/// If all conditions hold, the operations run. Otherwise those of [`Request::or_else`] run. A key may appear once in
/// the conditions and once in each branch. Reads see the values from before the branch's writes.
#[derive(Debug, Clone)]
pub struct Request {
    client: Client,
    body: Txn,
    /// The caller's id, or a generated one.
    id: String,
    fence: Option<Fence>,
    /// The store that has issued the tokens in the conditions, if the client can change its store.
    store: Option<ClusterId>,
    deadline: Option<Duration>,
    /// The first validation error, which `send` returns.
    fault: Option<Error>,
}

/// The operations that run if a condition fails (see [`Request::or_else`]).
#[derive(Debug, Clone, Default)]
pub struct Branch {
    steps: Vec<TxnOperation>,
    fault: Option<Error>,
}

impl Client {
    /// Reads several keys atomically. Returns the values in the order of `keys`, with `None` for missing keys. The
    /// limits are 128 distinct keys and 4 MiB of values.
    pub async fn get_many<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Result<Vec<Option<Item>>> {
        let keys = keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        get_many(self, keys).await
    }

    /// Begins a transaction.
    pub fn txn(&self) -> Request {
        Request::new(self.clone())
    }

    /// Parses a transaction in the JSON format of the HTTP API: `{"id":…,"if":[…],"then":[…],"else":[…]}`.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidOption`] if the JSON is invalid or has a duplicate or unknown field. The store validates the
    /// rest.
    pub fn txn_from_json(&self, json: &[u8]) -> Result<Request> {
        Request::from_json(self.clone(), json)
    }
}

impl Branch {
    /// Sets the value of a key.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| TxnOperation {
            put: Some(body::put(key, value.as_ref())),
            ..TxnOperation::default()
        })
    }

    /// Sets the value of a key, which expires after `ttl` (1 ms to 10 years).
    pub fn put_ttl(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Self {
        let ttl_ms = Some(millis(ttl));
        self.push(key.as_ref(), |key| TxnOperation {
            put: Some(TxnPut { ttl_ms, ..body::put(key, value.as_ref()) }),
            ..TxnOperation::default()
        })
    }

    /// Sets the value of a key and keeps its expiry time, if any.
    pub fn put_keep_ttl(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| TxnOperation {
            put: Some(TxnPut { ttl: Some(KEEP_TTL.to_owned()), ..body::put(key, value.as_ref()) }),
            ..TxnOperation::default()
        })
    }

    /// Adds to the number under a key, which is decimal text. An absent key counts as 0. The result is an [`Outcome::Got`] with the new value.
    pub fn increment(self, key: impl AsRef<[u8]>, by: i64) -> Self {
        self.push(key.as_ref(), |key| {
            let (key, key_base64) = body::pair(key);
            TxnOperation { increment: Some(TxnIncrement { key, key_base64, by: Some(by) }), ..TxnOperation::default() }
        })
    }

    /// Deletes a key.
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| TxnOperation { delete: Some(body::key(key)), ..TxnOperation::default() })
    }

    /// Reads a key.
    pub fn get(self, key: impl AsRef<[u8]>) -> Self {
        self.push(key.as_ref(), |key| TxnOperation { get: Some(body::key(key)), ..TxnOperation::default() })
    }

    fn push(mut self, key: &[u8], step: impl FnOnce(&[u8]) -> TxnOperation) -> Self {
        keep_first_error(&mut self.fault, check(key));
        self.steps.push(step(key));
        self
    }
}

impl Request {
    fn new(client: Client) -> Self {
        Self { client, body: Txn::default(), id: new_id(), fence: None, store: None, deadline: None, fault: None }
    }

    /// Parses the JSON format of the HTTP API: `{"if":[…],"then":[…],"else":[…]}`.
    fn from_json(client: Client, json: &[u8]) -> Result<Self> {
        let body: Txn = annulus_api::json::parse(without_bom(json))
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
            (condition.value, condition.value_base64) = body::pair(value.as_ref())
        })
    }

    /// Requires that the lock is held with this token when the transaction takes effect.
    pub fn if_held(mut self, lock: impl Into<Fence>) -> Self {
        let fence = lock.into();
        self.store = self.store.or(fence.store());
        let (lock, lock_base64) = body::pair(fence.name());
        self.body.conditions.push(TxnCondition {
            lock,
            lock_base64,
            token: Some(fence.token()),
            ..TxnCondition::default()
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
        steps.iter().filter_map(body::operation).collect()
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
        Ok(self.report().await?.done)
    }

    /// Like [`Request::send`], and also returns the conditions that have failed.
    pub async fn report(self) -> Result<Report> {
        let Self { client, body, id, fence, store, deadline, fault } = self;
        if let Some(fault) = fault {
            return Err(fault);
        }
        Submission::new(client, body, id, fence, store, deadline)?.done().await
    }

    fn then(mut self, grow: impl FnOnce(Branch) -> Branch) -> Self {
        let Branch { steps, fault } = grow(Branch { steps: std::mem::take(&mut self.body.then), fault: None });
        self.body.then = steps;
        self.fault = self.fault.or(fault);
        self
    }

    fn add_condition(mut self, key: &[u8], configure: impl FnOnce(&mut TxnCondition)) -> Self {
        keep_first_error(&mut self.fault, check(key));
        let (key, key_base64) = body::pair(key);
        let mut condition = TxnCondition { key, key_base64, ..TxnCondition::default() };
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
async fn get_many(client: &Client, keys: Vec<Bytes>) -> Result<Vec<Option<Item>>> {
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
    let items = items.ok_or_else(|| unexpected_read("the results do not match the requested keys"))?;
    let item = |key: &Bytes| items[distinct.binary_search(key).expect("the list contains every key")].clone();
    Ok(keys.iter().map(item).collect())
}
