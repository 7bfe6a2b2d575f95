//! Key-value workload: clients put and get in a closed loop and record a [`History`].
//!
//! Each member gets one writer and one reader over plain HTTP. Another pair uses `annulus-client`. Tests that change
//! the membership can send everything through `annulus-client` (see [`LoadConfig::each_member`]).
//!
//! Half of the puts overwrite a few hot keys that all clients share. The other half create new keys. A
//! [watched](Load::watched) load adds a dedicated client for each hot key, which measures how long the key is
//! unavailable.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use annulus_client::{Client, Error};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::credentials::Credentials;
use crate::dev::Dev;
use crate::history::{History, Outcome, Seen};
use crate::http::{Failure, Http};
use crate::wait::until;

/// Number of keys that all clients write.
const HOT_KEYS: usize = 8;
const PREFIX: &str = "load/";
/// Backoff after a failed request.
const PAUSE: Duration = Duration::from_millis(10);
/// Time limit for making progress, even under faults.
const WAIT_LIMIT: Duration = Duration::from_secs(30);
/// Page size of the final listing.
const PAGE: usize = 500;

/// Deadline of a call through `annulus-client`.
const DEADLINE: Duration = Duration::from_secs(3);
/// Pause between two calls for a watched key.
const WATCH_PAUSE: Duration = Duration::from_millis(5);

/// Number of clients if [`LoadConfig::each_member`] is false.
const CLIENTS: usize = 3;

/// Targets and pace of a [`Load`].
#[derive(Debug, Clone)]
pub struct LoadConfig {
    /// Client addresses of members, or the address of a load balancer.
    pub addresses: Vec<String>,
    /// Whether to also send plain HTTP requests to each address. They fail after that member has left.
    pub each_member: bool,
    /// Whether each hot key is watched.
    pub watches: bool,
    /// Pause of each client between two calls.
    pub pause: Duration,
}

/// A running key-value workload.
pub struct Load {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
    http: Http,
    addresses: Vec<String>,
}

struct Shared {
    began: Instant,
    pause: Duration,
    history: Mutex<History>,
    acknowledged: AtomicU64,
    successful_reads: AtomicU64,
    calls: Mutex<Calls>,
}

/// Statistics of the calls through `annulus-client`.
#[derive(Debug, Clone, Default)]
pub struct Calls {
    /// Number of successful calls for watched keys, without retries.
    pub made: u64,
    /// Errors of first attempts.
    pub failed: Vec<String>,
    /// Errors of calls whose retry also failed.
    pub failed_again: Vec<String>,
    /// Longest time between two successful calls, for each watched key.
    pub gaps: BTreeMap<String, Duration>,
}

impl Calls {
    /// The longest gap of any key.
    pub fn longest_gap(&self) -> Duration {
        self.gaps.values().copied().max().unwrap_or_default()
    }
}

/// The way in which a client reaches the store.
#[derive(Clone)]
enum Route {
    Member(Http, String),
    Client(Client),
}

impl Load {
    /// Starts a load on a `dev` store.
    pub fn begin(dev: &Dev) -> Self {
        Self::on(dev.addresses())
    }

    /// Starts a load on these client addresses.
    pub fn on(addresses: Vec<String>) -> Self {
        Self::with_config(LoadConfig { addresses, each_member: true, watches: false, pause: Duration::ZERO })
    }

    /// Starts a load on these client addresses, and measures the availability of each hot key.
    pub fn watched(addresses: Vec<String>) -> Self {
        Self::with_config(LoadConfig { addresses, each_member: true, watches: true, pause: Duration::ZERO })
    }

    /// Starts a load with a custom configuration.
    pub fn with_config(load_config: LoadConfig) -> Self {
        Self::with_credentials(load_config, Credentials::default())
    }

