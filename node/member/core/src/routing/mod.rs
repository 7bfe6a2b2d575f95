//! Decides where a member sends a request, and when it retries. The server and the simulator only send and wait.
//!
//! ```text
//!  Route::target ─▶ attempt ─▶ Route::on_reply ─┬─ served, or rejected permanently ─────────────▶ reply
//!        ▲                                      ├─ no time for a retry ─────────────────────────▶ reply
//!        └───────── at once, or after a backoff ┴─ not the leader, blocked, or unknown and repeatable
//! ```
//!
//! # Invariants
//!
//! - After an attempt with an unknown outcome, a request never ends with a rejection. That attempt may have been applied,
//!   or may still be. So a failure of a transaction that its partition does not store counts as a rejection too.
//! - An operation that is not repeatable is sent again only if all its attempts were rejected.
//! - A write that was sent and got no reply has an unknown outcome.
//! - No backoff ends after the deadline.
//! - Cached leaders only affect speed. A lane rejects a request that it must not serve.

mod leaders;
mod lost;
mod route;
#[cfg(test)]
mod tests;

pub use leaders::{LeaderCache, View};
pub use lost::{NOT_SENT, REPLY_GRACE, reply_for_lost_link, reply_for_timeout};
pub use route::{Next, Route};
