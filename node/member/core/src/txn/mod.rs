//! The coordinator side of transactions. These are pure state machines that emit requests to partitions and consume
//! their replies.
//!
//! ```text
//!             ┌─ one partition: Alone ────────────────────────────────────────────────▶ answer
//! Transaction ┤                                    ┌─ all prepared: committed ─▶ answer, then finished in the background
//!             └─ several: Prepare, all at once ────┤
//!                   ▲                              └─ one is not: Abort at the anchor ─▶ answer, or the next attempt
//!                   └──────── the next attempt ◀──────────────────────────┘
//! ```
//!
//! `docs/transactions.md#commit-protocol` explains the protocol, and [`crate::partition::txn`] is the participant side.
//! The commit rule is from CockroachDB's "Parallel Commits" (2019). Deadlocks are avoided with wait-die (Rosenkrantz,
//! Stearns and Lewis, "System level concurrency control for distributed database systems", 1978).
//!
//! A [`driver`] runs each of these machines against its deadline.
//!
//! # Invariants
//!
//! - An attempt is committed once all its partitions have prepared it. It never commits after a partition has
//!   permanently rejected it, or after the *anchor*, its first partition, has aborted it.
//! - Until a partition has recorded the decision, only the coordinator knows that the transaction is committed. A
//!   [`Recovery`] first makes every unprepared partition reject the attempt, and then lets the anchor decide.
//! - A coordinator never reports that nothing was changed while another attempt may still commit.
//! - A transaction that holds keys or locks never waits for an older one. It releases everything, waits, and retries
//!   with its original priority, so it cannot starve.

mod closes;
mod contention;
mod coordinator;
pub mod driver;
mod finishing;
mod recoveries;
mod recovery;
mod snapshot;
mod transaction;

pub use closes::DeferredCloses;
pub use contention::Contention;
pub use coordinator::{Answer, Coordinator, Failure};
pub use recoveries::Recoveries;
pub use recovery::Recovery;
pub use snapshot::{Seen, Snapshot};
pub use transaction::*;
