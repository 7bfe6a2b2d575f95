//! Calls that block the thread until they are done, for programs without Tokio.
//!
//! One thread in the background serves all connections, and renews locks.
//!
//! ```no_run
//! use annulus_client::blocking::Client;
//!
//! # fn main() -> Result<(), annulus_client::Error> {
//! let client = Client::new(["127.0.0.1:7070"])?;
//! client.put("greeting", "hello")?;
//! let lock = client.lock(client.asynchronous().lock("report"))?;
//! println!("{:?}, under the token {}", client.get("greeting")?, lock.token());
//! lock.release()?;
//! # Ok(())
//! # }
//! ```
//!
//! Do not call it from asynchronous code: Tokio panics there, because the call would stop other tasks.

use std::future::Future;
use std::ops::Deref;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::bulk::Touched;
use crate::error::{Error, Result};
use crate::options::{DeleteOptions, Item, PutOptions, Written};
use crate::scan::{Entry, Scan};
use crate::{batch, client, lock, txn};

/// Timeout for releasing a dropped lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// A client of one store. Clones share connections, and the thread that serves them.
#[derive(Debug, Clone)]
pub struct Client {
    client: client::Client,
    background: Arc<Background>,
}

/// The thread that serves connections and renews locks.
#[derive(Debug)]
struct Background {
    handle: Handle,
    /// The thread ends when this is dropped.
    _end: oneshot::Sender<()>,
}

impl Background {
    fn start() -> Result<Self> {
        let failed = |error| Error::Unavailable {
            reason: format!("the client can't start a thread: {error}"),
            overloaded: false,
            attempts: 0,
        };
        let runtime = runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let (end, ended) = oneshot::channel::<()>();
        // The result is an error, because the sender is dropped.
        let serve = move || drop(runtime.block_on(ended));
        thread::Builder::new().name("annulus-client".to_owned()).spawn(serve).map_err(failed)?;
        Ok(Self { handle, _end: end })
    }
}

impl Client {
    /// Creates a client from the endpoints (`host:port`) of a store. One endpoint is enough.
    pub fn new<I, S>(endpoints: I) -> Result<Self>
    where
        I: IntoIterator<Item = S>,
        S: Into<String>,
    {
        Self::of(client::Client::builder(endpoints).build()?)
    }

    /// Wraps an asynchronous client, for example one with custom timeouts.
    pub fn of(client: client::Client) -> Result<Self> {
        Ok(Self { client, background: Arc::new(Background::start()?) })
    }

    /// Returns the asynchronous client, which has more methods. Run them with [`wait`](Self::wait).
    pub fn asynchronous(&self) -> &client::Client {
        &self.client
    }

    /// Runs a call of the asynchronous client.
    pub fn wait<T>(&self, call: impl Future<Output = T>) -> T {
        self.background.handle.block_on(call)
    }

    /// Returns the value of a key, or `None` if the key does not exist.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Item>> {
        self.wait(self.client.get(key))
    }

    /// Sets the value of a key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written> {
        self.wait(self.client.put(key, value))
    }

    /// Sets the value of a key, with conditions or a TTL.
    pub fn put_with(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>, options: &PutOptions) -> Result<Written> {
        self.wait(self.client.put_with(key, value, options))
    }

    /// Deletes a key. Returns whether it existed.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.wait(self.client.delete(key))
    }

    /// Deletes a key under conditions. Returns whether it existed.
    pub fn delete_with(&self, key: impl AsRef<[u8]>, options: &DeleteOptions) -> Result<bool> {
        self.wait(self.client.delete_with(key, options))
    }

    /// Runs independent gets, puts and deletes. See [`Client::batch`](crate::Client::batch).
    pub fn batch(&self, operations: impl IntoIterator<Item = batch::Operation>) -> Vec<Result<batch::Outcome>> {
        self.wait(self.client.batch(operations))
    }

    /// Sets the remaining time of keys. See [`Client::touch`](crate::Client::touch).
    pub fn touch<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        ttl: Option<Duration>,
    ) -> Result<Vec<Option<Touched>>> {
        self.wait(self.client.touch(keys, ttl))
    }

    /// Iterates over keys in order. Pages are fetched on demand. After an error, the next call retries the same page.
    pub fn scan(&self, scan: Scan) -> impl Iterator<Item = Result<Entry>> {
        let (client, mut pages, mut page) = (self.clone(), self.client.pages(scan), Vec::new().into_iter());
        std::iter::from_fn(move || {
            loop {
                if let Some(entry) = page.next() {
                    return Some(Ok(entry));
                }
                match client.wait(pages.next()) {
                    Ok(next) => page = next?.entries.into_iter(),
                    Err(error) => return Some(Err(error)),
                }
            }
        })
    }

    /// Sends a transaction that was built with [`Client::txn`](crate::Client::txn).
    pub fn transact(&self, transaction: txn::Request) -> Result<txn::Done> {
        self.wait(transaction.send())
    }

    /// Acquires a lock that was requested with [`Client::lock`](crate::Client::lock).
    pub fn lock(&self, request: lock::Request) -> Result<Lock> {
        let lock = self.wait(request.acquire())?;
        Ok(Lock { lock: Some(lock), client: self.clone() })
    }
}

/// A lock that is held until this is released or dropped. The thread of the client renews it. It has the methods of [`lock::Lock`].
#[derive(Debug)]
pub struct Lock {
    /// `None` only while it is dropped.
    lock: Option<lock::Lock>,
    client: Client,
}

impl Lock {
    /// Releases the lock, and waits until the store has confirmed that.
    pub fn release(mut self) -> Result<()> {
        self.lock.take().map_or(Ok(()), |lock| self.client.wait(lock.release()))
    }
}

impl Deref for Lock {
    type Target = lock::Lock;

    fn deref(&self) -> &lock::Lock {
        self.lock.as_ref().expect("the lock is set until it is released")
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let Some(lock) = self.lock.take() else { return };
        // In asynchronous code this can't wait. The lock is then free when its lease ends.
        if Handle::try_current().is_err() {
            // An error changes nothing: the lease ends in any case.
            let _ = self.client.wait(async { timeout(RELEASE_TIMEOUT, lock.release()).await });
        }
    }
}
