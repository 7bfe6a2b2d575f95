//! The long tests with real processes and disks. `cargo xtest processes` runs them.
//!
//! They use `ANNULUS_BIN`, or else the binary in their target directory.

mod backups;
mod blocked_log;
mod compare;
mod damage;
mod dev;
mod etcd_watches;
mod incidents;
mod keyspaces;
mod large;
mod memory;
mod ring;
mod security;
mod sidecar;
mod standby;
mod together;
mod watches;
