//! The lifecycle of a member: opens the volume, starts the threads, and serves until the stop signal.
//!
//! ```text
//!  run ─▶ volume (lock, identity, map) ─▶ lanes ─▶ links ─▶ I/O threads: clients, admin, peers
//!                                                   │
//!                                  membership: no map yet ─▶ bootstrap ─▶ serving
//! ```

mod addresses;
mod collector;
mod disk_space;
mod faults;
pub mod integrity;
mod io;
mod lost_writes;
pub mod membership;
mod monitor;
mod polled;
mod quarantine;
mod rejoin;
mod routing;
mod start;
mod store_metrics;

pub use start::{Error, run};
