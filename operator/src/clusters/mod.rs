//! Creates and manages the pods, volumes and members of each StorageCluster.
//!
//! ```text
//!  round: observe ─▶ validate ─▶ plan ─▶ apply ─▶ status ─▶ events
//!            ▲                             │
//!            └── Kubernetes, the members ◀─┘
//! ```
//!
//! # Invariants
//!
//! `plan`, `status` and `validate` are pure. They never read the cluster, a clock or the store.

pub mod addresses;
pub mod apply;
mod events;
pub mod model;
pub mod observe;
pub mod plan;
mod round;
pub mod status;
pub mod validate;

pub use round::{Error, Round, explain, reconcile};