    /// As [`Load::with_config`], on a store with TLS.
    pub fn with_credentials(load_config: LoadConfig, credentials: Credentials) -> Self {
        let LoadConfig { addresses, each_member, watches, pause } = load_config;
        let client = || credentials.builder(&addresses).deadline(DEADLINE).build().expect("valid addresses and files");
        let http = || Http::with_credentials(credentials.clone());
        let shared = Arc::new(Shared {
            began: Instant::now(),
            pause,
            history: Mutex::default(),
            acknowledged: AtomicU64::new(0),
            successful_reads: AtomicU64::new(0),
            calls: Mutex::default(),
        });
        let routes: Vec<Route> = if each_member {
            let members = addresses.iter().map(|address| Route::Member(http(), address.clone()));
            members.chain([Route::Client(client())]).collect()
        } else {
            (0..CLIENTS).map(|_| Route::Client(client())).collect()
        };
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for (number, route) in routes.into_iter().enumerate() {
            clients.spawn(write(Arc::clone(&shared), route.clone(), number, stopped.clone()));
            clients.spawn(read(Arc::clone(&shared), route, number, stopped.clone()));
        }
        if watches {
            let route = Route::Client(client());
            for key in Self::hot_keys() {
                clients.spawn(watch_key(Arc::clone(&shared), route.clone(), key, stopped.clone()));
            }
        }
        Self { shared, stop, clients, http: http(), addresses }
    }

    /// Returns the numbers of successful puts and reads.
    pub fn counts(&self) -> (u64, u64) {
        let acknowledged = self.shared.acknowledged.load(Ordering::Relaxed);
        (acknowledged, self.shared.successful_reads.load(Ordering::Relaxed))
    }

    /// Returns the statistics since the last [`Load::take_calls`].
    pub fn calls(&self) -> Calls {
        self.shared.calls().clone()
    }

    /// Returns and resets the statistics.
    pub fn take_calls(&self) -> Calls {
        std::mem::take(&mut *self.shared.calls())
    }

    /// Waits until `count` more puts and `count` more reads have succeeded.
    pub async fn until_progress(&self, count: u64) {
        let (puts, reads) = self.counts();
        until("more puts and reads succeed", WAIT_LIMIT, async || {
            let (puts_now, reads_now) = self.counts();
            (puts_now >= puts + count && reads_now >= reads + count).then_some(())
        })
        .await;
    }

    /// Returns the keys that all clients write.
    pub fn hot_keys() -> Vec<String> {
        (0..HOT_KEYS).map(hot_key).collect()
    }

    /// Starts a single read from one member in the background, and adds it to the history.
    pub fn spawn_read(&mut self, http: &Http, address: &str, key: &str) {
        let (shared, key) = (Arc::clone(&self.shared), key.to_owned());
        let route = Route::Member(http.clone(), address.to_owned());
        self.clients.spawn(async move {
            // A failed read does not constrain the history.
            let _ = shared.get(&route, &key).await;
        });
    }

    /// Stops the load, reads every key through every member, and returns the complete history.
    pub async fn end(self) -> History {
        let addresses = self.addresses.clone();
        self.end_at(&addresses).await
    }

    /// Like [`Load::end`], but reads only through the given addresses, for tests that remove members.
    pub async fn end_at(mut self, addresses: &[String]) -> History {
        self.stop.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client does not panic");
        }
        for address in addresses {
            self.list(address).await;
            let route = Route::Member(self.http.clone(), address.clone());
            for key in Self::hot_keys() {
                let succeeded =
                    until("the idle store serves a read", WAIT_LIMIT, async || self.shared.get(&route, &key).await);
                succeeded.await;
            }
        }
        self.shared.history().clone()
    }

    /// Reads every key by listing them through one member.
    async fn list(&self, address: &str) {
        let began = self.shared.now();
        let mut found = BTreeMap::new();
        let mut cursor = String::new();
        loop {
            let path = format!("/v1/kv?prefix={PREFIX}&values=true&limit={PAGE}{cursor}");
            let page = until("the idle store lists its keys", WAIT_LIMIT, async || {
                self.http.get(address, &path).await.ok().filter(|response| response.status == 200)
            });
            let page = page.await.json();
            for item in page["items"].as_array().expect("a page has items") {
                let key = item["key"].as_str().expect("the load's keys are text").to_owned();
                let seen = seen(item["value"].as_str().unwrap_or_default(), item["version"].as_u64());
                assert!(found.insert(key, seen).is_none(), "a key is listed twice: {item}");
            }
            match page["cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => break,
            }
        }
        let interval = (began, self.shared.now());
        let mut history = self.shared.history();
        let mut keys = history.keys();
        keys.extend(found.keys().cloned());
        for key in keys {
            history.read(&key, interval, found.get(&key).copied(), &format!("a listing by {address}"));
        }
    }
}

