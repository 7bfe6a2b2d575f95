//! Runs many independent gets, puts and deletes. They share requests, and each has its own result and retries.
//!
//! ```no_run
//! use annulus_client::batch::{Operation, Outcome};
//!
//! # async fn example(client: annulus_client::Client) -> Result<(), annulus_client::Error> {
//! let results = client.batch([Operation::put("a", "1"), Operation::get("b"), Operation::delete("c")]).await;
//! if let Ok(Outcome::Get(Some(item))) = &results[1] {
//!     println!("b has version {}", item.version);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A batch is not atomic, and its operations run in any order. For an atomic change, use a [transaction](crate::txn).

use std::fmt;
use std::time::Duration;

use annulus_types::key::MAX_BATCH_ITEMS;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

use crate::client::Client;
use crate::combine::MAX_VALUE_BYTES;
use crate::error::{Error, Result};
use crate::options::{DeleteOptions, GetOptions, Item, PutOptions, Written};

/// Number of running operations at the start, and with a store that has no batches.
const MIN_RUNNING: usize = 32;
/// Number of running operations after a time without results.
const STALLED_RUNNING: usize = MAX_BATCH_ITEMS;
const MAX_RUNNING: usize = 8 * MAX_BATCH_ITEMS;
/// Limit on the keys and values of the running operations, if there are more than [`MIN_RUNNING`].
const MAX_RUNNING_BYTES: usize = 1 << 20;
/// An operation that takes longer lowers the number of running ones. They would otherwise time out in a queue.
const SLOW: Duration = Duration::from_millis(500);
/// The shortest time without results after which further operations start. It is longer than the pause after the status 429.
const MIN_STALL: Duration = Duration::from_secs(2);

/// A get, a put or a delete.
#[derive(Debug, Clone)]
pub struct Operation {
    key: Bytes,
    action: Action,
}

#[derive(Debug, Clone)]
enum Action {
    Get(GetOptions),
    Put(Bytes, PutOptions),
    Delete(DeleteOptions),
}

/// The result of a successful [`Operation`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// `None` if the key does not exist.
    Get(Option<Item>),
    Put(Written),
    /// Whether the key existed.
    Delete(bool),
}

/// Runs operations while the caller produces further ones. It makes progress only during [`Pipeline::next`].
///
/// Dropping it cancels the running operations. Their writes may still be applied.
pub struct Pipeline {
    client: Client,
    running: FuturesUnordered<BoxFuture<'static, Finished>>,
    running_bytes: usize,
    /// The current limit on the running operations.
    window: usize,
    pushed: usize,
}

struct Finished {
    index: usize,
    bytes: usize,
    took: Duration,
    result: Result<Outcome>,
}

impl Operation {
    /// Reads a key, like [`Client::get`].
    pub fn get(key: impl AsRef<[u8]>) -> Self {
        Self::get_with(key, GetOptions::default())
    }

    /// Reads a key, like [`Client::get_with`].
    pub fn get_with(key: impl AsRef<[u8]>, options: GetOptions) -> Self {
        Self { key: Bytes::copy_from_slice(key.as_ref()), action: Action::Get(options) }
    }

    /// Sets the value of a key, like [`Client::put`].
    pub fn put(key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        Self::put_with(key, value, PutOptions::default())
    }

    /// Sets the value of a key, like [`Client::put_with`].
    pub fn put_with(key: impl AsRef<[u8]>, value: impl Into<Bytes>, options: PutOptions) -> Self {
        Self { key: Bytes::copy_from_slice(key.as_ref()), action: Action::Put(value.into(), options) }
    }

