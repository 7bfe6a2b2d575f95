//! The snapshot files of etcd 3.4 to 3.6.
//!
//! A snapshot is a database of bbolt, followed by its SHA-256. The file `member/snap/db` of a member is such a database without
//! the checksum, and can end with unused space.
//!
//! ```text
//!  reader: the current keys ─▶ buckets: etcd's records
//!                           └▶ database: the trees of a file ─▶ page: the bytes of bbolt's pages
//!  writer: a new file, from the same records and pages
//! ```
//!
//! # Invariants
//!
//! - No file causes a panic. The time to read it grows only with its size.
//! - The reader has at most one value in memory, and uses no length in the file before it is checked.

mod buckets;
mod database;
mod error;
mod page;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use buckets::{KeyValue, Permission, Role, User};
pub use error::Error;
pub use reader::Snapshot;
pub use writer::{Bounds, ExceedsBounds, Writer};
