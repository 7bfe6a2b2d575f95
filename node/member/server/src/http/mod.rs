//! The HTTP API of a member. Converts requests into operations for groups, and replies into responses.
//!
//! ```text
//! socket ─▶ annulus-http ─▶ serve (route) ─▶ gate (caller) ─▶ kv · scan · lock · txn · ring · admin … ─▶ Router
//! ```
//!
//! All client input is parsed and validated here, once. A rejected request gets a problem that names the limit or the
//! field. [`annulus_api`] defines the routes, headers and bodies.
//!
//! This module never reads a partition directly, never retries a write, and never uses more than its `limits` allow. A
//! request stays on its I/O thread, which never blocks on another thread. The few shared counters are atomics.

mod admin;
mod all_partitions;
mod audited;
mod backup;
mod base64_field;
mod caller;
mod check;
mod condition;
mod console;
mod cursor;
mod deadline;
mod delete_prefix;
mod edge;
mod etcd;
mod evict;
mod failure;
mod fence;
mod gate;
mod headers;
mod history;
mod insight;
mod insight_state;
mod json;
mod keyspaces;
mod kv;
mod limits;
mod listing;
mod listing_batches;
mod lock;
mod lock_lookups;
mod lock_view;
mod map_group;
mod members;
mod moment_reads;
mod openapi;
mod page;
mod plan;
mod policy;
mod port;
mod probes;
mod query;
mod quota;
mod recovery;
mod renewals;
mod resources;
mod ring;
mod scan;
mod serve;
mod touch;
mod txn;
mod txn_activity;
mod txn_body;
mod txn_holds;
mod txn_view;
mod visit;
mod watch;

#[cfg(test)]
mod tests;

pub use limits::{Limits, WatchLimits};
pub use plan::body as plan_body;
pub use port::Port;
pub use resources::Resources;
pub use ring::body as ring_body;
pub use serve::serve;
