//! Keeps a standby at the newest point of an archive, promotes it, and hands a primary over to it.
//!
//! ```text
//!  primary ──archiver──▶ repository ──follower──▶ standby
//!     ▲  hand over: closing, last point, hand-over │
//!     └── the archiver closes it ◀── promotion ◀───┘
//! ```
//!
//! The standby stores its own position, and the repository has the log of switchovers. So each command can be killed, and
//! continues when it is repeated.

mod compare;
mod follow;
mod hand_over;
mod load;
mod promote;
mod promotion;

pub use follow::{Follower, Options};
pub use hand_over::{HandOver, HandedOver};
pub use promote::{Plan, Promoted, Promoter, Wish};