impl Shared {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a put and returns whether it succeeded. A call through `annulus-client` is retried once.
    async fn put(&self, route: &Route, key: &str) -> bool {
        let Err(first) = self.put_once(route, key).await else { return true };
        if !matches!(route, Route::Client(_)) {
            return false;
        }
        let second = self.put_once(route, key).await;
        self.failed(format!("a put of {key}: {first}"), second.as_ref().err());
        second.is_ok()
    }

    /// Sends a get and returns `None` if it failed. A call through `annulus-client` is retried once.
    async fn get(&self, route: &Route, key: &str) -> Option<()> {
        let Err(first) = self.get_once(route, key).await else { return Some(()) };
        if !matches!(route, Route::Client(_)) {
            return None;
        }
        let second = self.get_once(route, key).await;
        self.failed(format!("a get of {key}: {first}"), second.as_ref().err());
        second.ok()
    }

    fn failed(&self, first: String, second: Option<&String>) {
        let now = self.now();
        let mut calls = self.calls();
        if let Some(second) = second {
            calls.failed_again.push(format!("{now:?}: {first}, and again: {second}"));
        }
        calls.failed.push(format!("{now:?}: {first}"));
    }

    async fn put_once(&self, route: &Route, key: &str) -> Result<(), String> {
        let put = self.history().invoke(key, self.now());
        let (outcome, message) = route.put(key, put).await;
        let now = self.now();
        self.history().settle(put, now, outcome);
        let acknowledged = matches!(outcome, Outcome::Acknowledged(_));
        if acknowledged {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        if acknowledged { Ok(()) } else { Err(message) }
    }

    async fn get_once(&self, route: &Route, key: &str) -> Result<(), String> {
        let invoked = self.now();
        let seen = route.get(key).await?;
        let returned = self.now();
        self.history().read(key, (invoked, returned), seen, route.name());
        self.successful_reads.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl Route {
    fn name(&self) -> &str {
        match self {
            Self::Member(_, address) => address,
            Self::Client(_) => "our client",
        }
    }

    /// Sends a put. Returns its outcome, and the error message if it failed.
    async fn put(&self, key: &str, put: usize) -> (Outcome, String) {
        let value = format!("put {put}");
        match self {
            Self::Member(http, address) => match http.put(address, key, value).await {
                Ok(response) if matches!(response.status, 200 | 201 | 204) => {
                    (Outcome::Acknowledged(response.version().expect("the response has a version")), String::new())
                }
                // These promise that nothing was changed.
                Ok(response) if matches!(response.status, 429 | 503 | 507) => (Outcome::Refused, response.text()),
                Ok(response) if response.status == 504 => (Outcome::Unknown, response.text()),
                Ok(response) => panic!("{key}: unexpected status {} for a put: {}", response.status, response.text()),
                Err(failure @ Failure::NotSent(_)) => (Outcome::Refused, failure.to_string()),
                Err(failure @ Failure::Unknown(_)) => (Outcome::Unknown, failure.to_string()),
            },
            Self::Client(client) => match client.put(key, value).await {
                Ok(written) => (Outcome::Acknowledged(written.version.0), String::new()),
                Err(error @ Error::Unavailable { .. }) => (Outcome::Refused, error.to_string()),
                Err(error @ Error::OutcomeUnknown { .. }) => (Outcome::Unknown, error.to_string()),
                Err(error) if error.is_denied() => (Outcome::Refused, error.to_string()),
                Err(error) => panic!("{key}: unexpected error for a put: {error}"),
            },
        }
    }

    /// Reads a key. Returns the error message if the store is unavailable or denies access.
    async fn get(&self, key: &str) -> Result<Option<Seen>, String> {
        match self {
            Self::Member(http, address) => {
                let response =
                    http.get(address, &format!("/v1/kv/{key}")).await.map_err(|failure| failure.to_string())?;
                match response.status {
                    200 => Ok(Some(seen(&response.text(), response.version()))),
                    404 => Ok(None),
                    429 | 503 | 504 => Err(response.text()),
                    status => panic!("{key}: unexpected status {status} for a get: {}", response.text()),
                }
            }
            Self::Client(client) => match client.get(key).await {
                Ok(item) => {
                    let text = |item: annulus_client::Item| {
                        (String::from_utf8_lossy(&item.value).into_owned(), item.version.0)
                    };
                    Ok(item.map(text).map(|(value, version)| seen(&value, Some(version))))
                }
                Err(error @ Error::Unavailable { .. }) => Err(error.to_string()),
                Err(error) if error.is_denied() => Err(error.to_string()),
                Err(error) => panic!("{key}: unexpected error for a get: {error}"),
            },
        }
    }
}

async fn write(shared: Arc<Shared>, route: Route, writer: usize, stopped: watch::Receiver<bool>) {
    for round in 0.. {
        let key = if round % 2 == 0 { hot_key(round / 2 + writer) } else { format!("{PREFIX}{writer}/{round:06}") };
        let done = shared.put(&route, &key).await;
        if *stopped.borrow() {
            return;
        }
        pause_after_call(&shared, done).await;
    }
}

async fn read(shared: Arc<Shared>, route: Route, reader: usize, stopped: watch::Receiver<bool>) {
    for round in reader.. {
        let succeeded = shared.get(&route, &hot_key(round)).await;
        if *stopped.borrow() {
            return;
        }
        pause_after_call(&shared, succeeded.is_some()).await;
    }
}

/// Pauses before the next call, with a backoff after a failure.
async fn pause_after_call(shared: &Shared, succeeded: bool) {
    let pause = if succeeded { shared.pause } else { shared.pause.max(PAUSE) };
    if !pause.is_zero() {
        sleep(pause).await;
    }
}

/// Alternates puts and gets on one key, and records the longest gap between successes.
async fn watch_key(shared: Arc<Shared>, route: Route, key: String, stopped: watch::Receiver<bool>) {
    let mut last_success = shared.now();
    for round in 0_u64.. {
        let done =
            if round % 2 == 0 { shared.put(&route, &key).await } else { shared.get(&route, &key).await.is_some() };
        if done {
            let now = shared.now();
            let mut calls = shared.calls();
            calls.made += 1;
            let longest = calls.gaps.entry(key.clone()).or_default();
            *longest = (*longest).max(now.saturating_sub(last_success));
            last_success = now;
        }
        if *stopped.borrow() {
            return;
        }
        sleep(shared.pause.max(WATCH_PAUSE)).await;
    }
}

fn hot_key(number: usize) -> String {
    format!("{PREFIX}hot/{}", number % HOT_KEYS)
}

/// Parses a value. A malformed value gets an invalid put id, so that the check reports it.
fn seen(value: &str, version: Option<u64>) -> Seen {
    let put = value.strip_prefix("put ").and_then(|number| number.parse().ok());
    Seen { put: put.unwrap_or(usize::MAX), version: version.expect("the response has a version") }
}
