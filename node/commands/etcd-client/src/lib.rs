//! The client's side of etcd's API. The import of a keyspace reads an etcd with it, the [`sidecar`] calls the members,
//! and the command line reads a keyspace with the [`reader`].
//!
//! ```text
//!  channel: chooses a server ─▶ link: one HTTP/2 connection ─▶ responses: messages, within a memory limit
//! ```
//!
//! # Why this is not the crate `etcd-client`
//!
//! The sidecar forwards messages that are larger than its memory, and must know whether a failed request was sent.

mod channel;
mod link;
pub mod reader;
mod responses;
pub mod sidecar;

pub use channel::{Channel, parse_endpoint};
pub use link::{Call, Failure, Link, Pings};
pub use responses::{Piece, Responses};
