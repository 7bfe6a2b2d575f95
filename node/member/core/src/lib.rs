//! All decisions of the Annulus data plane: ring, map, partitions, replicas, lanes, transactions.
//!
//! ```text
//!  codec ◀─ group ◀─┬─ map ───────┬◀─ request, message, recovery ◀─ replica ◀─ lane        a ◀─ b: b imports a
//!                   └─ partition ─┘
//!  below partition: changes (for watches), state and fetch (records); below replica: health (slow members); below lane: shares
//!  above them: frame (sent between members), wal (written to disk), txn (transactions over several partitions), watch, moment,
//!  standby, keyspace_watch, listing, routing (the target and the retries of a request), flow (admission and checkpoints of a lane), membership
//! ```
//!
//! Everything here is synchronous and pure: time and bytes are arguments, and results are values. Nothing here opens a file or a socket,
//! reads a clock, draws random numbers or starts a thread. The simulator therefore drives all of it, and the same seed gives the same
//! bytes.
//!
//! This crate is internal to Annulus and can change in every release. Programs use `annulus-client`.
//!
//! # Invariants
//!
//! - `Cargo.toml` lists no crate that can do I/O, read a clock, draw random numbers or start threads. The only
//!   exceptions are dependencies of raft-rs that are never called (see `replica::node::timeout`).

pub mod bugs;
pub mod changes;
pub mod clones;
pub mod codec;
pub mod fetch;
pub mod flow;
#[cfg(test)]
mod format_tests;
pub mod frame;
pub mod group;
pub mod health;
pub mod id;
pub mod keyspace_watch;
pub mod lane;
pub mod listing;
pub mod map;
pub mod membership;
pub mod message;
pub mod moment;
pub mod partition;
pub mod phases;
pub mod recovery;
pub mod replica;
pub mod request;
pub mod ring;
pub mod routing;
pub mod shares;
pub mod standby;
pub mod state;
pub mod time;
pub mod txn;
pub mod wal;
pub mod watch;
