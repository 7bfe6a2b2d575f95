//! Membership changes in a running store, with real processes and disks, over plain HTTP.
//!
//! - [`grow_and_shrink`]: members join and leave under load.
//! - [`kills`]: the same while members are killed, controlled by `ANNULUS_SEED` and `ANNULUS_KILLS`.
//! - [`addresses`]: one or all members change their addresses.
//! - [`member_lifecycle`]: drains, replacements, lost and damaged volumes.
//! - [`planned_stops`]: a rolling restart does not disrupt clients.
//! - [`pods`]: members configured as in pods, with host names, fresh file systems and no zone.
//! - [`recovery`]: a majority of the members is permanently lost.
//! - [`refusals`]: rejected changes have no effect.
//! - [`command_line`]: the commands for these operations.
//! - [`load_server`]: the load generator of the Kubernetes tests.
//! - [`dev`]: `annulus dev` restarts with more or fewer members.

mod addresses;
mod command_line;
mod dev;
mod grow_and_shrink;
mod kills;
mod load_server;
mod member_lifecycle;
mod planned_stops;
mod pods;
mod recovery;
mod refusals;
