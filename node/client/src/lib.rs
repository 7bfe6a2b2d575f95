//! The Rust client for Annulus.
//!
//! A [`Client`] fetches the ring (`/v1/ring`) from its endpoints and sends each request directly to the leader of the
//! key's partition. If the leader is unreachable, it tries another member, which forwards the request.
//!
//! ```text
//!  put/get/delete/scan ─▶ call: attempt ─▶ verdict ─┬─ response ─────────────────────▶ result
//!                          ▲                        ├─ nothing changed, time is left ─┐
//!                          │                        └─ outcome unknown ─┬─ retryable ─┤
//!                          └────────── back off, refresh the ring ◀─────│─────────────┘
//!                                                                       └─ otherwise ─▶ Error::OutcomeUnknown
//! ```
//!
//! - [`Lock`](lock::Lock) holds and renews a lock until it is dropped. Protect writes with its [`Fence`](lock::Fence).
//! - [`txn`] reads and changes several keys atomically.
//! - [`watch`] receives every change of some keys or locks.
//! - [`Moment`] reads all keys as they were at one time.
//! - [`Admin`](admin::Admin) changes the members of a store. [`Nodes`](node::Nodes) queries individual nodes.
//! - [`keyspaces`] manages the keyspaces that clients of etcd use.
//! - [`batch`] runs many independent gets, puts and deletes.
//! - [`check`] describes the checks of the replicas, and the damage that members have found.
//! - [`Sidecar`](sidecar::Sidecar) serves the store on localhost, for applications without a client library.
//!
//! # Invariants
//!
//! - A write that may have been applied is retried only if it cannot be applied twice (see [`PutOptions`]).
//! - A write with an unknown outcome is never reported as failed.
//! - A client never talks to two clusters, and never waits past a deadline.
//! - A client never sends a token without TLS, and never falls back from TLS to plain HTTP.
//!
//! # Example
//!
//! ```no_run
//! # async fn example() -> Result<(), annulus_client::Error> {
//! let client = annulus_client::Client::builder(["127.0.0.1:7070"]).build()?;
//! let written = client.put("greeting", "hello").await?;
//! let item = client.get("greeting").await?.expect("just written");
//! assert_eq!(item.version, written.version);
//! # Ok(())
//! # }
//! ```

#![cfg_attr(
    not(all(feature = "admin", feature = "sidecar", feature = "tls")),
    allow(dead_code, unused_imports, reason = "only these features use some of the functions that the others share")
)]

#[cfg(feature = "admin")]
pub mod admin;
#[cfg(feature = "admin")]
pub mod backup;
pub mod batch;
#[cfg(feature = "blocking")]
pub mod blocking;
mod bulk;
mod call;
#[cfg(feature = "admin")]
pub mod check;
mod client;
mod combine;
mod connection;
mod directory;
mod error;
mod fault;
mod fence;
mod fetch;
mod holder;
mod keys;
#[cfg(feature = "admin")]
pub mod keyspaces;
mod liveness;
pub mod lock;
mod long_body;
mod lookups;
mod missing_leader;
mod moment;
#[cfg(feature = "admin")]
pub mod node;
mod options;
mod problem;
mod reach;
mod readiness;
pub mod recovery;
mod rejection;
mod reports;
mod request;
mod response_memory;
mod ring;
mod scan;
#[cfg(feature = "sidecar")]
pub mod sidecar;
#[cfg(feature = "admin")]
pub mod standby;
mod successor;
mod text;
#[cfg(feature = "tls")]
mod tls;
mod transfer;
mod transport;
pub mod txn;
#[cfg(not(feature = "sidecar"))]
mod uncounted;
mod verdict;
mod version;
pub mod watch;
mod wire;

#[cfg(feature = "admin")]
pub use annulus_access;
#[cfg(feature = "tls")]
pub use annulus_tls;
pub use annulus_types::id::{ClusterId, MemberId, MomentId, PartitionId};
pub use annulus_types::key::{Consistency, MAX_TTL_MS};
pub use annulus_types::member::MemberState;
pub use annulus_types::record;
pub use annulus_types::ring::partition_of;
pub use annulus_types::tally::Tally;
pub use bulk::Touched;
pub use client::{Builder, Client};
pub use error::{Error, Result};
pub use fault::Fault;
pub use moment::Moment;
pub use options::{Condition, DeleteOptions, GetOptions, Item, PutOptions, Written};
pub use problem::Problem;
pub use ring::{Assignment, Member, Move, Ring, RingError};
pub use scan::{Entry, Page, Pages, Scan};
pub use text::BytesAsText;
pub use version::{ParseVersionError, Version};
pub use wire::state_text;
