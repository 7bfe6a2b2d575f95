//! The requests that a member serves in several steps. The core makes the decisions, as it does in the server.

mod keyspaces;
mod txns;
mod watches;
