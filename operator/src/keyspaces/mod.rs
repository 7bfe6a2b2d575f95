//! Creates, changes, restores and deletes the keyspaces of StorageKeyspace resources.
//!
//! ```text
//!  resources, the store's list ─▶ limits ─▶ round: create or change ─▶ status ─▶ security rounds: rule and Secret
//!                                              └─▶ restore ─▶ Job in the store's namespace
//! ```
//!
//! These rounds have their own queue, so a revocation never waits for a partition without a leader.
//!
//! # Invariants
//!
//! - A resource reaches only keyspaces whose names start with its namespace, also in backups.
//! - Data is deleted only with `deletionPolicy: Delete`. It is replaced only once for each change of `spec.restore`.
//! - The limits count what the store has, including the data of deleted resources. They never shrink a keyspace.
//! - Before a change, the round reads the resource again.
//!
//! # Why a restore can't name a bucket
//!
//! Its Job has the right `admin`, and the credentials of the store's backups. So only the store's owner decides what it runs.

mod limits;
mod orphans;
mod restore;
mod round;
mod status;

pub use round::reconcile;
