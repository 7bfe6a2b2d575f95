//! The member process of a store: I/O, threads and HTTP around `annulus-core`.
//!
//! ```text
//!  clients ─▶ http ─▶ router ─▶ runtime (lanes) ─▶ storage
//!        └▶ transactions ┘└────▶ peers ◀────┘
//!  node: puts them together, starts and stops them
//! ```
//!
//! The core makes the decisions, and this crate executes them. It contains no Raft logic.

pub mod activity;
pub mod budgets;
mod causes;
pub mod config;
pub mod http;
mod limiting;
pub mod logging;
pub mod metrics;
pub mod node;
pub mod peers;
mod recovery;
pub mod router;
pub mod runtime;
pub mod security;
pub mod transactions;

/// The on-disk storage of a member.
pub use annulus_storage as storage;
