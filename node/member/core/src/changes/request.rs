//! The requests that a member sends on behalf of its watches, and their responses.

use std::sync::Arc;

use annulus_types::id::MemberId;
use annulus_types::key::Consistency;
use bytes::Bytes;

use crate::changes::change::{Change, Name, Position};
use crate::changes::filter::Filter;

/// Format level from which members understand these requests.
pub const WATCH_LEVEL: u16 = 6;

/// A request for watches. None changes the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Read the history of any replica of a partition.
    Changes(ChangesQuery),
    /// Read the current state from the leader of a partition.
    Current(CurrentQuery),
    /// Keep a bookmark. Any member accepts this for the map group, also without a replica.
    SaveBookmark { name: u64, text: Bytes },
    /// Return a bookmark that this member keeps.
    ReadBookmark { name: u64 },
}

/// A request for the next changes of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesQuery {
    pub filter: Arc<Filter>,
    pub after: Position,
    /// The response ends with the change that reaches this size.
    pub max_bytes: u32,
    /// If set, the request waits for a change until its deadline. It ends the previous wait of this member.
    pub waiter: Option<MemberId>,
}

/// A request for one page of a partition's current keys and locks. With an empty filter, it only returns the position.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CurrentQuery {
    pub filter: Arc<Filter>,
    /// The last name of the previous page.
    pub after: Option<Name>,
    /// The position of the previous response. If set, the page starts with the later changes of the names up to `after`, so that
    /// all pages together show one moment.
    pub since: Option<Position>,
    /// The response ends with the change that reaches this size.
    pub max_bytes: u32,
}

impl Request {
    /// Returns whether the leader must serve the request, or any member can.
    pub fn consistency(&self) -> Consistency {
        if matches!(self, Self::Current(_)) { Consistency::Linearizable } else { Consistency::Stale }
    }
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    Changes {
        batch: Batch,
        /// Whether the replica has a leader and keeps up with it. If not, another replica may have later changes.
        is_current: bool,
    },
    Current {
        batch: Batch,
        rest: Rest,
    },
    /// The replica's history no longer has all requested changes.
    Forgotten {
        /// Index of the last entry that the replica has applied.
        applied: u64,
    },
    /// The text of a bookmark that was read. `None` for an unknown one, and after a save.
    Bookmark(Option<Bytes>),
}

/// Changes of one partition, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub changes: Vec<Change>,
    /// The batch has all requested changes up to here.
    pub reached: Position,
}

/// The part of the current state that a page does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rest {
    Nothing,
    /// The names after this one.
    After(Name),
    /// The same names as before: changes of earlier names have filled the response.
    Unchanged,
}
