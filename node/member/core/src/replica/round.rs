//! The context of a call to a replica, and the output of one round of a lane's replicas.

use std::sync::Arc;

use annulus_types::id::{GroupId, MemberId, RequestId};

use crate::fetch::{Background, Fetch};
use crate::group::LogPosition;
use crate::message::PeerMessage;
use crate::partition::txn;
use crate::phases::Hold;
use crate::replica::pace::Pace;
use crate::replica::write::GroupWrite;
use crate::request::{Client, Operation, Reply};
use crate::state::State;
use crate::time::Instant;

/// The time, the state and the output that a lane passes to a replica for one call.
pub struct Context<'a> {
    pub now: Instant,
    pub state: &'a mut dyn State,
    pub round: &'a mut Round,
}

/// The request that gets a reply, and the time until which it waits.
#[derive(Debug, Clone, Copy)]
pub struct Caller {
    pub request: RequestId,
    pub client: Client,
    pub deadline: Instant,
}

/// A request that has missed pages.
#[derive(Debug)]
pub(crate) struct ColdRequest {
    pub(crate) group: GroupId,
    pub(crate) caller: Caller,
    pub(crate) operation: Operation,
    pub(crate) fetch: Arc<dyn Fetch>,
    /// See [`Earlier`].
    pub(crate) confirmed_in: Option<u64>,
    /// Whether the fetch holds pages already.
    pub(crate) has_started: bool,
}

/// The progress of a request before its current attempt.
#[derive(Debug, Default)]
pub(crate) struct Earlier {
    pub(crate) fetch: Option<Arc<dyn Fetch>>,
    /// The term in which a quorum has confirmed the leader for this read.
    pub(crate) confirmed_in: Option<u64>,
}

/// Collects the messages, writes and replies of a round.
#[derive(Debug, Default)]
pub struct Round {
    pub(crate) sends: Vec<(MemberId, PeerMessage)>,
    /// Messages that must wait until this round's writes are durable.
    pub(crate) gated: Vec<(MemberId, PeerMessage)>,
    pub(crate) replies: Vec<(RequestId, Reply)>,
    /// Requests that have started or stopped to wait for a transaction or the disk.
    pub(crate) holds: Vec<(RequestId, Hold)>,
    pub(crate) cold: Vec<ColdRequest>,
    pub(crate) writes: Vec<GroupWrite>,
    /// Each group that wrote, with its last new entry.
    pub(crate) last_entries: Vec<(GroupId, Option<LogPosition>)>,
    pub(crate) leaders: Vec<LeaderChange>,
    /// Groups whose new configuration must be reported to the map group.
    pub(crate) moved: Vec<GroupId>,
    /// Abandoned transactions, with the group that found them.
    pub(crate) abandoned: Vec<(GroupId, txn::Pointer)>,
    /// Group, index and size of the entries whose changes were added to a history.
    pub(crate) recorded: Vec<(GroupId, u64, usize)>,
    /// Whether the map group has applied a change.
    pub(crate) map_changed: bool,
    /// The snapshot rate limiter, which is carried over to the next round.
    pub(crate) pace: Pace,
    /// The pages of the next snapshot chunk, which are carried over too.
    pub(crate) chunk_pages: Background,
    /// Whether more snapshot chunks may be ready, because a snapshot was requested or a chunk was acknowledged.
    pub(crate) snapshots: bool,
    /// Whether a follower waits for entries that its leader has on the disk.
    pub(crate) has_stored_entries_due: bool,
    /// Whether the overlay waits for a checkpoint.
    pub(crate) is_disk_behind: bool,
    /// Size of the overlay from which entries wait in a backlog (see `records::backlog`).
    pub(crate) overlay_limit: usize,
    /// Whether a replica has left entries or reads for a later round.
    pub(crate) has_work_left: bool,
}

impl Round {
    pub(crate) fn add_write(&mut self, write: GroupWrite) {
        let last = write.entries.last().map(|entry| LogPosition { index: entry.index, term: entry.term });
        self.last_entries.push((write.group, last));
        self.writes.push(write);
    }

    pub(crate) fn reply(&mut self, request: RequestId, reply: Reply) {
        self.replies.push((request, reply));
    }

    pub(crate) fn reply_to_all(&mut self, requests: impl IntoIterator<Item = RequestId>, reply: &Reply) {
        self.replies.extend(requests.into_iter().map(|request| (request, reply.clone())));
    }

    /// Lets a request wait for its missing pages.
    pub(crate) fn set_aside(
        &mut self,
        group: GroupId,
        caller: Caller,
        operation: Operation,
        fetch: Arc<dyn Fetch>,
        earlier: &Earlier,
    ) {
        let (confirmed_in, has_started) = (earlier.confirmed_in, earlier.fetch.is_some());
        self.holds.push((caller.request, Hold::Fetch));
        self.cold.push(ColdRequest { group, caller, operation, fetch, confirmed_in, has_started });
    }

    /// Reserves memory for the usual output of `groups` replicas. Messages are large, so growing lists would copy much.
    pub(crate) fn reserve(&mut self, groups: usize) {
        self.sends.reserve(2 * groups);
        self.gated.reserve(groups);
        self.writes.reserve(groups);
        self.last_entries.reserve(groups);
        self.replies.reserve(groups);
    }
}

/// A group's leader as this member now sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderChange {
    pub group: GroupId,
    /// `None` while no leader is known.
    pub leader: Option<MemberId>,
    pub term: u64,
}
