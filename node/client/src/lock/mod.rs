//! Acquires, renews, releases and lists locks.
//!
//! ```text
//!  Request::acquire ──▶ Lock ──release, drop──▶ free for the next client
//!    retries with one     │ renewed in the background after a third of the lease
//!    idempotency key      └──expired, or rejected by the store──▶ lost permanently
//!    until the wait ends
//! ```
//!
//! A lock is a lease that expires unless it is renewed. The client measures the lease on its monotonic clock, from the
//! time at which it *sent* the request. The store measures from the time at which it received the request. The client
//! also subtracts 1% for clock drift. [`Lock::is_held`] therefore returns false before any other client can get the
//! lock, even if the process was paused or the machine was suspended.
//!
//! Two risks remain. A process can be paused between checking the lock and acting on it, and a hypervisor can pause a
//! virtual machine together with its clocks. A [`Fence`] covers both: a fenced write never overwrites the write of a
//! later holder.
//!
//! ```no_run
//! # async fn example(client: annulus_client::Client) -> Result<(), annulus_client::Error> {
//! use annulus_client::PutOptions;
//! let lock = client.lock("jobs/nightly").wait_forever().acquire().await?;
//! let options = PutOptions { fence: Some(lock.fence()), ..PutOptions::default() };
//! client.put_with("jobs/nightly/last", "begun", &options).await?;
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```

mod acquire;
mod guard;
mod lease;
mod list;
mod requests;

pub use acquire::Request;
pub(crate) use acquire::{Granted, Refused};
pub use annulus_types::lock::{MAX_DESCRIPTION_BYTES, MAX_NAME_BYTES, MAX_OWNER_BYTES, MAX_TTL_MS, MIN_TTL_MS, Mode};
pub use guard::Lock;
pub use lease::Loss;
pub(crate) use lease::ends;
pub(crate) use list::mode_of;
pub use list::{Page, Pages, Place, Scan, View, mode_text};
pub(crate) use requests::path;

pub use crate::fence::{Fence, ParseFenceError};
pub use crate::holder::{Held, Holder};
