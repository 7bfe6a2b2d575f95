//! Watches: ordered streams of changes that continue at any member.
//!
//! ```text
//!  replicas ──one waiting request for each partition──▶ Feed ──recent changes, each with its id──▶ Watch ──▶ events
//!     ▲                                                                                             │
//!     └──────────────── a watch that is behind reads histories; a reset reads the leaders ◀─────────┘
//! ```
//!
//! A member has one [`Feed`] while it has watches. The feed merges the changes of all partitions into one order, and gives
//! each an id. Watches that keep up share these events, so the cost of an event hardly depends on their number.
//!
//! Nothing here sends a request. [`Feed`] and [`Watch`] return a [`Call`], and the runtime or the simulator passes the reply
//! back.
//!
//! # Invariants
//!
//! - An id has a position for each partition. Its watch has sent exactly the selected changes up to these positions.
//! - A watch that can't continue from its positions sends a reset. It never skips a change.
//! - No event comes from an unfinished restore. A restore and a recovery end all histories, so a reset follows them.
//! - A watch uses constant memory, however slowly its client reads. It only points into the feed.

mod bits;
mod feed;
mod id;
mod issuer;
mod reset;
mod sources;
mod stream;
mod subscribers;

pub use feed::{Feed, FeedLimits, Published};
pub use id::{Bookmark, Id, InvalidId, MAX_ID_CHARACTERS, id_at, id_near};
pub use issuer::LONG_ID_CHARACTERS;
pub use sources::{Call, bookmark_keepers};
pub use stream::{Event, EventKind, Next, ResetReason, Start, Watch};
pub use subscribers::SubscriberId;
