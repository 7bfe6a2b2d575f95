//! Tests of `annulus dev`, with real processes and disks.
//!
//! - [`session`]: the README's requests against a healthy store.
//! - [`faults`]: members are killed and paused under load.
//! - [`start_and_stop`]: startup, shutdown and startup errors.
//! - [`commands`]: export, import, run-once jobs and exit codes.
//! - [`tls`]: `--tls`, certificates, access rules and tokens.
//! - [`failover`]: write downtime after a member is killed. `ANNULUS_KILLS` sets the number of samples.
//!
//! Only one store runs at a time. The tests use `ANNULUS_BIN`, or else the binary in their target directory.

mod commands;
mod failover;
mod faults;
mod session;
mod start_and_stop;
mod tls;
