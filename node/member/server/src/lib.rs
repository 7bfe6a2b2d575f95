//! The member process of a store: I/O, threads and HTTP around `annulus-core`.
//!
//! ```text
//!  clients ─▶ http ─▶ router ─▶ runtime (lanes) ─▶ storage
//!        └▶ transactions ┘└────▶ peers ◀────┘
//!  node: puts them together, starts and stops them
//! ```
//!
//! The core makes the decisions, and this crate executes them. It contains no Raft logic.
//!
//! # Layers
//!
//! A module imports only those in the rows below it.
//!
//! | modules | content |
//! | --- | --- |
//! | `node` | startup, membership, shutdown, and the implementation of `Router` |
//! | `http` | the API |
//! | `transactions`, `recovery`, `peers`, `admin_calls`, `activity` | work with other members, and records of requests |
//! | `runtime`, `security` | the threads of the lanes, and the policy in effect |
//! | `config` | settings |
//! | `budgets` | memory limits |
//! | `router`, `limiting`, `map_file`, `metrics`, `causes`, `client_tasks` | the trait `Router`, and parts that need no other module |

pub mod activity;
mod admin_calls;
pub mod budgets;
pub mod causes;
mod client_tasks;
pub mod config;
pub mod http;
mod limiting;
mod map_file;
pub mod metrics;
pub mod node;
pub mod peers;
mod recovery;
pub mod router;
pub mod runtime;
pub mod security;
pub mod transactions;
