//! The newest state of each keyspace that this member has seen in a reply.
//!
//! A member of etcd applies a write before it responds, so clients expect its `serializable` reads to include every revision that it has
//! returned. A member of Annulus forwards a write, and its own replica can lag behind the reply.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use annulus_core::partition::keyspace::Header;

/// A state of a keyspace. Later states are greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct State {
    id: u64,
    revision: u64,
    compacted: u64,
}

impl From<&Header> for State {
    fn from(&Header { id, revision, compacted, .. }: &Header) -> Self {
        Self { id, revision, compacted }
    }
}

/// The knowledge about one keyspace.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Returned {
    pub(crate) state: State,
    /// Whether a leader has replied. Only then does `state` cover the responses of this member's earlier processes.
    pub(crate) is_confirmed: bool,
}

/// The keyspaces by their hash. All I/O threads share it.
#[derive(Debug, Default)]
pub(crate) struct ReturnedRevisions(Mutex<BTreeMap<u64, Returned>>);

impl ReturnedRevisions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Returned>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, keyspace: u64) -> Returned {
        self.lock().get(&keyspace).copied().unwrap_or_default()
    }

    /// Call this before a client can see the header.
    pub(crate) fn note(&self, keyspace: u64, header: &Header, is_from_leader: bool) {
        // The keyspace does not exist.
        if header.id == 0 {
            return;
        }
        let mut all = self.lock();
        let returned = all.entry(keyspace).or_default();
        returned.state = returned.state.max(header.into());
        returned.is_confirmed |= is_from_leader;
    }

    /// Forgets a state that the leader does not have, after a deletion or a recovery.
    pub(crate) fn forget(&self, keyspace: u64, lost: State) {
        let mut all = self.lock();
        if all.get(&keyspace).is_some_and(|returned| returned.state == lost) {
            all.remove(&keyspace);
        }
    }
}
