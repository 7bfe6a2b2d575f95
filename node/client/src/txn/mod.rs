//! Transactions, which read and change several keys atomically, across partitions.
//!
//! ```text
//!  Request::send ─▶ attempt with its id ─┬─ completed ───────────▶ Done: `then` or `else`
//!                     ▲                  ├─ conflict ───────┐
//!                     │                  ├─ response lost ──┤
//!                     └───── back off ───│◀─────────────────┘
//!                                        └─ timeout ─────────────▶ TxnConflict, OutcomeUnknown
//! ```
//!
//! Each transaction has an id, which the client generates by default. The store applies an id only once, so the client can retry
//! on any member after a lost response. A read-only transaction without an explicit id is a snapshot read, which the
//! store does not record. See `docs/transactions.md#commit-protocol` for the server side.
//!
//! A rejection is never treated as final while an earlier attempt may still commit. A failed condition is a result
//! rather than a rejection, and the store records it under the id.
//!
//! ```no_run
//! # async fn example(client: annulus_client::Client) -> Result<(), annulus_client::Error> {
//! let [alice, bob] = client.get_many(["alice", "bob"]).await?.try_into().expect("one item per key");
//! let (alice, bob) = (alice.expect("the account exists"), bob.expect("the account exists"));
//! let transfer = client.txn().if_version("alice", alice.version).if_version("bob", bob.version);
//! let done = transfer.put("alice", "70").put("bob", "30").send().await?;
//! assert!(done.committed, "another client changed an account");
//! # Ok(())
//! # }
//! ```

mod body;
mod done;
pub(crate) mod id;
mod list;
mod request;
mod sending;

pub use annulus_types::txn::MAX_OPERATIONS;
pub use body::{Operation, Verb};
pub use done::{Done, FailedCondition, Outcome, Report};
pub use list::{Fate, Open, Opens};
pub use request::{Branch, Request};
pub(crate) use sending::timeout as store_timeout;
