//! The effects of a round, and the types that enforce their order.
//!
//! ```text
//! Lane::take_output ─▶ Output { sends, replies, writes, leaders, map, outdated }
//!                                  │        │       │
//!                         send now ┘────────┘       ▼
//!                                            append + fdatasync
//!                                                   │ Writes::into_durable(self)
//!                                                   ▼
//!                         Lane::step(Input::Persisted(Durable)) ─▶ the messages and replies that waited for it
//! ```
//!
//! # Invariants
//!
//! - No acknowledgement or vote leaves a lane before its round is durable. Only [`Writes::into_durable`] creates the
//!   [`Durable`] that releases them, so the runtime cannot send one early by mistake.
//! - No reply depends on an entry that is not committed and applied.

use std::sync::Arc;

use annulus_types::id::{GroupId, MemberId, RequestId};

use crate::map::Map;
use crate::message::PeerMessage;
use crate::partition::txn::Pointer;
use crate::phases::Hold;
use crate::replica::{GroupWrite, LeaderChange};
use crate::request::Reply;

/// The effects of one round. The runtime can perform them in any order or concurrently.
#[derive(Debug, Default)]
pub struct Output {
    /// Messages to send now: a leader's appends and heartbeats, and messages of earlier rounds that are now durable.
    pub sends: Vec<(MemberId, PeerMessage)>,
    /// Replies to send now.
    pub replies: Vec<(RequestId, Reply)>,
    /// Requests that have started or stopped to wait for a transaction or the disk, in that order. They only explain slow requests.
    pub holds: Vec<(RequestId, Hold)>,
    /// Writes to persist after those of all earlier rounds. The runtime then passes the [`Durable`] to the lane.
    pub writes: Option<Writes>,
    /// Groups whose leader, as this member sees it, has changed.
    pub leaders: Vec<LeaderChange>,
    /// The newest map, if this lane's replica of the map group has applied or recovered one. The runtime passes it to
    /// all local lanes ([`crate::lane::Lane::adopt`]) and all other members.
    pub map: Option<Arc<Map>>,
    /// Members with an older map, which should be sent the current one.
    pub outdated: Vec<MemberId>,
    /// Abandoned transactions that need a [`crate::txn::Recovery`], with the group that found them. They are reported
    /// on every tick while they are open.
    pub abandoned: Vec<(GroupId, Pointer)>,
}

/// The WAL writes of one round. Not `Clone`, so that each round yields exactly one [`Durable`].
#[derive(Debug)]
pub struct Writes {
    pub(crate) round: u64,
    pub(crate) groups: Vec<GroupWrite>,
}

/// Proof that the writes of a round, and of every round before it, are durable.
#[derive(Debug)]
pub struct Durable {
    pub(crate) round: u64,
}

impl Durable {
    /// The number of the round that is durable.
    pub fn round(&self) -> u64 {
        self.round
    }
}

impl Writes {
    /// Returns the writes of each group.
    pub fn groups(&self) -> &[GroupWrite] {
        &self.groups
    }

    /// Returns the round number, which increases with each `Writes`.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// Exchanges the writes for the proof that they are durable. Call this only after they were synced.
    pub fn into_durable(self) -> Durable {
        Durable { round: self.round }
    }
}
