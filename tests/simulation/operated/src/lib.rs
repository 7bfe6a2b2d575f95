//! Simulates the store together with its operator, with faults in both. The real core runs on simulated disks and a
//! simulated network. The real reconcile loop runs against a simulated API server. All share one virtual clock.
//!
//! ```text
//!   actions ── spec changes and faults ─────▶ simulated API server ◀──▶ operators ── the real rounds
//!                                                   │                       │
//!                                                machines                 stores ── admin requests
//!                                                   ▼                       ▼
//!                                    the simulator: members, disks, network, clients, checks
//! ```

pub mod actions;
mod machines;
mod names;
mod operators;
mod perform;
pub mod run;
mod stores;
pub mod suite;
