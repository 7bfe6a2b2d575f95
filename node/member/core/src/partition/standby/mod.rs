//! The role of one partition: primary, closed, or a standby that follows an archive. [`crate::standby`] coordinates the partitions.
//!
//! ```text
//!            Close             Enter, Enter, …
//!  primary ─────────▶ closed ─────────────────▶ standby ──Promote──▶ primary, with higher versions
//!     ▲─────Open────────┘
//!
//!  a standby at point P ──Begin──▶ loading ──Seal──▶ sealed ──Commit──▶ at point Q
//!           ▲                         │                │
//!           └─────Undo, Undo, …───────┴────────────────┘
//! ```
//!
//! A point is a [moment](super::moment) that does not expire. Clients read the keys of that moment, while the records of the next
//! point change the current keys. The moment has saved each old record, so `Undo` needs nothing from the archive.
//!
//! Each command names a run. `Claim` starts a run, and the commands of all earlier runs then have no effect. A run applies at most
//! one point, and writes each key at most once. So the order of its records does not matter, and each command can be repeated.
//!
//! # Invariants
//!
//! - Only a primary applies the writes of clients, grants or renews a lease, or serves linearizable reads of keys and locks.
//! - A closed partition still finishes its open transactions. Its locks have no waiters, so it grants none.
//! - No key or lease of a point expires before the promotion.
//! - The versions of a standby are above those of its point. After a promotion they are above the version in the command.
//!
//! # Why the deadlines of a standby are in the far future
//!
//! Only the primary may expire a key, because a client can renew it there. A promotion can't rewrite all deadlines, because its
//! time must not depend on the data. So the points have their own clock, which is [`CLOCK_LEAD_MS`] ahead of the partition's. A
//! promotion sets the partition clock to that of its point, and each key then has the time that was left at that point.

pub(super) mod apply;
pub mod codec;
mod command;
pub(super) mod read;

pub use command::*;
