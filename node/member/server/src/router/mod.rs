//! The interface between the HTTP handlers and the rest of the node.
//!
//! A handler builds an [`Operation`] for one group and passes it to a [`Router`], which finds the group's leader.
//! Handlers report leaders to clients, but base no decision on them. `node::routing` has the router of a running member.

mod leaders;
pub(crate) mod timing;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use annulus_api::check::Integrity;
use annulus_api::fault::Fault;
use annulus_api::role::LocalRole;
use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::map::Map;
use annulus_core::partition::{Consistency, keyspace};
use annulus_core::recovery::{self, Survey};
use bytes::Bytes;

pub use leaders::{Leadership, ReportedLeaders};

/// Routes requests to group leaders. Each I/O thread has one router, and its futures stay on that thread.
pub trait Router: 'static {
    /// Sends an operation to the group's leader, and returns the reply within `timeout`. If the reply is lost, it takes
    /// up to half a second longer.
    ///
    /// The future is dropped when the client disconnects. A write that was already sent may still be applied.
    fn submit(&self, group: GroupId, operation: Operation, timeout: Duration) -> impl Future<Output = Reply>;

    /// Sends a read to one member, which can be this one, and does not retry it. The default suits a store of one member.
    fn submit_to(
        &self,
        _member: MemberId,
        group: GroupId,
        operation: Operation,
        timeout: Duration,
    ) -> impl Future<Output = Reply> {
        self.submit(group, operation, timeout)
    }

    /// Returns the member and the lane that probably serve a read of this group. Only the cost of listings depends on it.
    fn lane_of_read(&self, _map: &Map, _group: GroupId, _consistency: Consistency) -> Option<(MemberId, usize)> {
        None
    }

    /// The newest map that this member knows; `None` before bootstrap.
    fn map(&self) -> Option<Arc<Map>>;

    /// Returns this member's view of the leader of a group.
    fn leadership(&self, map: &Map, group: GroupId) -> Leadership;

    /// Returns the last known leader of a group, unless that is this member.
    fn other_leader(&self, group: GroupId) -> Option<MemberId>;

    /// Returns the current status of this member.
    fn status(&self) -> NodeStatus;

    /// Whether the store was recovered without this member. Unlike [`Self::status`], it is cheap.
    fn is_given_up(&self) -> bool {
        false
    }

    /// Returns the role in this member's replicas.
    fn role(&self) -> Option<LocalRole> {
        None
    }

    /// Returns the damage and the checks of this member's replicas.
    fn integrity(&self) -> Option<Integrity> {
        None
    }

    /// Returns the faults of members and links that this member knows.
    fn faults(&self) -> Vec<Fault> {
        Vec::new()
    }

    /// Returns the keyspaces that this member leads, each with its id.
    fn led_keyspaces(&self) -> Vec<(u64, keyspace::Status)> {
        Vec::new()
    }

    /// Returns the number of elections that this member has won since its start.
    fn elections(&self) -> u64 {
        0
    }

    /// Creates the store with `map` as its first map. Succeeds if that was already done.
    fn bootstrap(&self, map: Map) -> impl Future<Output = Result<(), BootstrapError>>;

    /// Reads the identity of the node at this `host:port`, within two seconds. The error is a message for users.
    fn identify(&self, admin_address: &str) -> impl Future<Output = Result<Identified, String>>;

    /// Transfers this member's leaderships, and declines new ones for `duration`. Waits up to five seconds, and returns
    /// the number that remain.
    fn evict(&self, duration: Duration) -> impl Future<Output = usize>;

    /// Ends the current eviction early, if there is one.
    fn end_eviction(&self);

    /// Sends a step of a recovery to the member at this admin address, or runs it here if there is no address.
    fn recovery_step(
        &self,
        at: Option<&str>,
        request: recovery::Request,
    ) -> impl Future<Output = Result<Survey, String>>;

    /// Sends a question about its records to the member at this admin address, and returns the body of the response. The error
    /// is a message for users.
    fn ask(&self, _at: &str, _question: Bytes, _timeout: Duration) -> impl Future<Output = Result<Bytes, String>> {
        std::future::ready(Err("this router has no other members".to_owned()))
    }

    /// Whether the link to another member is up, or has a relay.
    fn is_linked(&self, member: MemberId) -> bool;

    /// Returns the member through which this one reaches another, if their link is down.
    fn relay(&self, _member: MemberId) -> Option<MemberId> {
        None
    }

    /// Returns [`annulus_core::health::Ranking::write_time`].
    fn write_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether this member has served, and now can't. Unlike [`Self::status`], it is cheap.
    fn sheds_clients(&self) -> bool {
        false
    }
}

