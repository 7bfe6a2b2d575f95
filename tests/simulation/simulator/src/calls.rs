//! The state of the requests that a process routes.

use crate::sensors::Sensors;

use std::collections::BTreeMap;

use annulus_core::health::{Monitor, Rank};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::Operation;
use annulus_core::request::Client;
use annulus_core::routing::{LeaderCache, Route, View};
use annulus_core::time::Instant;

/// The open requests of a process, and its knowledge of leaders and links.
#[derive(Debug)]
pub(crate) struct Calls {
    pub(crate) member: MemberId,
    pub(crate) leaders: LeaderCache,
    pub(crate) monitor: Monitor,
    pub(crate) sensors: Sensors,
    /// The peers whose links are down, each with the time of its next connection.
    pub(crate) down_until: BTreeMap<MemberId, Instant>,
    /// Number of attempts so far.
    pub(crate) attempts: u64,
    /// By the number of their latest attempt.
    pub(crate) open: BTreeMap<u64, Call>,
}

/// A request to a group, across all its attempts.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) caller: Caller,
    pub(crate) group: GroupId,
    pub(crate) operation: Operation,
    pub(crate) deadline: Instant,
    /// The simulator's time at its start.
    pub(crate) started_us: u64,
    /// `None` for a request to one given member, which is not retried.
    pub(crate) route: Option<Route>,
    /// The recipient of the current attempt. `None` during a backoff.
    pub(crate) target: Option<MemberId>,
    /// Whether an attempt had an unknown outcome.
    pub(crate) may_be_applied: bool,
}

/// The recipient of a call's final reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    Client {
        client: usize,
        attempt: u64,
    },
    Agent {
        agent: u64,
        request: u32,
    },
    Watch {
        call: u64,
    },
    /// A feed or a stream of a keyspace.
    Stream {
        call: u64,
    },
    /// A flush of `Close` steps, which ignores the reply.
    Flush,
}

impl Calls {
    pub(crate) fn new(member: MemberId, groups: usize) -> Self {
        let leaders = LeaderCache::new(groups);
        Self {
            member,
            leaders,
            monitor: Monitor::new(member),
            sensors: Sensors::default(),
            down_until: BTreeMap::new(),
            attempts: 0,
            open: BTreeMap::new(),
        }
    }
}

impl View for Calls {
    fn member(&self) -> MemberId {
        self.member
    }

    fn leaders(&self) -> &LeaderCache {
        &self.leaders
    }

    fn is_up(&self, member: MemberId) -> bool {
        let is_connected = |member| !self.down_until.contains_key(&member) && !self.sensors.has_lost(member);
        match self.monitor.paths().get(&member) {
            Some(relay) => relay.is_confirmed && is_connected(relay.through),
            None => is_connected(member),
        }
    }

    fn rank(&self, member: MemberId, group: GroupId) -> Rank {
        self.monitor.ranking().of_replica(member, group)
    }

    /// The members that a recovery removes never start again.
    fn is_given_up(&self) -> bool {
        false
    }
}

impl Caller {
    /// Returns the client whose share the call uses.
    pub fn client(self) -> Client {
        if let Self::Client { client, .. } = self { Client::named(&client.to_le_bytes()) } else { Client::STORE }
    }
}
