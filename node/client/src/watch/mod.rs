//! Watches: every change of some keys or locks. `docs/watches.md` has the guarantees.
//!
//! ```no_run
//! use annulus_client::watch::Kind;
//!
//! # async fn example(client: annulus_client::Client) -> Result<(), annulus_client::Error> {
//! let mut watch = client.watch().prefix("config/").values(true).current(true).start().await?;
//! loop {
//!     match watch.next().await?.kind {
//!         Kind::Put(entry) => println!("{:?} is {:?}", entry.key, entry.value),
//!         Kind::Delete { key, .. } => println!("{key:?} is gone"),
//!         Kind::Reset { .. } => println!("all keys follow, up to the next progress event"),
//!         _ => {}
//!     }
//! }
//! # }
//! ```

mod event;
mod follow;
pub(crate) mod reader;
mod request;

pub use self::event::{Event, Holder, Kind};
pub use self::follow::Follow;
pub use self::request::{Request, Watch};
