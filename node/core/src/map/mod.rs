//! The map: the versioned statement of who the members are, which of them hold which partition, and what is moving.
//!
//! ```text
//!  command ─▶ command::next ───┐                          ┌─▶ map (one record, the epoch rises by one)
//!                              ├─▶ Change ─entry─▶ machine ┼─▶ history (the last changes and their reasons)
//!  reports ─▶ planner::next ───┘   of group 0             └─▶ every member: who holds what, and what to do about it
//! ```
//!
//! Group 0 (the map group) replicates it, and the [`policy`]. Every member keeps a copy of the newest map it has seen; the epoch
//! tells which of two is newer. A store's first map is made by [`Map::bootstrap`], a pure function: asked twice with the
//! same members it makes the same bytes, so that a bootstrap that was cut short can be repeated. Every later one is an
//! older one with a [`Change`], worked out by the map group's leader alone and replicated as such, so that no two
//! versions of the program ever work out different maps.
//!
//! **What a move is.** [`Move`] says that a group's configuration is to change by one voter. The group's own leader
//! carries it out (see `replica::configure`) and reports how its configuration stands; the planner records that here
//! when the group has fenced off everything that was decided under an older epoch.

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
