//! The Kubernetes operator: manages each `StorageCluster`, with its certificates, backups, keyspaces and sidecars.
//!
//! ```text
//!  API server ─▶ watches ─▶ queue ─▶ round ─▶ requests to the API server and to the members
//!                   └─────▶ caches ────┘
//! ```
//!
//! A *round* is one reconciliation of one store. `clusters`, `keyspaces`, `backups` and `security` each have their own
//! rounds and their own queue.
//!
//! # Layers
//!
//! A module imports only modules that are below it in this table.
//!
//! | layer | module | content |
//! | --- | --- | --- |
//! | process | [`operate`] | holds the lease, and runs the queues and the webhook |
//! | webhook | [`inject`] | adds sidecars to pods |
//! | rounds | [`clusters`] | pods, volumes and members |
//! | | [`keyspaces`] | StorageKeyspace resources |
//! | | [`backups`] | Jobs for backups, schedules, restores and standbys |
//! | | [`security`] | certificates and the policy |
//! | shared state | [`context`] | the input of every round |
//! | | [`health`] | the operator's own endpoints |
//! | | [`metrics`] | all Prometheus series |
//! | clients | [`stores`] | requests to members |
//! | | [`kubernetes`] | requests to the API server, watches and caches |
//! | pure functions | [`resources`] | builds pods, volume claims and Services |
//! | | [`custom_resources`] | interprets specs and statuses |
//! | | `rotation` | chooses the next step for a certificate |
//! | utilities | [`queue`] | schedules rounds |
//! | | [`text`] | formats errors and logs |
//!
//! # Invariants
//!
//! A settled cluster has an empty plan. It causes no requests to the API server except watches, the lease, and these
//! once per minute: its status, its Secrets and Certificates, the API server's public keys, and a list of pods
//! without sidecars. The webhook's certificates are checked once an hour.

pub mod backups;
pub mod clusters;
pub mod context;
pub mod custom_resources;
pub mod health;
pub mod inject;
pub mod keyspaces;
pub mod kubernetes;
pub mod metrics;
pub mod operate;
pub mod queue;
pub mod resources;
mod rotation;
pub mod security;
pub mod stores;
pub mod text;
