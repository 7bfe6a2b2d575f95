//! The messages between a lane and the threads around it.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::frame::Ticket;
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Client, Durable, GroupWrite, Inspected, Operation, Writes};
use annulus_core::map::Map;
use annulus_core::message::PeerMessage;
use annulus_core::partition::txn::Pointer;
use annulus_core::recovery::{GroupCopy, Plan};
use annulus_core::replica;
use annulus_core::time::Instant;
use annulus_storage::{Checkpointed, Error as StorageError, Frozen};
use tokio::sync::oneshot;

/// A message to a lane.
#[derive(Debug)]
pub enum LaneInput {
    /// A client's request.
    Request { group: GroupId, client: Client, operation: Operation, deadline: Instant, reply_to: ReplyTo },
    /// The messages for this lane from one frame of another member.
    Peer { from: MemberId, messages: Vec<PeerMessage> },
    /// The client of a waiting request has disconnected.
    Cancel { group: GroupId, reply_to: ReplyTo },
    /// The link to this member is down.
    Unreachable(MemberId),
    /// Create the replicas of the first map, and reply when they are durable.
    Bootstrap(Arc<Map>, oneshot::Sender<()>),
    /// Follow a newer map: create and remove replicas.
    Adopt(Arc<Map>),
    /// `true`: transfer all leaderships and decline new ones. `false`: end that.
    Evict(bool),
    /// A step of a recovery. The lane responds when all its writes are durable.
    Recovery(RecoveryStep, oneshot::Sender<()>),
    /// Describe the copies of this lane.
    Survey(oneshot::Sender<BTreeMap<GroupId, GroupCopy>>),
    /// The result of an inspection.
    Inspected(Inspected),
    /// The member stops. The lane acknowledges nothing more, and responds when its WAL is marked as durable.
    Close(oneshot::Sender<()>),
}

/// A lane's part in a recovery.
#[derive(Debug, Clone)]
pub enum RecoveryStep {
    /// See [`Lane::quiesce`](annulus_core::lane::Lane::quiesce).
    Quiesce,
    /// See [`Lane::pause`](annulus_core::lane::Lane::pause).
    Pause,
    /// See [`Lane::rebase`](annulus_core::lane::Lane::rebase).
    Rebase(Arc<Plan>),
    /// See [`Lane::resume`](annulus_core::lane::Lane::resume).
    Resume,
}

/// The destination of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReplyTo {
    /// A local waiter. Its number includes the I/O thread.
    Local(u64),
    /// Another member, and its ticket for the forwarded request.
    Peer(MemberId, Ticket),
}

/// A message from the WAL or checkpoint thread to its lane.
#[derive(Debug)]
pub(super) enum LaneEvent {
    Persisted(Vec<Durable>),
    Checkpointed(Checkpointed),
    DiskFull(bool),
    Failed(Box<StorageError>),
}

/// A message to the WAL thread.
#[derive(Debug)]
pub(super) enum WalCommand {
    /// Make these writes durable.
    Append(Writes),
    /// Start a new segment with this base, and pass the frozen overlay to the checkpoint thread.
    Rotate(Vec<GroupWrite>, Frozen),
    /// A checkpoint is durable, so older segments can be removed.
    Checkpointed(Checkpointed),
    /// Mark the WAL as durable, respond, and write nothing more.
    Close(oneshot::Sender<()>),
}

/// An abandoned transaction, and the group in which it was found.
pub type Found = (GroupId, Pointer);

/// A fatal error of a lane.
#[derive(Debug, thiserror::Error)]
pub enum LaneFailure {
    #[error("the replicas of this member have failed: {0}")]
    Replica(#[from] replica::Error),
    #[error("the disk of this member can't be used: {}", describe(.0))]
    Storage(Box<StorageError>),
}

fn describe(error: &StorageError) -> String {
    let source = std::error::Error::source(error);
    source.map_or_else(|| error.to_string(), |source| format!("{error}: {source}"))
}
