//! State machine of a partition. It applies committed log entries to the partition's records.
//!
//! ```text
//! Command ──encode──▶ log entry ──commit──▶ apply(index, entry) ──▶ records + Outcome
//!                                                 │
//!                     kv: put, delete ────────────┤   expiry: keys, leases, idempotency records,
//!                     lock: acquire, release … ───┤           fences
//!                     txn: prepare, decide … ─────┘
//! ```
//!
//! `command` defines the operations on keys, `entry` the log format and `record` the stored format. `machine` passes
//! entries and reads to the parts. A part reads through a `Table`, and applies an entry through a `Context`. It can
//! change another part only if it gets that part as an argument.
//!
//! | module | part | purpose | also changes |
//! | --- | --- | --- | --- |
//! | `keys` | `Keys` | changes and expires values, which `values` reads | `Moments` |
//! | `idempotency` | `KnownWrites` | keeps the outcomes of writes for retries | |
//! | `fencing` | `Fences` | rejects writes of former lock holders | |
//! | `lock` | `Locks` | keeps holders and waiters | |
//! | `txn` | `Txns` | prepares and finishes transactions | `Keys`, `Fences` |
//! | `keyspace` | `Directory` | has the data model of etcd | `Moments`, `Restore` |
//! | `moment` | `Moments` | keeps earlier states readable | |
//! | `restore` | `Restore` | loads a backup | `Keys` |
//! | `standby` | `Standby` | closes the partition, or follows an archive | `Keys`, `Directory`, `Locks`, `Moments`, `Restore` |
//! | `check` | `Checks` | keeps the tallies with which replicas are compared | |
//! | `usage` | `Counters`, in `Keys` | counts the keys under prefixes | |
//!
//! # Invariants
//!
//! - The machine is deterministic. Replicas that apply the same entries have the same records.
//! - The machine never reads a clock. Each entry carries the clock of its proposer, and the machine keeps the highest
//!   value. Keys expire only through a [`Command::Expire`] entry.
//!
//! # Why each partition has its own clock
//!
//! A wall clock that jumps forward would expire every key and lease at once, and one that jumps back would keep them
//! too long. The partition clock instead counts milliseconds since the partition was created. A leader advances it with
//! its monotonic clock, starting at the highest applied value. While anything has an expiry time, an entry records the
//! clock at least every 30 s.
//!
//! A key never expires early. It can outlive its TTL by the time without a leader, plus up to 30 s per leader change.
//! From format level 2 on, heartbeats also carry the clock, so a new leader that received one does not lose these 30 s.
//! Before a clean stop of the leader or of its majority, an entry records the clock every 500 ms.

pub mod check;
pub mod codec;
mod command;
mod context;
mod current;
mod entry;
mod expiry;
mod fence;
mod fencing;
mod idempotency;
mod keys;
pub mod keyspace;
pub mod lock;
mod machine;
pub mod moment;
mod outcomes;
mod record;
pub mod restore;
mod scratch;
pub mod standby;
mod table;
mod tallies;
pub mod txn;
pub mod usage;
mod values;

pub use annulus_types::key::*;
pub use command::*;
pub use entry::{Command, Entry, Rules};
pub use fence::{FENCE_KEPT_MS, Fence, MAX_YOUNG_FENCES};
pub use machine::{Applied, Partition};
pub use table::Error;
pub use values::MAX_PAGE_BYTES;
