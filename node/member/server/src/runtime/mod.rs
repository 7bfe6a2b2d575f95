//! Threads, channels and clocks around the core. This module chooses the thread and the size of a round, and executes its output.
//! [`annulus_core::flow`] decides on admission, backpressure and checkpoints.
//!
//! ```text
//!  I/O threads (HTTP, peer links) ──LaneInput──▶ Rounds ──Writes, Frozen──▶ WAL thread ──Frozen──▶ checkpoint thread
//!        ▲   ▲                                    │ │ ▲                        │                        │
//!        │   └─────── frames to peers ────────────┘ │ └───────LaneEvent────────┴◀──────Checkpointed─────┘
//!        └─────────── replies, a batch a round ─────┘
//! ```
//!
//! A small round runs on an I/O thread or the WAL thread, and a large one on the lane's own thread. See `driver`, which
//! has the invariants of threads. `readers` fetch the pages that a round has missed.
//!
//! # Invariants
//!
//! - No queue is unbounded. Requests beyond a limit get 429. Replies and messages between members beyond a limit are
//!   dropped, and their receivers time out.
//! - Queues of data are bounded in bytes too: see [`annulus_core::flow`] and `links`.
//! - Events that a lane waits for (syncs, checkpoints) are never dropped. They have their own channel, with capacity
//!   for all that can be in flight.

mod checkpoint;
mod clock;
mod disk_queues;
mod disk_timer;
mod driver;
mod health;
mod inbox;
mod inspector;
mod io_lanes;
mod lane;
mod links;
mod messages;
mod outbox;
mod pending;
mod probe;
mod readers;
mod replies;
pub mod role;
mod rounds;
mod running_round;
mod shared;
mod shared_lane;
mod space;
mod store_health;
mod timer;
mod wal;

pub use clock::Clock;
pub use driver::{LaneHandle, OnFailure};
pub use health::LaneHealth;
pub use inbox::InboxFull;
pub use io_lanes::IoLanes;
pub use lane::{LaneSetup, spawn};
pub use links::{LinkQueue, LinkState, Links, QueuedFrame};
pub use messages::{Found, LaneFailure, LaneInput, RecoveryStep, ReplyTo};
pub use replies::{ReplyBatch, ReplyQueue, Waiters, Waiting, WaitsFor, thread_of};
pub use shared::{IS_CLONE, LaneGauges, Shared};
