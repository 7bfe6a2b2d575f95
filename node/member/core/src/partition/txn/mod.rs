//! The participant side of transactions. A partition prepares its part and later applies the decision.
//!
//! ```text
//!              conflict, stale fence, …: nothing is kept
//!            ┌───────────────────────────────▶
//!  Prepare ──┤                    Resolve (the anchor has decided), Decide: abort
//!            └─▶ open: prepared ──────────────────────────────────▶ finished, for a while
//!                   │  its keys are held                                ▲
//!                   └── Decide: commit ─▶ open: decided ── Close, Resolve
//!                                         (until every participant is)
//!  Alone ─────────────────────────────────────────────────────────▶ finished: single-partition transaction
//!  Probe, or an abort, of an unknown attempt ─────────────────────▶ finished: aborted. A later Prepare is rejected.
//! ```
//!
//! A prepared transaction has exclusive holds on the keys that either branch writes. It has shared holds on the keys
//! that it only reads, and on the locks in its conditions. A hold covers one key or lock. It can cover a missing key,
//! but not a prefix.
//!
//! `apply` prepares attempts, `finish` applies decisions, and `actions` reads and writes their keys. `open` keeps the
//! open attempts, and `holds` is their in-memory index. `finished` keeps the results. `record`
//! and `codec` define the encodings. [`crate::txn`] is the coordinator side, and
//! `docs/transactions.md#commit-protocol` explains the protocol.
//!
//! # Invariants
//!
//! - A held key or lock is not changed by other requests, and does not expire.
//! - No other request reads an exclusively held key, because the coordinator may already have reported the commit.
//!   Stale reads return the old value.
//! - A transaction that holds keys or locks never waits for an older one.

mod actions;
pub(super) mod apply;
pub mod codec;
mod command;
mod deadlines;
mod finish;
mod finished;
mod holds;
mod open;
mod record;

pub use annulus_types::txn::*;
pub use command::*;
pub use holds::{Blocker, resources, uses_any};
