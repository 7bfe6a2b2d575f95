//! Moments, backups and restores with real processes. The simulator checks moments under many more faults, and
//! `node/shared/backup/tests` checks the format and the faults of the storage.

mod archive;
mod faults;
mod keyspaces;
mod moments;
mod reads;
mod reports;
mod restores;
pub(crate) mod scene;
