//! The Kubernetes operator: creates and manages the pods, volumes and members of each `StorageCluster`.
//!
//! ```text
//!  watches ─▶ caches ─┐
//!                     ▼
//!  queue ─▶ reconcile: observe ─▶ validate ─▶ plan ─▶ apply ─▶ status
//!                        │  ▲                          │
//!                        ▼  └── stores: the nodes ─────┘
//! ```
//!
//! One pass of this loop for one cluster is a *round*. Certificates and access rules have separate rounds, in
//! `security`. So have backups, in `backups`, and keyspaces, in `keyspaces`.
//!
//! # Invariants
//!
//! - `plan`, `resources`, `status` and `validate` are pure. They never read the cluster, a clock or the store.
//! - A settled cluster has an empty plan. It causes no requests to the API server except watches, the lease, and these
//!   once per minute: its status, its Secrets and Certificates, the API server's public keys, and a list of pods
//!   without sidecars. The webhook's certificates are checked once an hour.

pub mod addresses;
pub mod apply;
mod archiver;
pub mod backups;
pub mod caches;
pub mod context;
pub mod events;
pub mod health;
pub mod inject;
pub mod integrity_metrics;
mod keyspace_resources;
pub mod keyspaces;
pub mod lease;
pub mod metrics;
pub mod model;
pub mod observe;
pub mod operate;
pub mod plan;
mod process;
pub mod queue;
pub mod reconcile;
pub mod requests;
pub mod resources;
mod rotation;
pub mod security;
pub mod snapshot;
pub mod status;
pub mod stores;
pub mod subset;
pub mod text;
pub mod troubles;
pub mod validate;
pub mod watches;
