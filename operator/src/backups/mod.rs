//! Runs the backups, the schedules, the restore, the final backup and the changes of the role of each store.
//!
//! ```text
//!  schedule ─▶ StorageBackup ◀─ cluster: final backup
//!     │             │              │
//!     │           backup           │            planners: pure
//!     ▼             ▼              ▼
//!  archive,   create, delete    restore         Jobs that run `annulus backup`
//!  verify
//!
//!  role_round ─▶ standby, hand_over ─▶ Jobs that run `annulus standby`
//! ```
//!
//! These rounds have their own queue. One round handles all resources that name one store, which does not have to exist.
//!
//! # Invariants
//!
//! - The operator never accesses the storage of backups. Only the Jobs do.
//! - The result of a Job is in a status before the Job is deleted.
//! - The data of a complete backup is deleted only if its `deletionPolicy` is `Delete`.
//! - A Job whose node is down is replaced. Its pod may still run, so every task tolerates a second pod.
//! - A store without backups causes no requests, and neither does a finished backup.
//!
//! # Why Jobs have a token and no certificate
//!
//! The members' certificate would also open the peer port. A ServiceAccount token has only the right `admin`, and expires.

mod backup;
pub(crate) mod cluster;
mod cron;
mod hand_over;
pub(crate) mod job;
pub(crate) mod outcome;
pub(crate) mod report;
pub(crate) mod requests;
mod retention;
mod role_round;
mod round;
mod schedule;
mod standby;
pub(crate) mod store;
mod verification;

pub use round::reconcile;
