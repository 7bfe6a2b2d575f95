//! The way in which work reads records without waiting for the disk.
//!
//! ```text
//!  attempt ─┬─▶ all pages are in memory ─▶ result
//!     ▲     └─▶ a read fails ─▶ fetch: other threads read the missing pages
//!     └──────────── in a later round ─┘
//! ```
//!
//! # Invariants
//!
//! - An attempt that fails has changed no record and sent no reply, so it can be repeated.
//! - A fetch returns pages, never a result. The next attempt runs from the start, so it sees the current lease, holds and writes.
//! - Outside an attempt, a read waits for the disk. So a wrong prediction costs time, and never changes a result.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

/// The reads of the pages that an attempt has missed. The pages stay in memory until it is dropped.
pub trait Fetch: Any + Debug + Send + Sync {
    /// Starts the reads. The runtime starts a round when they are done, unless they are for a later entry.
    fn start(self: Arc<Self>, need: Need);
    /// Whether all reads have ended.
    fn is_done(&self) -> bool;
    /// Makes the runtime start a round when the reads end, whatever their purpose. Returns `false` if they have ended already.
    fn request_round(&self) -> bool;
}

/// The purpose of a fetch, which decides what happens while the memory for fetched pages is used up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// A large fetch waits for the memory of other requests.
    Request,
    /// The next entry of a partition. A large fetch waits for the memory of other entries.
    Entry,
    /// The fetch ends without its pages.
    LaterEntry,
    /// The caller limits the number and the size of such fetches. They continue.
    Background,
}

/// A source of records. The defaults are for one that has all of them in memory.
pub trait Attempts {
    /// Makes reads fail instead of waiting. They also find the pages of `earlier`, which must be done.
    fn begin_attempt(&self, _earlier: Option<Arc<dyn Fetch>>) {}
    /// Returns the fetch for the missing pages, if there are any. It includes the earlier pages, and has not started.
    fn end_attempt(&self) -> Option<Arc<dyn Fetch>> {
        None
    }
}

/// The result of an attempt that has found no error.
pub(crate) enum Attempted<T> {
    Done(T),
    Missed(Arc<dyn Fetch>),
}

impl<T> Attempted<T> {
    /// Ends an attempt. An error counts as a miss if pages are missing, because the last attempt finds a real error again.
    /// A success needs no fetch.
    pub(crate) fn end<E>(source: &dyn Attempts, result: Result<T, E>) -> Result<Self, E> {
        match (result, source.end_attempt()) {
            (Err(_), Some(fetch)) => Ok(Self::Missed(fetch)),
            (result, _) => result.map(Self::Done),
        }
    }
}

/// Runs reads whose caller has another way to continue if they fail.
pub(crate) fn from_memory<T>(source: &dyn Attempts, read: impl FnOnce() -> T) -> T {
    source.begin_attempt(None);
    let result = read();
    source.end_attempt();
    result
}

/// The only fetch of one kind of background work.
#[derive(Debug, Default)]
pub struct Background {
    fetch: Option<Arc<dyn Fetch>>,
    /// Whether an attempt has waited for it since [`Self::end_pass`].
    is_wanted: bool,
}

impl Background {
    /// Returns the result of `read`, or `None` if the caller must try again after the fetch.
    pub(crate) fn attempt<T, E>(
        &mut self,
        source: &dyn Attempts,
        read: impl FnOnce() -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        self.is_wanted = true;
        if self.is_running() {
            return Ok(None);
        }
        source.begin_attempt(self.fetch.take());
        Ok(match Attempted::end(source, read())? {
            Attempted::Done(result) => Some(result),
            Attempted::Missed(fetch) => {
                Arc::clone(self.fetch.insert(fetch)).start(Need::Background);
                None
            }
        })
    }

    /// Drops the pages if no work has asked for them since the previous call.
    pub(crate) fn end_pass(&mut self) {
        if !std::mem::take(&mut self.is_wanted) {
            self.fetch = None;
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| fetch.is_done())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| !fetch.is_done())
    }
}
