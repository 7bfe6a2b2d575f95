//! The Watch service. [`annulus_core::keyspace_watch`] makes the decisions.
//!
//! ```text
//!  requests ─▶ session: one task for each stream ─▶ encoder ─▶ responses
//!                 │
//!            subscription ◀─wakes─ state::keyspace_feeds: one task for each watched keyspace of this I/O thread
//! ```
//!
//! # Invariants
//!
//! - A stream holds no events while it waits for its client or for memory, except one encoded part.
//! - A stream that can't follow its keyspace ends with `Unavailable`, so that its client resumes at another member.

pub(super) mod encoder;
pub(super) mod session;
pub(super) mod subscription;
