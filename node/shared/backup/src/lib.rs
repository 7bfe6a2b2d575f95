//! Stores backups in buckets and folders. This crate does not use the network API of a store.
//!
//! A [`Location`] names a [`Repository`], which has the backups and marks of any number of stores.
//! `docs/backup-format.md` describes its objects.
//!
//! ```text
//! backup    begin ─▶ write_part for each part ─▶ finish
//! archive   write_mark 1, 2, 3 … after a backup of the same chain
//! restore   resolve ─▶ read_step 0, 1, 2 …, or read_prefix
//!           keyspaces ─▶ read_keyspace_step 0, 1, 2 …
//! read      resolve ─▶ find_keyspace, if needed ─▶ get or scan
//! standby   Tail::next ─▶ the keyspaces, changes and records of an Advance
//! ```
//!
//! The futures need a Tokio runtime and are not `Send`. They hash and compress on the caller's thread.
//!
//! # Invariants
//!
//! - An object appears completely or not at all. A backup is complete when its manifest exists.
//! - No record reaches the caller before its hash is checked.
//! - No decision depends on the order of a listing. The times of objects decide only whether an offline backup is too
//!   old to block a restore.
//! - The versions of a store decide which of its points is the newest, because a clock may have been wrong.

mod advance;
mod catalog;
mod chain;
mod chunks;
mod connect;
mod counts;
mod delete;
mod error;
mod failure;
mod folder;
mod frame;
mod header;
mod index;
mod item;
mod key_file;
mod location;
mod lookup;
mod mark;
mod model;
mod names;
mod object;
mod part;
mod policy;
mod repository;
mod resolve;
mod restore;
mod roles;
mod scan;
mod sorter;
mod storage;
mod surprise;
mod tail;
mod time;
mod transport;
mod upload;
mod url;
mod verify;
mod versions;

pub use crate::advance::{Advance, Cause, ChangedKeyspace, Changes, Position};
pub use crate::counts::logical_bytes;
pub use crate::error::Error;
pub use crate::item::{Item, Revisions, Scope};
pub use crate::key_file::MIN_KEY_BYTES;
pub use crate::location::Location;
pub use crate::model::{
    Audience, Backup, Chain, ChainPosition, Damaged, Deleted, Finding, Found, Listing, Mark, Moment, Parent, Part,
    PartitionState, Point, Section, Started, Target, Verified,
};
pub use crate::names::check_name;
pub use crate::repository::Repository;
pub use crate::roles::{Promotion, RoleEntry, RoleEvent, RoleLog};
pub use crate::scan::Scan;
pub use crate::surprise::Surprise;
pub use crate::tail::{Tail, Wanted};
pub use crate::time::format_time;
pub use crate::versions::estimate_version;
