//! The restore of a backup into one partition.
//!
//! ```text
//!  without keys ──Begin──▶ restoring: Load, Load, … ──Finish──▶ serving, with higher versions
//!       ▲                      │
//!       └──Cancel, Cancel, …───┘
//! ```
//!
//! A restore consists of numbered steps. Each step writes a key at most once, and starts when the previous step is
//! complete in all partitions. So a restore can resume at the highest step that any partition has seen.
//!
//! # Invariants
//!
//! - A partition that is restoring rejects the requests of clients.
//! - A `Load` of an earlier step has no effect. Otherwise a delayed request could undo a later change.
//! - Every command can be repeated.

pub(super) mod apply;
pub mod codec;
mod command;

pub use command::*;
