//! The protocol of etcd 3.6, as gRPC and as JSON. This crate does no I/O.
//!
//! ```text
//!  bytes ─▶ splitter ─▶ format ─▶ messages ─▶ plan ─▶ transaction of a keyspace
//!                                              │ shape        │ outcome
//!  bytes ◀────────────────────────────────── results ◀────────┘
//!                                              └─ listing: reads further pages from a `Source`
//! ```
//!
//! # Why this is not tonic
//!
//! tonic needs futures that can move between threads, and holds each message in memory. A request of a member stays on its
//! thread, and a response can be larger than the member's memory.

mod format;
mod json;
mod limits;
mod listing;
pub mod messages;
mod method;
mod plan;
mod query;
mod results;
mod splitter;
mod status;
mod trailers;

#[cfg(test)]
mod tests;

pub use format::{Format, List, Message};
pub use limits::{MAX_JSON_BYTES, check_key, is_beyond_limits, max_json_bytes, request_bytes_in};
pub use listing::Source;
pub use method::{Method, parse_timeout, unimplemented};
pub use plan::{Plan, Shape};
pub use query::key_range;
pub use results::{OperationWork, Parts, Results};
pub use splitter::Splitter;
pub use status::{Code, Status};
pub use trailers::success_trailers;
