//! The HTTP edge: bytes of clients in, operations for groups out, and back.
//!
//! ```text
//! socket ─▶ annulus-http ─▶ edge (route) ─▶ gate (caller) ─▶ kv · scan · lock · txn · ring · admin … ─▶ Router
//! ```
//!
//! Everything a client says is parsed here, once, into types that can't be wrong; every limit is checked here, and what is
//! refused is a [`problem`] that names the limit or the field. The edge never looks into a partition, never retries a
//! write, and never holds more than its `limits` allow. It stays on the thread that serves it: it waits for no
//! other thread, and the few counters that threads share are atomics.

mod admin;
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

#[cfg(test)]
mod tests;

pub use annulus_http::problem;
use annulus_http::response::Response;
pub use edge::serve;
pub use limits::{Limits, Resources};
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

/// Says the epoch of the map that the answer was made with; 0 before bootstrap.
pub(crate) const EPOCH_HEADER: http::HeaderName = http::HeaderName::from_static("annulus-epoch");
/// Tells a client that the member which answered does not lead the key's partition, and who does as far as it knows.
pub(crate) const LEADER_HEADER: http::HeaderName = http::HeaderName::from_static("annulus-leader");
/// Remaining time of a key that expires, as the parameter `ttl` takes it.
pub(crate) const TTL_HEADER: http::HeaderName = http::HeaderName::from_static("annulus-ttl");
