//! A member of the store as a process: the shell around `annulus-core`.
//!
//! ```text
//!  clients ─▶ http ─▶ router ─▶ runtime (lanes) ─▶ storage
//!        └▶ transactions ┘└────▶ peers ◀────┘
//!  node: puts them together, starts and stops them
//! ```
//!
//! The core decides; everything here carries out. No module here knows Raft.

pub mod budgets;
pub mod config;
pub mod files;
pub mod http;
pub mod logging;
pub mod metrics;
pub mod node;
pub mod peers;
mod recovery;
pub mod router;
pub mod runtime;
pub mod security;
pub mod transactions;
pub mod units;

/// The limit on open files, for commands that open many connections.
pub use annulus_net::open_files;
/// What a member keeps on disk.
pub use annulus_storage as storage;
