//! The HTTP API, defined once for members, sidecars and the Rust client: routes, headers, problem types and JSON bodies.
//!
//! ```text
//!  bodies ─┬─ serde ────▶ member, sidecar, client
//!          └─ schemars ─▶ openapi.json ◀── paths.json
//! ```
//!
//! A body has the name of its schema, and its doc comments are the descriptions in [`openapi`]. Only the tests of this crate
//! derive schemas, so no program depends on schemars.
//!
//! # Invariants
//!
//! - A request rejects unknown fields, so that no server ignores a requirement of its client.
//! - A request rejects `null` for a number, unless its schema is `nullable`. See [`annulus_types::not_null`].
//! - A response ignores unknown fields. A field that not all releases send has a default. A name that later releases can
//!   extend is text, so that the reader decides what an unknown one means.
//! - The types check only the form of the JSON. The member checks limits and combinations, because its errors name the remedy.
//!   For this reason it reads some numbers as [`serde_json::Number`], and long lists as [`BoundedList`].
//! - Text is borrowed when a body is written, and owned when it is read.

pub mod activity;
pub mod admin;
pub mod agent;
pub mod backup;
pub mod batch;
mod bounded_list;
pub mod caller;
pub mod check;
pub mod fault;
pub mod header;
pub mod health;
mod id;
pub mod json;
pub mod key;
pub mod keyspace;
pub mod keyspace_keys;
pub mod lock;
mod names;
pub mod openapi;
pub mod overview;
pub mod owners;
mod page;
pub mod plan;
pub mod problem;
pub mod recovery;
pub mod ring;
pub mod role;
pub mod route;
pub mod sidecar;
pub mod text;
pub mod timeline;
pub mod txn;
pub mod usage;
pub mod watch;

pub use bounded_list::BoundedList;
pub use id::Id;
pub use page::Page;

/// The version of Annulus. The crate `annulus-client` has another number, so it must report this one.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
