//! Deterministic simulation of a whole store, in one thread and in virtual time. The seed determines every run.
//!
//! ```text
//!   scenario ─ parameters of the run            trace ─ event log, identical for the same seed
//!      │
//!   world ── events (virtual time) ── nemesis ─────────────────────────────┐
//!      │                                                                    ▼
//!   clients ─────────────────▶ node ── lane (its threads) ── core Lane      crashes, cuts, pauses, clocks,
//!      │   ◀─replies──    │ ▲            │                             slow and full disks, lost messages
//!      ▼                  │ └─frames─ network                               │
//!   history               └────────── storage: WAL, overlay, redb, identity │
//!      │                                 └── disk (loses what is not synced)┘
//!      ▼
//!   checks, linearizability, locks::checks
//! ```
//!
//! `keyspaces`, `locks`, `moments`, `txns` and `watches` have the parameters, the records and the checks of a feature.
//! They are used by its client in `clients`, and by the member's side in `serving`.
//!
//! `operated` provides the same store to tests that control the machines and run the real operator. Those tests start
//! and stop members, and send requests to their admin ports (`admin`).
//!
//! The core and the storage, including redb, are production code. So are the decisions of flow control, membership,
//! routers and coordinators. Threads, timers and the order of a member's disk writes are modelled, as steps in the event
//! queue. The network has no connections, so a member also receives the frames of members that it has removed. The server
//! rejects their connections. The simulator never reads a real clock, and its only source of randomness is [`rng::Rng`].

pub mod admin;
mod admin_port;
pub mod bad_blocks;
pub mod calls;
pub mod checks;
pub mod clients;
mod crashes;
mod damage;
mod damages;
pub mod disk;
pub mod environment;
pub mod error;
pub mod events;
pub mod faults;
pub mod growth;
pub mod history;
pub mod keyspaces;
pub mod lane;
pub mod linearizability;
pub mod load;
pub mod locks;
mod membership;
pub mod moments;
pub mod names;
mod nemesis;
pub mod network;
pub mod node;
pub mod old_volume;
pub mod operated;
pub mod operator;
mod profile;
mod recoveries;
mod recovery;
mod releases;
pub mod requester;
pub mod ring_checks;
pub mod rng;
mod router;
pub mod scenario;
pub mod seeds;
mod sensors;
mod serving;
pub mod slow;
pub mod standby;
pub mod suite;
pub mod trace;
pub mod txns;
pub mod watches;
pub mod work;
pub mod world;

pub use profile::Profile;
pub use world::{Report, run};
