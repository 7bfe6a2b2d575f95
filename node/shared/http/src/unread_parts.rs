//! Parts of responses that an HTTP/2 client has not read yet.
//!
//! An HTTP/2 client controls how many bytes the server may send. If it stops reading, the server stops writing, so no
//! write blocks or times out. Instead, the connection counts the unsent parts of all its responses:
//!
//! ```text
//!  Body ─▶ part, counted ─▶ hyper: waits until the client allows it ─▶ sent, dropped: progress
//! ```
//!
//! A response whose server is still preparing the next part has no unread part, so it does not count. While only the events
//! of watches are unread, their [`Patience`] decides.
//!
//! No memory budget counts a small response. Instead, its request needs one of the connection's turns, until the last part is sent.
//!
//! The time without progress is measured in steps. A pause of this process counts as one step, however long it is,
//! because the client may have read during the pause.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::patience::Patience;

/// Size of the parts of a body that is complete. A client that reads one of them within the timeout makes progress.
pub(crate) const PART_BYTES: usize = 16 * 1024;

/// Number of steps of the timeout.
const STEPS: u32 = 10;

/// Number of turns of a connection.
const TURNS: usize = 256;

/// The right to have a response in memory.
pub(crate) type Turn = OwnedSemaphorePermit;

/// The unread parts of a connection.
#[derive(Debug)]
pub(crate) struct UnreadParts {
    state: Mutex<State>,
    turns: Arc<Semaphore>,
}

#[derive(Debug)]
struct State {
    count: usize,
    /// Number of those parts that are events.
    events: usize,
    /// Set by the first watch of the connection.
    patience: Option<Patience>,
    /// Steps since the client read a part, or since the first unread part was added.
    steps: u32,
    /// Start of the current step.
    step_at: Instant,
    /// The task that checks the deadline.
    connection: Option<Waker>,
}

struct Part {
    bytes: Bytes,
    is_event: bool,
    unread: Arc<UnreadParts>,
    _turn: Option<Turn>,
}

impl UnreadParts {
    pub(crate) fn new() -> Arc<Self> {
        let state = State { count: 0, events: 0, patience: None, steps: 0, step_at: Instant::now(), connection: None };
        Arc::new(Self { state: Mutex::new(state), turns: Arc::new(Semaphore::new(TURNS)) })
    }

    /// Waits for a turn. Requests get them in their order.
    pub(crate) async fn turn(&self) -> Turn {
        Arc::clone(&self.turns).acquire_owned().await.expect("the semaphore is never closed")
    }

    pub(crate) fn set_patience(&self, patience: Patience) {
        self.state().patience = Some(patience);
    }

    /// Whether a client that has read nothing for `timeout` may stay connected.
    pub(crate) fn tolerates(&self, timeout: Duration) -> bool {
        self.state().tolerates(timeout)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes `bytes` count as unread until they are dropped. They keep `turn` for that time.
    pub(crate) fn add(self: &Arc<Self>, bytes: Bytes, is_event: bool, turn: Option<Turn>) -> Bytes {
        let mut state = self.state();
        state.count += 1;
        state.events += usize::from(is_event);
        if state.count == 1 {
            state.restart();
            let connection = state.connection.take();
            drop(state);
            if let Some(connection) = connection {
                connection.wake();
            }
        }
        Bytes::from_owner(Part { bytes, is_event, unread: Arc::clone(self), _turn: turn })
    }

    /// End of the current step, in the past if the client has read nothing for the timeout. Call it again at that time. If there are no
    /// unread parts, wakes the task when there are.
    pub(crate) fn deadline(&self, timeout: Duration, cx: &Context<'_>) -> Option<Instant> {
        let mut state = self.state();
        if state.count > 0 {
            let (step, now) = (timeout / STEPS, Instant::now());
            if now >= state.step_at + step && state.steps + 1 < STEPS {
                (state.steps, state.step_at) = (state.steps + 1, now);
            } else if now >= state.step_at + step && state.tolerates(timeout) {
                state.restart();
            }
            return Some(state.step_at + step);
        }
        if !state.connection.as_ref().is_some_and(|connection| connection.will_wake(cx.waker())) {
            state.connection = Some(cx.waker().clone());
        }
        None
    }
}

impl State {
    fn tolerates(&self, timeout: Duration) -> bool {
        self.count == self.events && self.patience.as_ref().is_some_and(|patience| patience.lasts(timeout))
    }

    fn restart(&mut self) {
        (self.steps, self.step_at) = (0, Instant::now());
    }
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let mut state = self.unread.state();
        state.count -= 1;
        state.events -= usize::from(self.is_event);
        state.restart();
    }
}
