//! The handle with which a test controls a cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::watch as signal;

use crate::faults::{Rule, RuleId, WatchDelay, WatchEnd};
use crate::server::{Server, SessionState, Write, lock};
use crate::session::Session;

/// A simulated cluster. Clones are the same cluster.
#[derive(Clone)]
pub struct Cluster {
    server: Arc<Mutex<Server>>,
}

impl Cluster {
    /// Creates a cluster without nodes. The seed determines all random choices.
    pub fn new(seed: u64) -> Self {
        Self { server: Arc::new(Mutex::new(Server::new(seed))) }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Server> {
        lock(&self.server)
    }

    /// Opens a session, which represents one operator process.
    pub fn session(&self) -> Session {
        let mut server = self.lock();
        let (cut, _) = signal::channel(false);
        server.sessions.push(SessionState { is_cut: false, changes_left: None, changes: 0, cut });
        Session::new(Arc::clone(&self.server), server.sessions.len() - 1)
    }

    /// Returns a client with a new session. Must be called in a Tokio runtime.
    pub fn client(&self) -> kube::Client {
        self.session().client()
    }

    /// Replaces the keys that sign ServiceAccount tokens.
    pub fn set_signing_keys(&self, ids: &[&str]) {
        self.lock().signing_keys = ids.iter().map(|id| (*id).to_owned()).collect();
    }

    /// Changes the issuer of ServiceAccount tokens.
    pub fn set_issuer(&self, issuer: &str) {
        self.lock().issuer = Some(issuer.to_owned());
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

    /// Returns how often a fault occurred. `name` is a [`Fault::name`](crate::Fault::name), `end-watches`, `expire` or `cut`.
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