/// The identity that a node reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identified {
    pub id: MemberId,
    pub name: String,
    /// Empty if the zone is unknown, or zones are not used.
    pub zone: String,
    /// The store that it belongs to; `None` when it belongs to none yet.
    pub cluster: Option<ClusterId>,
    /// Epoch of its map; 0 if it has none.
    pub epoch: u64,
    /// `None` for older releases, which do not report it.
    pub peer_address: Option<String>,
}

/// The status of a member, for `GET /admin/v1/status` and the readiness probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    pub id: MemberId,
    pub name: String,
    /// The configured zone, or else the zone in the map. May be empty.
    pub zone: String,
    /// The weight and the addresses are from the configuration, not from the map.
    pub weight: u32,
    pub client_address: String,
    pub peer_address: String,
    pub admin_address: String,
    /// The store that it belongs to; `None` before bootstrap.
    pub cluster: Option<ClusterId>,
    /// Epoch of the newest map that it knows; 0 before bootstrap.
    pub epoch: u64,
    /// One sentence for each reason. Empty if all replicas of the member have a leader and have caught up.
    pub not_ready: Vec<String>,
    /// Whether it should get requests. Unlike `not_ready`, this does not change during elections and moves.
    pub can_serve: bool,
    /// Whether its store was recovered without it.
    pub is_given_up: bool,
    pub lanes: usize,
    /// Number of voting replicas.
    pub replicas: usize,
    /// Number of replicas that are still catching up.
    pub moves_in: usize,
    /// Number of groups that it leads.
    pub leaders: usize,
    /// Whether it currently declines leadership.
    pub evicted: bool,
    /// `None` if the system does not report it.
    pub disk: Option<DiskSpace>,
    pub uptime: Duration,
}

/// Size and usage of the disk of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Space that is available to this process.
    pub free_bytes: u64,
    pub total_bytes: u64,
    /// Space that the volume's files use.
    pub data_bytes: u64,
}

/// The state of a node without a map, for its log, its readiness and its errors. Clients look for the first words.
pub(crate) const WAITS_FOR_STORE: &str = "this node belongs to no store yet: it waits for `annulus init` or `annulus members add`, \
                                          or on Kubernetes for the operator";

/// The reason why a bootstrap failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// This member already has a different map. The two ids are equal if only the content differs.
    #[error("this member belongs to cluster {ours}, whose first map differs from the requested one (cluster {theirs})")]
    Conflict {
        /// The cluster that this member belongs to.
        ours: ClusterId,
        /// The cluster in the request.
        theirs: ClusterId,
    },
    /// The map does not name this member.
    #[error("this member, {member}, is not among the members in the request")]
    NotAMember { member: MemberId },
    /// This member is configured with another zone than in the map.
    #[error("this member, {member}, is configured with zone `{configured}`, and the request names `{asked}`")]
    OtherZone {
        member: MemberId,
        configured: String,
        /// The zone in the request.
        asked: String,
    },
    /// Another member that the map names belongs to another store.
    #[error("the member `{name}` belongs to cluster {theirs} already, and the request would create cluster {asked}")]
    Taken {
        /// The other member's name.
        name: String,
        /// The cluster that it belongs to.
        theirs: ClusterId,
        /// The cluster in the request.
        asked: ClusterId,
    },
    /// The map could not be stored or agreed on in time. The request can be retried.
    #[error("the map could not be agreed on: {reason}")]
    Unreachable { reason: String },
}
