//! Finds the members that run but make little progress, and the links that are down between running members.
//!
//! ```text
//!  Sample (each tick) ─▶ Meter ─▶ Measurements ─▶ Diagnosis ─▶ Vitals ─▶ all other members
//!                                                     ▲
//!                     Vitals of the others ─▶ Peers ──┴─▶ Ranking: lanes move their leaderships
//!                                                         Paths: frames go through a third member
//! ```
//!
//! # Invariants
//!
//! - No guarantee about data depends on this module. A wrong result can only delay requests, or make their outcome unknown.
//! - A member is slow only in comparison with a majority of the members that have measurements, or with the only other one.
//! - A slow member still votes and stores entries. It keeps leading a group whose election would wait for its syncs.
//! - A member with a hung disk stops serving only the groups that have a majority without it.
//!
//! # Why each member judges itself
//!
//! Only the member can distinguish its disk from its network. A decision of the map group would need the sync of a leader, which may be
//! the member that hangs.

mod diagnosis;
mod evidence;
mod meter;
mod monitor;
mod peers;
mod ranking;
#[cfg(test)]
mod tests;
mod vitals;

pub use meter::{SAMPLE_INTERVAL, Sample};
pub use monitor::{Monitor, Update};
pub use peers::{Path, Paths, Relay};
pub use ranking::{Rank, Ranking};
pub use vitals::{Cause, Fault, HEALTH_LEVEL, Measurements, Vitals};
