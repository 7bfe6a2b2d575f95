//! The state that outlives a request. `Edge` belongs to one port of one I/O thread, and all threads share `Resources`.

pub(super) mod bookmarks;
pub(super) mod edge;
pub(super) mod etcd_quotas;
mod insight;
pub(super) mod keyspace_feeds;
pub(super) mod limits;
pub(super) mod lock_lookups;
pub(super) mod port;
mod range_permits;
pub(super) mod resources;
pub(crate) mod returned_revisions;
pub(super) mod snapshots;
pub(super) mod watch_hub;
mod watchdog;
