//! The state that a replica keeps for watches. `watching` has the logic.

use std::collections::BTreeMap;

use annulus_types::id::{MemberId, RequestId};

use crate::changes::{ChangesQuery, History};
use crate::partition::keyspace;
use crate::time::Instant;

/// The history of a replica, and the members that wait for its changes.
#[derive(Debug)]
pub struct Watchers {
    pub history: History,
    pub waiting: Vec<Waiter>,
    pub of_keyspaces: Vec<KeyspaceWaiter>,
    pub watched_until: Instant,
    /// On a leader: the watched followers, with the commit index that each knows.
    pub followers: BTreeMap<MemberId, u64>,
    /// On a follower: an index that the leader has applied, and the time at which the follower learned that.
    pub leader_applied: (u64, Instant),
}

/// A request that waits for a change.
#[derive(Debug)]
pub struct Waiter {
    pub request: RequestId,
    pub deadline: Instant,
    /// Its position advances past the changes that it does not select.
    pub query: ChangesQuery,
}

/// A request that waits for the next revision of a keyspace.
#[derive(Debug)]
pub struct KeyspaceWaiter {
    pub request: RequestId,
    pub deadline: Instant,
    pub name: keyspace::Name,
    pub query: keyspace::ChangesQuery,
}

impl Watchers {
    /// Creates the state for a replica that has applied the log up to `index`.
    pub fn new(index: u64) -> Self {
        Self {
            history: History::new(index),
            waiting: Vec::new(),
            of_keyspaces: Vec::new(),
            watched_until: Instant::default(),
            followers: BTreeMap::new(),
            leader_applied: Default::default(),
        }
    }
}
