//! Tests of `annulus dev`, with real processes and disks.
//!
//! - [`faults`]: members are killed and paused under load.
//! - [`start_and_stop`]: startup, shutdown and startup errors.
//! - [`restarts`]: the data outlives members, `dev` and ports.
//! - [`commands`]: export, import, run-once jobs and exit codes.
//! - [`tls`]: `--tls`, certificates, access rules and tokens.
//! - [`failover`]: write downtime after a member is killed. `ANNULUS_KILLS` sets the number of samples.

mod commands;
mod failover;
mod faults;
mod frozen;
mod restarts;
mod start_and_stop;
mod tls;
