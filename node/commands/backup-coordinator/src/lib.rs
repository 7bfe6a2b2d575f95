//! Copies data between a store and a repository of [`annulus_backup`]: backups, archives, restores and standbys.
//!
//! ```text
//!  create    moment ─▶ begin ─▶ each partition: its leader uploads it, or else this process ─▶ finish
//!  archive   the same, and every few seconds: moment ─▶ the changes since the previous one ─▶ mark
//!  restore   resolve ─▶ begin ─▶ each step: read, check, send to the leaders ─▶ finish
//!  standby   for each point: claim ─▶ begin ─▶ send its changes to the leaders ─▶ commit
//! ```
//!
//! This process keeps no state of its own. After a kill, the same call continues.
//!
//! This crate prints nothing: it reports to an [`Observer`]. Its futures need a Tokio runtime and are not `Send`.
//!
//! # Why a separate crate
//!
//! Members use [`annulus_backup`] to upload their partitions, and must not depend on the client.

pub mod access;
pub mod archive;
mod clocks;
mod create;
mod error;
mod keyspaces;
mod observer;
mod primary;
mod reporter;
pub mod restore;
mod role;
pub mod standby;
mod store;

pub use create::{Created, Writer};
pub use error::Error;
pub use keyspaces::load_settings;
pub use observer::{Event, Observer, Transfer};
pub use store::Store;
