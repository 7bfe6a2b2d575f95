//! The requests and responses of a simulated admin port.
//!
//! Requests to the map group are routed like client requests ([`ADMIN_CLIENT`]). The member handles all others locally.

use std::sync::Arc;

use annulus_core::id::{ClusterId, MemberId};
use annulus_core::lane::Reply;
use annulus_core::map::Map;
use annulus_core::membership::EvictionProgress;

/// The client number reserved for the operator's requests to the map group.
pub const ADMIN_CLIENT: usize = usize::MAX;

/// A request to a member's admin port.
#[derive(Debug)]
pub struct AdminRequest {
    /// Matches the response to the request.
    pub number: u64,
    pub command: AdminCommand,
}

/// An admin operation that the member handles locally.
#[derive(Debug)]
pub enum AdminCommand {
    Status,
    Ring,
    /// Creates the store with this initial map.
    Bootstrap(Arc<Map>),
    /// Transfers all leadership to other members.
    Evict,
}

/// The identity and state of a member.
#[derive(Debug)]
pub struct Status {
    pub id: MemberId,
    pub name: String,
    /// `None` before the bootstrap.
    pub cluster: Option<ClusterId>,
    pub epoch: u64,
    pub ready: bool,
}

/// A response from a member's admin port.
#[derive(Debug)]
pub enum AdminResponse {
    Status(Box<Status>),
    /// The member's map, and the last known leader of each group.
    Ring(Option<Arc<Map>>, Vec<Option<MemberId>>),
    Bootstrapped(Result<(), String>),
    /// Number of groups that the member still leads.
    Evicted(u64),
    /// A reply from the map group.
    Reply(Reply),
}

/// A leader eviction in progress.
#[derive(Debug)]
pub(super) struct Eviction {
    /// The pending request, or `None` after the response was sent.
    pub(super) pending_request: Option<u64>,
    pub(super) began: u64,
    pub(super) progress: EvictionProgress,
}
