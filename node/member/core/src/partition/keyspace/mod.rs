//! Keyspaces: the data model of etcd inside a partition.
//!
//! ```text
//!  head of a key ─▶ newest change ─previous─▶ change ─previous─▶ change …     changes are ordered by position
//!
//!  revisions:   removed ┤ swept ┤ floor ┤ compacted ┤ readable ┤ revision ┤ unfinished
//! ```
//!
//! `plan` evaluates a transaction, and `write` applies it. `read` finds the keys of a view. `compaction` and `lease` do their
//! work in the `Expire` entries of the partition. `saving`, `export`, `load` and `loaded` serve backups, restores
//! and imports. `follow` serves a standby, `dump` serves etcd's snapshots, and `deletions` lets quiet watches resume.
//!
//! # Invariants
//!
//! - The revision grows by 1 for each request that changes a key. Only a restore, a recovery or a standby raises it by more.
//! - Each entry and each read does a limited amount of work. A large revision is applied in several entries. Until it is
//!   complete, no read sees it, and other changes of keys wait.
//! - Every view from the floor on is complete.
//! - No lease ends before its TTL has passed since its last renewal.
//!
//! # Why a keyspace has one partition
//!
//! etcd's clients need one order of all keys: a mutex belongs to the key with the lowest create revision. A revision over all
//! partitions would need a central counter, and then one election would delay every watch.
//!
//! # Why a revision is not a log index
//!
//! Kubernetes expects consecutive numbers, and an index would show the activity of other keyspaces.

pub(super) mod apply;
pub(super) mod check;
pub mod codec;
mod compaction;
mod deletions;
pub(super) mod directory;
mod dump;
mod editor;
pub(super) mod export;
pub(super) mod follow;
mod lease;
pub(super) mod load;
pub(super) mod loaded;
mod model;
mod plan;
mod read;
pub(super) mod read_ahead;
mod record;
mod request;
mod response;
mod saving;
pub(super) mod serve;
mod summary;
mod write;

pub use annulus_types::keyspace::{Name, RequestLimits, Settings};
pub use model::*;
pub use request::*;
pub use response::*;
