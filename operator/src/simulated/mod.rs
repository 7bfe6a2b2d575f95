//! An in-memory Kubernetes API server and cluster for tests.
//!
//! The operator runs against it through a real `kube::Client`. The server implements the behaviour that controllers
//! often get wrong: resource versions, conflicts, server-side apply with field ownership, finalizers, interrupted
//! watches and immutable fields. [`Cluster::step`] simulates the scheduler, volume provisioner, kubelet and garbage
//! collector. [`Rule`]s inject faults.
//!
//! ```text
//!   kube::Client ── service ── request ──▶ faults ──▶ verbs ── rules, apply ──▶ store ──▶ watch ──▶ kube::Client
//!                                                       ▲
//!                      tests ── typed ──────────────────┤
//!                      step ─── kubelet, scheduler ─────┘
//! ```
//!
//! The simulation is deterministic: it never reads a clock, and all randomness derives from the seed. It has no
//! schemas, so it neither prunes unknown fields nor validates custom resources.

mod apply;
mod caches;
mod error;
mod faults;
mod kubelet;
mod request;
mod resources;
mod rules;
mod scheduler;
mod service;
mod store;
mod typed;
mod verbs;
mod watch;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch as signal;

pub use error::Error;
pub use faults::{Fault, Rule, RuleId};
pub use kubelet::NodeState;
pub use request::Verb;
pub use resources::{Key, Kind, Resource};
pub use typed::ClassOptions;
pub use watch::{WatchDelay, WatchEnd};

use faults::Faults;
use kubelet::Machines;
use store::Store;

/// A successful write request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Number of the session, starting at 0.
    pub session: usize,
    pub verb: Verb,
    /// The resource, such as `pods` or `storageclusters.annulus.dev`.
    pub resource: String,
    /// The subresource; empty: the object itself.
    pub subresource: String,
    /// The namespace; empty: none.
    pub namespace: String,
    pub name: String,
    /// Whether anything changed.
    pub changed: bool,
}

impl fmt::Display for Write {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} {}", self.verb, self.resource)?;
        if !self.subresource.is_empty() {
            write!(formatter, "/{}", self.subresource)?;
        }
        write!(formatter, " {}/{}", self.namespace, self.name)?;
        if self.changed { Ok(()) } else { write!(formatter, " (no change)") }
    }
}

/// Server-side state of one client.
struct SessionState {
    is_cut: bool,
    /// Number of changes until the session is cut.
    changes_left: Option<u64>,
    changes: u64,
    cut: signal::Sender<bool>,
}

/// The complete simulated state.
struct Server {
    store: Store,
    faults: Faults,
    sessions: Vec<SessionState>,
    writes: Vec<Write>,
    /// Request counts by verb and resource.
    requests: BTreeMap<String, u64>,
    delay: WatchDelay,
    /// Number of calls to `end_watches`. `watch_end` is the mode of the last one.
    watch_ends: u64,
    watch_end: WatchEnd,
    bookmarks: u64,
    machines: Machines,
    /// Ids of the keys that sign ServiceAccount tokens.
    signing_keys: Vec<String>,
}

/// Ignores poisoning. No change panics halfway, and the test that panicked fails anyway.
fn lock(server: &Mutex<Server>) -> MutexGuard<'_, Server> {
    server.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A simulated cluster. Clones are the same cluster.
#[derive(Clone)]
pub struct Cluster {
    server: Arc<Mutex<Server>>,
}

impl Cluster {
    /// Creates a cluster without nodes. The seed determines all random choices.
    pub fn new(seed: u64) -> Self {
        let server = Server {
            store: Store::new(seed),
            faults: Faults::default(),
            sessions: Vec::new(),
            writes: Vec::new(),
            requests: BTreeMap::new(),
            delay: WatchDelay::None,
            watch_ends: 0,
            watch_end: WatchEnd::Closed,
            bookmarks: 0,
            machines: Machines::default(),
            signing_keys: vec!["first".to_owned()],
        };
        Self { server: Arc::new(Mutex::new(server)) }
    }

    /// A cluster of nodes `node-1` and so on, in zones `a`, `b` and `c` in turn, with a default storage class `local` whose
    /// volumes stay on their node and can grow.
    pub fn with_nodes(seed: u64, nodes: usize) -> Self {
        let cluster = Self::new(seed);
        for node in 0..nodes {
            cluster.add_node(&format!("node-{}", node + 1), ["a", "b", "c"][node % 3]);
        }
        cluster.add_storage_class("local", &ClassOptions { is_default: true, can_grow: true, by_zone: false });
        cluster
    }

