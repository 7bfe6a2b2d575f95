//! An in-memory Kubernetes API server and cluster for tests.
//!
//! The operator runs against it through a real `kube::Client`. The server implements the behaviour that controllers
//! often get wrong: resource versions, conflicts, server-side apply with field ownership, finalizers, interrupted
//! watches and immutable fields. [`Cluster::step`] simulates the scheduler, volume provisioner, kubelet and garbage
//! collector. [`Rule`]s inject faults. [`Cluster::listen`] serves the cluster to other processes.
//!
//! ```text
//!   kube::Client ── service ── request ──▶ faults ──▶ verbs ── rules, apply ──▶ store ──▶ watch ──▶ kube::Client
//!                                                       ▲
//!                      tests ── typed ──────────────────┤
//!                      step ─── kubelet, scheduler ─────┘
//! ```
//!
//! The simulation is deterministic: it never reads a clock, and all randomness derives from the seed. It has no
//! schemas, so it neither prunes unknown fields nor validates custom resources.

mod apply;
mod cluster;
mod error;
mod faults;
mod fields;
mod kubelet;
mod loopback;
mod machines;
mod request;
mod resources;
mod rules;
mod scheduler;
mod server;
mod service;
mod session;
mod store;
mod typed;
mod untyped;
mod verbs;
mod volumes;
mod watch;

#[cfg(test)]
mod tests;

pub use cluster::Cluster;
pub use error::Error;
pub use faults::{Fault, Rule, RuleId, WatchDelay, WatchEnd};
pub use loopback::{Port, Received, Reply};
pub use machines::NodeState;
pub use request::Verb;
pub use resources::{Key, Kind, Resource};
pub use server::Write;
pub use session::Session;
pub use typed::ClassOptions;
