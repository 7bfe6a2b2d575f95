//! A short test with real processes for each feature. `cargo test` runs them, and `tests/processes/long` has the long ones.

mod backups;
mod copies;
mod etcd;
mod imports;
mod incidents;
mod init;
mod keys;
mod locks;
mod membership;
mod readme;
mod security;
mod sidecar;
mod transactions;
mod watches;

use std::time::Duration;

/// Time limit for every wait.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
