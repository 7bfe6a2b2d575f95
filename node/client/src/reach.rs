//! Tracks which addresses this client can reach.
//!
//! Members advertise the addresses at which they reach each other. Through a tunnel, a published port or a proxy, a client may reach
//! only the endpoint that it was given. Every member forwards requests, so an address that responds can replace one that does not.
//!
//! ```text
//!  unknown ──connected──▶ responds ──no response──▶ down, for longer after each failure
//!     ▲                                              │
//!     └──────────────────────────────────────────────┘
//! ```

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_net::names;
use http::uri::Authority;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::CONNECT_TIMEOUT;

/// An address that failed is tried last for this time. The time doubles with each consecutive failure, up to 64 times
/// this value.
const DOWN_INTERVAL: Duration = Duration::from_millis(125);
/// Shortest and longest time to wait for the first connection to an address while another address responds.
const MIN_CONNECT_WAIT: Duration = Duration::from_millis(25);
const MAX_CONNECT_WAIT: Duration = Duration::from_millis(250);

/// The reachability of each address.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reach {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    addresses: Mutex<HashMap<Authority, State>>,
    /// Time to wait for a first connection, in microseconds.
    connect_wait_us: AtomicU64,
    /// Whether a first connection took too long. The next ones are not waited for.
    is_slow: AtomicBool,
}

#[derive(Debug, Clone, Copy, Default)]
struct State {
    /// Whether the last attempt had a response.
    responds: bool,
    /// Whether a first connection is being made.
    is_connecting: bool,
    /// Failures in a row.
    failures: u32,
    /// The address is tried last until this time.
    down_until: Option<Instant>,
    /// The same for a member that can't serve. Its responses don't end this time.
    unready_until: Option<Instant>,
}

impl Reach {
    /// Derives the wait for a first connection from an endpoint's response time. Members usually have a similar
    /// latency.
    pub(crate) fn set_distance(&self, took: Duration) {
        let connect_wait = (2 * took).clamp(MIN_CONNECT_WAIT, MAX_CONNECT_WAIT);
        let connect_wait_us = u64::try_from(connect_wait.as_micros()).unwrap_or(u64::MAX);
        self.inner.connect_wait_us.store(connect_wait_us, Ordering::Relaxed);
    }

    /// Records that an address did not respond.
    pub(crate) fn mark_down(&self, address: &Authority) {
        let mut addresses = self.addresses();
        let state = addresses.entry(address.clone()).or_default();
        state.responds = false;
        state.down_until =
            state.down_until.max(Some(Instant::now() + DOWN_INTERVAL * 2_u32.pow(state.failures.min(6))));
        state.failures += 1;
    }

    /// Makes calls try an address last for this time.
    pub(crate) fn keep_down(&self, address: &Authority, time: Duration) {
        self.addresses().entry(address.clone()).or_default().down_until = Some(Instant::now() + time);
    }

    /// Makes calls try an address last for this time, although it responds. `None` ends that.
    pub(crate) fn set_unready(&self, address: &Authority, time: Option<Duration>) {
        self.addresses().entry(address.clone()).or_default().unready_until = time.map(|time| Instant::now() + time);
    }

    pub(crate) fn is_unready(&self, address: &Authority) -> bool {
        self.addresses().get(address).is_some_and(|state| state.unready_until > Some(Instant::now()))
    }

    /// Records that an address responded.
    pub(crate) fn mark_up(&self, address: &Authority) {
        let mut addresses = self.addresses();
        let state = match addresses.get_mut(address) {
            Some(state) => state,
            None => addresses.entry(address.clone()).or_default(),
        };
        (state.responds, state.failures, state.down_until) = (true, 0, None);
    }

    /// Whether the last attempt at an address failed.
    pub(crate) fn is_down(&self, address: &Authority) -> bool {
        self.addresses().get(address).is_some_and(|state| state.failures > 0)
    }

    /// Returns the first candidate that is not down, or else the first candidate, and whether it is known to respond.
    /// With `must_respond`, only candidates that are known to respond are considered.
    pub(crate) fn best<'a>(
        &self,
        candidates: impl Iterator<Item = &'a Authority>,
        must_respond: bool,
    ) -> Option<(&'a Authority, bool)> {
        let (addresses, now) = (self.addresses(), Instant::now());
        let mut first = None;
        for address in candidates {
            let state = addresses.get(address).copied().unwrap_or_default();
            if must_respond && !state.responds {
                continue;
            }
            if state.down_until.max(state.unready_until).is_none_or(|until| until <= now) {
                return Some((address, state.responds));
            }
            first.get_or_insert((address, state.responds));
        }
        first
    }

    /// Returns whether to use an untested address although another one is known to respond. Returns false if connecting
    /// is slow. The connection attempt then continues in the background, and the address is used once it succeeds.
    pub(crate) async fn connects(&self, address: &Authority) -> bool {
        let Some(attempt) = Attempt::begin(self, address) else { return false };
        let host = address.to_string();
        let mut connecting = Box::pin(async move {
            let connected = timeout(CONNECT_TIMEOUT, names::connect_or_earlier(&host)).await;
            matches!(connected, Ok(Ok(_)))
        });
        let is_slow = self.inner.is_slow.load(Ordering::Relaxed);
        let connect_wait_us = if is_slow { 0 } else { self.inner.connect_wait_us.load(Ordering::Relaxed) };
        tokio::select! {
            biased;
            is_connected = &mut connecting => {
                if is_connected {
                    self.mark_up(address);
                }
                // The request itself finds out why a connection is refused.
                return true;
            }
            () = sleep(Duration::from_micros(connect_wait_us)) => {}
        }
        self.inner.is_slow.store(true, Ordering::Relaxed);
        tokio::spawn(async move {
            if connecting.await {
                attempt.reach.mark_up(&attempt.address);
            } else {
                attempt.reach.mark_down(&attempt.address);
            }
        });
        false
    }

    fn addresses(&self) -> MutexGuard<'_, HashMap<Authority, State>> {
        self.inner.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The only attempt to make a first connection to an address.
struct Attempt {
    reach: Reach,
    address: Authority,
}

impl Attempt {
    /// Returns `None` if another attempt is in progress.
    fn begin(reach: &Reach, address: &Authority) -> Option<Self> {
        let mut addresses = reach.addresses();
        let state = addresses.entry(address.clone()).or_default();
        let is_first = !std::mem::replace(&mut state.is_connecting, true);
        is_first.then(|| Self { reach: reach.clone(), address: address.clone() })
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(state) = self.reach.addresses().get_mut(&self.address) {
            state.is_connecting = false;
        }
    }
}
