//! Changes of keys and locks, as replicas record them and members exchange them. [`crate::watch`] turns them into watches.
//!
//! ```text
//!  log entry ──apply──▶ Change … ──▶ History of the replica ──Request::Changes──▶ Batch
//! ```
//!
//! # Invariants
//!
//! - Only applied entries have changes, so no change is visible before it is committed.
//! - All replicas of a partition give a change the same [`Position`].
//!
//! # Why the history is not the Raft log
//!
//! The log does not contain what changed. A condition may have failed, an expiry names no keys, and a transaction's values
//! are in an earlier entry than its decision. Versions are no positions either: a transaction's write has the index of its
//! prepare entry.
//!
//! # Why the history is only in memory
//!
//! Another replica has the changes that a restarted one has lost. If none has them, a reset repairs the watch. A history on
//! disk would double the writes of every put.

mod bookmarks;
mod change;
pub mod codec;
mod filter;
mod history;
mod request;

pub use bookmarks::Bookmarks;
pub use change::{Change, Effect, Holder, Name, Position, Space};
pub use filter::{Filter, Selector};
pub use history::{History, Read};
pub use request::{Batch, ChangesQuery, CurrentQuery, Request, Response, Rest, WATCH_LEVEL};
