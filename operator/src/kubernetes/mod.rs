//! Access to the API server: the client, the watches and their caches, events, and the operator's lease.

pub(crate) mod absence;
pub mod caches;
pub(crate) mod events;
pub mod lease;
pub(crate) mod nodes;
pub mod requests;
pub mod sidecars;
pub mod snapshot;
pub mod subset;
pub mod troubles;
pub mod watches;
