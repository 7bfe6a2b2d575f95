//! The part of a moment in one partition. [`crate::moment`] coordinates the partitions.
//!
//! ```text
//!  Mark ─▶ marked ──Settle──▶ readable ──End, expiry, too many changes──▶ ended ──Expire entries──▶ removed
//!                              ▲    │
//!                              └Keep┘
//! ```
//!
//! A moment copies nothing when it is marked. Before a key changes for the first time after the mark, the partition
//! saves the key's record for the moment. A read of the moment prefers the saved record to the current one.
//!
//! A transaction that is prepared at the mark may belong to the moment, although its writes come later. Until `Settle`
//! names these transactions, the partition keeps their results apart.
//!
//! # Invariants
//!
//! - All reads of a readable moment return the same records, on every replica.
//! - The saved records of a moment take at most the size of the partition at the mark, plus [`Command::Mark::spare_bytes`].
//!   Those of keyspaces have their own limit: see `keyspace::saving`. The point of a standby is a pinned moment, which has no limit.
//!
//! # Why the saved records are replicated state
//!
//! A read transaction of redb would cost no extra writes. But it exists in one process, so a restart, an election or a
//! move would end the moment, and with it a long backup. It would also keep every page of the lane, without a limit.

pub(super) mod apply;
pub mod codec;
mod command;
pub(super) mod read;
mod record;

pub use command::*;
pub(super) use record::{Saved, keyspace_content_key, read_batch, read_saved};
