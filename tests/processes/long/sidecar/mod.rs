//! Tests of a real sidecar process with a real store.
//!
//! - [`api`]: the sidecar returns the same responses as a member.
//! - [`faults`]: member failures only delay the application's requests.
//! - [`counters`]: applications count under one lock during faults, and no number is counted twice.
//! - [`locks`]: renewal, loss and release of locks. A lost lock is never reported as held.
//! - [`renewal`]: locks that end with the client's connection, or with their lease.
//! - [`suspended`]: the machine of a lock holder is suspended.
//! - [`credentials`]: a sidecar with a token, and a store with access rules.
//! - [`hostile`]: malformed requests, slow clients and too many connections.

mod api;
mod counters;
mod credentials;
mod faults;
mod hostile;
mod locks;
mod renewal;
mod suspended;
