//! Commands to locks, and their outcomes.

use annulus_types::lock::{MAX_TTL_MS, MIN_TTL_MS, Mode, Name};
use bytes::Bytes;

/// An operation on a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    Acquire(Acquire),
    /// Restarts the lease at the clock of the entry.
    Renew {
        name: Name,
        /// The holder's token.
        token: u64,
        /// The new lease, in milliseconds.
        ttl_ms: u64,
    },
    Release {
        name: Name,
        /// The holder's token.
        token: u64,
    },
    /// Removes the place of a client that gave up, unless the client has retried since.
    Leave {
        name: Name,
        /// The token of the holder or waiter.
        token: u64,
        /// Index of the last acquire entry for this place that the leader knows.
        asked: u64,
    },
    /// The client has lost its connection. Requires format level 2.
    Disconnect {
        name: Name,
        /// The token of the client's place.
        token: u64,
        /// Index of the last acquire entry for this place that the leader knows.
        asked: u64,
    },
}

/// A client's place in the queue of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingPlace {
    pub name: Name,
    /// The token that the client will get.
    pub token: u64,
    /// Index of the last acquire entry for this place.
    pub asked: u64,
}

/// A request to acquire a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquire {
    pub name: Name,
    /// Name of the client: 1 to [`MAX_OWNER_BYTES`](annulus_types::lock::MAX_OWNER_BYTES) bytes.
    pub owner: Bytes,
    /// Idempotency key of the request: 1 to [`MAX_REQUEST_BYTES`](annulus_types::lock::MAX_REQUEST_BYTES) bytes. A repeated request keeps its
    /// place in the queue.
    pub request: Bytes,
    /// Free text: up to [`MAX_DESCRIPTION_BYTES`](annulus_types::lock::MAX_DESCRIPTION_BYTES) bytes.
    pub description: Bytes,
    pub mode: Mode,
    /// The lease, in milliseconds from the entry that grants it.
    pub ttl_ms: u64,
    /// Maximum time in the queue. With 0, the request fails immediately if the lock is held.
    pub wait_ms: u64,
}

impl Command {
    /// Returns the name of the lock.
    pub fn name(&self) -> &Name {
        match self {
            Self::Acquire(Acquire { name, .. })
            | Self::Renew { name, .. }
            | Self::Release { name, .. }
            | Self::Leave { name, .. }
            | Self::Disconnect { name, .. } => name,
        }
    }
}

/// The holder of a lock, as reported to other clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    pub token: u64,
    pub owner: Bytes,
    pub description: Bytes,
}

/// The result of applying a lock entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    pub name: Name,
    pub outcome: Outcome,
    /// Waits that ended because of the command.
    pub ended: Vec<WaitEnd>,
}

/// The result of a [`Command`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The client holds the lock.
    Granted {
        token: u64,
        /// Length of the lease. The client must count it from the time when it *sent* the request.
        valid_ms: u64,
    },
    /// The client is in the queue. The lane replies when the wait ends.
    Queued {
        /// The token that the client will get.
        token: u64,
        /// The partition clock when the request was applied.
        clock_ms: u64,
    },
    /// Another client holds the lock, and the wait time is over.
    Held {
        by: Holder,
        /// Number of waiters.
        waiting: u32,
    },
    /// The limit on waiters or shared holders is reached.
    Full,
    /// The owner has an active request with the same idempotency key and a different mode.
    RequestConflict,
    Renewed {
        /// Length of the lease. The client must count it from the time when it *sent* the request.
        valid_ms: u64,
    },
    /// The client no longer holds the lock or waits for it.
    Released,
    /// No holder or waiter has this token. Nothing was changed.
    NotHeld {
        /// The current holder, if any.
        by: Option<Holder>,
    },
    /// An open transaction depends on the lock. Nothing was changed, and the client can retry.
    Pinned,
}

/// The end of a wait for a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WaitEnd {
    /// The waiter now holds the lock.
    Granted {
        token: u64,
        /// End of the lease, on the partition clock.
        deadline_ms: u64,
    },
    /// The waiter left the queue without the lock.
    Gone {
        /// The token that it would have had.
        token: u64,
        /// The holder and the number of waiters. `None` if the waiter was removed from the queue and can retry.
        held: Option<(Holder, u32)>,
    },
}

/// The client-visible state of a holder or waiter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlaceView {
    pub token: u64,
    pub owner: Bytes,
    pub description: Bytes,
    pub mode: Mode,
    /// The requested length of the lease.
    pub ttl_ms: u64,
    /// Time spent holding or waiting so far.
    pub since_ms: u64,
    /// Minimum remaining time of the lease or the wait.
    pub left_ms: u64,
    /// Whether the client has lost its connection and has not retried yet.
    pub is_absent: bool,
}

/// The client-visible state of a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    pub name: Name,
    /// One exclusive holder, or all shared holders.
    pub holders: Vec<PlaceView>,
    /// The first [`MAX_WAITING_SHOWN`](annulus_types::lock::MAX_WAITING_SHOWN) waiters, in order.
    pub waiting: Vec<PlaceView>,
    /// Total number of waiters.
    pub waiting_count: u32,
}

impl View {
    /// Shows absent clients like others. Releases up to format level 2 know no absent clients.
    pub fn hide_absence(&mut self) {
        self.holders.iter_mut().chain(&mut self.waiting).for_each(|place| place.is_absent = false);
    }
}

/// Whether a lease may be this long.
pub(super) fn is_ttl(ttl_ms: u64) -> bool {
    (MIN_TTL_MS..=MAX_TTL_MS).contains(&ttl_ms)
}
