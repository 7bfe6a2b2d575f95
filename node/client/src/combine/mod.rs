//! Sends concurrent attempts for single keys to one member as one `POST /v1/batch`.
//!
//! ```text
//!  attempt ─▶ no other one is running ─────────────────────────────────────▶ single request
//!     └─▶ queue ─▶ the other ready tasks run ─┬─▶ still the only one ─────▶ single request
//!                                             └─▶ batch ─▶ one line ─▶ the reply of a single request
//! ```
//!
//! This is below the retry loop, so each call keeps its own route, deadline and retries.
//!
//! # Invariants
//!
//! - No attempt waits for a timer, or for the response to another one, before it is sent.
//! - Each queued attempt sends its whole queue if no other one has. So a caller that is cancelled, or not polled, delays no other one.
//! - A write is sent again as a single request only if the member has rejected the whole batch.

mod convert;
mod flight;

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_api::batch::BatchItem;
use annulus_types::key::MAX_BATCH_ITEMS;
use http::header::USER_AGENT;
use http::uri::Authority;
use http::{HeaderValue, Method, StatusCode};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::Instant;

pub(crate) use self::convert::MAX_VALUE_BYTES;
use self::flight::{Flight, Outcome};
use crate::connection::Failure;
use crate::transport::{Message, Reply, Transport};

/// A batch with this size gets no further items.
const FULL_BYTES: usize = 256 * 1024;
/// Number of attempts during which gets travel alone, after one has found a large value.
const GETS_AFTER_LARGE_VALUE: usize = 256;
/// Time for which an address that has rejected a batch gets single requests.
const SINGLE_FOR: Duration = Duration::from_secs(60);

/// The queues of one client.
#[derive(Debug)]
pub(crate) struct Combiner {
    transport: Transport,
    /// Number of attempts for single keys that have not ended.
    running: AtomicUsize,
    /// Number of small replies that are needed before gets are combined again. A get of a large value would be sent twice.
    single_gets: AtomicUsize,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    queues: Vec<Queue>,
    last_number: u64,
    /// The time at which each of these addresses has rejected a batch.
    rejected_at: HashMap<Authority, Instant>,
}

#[derive(Debug)]
struct Queue {
    number: u64,
    /// Reads have their own batches, because they would otherwise wait for a disk sync.
    is_read: bool,
    bytes: usize,
    flight: Flight,
}

/// A running attempt for a single key.
pub(crate) struct Attempt<'a>(&'a Combiner);

impl Combiner {
    pub(crate) fn new(transport: Transport) -> Self {
        Self { transport, running: AtomicUsize::new(0), single_gets: AtomicUsize::new(0), state: Arc::default() }
    }

    /// Starts an attempt, if the message is for a single key.
    pub(crate) fn begin(&self, message: &Message) -> Option<Attempt<'_>> {
        convert::encoded_key(message)?;
        self.running.fetch_add(1, Ordering::Relaxed);
        Some(Attempt(self))
    }

    /// Whether a get has recently found a large value, or some address has rejected a batch.
    pub(crate) fn avoids_batches(&self) -> bool {
        self.single_gets.load(Ordering::Relaxed) > 0
            || lock(&self.state).rejected_at.values().any(|at| at.elapsed() < SINGLE_FOR)
    }

    /// Adds an item to its queue, and returns the number of that queue. Returns `None` if the address gets no batches.
    fn enqueue(
        &self,
        to: &Authority,
        cluster: &HeaderValue,
        message: &Message,
        item: BatchItem,
        waiter: oneshot::Sender<Outcome>,
    ) -> Option<u64> {
        let (is_read, agent) = (message.method == Method::GET, message.headers.get(USER_AGENT));
        let mut state = lock(&self.state);
        state.rejected_at.retain(|_, at| at.elapsed() < SINGLE_FOR);
        if state.rejected_at.contains_key(to) {
            return None;
        }
        state.queues.retain(|queue| queue.flight.items.iter().any(|(_, waiter)| !waiter.is_closed()));
        let fits = |Queue { is_read: reads, flight, .. }: &Queue| {
            *reads == is_read && flight.to == *to && flight.cluster == *cluster && flight.agent.as_ref() == agent
        };
        let at = state.queues.iter().position(fits).unwrap_or_else(|| {
            let flight = Flight { to: to.clone(), cluster: cluster.clone(), agent: agent.cloned(), items: Vec::new() };
            state.last_number += 1;
            let number = state.last_number;
            state.queues.push(Queue { number, is_read, bytes: 0, flight });
            state.queues.len() - 1
        });
        let queue = &mut state.queues[at];
        queue.flight.items.push((item, waiter));
        queue.bytes += message.path.as_str().len() + message.body.len();
        let (number, is_full) =
            (queue.number, queue.flight.items.len() == MAX_BATCH_ITEMS || queue.bytes >= FULL_BYTES);
        let full = is_full.then(|| state.queues.swap_remove(at));
        drop(state);
        full.into_iter().for_each(|queue| self.start(queue.flight));
        Some(number)
    }

    /// Sends a queue, unless that has happened.
    fn flush(&self, number: u64) {
        let queue = lock(&self.state).queues.extract_if(.., |queue| queue.number == number).next();
        queue.into_iter().for_each(|queue| self.start(queue.flight));
    }

    fn start(&self, mut flight: Flight) {
        flight.items.retain(|(_, waiter)| !waiter.is_closed());
        if flight.items.len() < 2 {
            return flight.items.into_iter().for_each(|(_, waiter)| drop(waiter.send(Outcome::SendAlone)));
        }
        let (transport, state, to) = (self.transport.clone(), Arc::clone(&self.state), flight.to.clone());
        tokio::spawn(flight.run(transport, move || _ = lock(&state).rejected_at.insert(to, Instant::now())));
    }
}

impl Attempt<'_> {
    /// Whether the message may share a batch with another attempt.
    pub(crate) fn may_combine(&self, message: &Message) -> bool {
        let is_large = match message.method {
            Method::GET => self.0.single_gets.load(Ordering::Relaxed) > 0,
            _ => message.body.len() > MAX_VALUE_BYTES,
        };
        !is_large && self.0.running.load(Ordering::Relaxed) > 1
    }

    /// Sends the message in a batch. Returns `None` if the caller must send it alone.
    pub(crate) async fn combine(
        &self,
        to: &Authority,
        cluster: &HeaderValue,
        message: &Message,
    ) -> Option<Result<Reply, Failure>> {
        let (waiter, outcome) = oneshot::channel();
        let number = self.0.enqueue(to, cluster, message, convert::item_of(message, cluster)?, waiter)?;
        yield_now().await;
        self.0.flush(number);
        match outcome.await {
            Ok(Outcome::SendAlone) => None,
            Ok(Outcome::ValueOmitted) => {
                self.0.single_gets.store(GETS_AFTER_LARGE_VALUE, Ordering::Relaxed);
                None
            }
            Ok(Outcome::Ended(result)) => Some(result),
            Err(_) => Some(Err(Failure::Broken("the response to a batch has no result for this request".to_owned()))),
        }
    }

    /// Ends the attempt with its reply.
    pub(crate) fn end(self, reply: &Reply) {
        if reply.status.is_success() || reply.status == StatusCode::NOT_FOUND {
            let is_large = reply.body.len() > MAX_VALUE_BYTES || reply.long_body.is_some();
            let next = |count: usize| if is_large { Some(GETS_AFTER_LARGE_VALUE) } else { count.checked_sub(1) };
            _ = self.0.single_gets.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
