//! The HTTP API of a member. Converts requests into operations for groups, and replies into responses.
//!
//! ```text
//! socket ─▶ annulus-http ─▶ edge (route) ─▶ gate (caller) ─▶ kv · scan · lock · txn · ring · admin … ─▶ Router
//! ```
//!
//! All client input is parsed and validated here, once. A rejected request gets a [`problem`] that names the limit or
//! the field.
//!
//! This module never reads a partition directly, never retries a write, and never uses more than its `limits` allow. A
//! request stays on its I/O thread, which never blocks on another thread. The few shared counters are atomics.

mod admin;
mod backup;
mod base64_field;
mod caller;
mod condition;
mod cursor;
mod delete_prefix;
mod edge;
mod evict;
mod fence;
mod gate;
mod headers;
mod history;
mod kv;
mod limits;
mod listing;
mod lock;
mod lock_view;
mod map_group;
mod members;
mod openapi;
mod page;
mod plan;
mod policy;
mod probes;
mod query;
mod recovery;
mod renewals;
mod ring;
mod scan;
mod touch;
mod txn;
mod txn_body;
mod txn_view;
mod watch;

#[cfg(test)]
mod tests;

pub use annulus_http::problem;
use annulus_http::response::Response;
pub use edge::serve;
pub use limits::{Limits, Resources, WatchLimits};
pub use plan::body as plan_body;
pub use ring::body as ring_body;

/// A port of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// For clients.
    Client,
    /// For the operator.
    Admin,
}

impl Port {
    fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Admin => "admin",
        }
    }
}

/// Epoch of the map at the time of the response, or 0 before bootstrap.
pub(crate) const EPOCH_HEADER: http::HeaderName = http::HeaderName::from_static("annulus-epoch");
/// The last known leader of the key's partition. Only set if that is not the responding member.
pub(crate) const LEADER_HEADER: http::HeaderName = http::HeaderName::from_static("annulus-leader");
/// Remaining time of a key that expires, in the format of the `ttl` parameter.
pub(crate) const TTL_HEADER: http::HeaderName = http::HeaderName::from_static("annulus-ttl");
