//! Locks with leases, fencing tokens and a FIFO queue.
//!
//! ```text
//!            ┌── free ─────────────────────────▶ held ──release, lease over──▶ gone
//!  acquire ──┤                                   ▲ │ ▲
//!            ├── held, may wait ──▶ waiting ─────┘ └─┘ renew
//!            │                        │  │  first in the queue, and compatible with the holders
//!            └── held ──▶ refused     │  └──▶ gone: timeout or disconnect
//! ```
//!
//! `queue` is the pure state machine of one lock, `apply` maintains the records, and `codec` encodes them.
//! `released` lets a client repeat a release.
//!
//! # Invariants
//!
//! - The queue is strictly FIFO. No waiter is overtaken, not even by a shared request.
//! - No token of a lock is lower than an earlier one.
//! - A lease expires only through a log entry, which the leader proposes after the partition clock passes the deadline.
//! - A lease never expires before its holder stops relying on it. The holder counts from the time when it sent the
//!   request, because it cannot observe the moment of the grant.
//!
//! # Why a new leader extends all leases
//!
//! Holders may have tried to renew while no leader was available, and a new leader cannot know from its own clock when
//! a lease began. A leader that is new, or was paused for longer than an election takes, therefore first gives every
//! lease one full TTL ([`super::Command::ExtendLeases`]).
//!
//! # Why the token is the index of the acquire entry
//!
//! That index is known as soon as the client is queued, and it increases in grant order because the queue is FIFO. The
//! index of the granting entry would not be unique, because one entry can grant a lock to several shared holders. Since
//! their tokens differ, only the newest shared holder is sure to pass a fence where another one has written.
//!
//! # Why a lock is one record
//!
//! Locks are acquired often and contended rarely. Without waiters, an acquire and a release cost two small writes and
//! two deletes. With one record per waiter, finding the head of the queue would have to skip deleted records. The cost
//! is that a lock with 1,000 waiters rewrites about 100 KB on each change. Waiters and shared holders are limited to
//! 1,024 each.

pub(super) mod apply;
pub mod codec;
mod command;
mod queue;
mod released;

pub use annulus_types::lock::*;
pub use command::*;
