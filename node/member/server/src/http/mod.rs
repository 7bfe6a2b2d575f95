//! The HTTP API of a member. Converts requests into operations for groups, and replies into responses.
//!
//! ```text
//! socket ─▶ annulus-http ─▶ serve (route) ─▶ admission ─▶ handler ─▶ Router
//! ```
//!
//! A module imports only those in the rows below it:
//!
//! | modules | content |
//! | --- | --- |
//! | `serve` | connections, and the routes of keys, locks, transactions and watches |
//! | `management` | all other routes |
//! | `keys`, `txn`, `backup` | handlers |
//! | `locks`, `admin` | handlers; fences, and requests to all partitions |
//! | `reads` | listings, and reads in a moment |
//! | `watch`, `etcd`, `insight`, `info` | handlers |
//! | `admission` | callers, their rights and limits, and the records of their requests |
//! | `state` | the state of an I/O thread, and the state that all threads share |
//! | `protocol` | parameters, headers, JSON and failures |
//!
//! All client input is parsed and validated here, once. A rejected request gets a problem that names the limit or the
//! field. [`annulus_api`] defines the routes, headers and bodies.
//!
//! This module never reads a partition directly, never retries a write, and never uses more than its `limits` allow. A
//! request stays on its I/O thread, which never blocks on another thread. The few shared counters are atomics.

mod admin;
mod admission;
mod backup;
mod etcd;
mod info;
mod insight;
mod keys;
mod locks;
mod management;
mod protocol;
mod reads;
mod serve;
mod state;
mod txn;
mod watch;

#[cfg(test)]
mod tests;

pub use admin::plan::body as plan_body;
pub use info::ring::body as ring_body;
pub use management::Management;
pub use serve::serve;
pub use state::limits::{Limits, WatchLimits};
pub use state::port::Port;
pub use state::resources::Resources;