    fn lock(&self) -> MutexGuard<'_, Server> {
        lock(&self.server)
    }

    /// Opens a session, which represents one operator process.
    pub fn session(&self) -> Session {
        let mut server = self.lock();
        let (cut, _) = signal::channel(false);
        server.sessions.push(SessionState { is_cut: false, changes_left: None, changes: 0, cut });
        Session { server: Arc::clone(&self.server), number: server.sessions.len() - 1 }
    }

    /// Returns a client with a new session. Must be called in a Tokio runtime.
    pub fn client(&self) -> kube::Client {
        self.session().client()
    }

    /// Replaces the keys that sign ServiceAccount tokens.
    pub fn set_signing_keys(&self, ids: &[&str]) {
        self.lock().signing_keys = ids.iter().map(|id| (*id).to_owned()).collect();
    }

    /// Activates a fault rule.
    pub fn inject(&self, rule: Rule) -> RuleId {
        self.lock().faults.inject(rule)
    }

    /// Removes a fault rule.
    pub fn lift(&self, id: RuleId) {
        self.lock().faults.lift(id);
    }

    /// Removes all fault rules and the watch delay.
    pub fn lift_all(&self) {
        self.lock().faults.lift_all();
        self.delay_watches(WatchDelay::None);
    }

    /// Returns how often a fault occurred. `name` is a [`Fault::name`], `end-watches`, `expire` or `cut`.
    pub fn faults_counted(&self, name: &str) -> u64 {
        self.lock().faults.counted(name)
    }

    /// Ends all watches that are open.
    pub fn end_watches(&self, how: WatchEnd) {
        let mut server = self.lock();
        server.watch_ends += 1;
        server.watch_end = how;
        server.faults.count("end-watches");
        server.store.wake();
    }

    /// Compacts the history. Watchers that are behind get a 410 and must list again.
    pub fn forget_history(&self) {
        let mut server = self.lock();
        server.store.forget();
        server.faults.count("expire");
        server.store.wake();
    }

    /// Sets the delay of watch events.
    pub fn delay_watches(&self, delay: WatchDelay) {
        let mut server = self.lock();
        server.delay = delay;
        server.store.wake();
    }

    /// Withholds all further watch events until the delay is changed.
    pub fn hold_watches(&self) {
        let version = self.version();
        self.delay_watches(WatchDelay::HeldAt(version));
    }

    /// Sends a bookmark to all watches that allow bookmarks.
    pub fn send_bookmarks(&self) {
        let mut server = self.lock();
        server.bookmarks += 1;
        server.store.wake();
    }

    /// The newest resource version: it rises with each change of any object.
    pub fn version(&self) -> u64 {
        self.lock().store.version()
    }

    /// Returns the simulated Unix time.
    pub fn now_seconds(&self) -> i64 {
        self.lock().store.now_seconds()
    }

    /// Advances the simulated time.
    pub fn advance(&self, seconds: i64) {
        let mut server = self.lock();
        let now = server.store.now_seconds() + seconds;
        server.store.set_now(now);
    }

    /// Returns all successful client writes, oldest first. Excludes direct writes by tests and simulated components.
    pub fn writes(&self) -> Vec<Write> {
        self.lock().writes.clone()
    }

    /// Returns and clears the recorded writes.
    pub fn take_writes(&self) -> Vec<Write> {
        std::mem::take(&mut self.lock().writes)
    }

    /// Returns and resets the request counts by verb and resource, such as `List pods: 3`.
    pub fn take_requests(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.lock().requests)
    }

    /// Returns the write counts by resource, such as `pods: 3`.
    pub fn write_counts(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for write in &self.lock().writes {
            *counts.entry(write.resource.clone()).or_default() += 1;
        }
        counts
    }
}

/// One client's connection. Cutting it simulates a crash of that client.
#[derive(Clone)]
pub struct Session {
    server: Arc<Mutex<Server>>,
    number: usize,
}

impl Session {
    /// Returns a client for this session. Must be called in a Tokio runtime.
    pub fn client(&self) -> kube::Client {
        kube::Client::new(service::ApiService::new(self.clone()), "default")
    }

    /// Returns the number used in [`Write::session`].
    pub fn number(&self) -> usize {
        self.number
    }

    /// Fails all further requests, and breaks its watches.
    pub fn cut(&self) {
        lock(&self.server).cut(self.number);
    }

    /// Cuts the session after `changes` more changes. The last one still gets its response.
    pub fn cut_after(&self, changes: u64) {
        let mut server = lock(&self.server);
        if changes == 0 {
            server.cut(self.number);
        } else {
            server.sessions[self.number].changes_left = Some(changes);
        }
    }

    /// Returns the number of writes of this session that changed an object.
    pub fn changes(&self) -> u64 {
        lock(&self.server).sessions[self.number].changes
    }

    /// Returns whether the session was cut.
    pub fn is_cut(&self) -> bool {
        lock(&self.server).sessions[self.number].is_cut
    }

    /// Waits until the session is cut.
    pub async fn until_cut(&self) {
        let mut cut = lock(&self.server).sessions[self.number].cut.subscribe();
        // The sender lives as long as the server, which we hold.
        let _ = cut.wait_for(|cut| *cut).await;
    }
}

impl Server {
    fn cut(&mut self, session: usize) {
        let session = &mut self.sessions[session];
        if !session.is_cut {
            session.is_cut = true;
            session.cut.send_replace(true);
            self.faults.count("cut");
            self.store.wake();
        }
    }

    /// Records a write, and cuts the session if it has reached its limit.
    fn wrote(&mut self, write: Write) {
        let number = write.session;
        let changed = write.changed;
        self.writes.push(write);
        if !changed {
            return;
        }
        let session = &mut self.sessions[number];
        session.changes += 1;
        if let Some(left) = &mut session.changes_left {
            *left -= 1;
            if *left == 0 {
                self.cut(number);
            }
        }
    }
}
