//! The inputs and outputs of a stream of watches.

use annulus_types::id::{GroupId, MemberId};

use crate::partition::keyspace::{self, Event, Item, KeyRange};

/// A watch counts once more towards the member's limit for each this many bytes of its range.
const RANGE_BYTES_PER_PLACE: usize = 32 * 1024;
/// Memory of an item without its key and value. It also covers the other fields in a response.
const ITEM_BYTES: usize = 160;

/// The id of a watch in its stream.
pub type WatchId = i64;

/// The id of a stream in its feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// A request of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Create(Create),
    /// A request to create a watch that the runtime does not allow.
    Reject(Rejection),
    /// An unknown id gets no response.
    Cancel(WatchId),
    /// Gets no response if the stream has no watches, or one that starts in the future.
    Progress,
}

/// The options of a new watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Create {
    /// With 0, the stream chooses the id.
    pub id: WatchId,
    pub range: KeyRange,
    /// With 0, the watch starts after the current revision.
    pub start_revision: i64,
    pub with_puts: bool,
    pub with_deletes: bool,
    pub with_previous: bool,
    /// Whether the watch reports its revision after each tick without events.
    pub with_progress: bool,
    pub allows_fragments: bool,
}

/// A message for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// `revision` is the current one, also if the watch starts earlier.
    Created {
        watch: WatchId,
        revision: u64,
    },
    Rejected {
        reason: Rejection,
        revision: u64,
    },
    Cancelled {
        watch: WatchId,
        revision: u64,
    },
    /// The watch has ended, because its next events are no longer stored.
    Compacted {
        watch: WatchId,
        compacted: u64,
    },
    /// All unsent events up to `revision`, at least one.
    Events {
        watch: WatchId,
        revision: u64,
        events: Vec<Event>,
    },
    /// Some events of a large revision, at least one. No other response comes between the parts that are sent.
    Part {
        watch: WatchId,
        revision: u64,
        events: Vec<Event>,
        pass: Pass,
    },
    /// All events up to `revision` have been sent, for one watch or for all.
    Progress {
        watch: Option<WatchId>,
        revision: u64,
    },
}

/// The purpose of a [`Response::Part`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// The runtime only adds up the size. The same events follow again.
    Measure {
        is_first: bool,
    },
    Send {
        is_first: bool,
        is_last: bool,
        allows_fragments: bool,
    },
}

/// The reason why a watch was not created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    NegativeRevision,
    EmptyRange,
    DuplicateId,
    TooManyWatches,
    Forbidden,
}

/// The runtime's next action for a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    Send(Response),
    /// Send the request, and pass its reply to `Stream::called` before the next step.
    Call(Call),
    /// Take the next step.
    Continue,
    /// Take the next step after a short time.
    Pause,
    /// Wait for a request or a tick, or until the feed wakes the stream.
    Idle,
    End(Ending),
}

/// The reason why a stream can't continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The keyspace was deleted or restored. All watches have been cancelled as compacted.
    Replaced,
    /// A large revision was removed from the history after its first parts were sent.
    RevisionLost,
}

/// A request that the runtime must send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    pub group: GroupId,
    /// The member that must respond, without retries. `None`: the group's leader.
    pub to: Option<MemberId>,
    pub request: keyspace::Request,
}

impl Create {
    /// Returns the options for all puts and deletes in a range.
    pub fn of(range: KeyRange, start_revision: i64) -> Self {
        Self {
            id: 0,
            range,
            start_revision,
            with_puts: true,
            with_deletes: true,
            with_previous: false,
            with_progress: false,
            allows_fragments: false,
        }
    }

    /// Returns its share of the member's limit on watches.
    pub fn places(&self) -> usize {
        1 + self.range.bytes() / RANGE_BYTES_PER_PLACE
    }
}

/// Returns the memory that an event needs.
pub(super) fn event_bytes(event: &Event) -> usize {
    let size = |item: &Item| ITEM_BYTES + item.key.len() + item.value.len();
    size(&event.item) + event.previous.as_ref().map_or(0, size)
}
