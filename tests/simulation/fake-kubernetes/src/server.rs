//! The state of a cluster, which all its handles and sessions share behind one lock.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::{Value, json};
use tokio::sync::watch as signal;

use crate::faults::{Faults, WatchDelay, WatchEnd};
use crate::machines::Machines;
use crate::request::Verb;
use crate::resources::Key;
use crate::store::Store;
use crate::verbs::{Patch, Writer};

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
pub(crate) struct SessionState {
    pub(crate) is_cut: bool,
    /// Number of changes until the session is cut.
    pub(crate) changes_left: Option<u64>,
    pub(crate) changes: u64,
    pub(crate) cut: signal::Sender<bool>,
}

/// The complete simulated state.
pub(crate) struct Server {
    pub(crate) store: Store,
    pub(crate) faults: Faults,
    pub(crate) sessions: Vec<SessionState>,
    pub(crate) writes: Vec<Write>,
    /// Request counts by verb and resource.
    pub(crate) requests: BTreeMap<String, u64>,
    pub(crate) delay: WatchDelay,
    /// Number of calls to `end_watches`. `watch_end` is the mode of the last one.
    pub(crate) watch_ends: u64,
    pub(crate) watch_end: WatchEnd,
    pub(crate) bookmarks: u64,
    pub(crate) machines: Machines,
    /// Ids of the keys that sign ServiceAccount tokens.
    pub(crate) signing_keys: Vec<String>,
    /// Issuer of ServiceAccount tokens, if it is not the default.
    pub(crate) issuer: Option<String>,
}

/// Ignores poisoning. No change panics halfway, and the test that panicked fails anyway.
pub(crate) fn lock(server: &Mutex<Server>) -> MutexGuard<'_, Server> {
    server.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Server {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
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
            issuer: None,
        }
    }

    /// Patches an object on behalf of a simulated component. Ignores a missing object.
    pub(crate) fn write_own(&mut self, key: &Key, patch: &Value, writer: Writer<'_>) {
        let _ = self.store.update(key, Patch::Merge(patch), writer);
    }

    /// Sets a condition. Its transition time changes only with its status.
    pub(crate) fn set_condition(&self, status: &mut Value, mut condition: Value) {
        if !status["conditions"].is_array() {
            status["conditions"] = json!([]);
        }
        let Some(conditions) = status["conditions"].as_array_mut() else { return };
        let old = conditions.iter_mut().find(|old| old["type"] == condition["type"]);
        condition["lastTransitionTime"] = match &old {
            Some(old) if old["status"] == condition["status"] => old["lastTransitionTime"].clone(),
            _ => json!(self.store.now()),
        };
        match old {
            Some(old) => *old = condition,
            None => conditions.push(condition),
        }
    }

    pub(crate) fn cut(&mut self, session: usize) {
        let session = &mut self.sessions[session];
        if !session.is_cut {
            session.is_cut = true;
            session.cut.send_replace(true);
            self.faults.count("cut");
            self.store.wake();
        }
    }

    /// Records a write, and cuts the session if it has reached its limit.
    pub(crate) fn wrote(&mut self, write: Write) {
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
