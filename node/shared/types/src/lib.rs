//! Ids, names and limits that members, clients, sidecars and the operator share.
//!
//! Types with limits check them when a value is created. This crate has no I/O and one binary encoding, [`record`].

pub mod id;
pub mod key;
pub mod keyspace;
pub mod keyspace_record;
pub mod lock;
pub mod member;
mod optional;
pub mod quantity;
pub mod record;
pub mod ring;
pub mod tally;
pub mod txn;
mod unknown;

pub use optional::not_null;
pub use unknown::UnknownCause;
