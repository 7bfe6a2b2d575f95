//! The etcd API on the client port, as gRPC and as JSON. [`annulus_etcd`] has the protocol.
//!
//! ```text
//!  serve ─▶ admission ───▶ call ─▶ kv · lease · watch · concurrency · cluster · health · snapshot ─▶ Router
//!                       requests ─▶┘            └─▶ responses
//! ```
//!
//! # Invariants
//!
//! - The credentials select the keyspace, or allow the one in `Annulus-Keyspace`. A call uses no other one.
//! - A `serializable` read includes every revision that this member has returned.
//! - No write is sent again after an unknown outcome. The client gets `Unavailable`.
//! - A call with one small request and one small response needs no task, channel or timer of its own.

mod activity;
mod call;
mod cluster;
mod concurrency;
mod credentials;
mod errors;
mod health;
mod kv;
mod lease;
mod prefixes;
mod reader;
mod requests;
mod responses;
pub(super) mod serve;
mod snapshot;
mod watch;
