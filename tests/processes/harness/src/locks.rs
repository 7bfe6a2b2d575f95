//! Lock workload: clients compete for locks and fence their writes with the token. Some keep writing after their lease
//! has expired. Those writes must be rejected once a later holder has written.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ::http::Method;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::http::Http;
use crate::wait::until;

/// Number of locks, and of clients per lock.
const LOCKS: usize = 3;
const CLIENTS: usize = 4;
const TTL: Duration = Duration::from_millis(1500);
/// Wait time of one lock request.
const WAIT: Duration = Duration::from_secs(5);
/// Backoff after a failed request.
const PAUSE: Duration = Duration::from_millis(20);
/// Time limit for making progress, even under faults.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// A running lock workload.
pub struct Contest {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    addresses: Vec<String>,
    granted: AtomicU64,
    refused: AtomicU64,
    /// Version and token of every acknowledged write, per lock.
    writes: Vec<Mutex<Vec<(u64, u64)>>>,
    /// Start, end and token of each interval in which a client could rely on its lease, per lock. Grants that arrive
    /// after their lease has expired are omitted: a paused member may delay a response until another client holds the
    /// lock.
    held: Vec<Mutex<Vec<(Instant, Instant, u64)>>>,
}

impl Contest {
    /// Starts the clients. `addresses` are client addresses of members.
    pub fn begin(addresses: Vec<String>) -> Self {
        let lists = || (0..LOCKS).map(|_| Mutex::default()).collect();
        let shared = Arc::new(Shared {
            addresses,
            writes: lists(),
            held: (0..LOCKS).map(|_| Mutex::default()).collect(),
            ..Shared::default()
        });
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for number in 0..LOCKS * CLIENTS {
            clients.spawn(compete(Arc::clone(&shared), number, stopped.clone()));
        }
        Self { shared, stop, clients }
    }

    /// Waits for `count` more grants.
    pub async fn until_progress(&self, count: u64) {
        let granted = self.shared.granted.load(Ordering::Relaxed);
        until("locks are granted", WAIT_LIMIT, async || {
            (self.shared.granted.load(Ordering::Relaxed) >= granted + count).then_some(())
        })
        .await;
    }

    /// Stops the clients and checks mutual exclusion and token order. Returns the numbers of grants and of rejected
    /// stale writes.
    pub async fn end(mut self) -> (u64, u64) {
        self.stop.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("no client of a lock panics");
        }
        for lock in 0..LOCKS {
            let mut writes = self.shared.writes[lock].lock().unwrap_or_else(PoisonError::into_inner);
            writes.sort_unstable();
            let out_of_order = writes.windows(2).find(|pair| pair[0].1 > pair[1].1);
            assert_eq!(out_of_order, None, "lock {lock}: a write with an older token was applied after a newer one");
            let mut held = self.shared.held[lock].lock().unwrap_or_else(PoisonError::into_inner);
            held.sort_unstable();
            let overlap = held.windows(2).find(|pair| pair[0].1 > pair[1].0);
            assert_eq!(overlap, None, "lock {lock}: two leases overlap");
            let tokens = held.windows(2).find(|pair| pair[0].2 >= pair[1].2);
            assert_eq!(tokens, None, "lock {lock}: tokens must increase from holder to holder");
        }
        (self.shared.granted.load(Ordering::Relaxed), self.shared.refused.load(Ordering::Relaxed))
    }
}

async fn compete(shared: Arc<Shared>, number: usize, stopped: watch::Receiver<bool>) {
    let http = Http::default();
    let lock = number % LOCKS;
    let mut turn = number;
    while !*stopped.borrow() {
        turn += 1;
        let Some((token, valid_until, granted_at)) = acquire(&shared, &http, lock, number, turn).await else {
            sleep(PAUSE).await;
            continue;
        };
        shared.granted.fetch_add(1, Ordering::Relaxed);
        // Every fifth holder pauses until its lease has expired, and then keeps writing.
        let is_slow = turn.is_multiple_of(5);
        write(&shared, &http, lock, token, turn).await;
        let released_at = if is_slow {
            sleep(TTL * 2).await;
            for _ in 0..3 {
                write(&shared, &http, lock, token, turn).await;
            }
            valid_until
        } else {
            let released_at = Instant::now().min(valid_until);
            let path = format!("/v1/locks/contest-{lock}?token={token}");
            // If the release fails, the lease expires.
            let address = &shared.addresses[turn % shared.addresses.len()];
            let _ = http.send(Method::DELETE, address, &path, &[], "").await;
            released_at
        };
        if granted_at < valid_until {
            shared.held[lock].lock().unwrap_or_else(PoisonError::into_inner).push((granted_at, released_at, token));
        }
    }
}

/// Returns the token, the end of the lease, and the time at which the grant arrived.
async fn acquire(
    shared: &Shared,
    http: &Http,
    lock: usize,
    number: usize,
    turn: usize,
) -> Option<(u64, Instant, Instant)> {
    let name = format!("wish-{number}-{turn}");
    let wait_ms = if turn.is_multiple_of(3) { 0 } else { WAIT.as_millis() };
    let body = json!({"owner": format!("client-{number}"), "ttl_ms": TTL.as_millis(), "wait_ms": wait_ms});
    let path = format!("/v1/locks/contest-{lock}?timeout=2s");
    for attempt in 0..4 {
        let address = &shared.addresses[(turn + attempt) % shared.addresses.len()];
        let sent = Instant::now();
        let headers = [("content-type", "application/json"), ("idempotency-key", name.as_str())];
        let Ok(response) = http.send(Method::POST, address, &path, &headers, body.to_string()).await else { continue };
        match response.status {
            200 => {
                let response = response.json();
                let token = response["token"].as_u64().expect("a token");
                let valid = Duration::from_millis(response["valid_ms"].as_u64().expect("the response has valid_ms"));
                return Some((token, sent + valid, Instant::now()));
            }
            423 => return None,
            429 | 503 | 504 => sleep(PAUSE).await,
            status => panic!("{status} {}", response.text()),
        }
    }
    None
}

async fn write(shared: &Shared, http: &Http, lock: usize, token: u64, turn: usize) {
    let fence = format!("contest-{lock}={token}");
    let path = format!("/v1/kv/contest/{lock}?timeout=2s");
    let address = &shared.addresses[turn % shared.addresses.len()];
    let headers = [("annulus-fence", fence.as_str())];
    let Ok(response) = http.send(Method::PUT, address, &path, &headers, token.to_string()).await else { return };
    match response.status {
        201 | 204 => {
            let version = response.version().expect("a version");
            shared.writes[lock].lock().unwrap_or_else(PoisonError::into_inner).push((version, token));
        }
        409 => drop(shared.refused.fetch_add(1, Ordering::Relaxed)),
        429 | 503 | 504 => {}
        status => panic!("{status} {}", response.text()),
    }
}
