//! Snapshots. `stream` has the protocol. [`outgoing`] and [`incoming`] connect its two ends to Raft and to the state.

pub mod incoming;
pub mod outgoing;
mod stream;