    /// Deletes a key, like [`Client::delete`].
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        Self::delete_with(key, DeleteOptions::default())
    }

    /// Deletes a key, like [`Client::delete_with`].
    pub fn delete_with(key: impl AsRef<[u8]>, options: DeleteOptions) -> Self {
        Self { key: Bytes::copy_from_slice(key.as_ref()), action: Action::Delete(options) }
    }

    /// Returns its key.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the size that it counts for. A value that needs its own request fills the pipeline.
    fn bytes(&self) -> usize {
        match &self.action {
            Action::Put(value, _) if value.len() > MAX_VALUE_BYTES => MAX_RUNNING_BYTES,
            Action::Put(value, _) => self.key.len() + value.len(),
            Action::Get(_) | Action::Delete(_) => self.key.len(),
        }
    }

    async fn run(self, client: &Client) -> Result<Outcome> {
        match self.action {
            Action::Get(options) => client.get_with(self.key, &options).await.map(Outcome::Get),
            Action::Put(value, options) => client.put_with(self.key, value, &options).await.map(Outcome::Put),
            Action::Delete(options) => client.delete_with(self.key, &options).await.map(Outcome::Delete),
        }
    }
}

pub(crate) async fn run_all(client: &Client, operations: Vec<Operation>) -> Vec<Result<Outcome>> {
    let (mut waiting, mut pipeline) = (operations.into_iter(), Pipeline::new(client));
    let reason = "not sent, because the earlier operations of the batch have found no available store".to_owned();
    let mut results = vec![None; waiting.len()];
    let (mut responded_at, mut is_available) = (Instant::now(), true);
    loop {
        while let Some(operation) = (is_available && pipeline.has_room()).then(|| waiting.next()).flatten() {
            pipeline.push(operation);
        }
        let Ok(next) = timeout(MIN_STALL.max(client.deadline() / 8), pipeline.next()).await else {
            // The running operations may all be in an unavailable partition.
            pipeline.window = pipeline.window.max(STALLED_RUNNING).min(pipeline.max_running());
            continue;
        };
        let Some((index, result)) = next else { break };
        if !matches!(result, Err(Error::Unavailable { .. } | Error::OutcomeUnknown { .. })) {
            responded_at = Instant::now();
        }
        is_available = responded_at.elapsed() < client.deadline();
        results[index] = Some(result);
    }
    let unsent = Error::Unavailable { reason, overloaded: false, attempts: 0 };
    results.into_iter().map(|result| result.unwrap_or_else(|| Err(unsent.clone()))).collect()
}

impl Pipeline {
    pub(crate) fn new(client: &Client) -> Self {
        let client = client.clone();
        Self { client, running: FuturesUnordered::new(), running_bytes: 0, window: MIN_RUNNING, pushed: 0 }
    }

    /// Whether the store can probably take another operation. The limit follows its speed.
    pub fn has_room(&self) -> bool {
        let count = self.running.len();
        count < MIN_RUNNING || (count < self.window && self.running_bytes < MAX_RUNNING_BYTES)
    }

    /// Adds an operation, also if there is no room. Returns its index, which counts from 0.
    pub fn push(&mut self, operation: Operation) -> usize {
        let (client, index, bytes) = (self.client.clone(), self.pushed, operation.bytes());
        self.running.push(Box::pin(async move {
            let began = Instant::now();
            let result = operation.run(&client).await;
            Finished { index, bytes, took: began.elapsed(), result }
        }));
        (self.pushed, self.running_bytes) = (index + 1, self.running_bytes + bytes);
        index
    }

    /// Returns the index and the result of the next operation that ends, or `None` if none is running. Cancelling it loses nothing.
    pub async fn next(&mut self) -> Option<(usize, Result<Outcome>)> {
        let Finished { index, bytes, took, result } = self.running.next().await?;
        self.running_bytes -= bytes;
        let is_large = matches!(&result, Ok(Outcome::Get(Some(item))) if item.value.len() > MAX_VALUE_BYTES);
        let wanted = if took < SLOW && !is_large { self.window + 1 } else { self.window - 2 };
        self.window = wanted.clamp(MIN_RUNNING, self.max_running());
        Some((index, result))
    }

    fn max_running(&self) -> usize {
        let directory = self.client.directory();
        if directory.current().is_none_or(|table| !table.ring.has_batches()) || directory.combiner.avoids_batches() {
            MIN_RUNNING
        } else if directory.uses_sidecar() {
            // A sidecar counts each item toward its limit on requests.
            MAX_BATCH_ITEMS
        } else {
            MAX_RUNNING
        }
    }
}

impl fmt::Debug for Pipeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pipeline")
            .field("running", &self.running.len())
            .field("window", &self.window)
            .finish_non_exhaustive()
    }
}
