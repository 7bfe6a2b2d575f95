//! The watches of a keyspace, with the rules of etcd's Watch service.
//!
//! ```text
//!  any replica ──one poll──▶ Feed: recent events, and the watches that have unread ones
//!       │                      │ wakes
//!       └──older events──▶ Stream: the watches of one client ──▶ responses, as fast as the client reads
//! ```
//!
//! A watch is a range and a revision. It has no queue, so a slow client costs no memory and delays no other client.
//!
//! # Invariants
//!
//! - A watch receives each event from its start once, in order, or it is cancelled as compacted.
//! - A watch can start before the compacted revision, if the keyspace knows that its range has no event there.
//! - A revision is in one response, or in consecutive parts.
//! - The revision of events and of progress never falls for a watch, and all events up to it have been sent.
//! - Each request is handled after a linearizable read that started after the request.
//!
//! # Why a large revision is read twice
//!
//! One delete can have gigabytes of events, and a gRPC message starts with its length. The first pass measures the revision, and the
//! second pass sends it.

mod feed;
mod messages;
mod stream;
mod subscribers;

pub use feed::{Feed, Limits};
pub use messages::{Call, Create, Ending, Next, Pass, Rejection, Request, Response, StreamId, WatchId};
pub use stream::Stream;
