//! The clients of a run. They send requests through members, and record the responses for the checks.

mod calls;
pub mod key_client;
pub mod keyspace_client;
pub mod listing_client;
pub mod lock_client;
mod locked_txn;
pub mod moment_checks;
pub mod moment_client;
mod moment_reading;
pub mod random_txns;
pub mod restore_client;
pub mod txn_client;
