//! Measures Annulus and etcd under the same load. docs/benchmarks.md describes the method.
//!
//! ```text
//!  Store ── starts, stops ──────────────────▶ three members ◀── CPU time and memory, from /proc
//!  Load ─── clients: HTTP/1.1 or gRPC ──────▶       │
//!    └─▶ a Sample for each round ─▶ medians ─▶ Comparison ─▶ table, chart
//! ```
//!
//! # Invariants
//!
//! - Both systems get the same keys, values and operations, through the same HTTP library.
//! - A failed request is counted and reported. It is never retried, and never counts as an operation.
//! - Dropping a [`Store`] stops its processes, and removes its folder.

mod annulus;
mod chart;
mod client;
mod error;
mod etcd;
mod load;
mod machine;
mod operation;
mod policy;
mod process;
mod results;
mod store;
mod table;
mod transport;

pub use chart::chart;
pub use error::Error;
pub use load::{CONTENDED_KEYS, Load};
pub use machine::describe_machine;
pub use operation::Operation;
pub use results::{Comparison, Sample, number};
pub use store::Store;
pub use table::table;
