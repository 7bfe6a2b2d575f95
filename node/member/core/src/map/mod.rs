//! The map: a versioned record of the members, the assignment of partitions, and the moves in progress.
//!
//! ```text
//!  command ─▶ command::next ───┐                          ┌─▶ map (one record, the epoch rises by one)
//!                              ├─▶ Change ─entry─▶ machine ┼─▶ history (the last changes and their reasons)
//!  reports ─▶ planner::next ───┘   of group 0             └─▶ every member (creates and removes replicas)
//! ```
//!
//! Group 0, the map group, replicates the map and the [`policy`]. Every member stores the map with the highest epoch
//! that it has seen. [`Map::bootstrap`] creates the first map. It is deterministic, so an interrupted bootstrap can be
//! repeated. Every later map results from a [`Change`]. Only the map group's leader computes changes, so members of
//! different releases cannot compute different maps.
//!
//! A [`Move`] adds, removes or replaces one voter of a group. The group's leader performs it (see `replica::reconfiguration`)
//! and reports its configuration. The planner records the result once the group has fenced off all older epochs.
//!
//! # Invariants
//!
//! - `command`, `planner`, `balance` and `plan` read only the map and the reports that are passed to them.
//! - A report alone never removes a replica. Only a committed map does.
//! - A report from an epoch before a move never ends that move.

pub mod balance;
pub mod change;
mod codec;
pub mod command;
mod gate;
pub mod history;
pub mod level;
pub mod machine;
mod model;
mod moves;
pub mod plan;
pub mod planner;
pub mod policy;
pub mod report;

pub use annulus_types::member::*;
pub use change::{Change, Reason};
pub use command::{Command, Desired, Intent, Refusal};
pub use machine::RECORD_KEY;
pub use model::*;
pub use report::{GroupReport, Report, Reports};
