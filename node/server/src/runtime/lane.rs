//! The inputs and dependencies of a lane, and the start of its threads.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use annulus_core::frame::Ticket;
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{DiskState, Durable, Lane, Operation};
use annulus_core::map::Map;
use annulus_core::message::PeerMessage;
use annulus_core::recovery::{GroupCopy, Phase, Plan};
use annulus_core::replica::{self, Settings};
use annulus_core::time::Instant;
use crossbeam_channel::bounded;
use slab::Slab;
use tokio::sync::{mpsc, oneshot};

use super::checkpoint::CheckpointThread;
use super::driver::{Driver, Events, LaneHandle, OnFailure};
use super::inbox::Inbox;
use super::rounds::Rounds;
use super::wal::WalThread;
use super::{Clock, Links, ReplyQueue, Shared, space};
use crate::storage::{Checkpointed, Error as StorageError, IdentityFile, OpenedLane};
use crate::transactions::Found;

/// A lane stops taking inputs when this many rounds are not durable yet. Ticks may still write a little.
pub(super) const ROUNDS_IN_FLIGHT: usize = 64;

/// A message to a lane.
#[derive(Debug)]
pub enum LaneInput {
    /// A client's request.
    Request { group: GroupId, operation: Operation, deadline: Instant, reply_to: ReplyTo },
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
}

/// A lane's part in a recovery.
#[derive(Debug, Clone)]
pub enum RecoveryStep {
    /// See [`Lane::quiesce`].
    Quiesce,
    /// See [`Lane::pause`].
    Pause,
    /// See [`Lane::rebase`].
    Rebase(Arc<Plan>),
    /// See [`Lane::resume`].
    Resume,
}

/// The destination of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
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

/// The settings, storage and channels that a lane starts with.
pub struct LaneSetup {
    /// Number of the lane.
    pub lane: u32,
    pub settings: Settings,
    /// State and WAL from the disk.
    pub opened: OpenedLane,
    /// The map, if the member has one.
    pub map: Option<Arc<Map>>,
    pub identity: Arc<IdentityFile>,
    pub shared: Arc<Shared>,
    pub clock: Clock,
    pub links: Links,
    /// Indexed by I/O thread.
    pub replies: Vec<ReplyQueue>,
    /// Queue for maps that the map group has applied.
    pub maps: mpsc::Sender<Arc<Map>>,
    /// Queue for abandoned transactions that need recovery.
    pub abandoned: mpsc::Sender<Vec<Found>>,
    /// The lane that the map group is in; `None` for that lane itself.
    pub map_lane: Option<LaneHandle>,
    /// Rate limit for sending snapshots.
    pub move_bytes_per_second: u64,
    /// Memory for the latest changes, from which watches continue.
    pub history_bytes: usize,
    /// Whether partitions reject clients until they have finished a restore.
    pub awaits_restore: bool,
    /// A checkpoint is due when the overlay reaches this size or `overlay_max_age`.
    pub overlay_max_bytes: usize,
    pub overlay_max_age: Duration,
}

/// Recovers the lane and starts its threads.
pub fn spawn(setup: LaneSetup, on_failure: OnFailure) -> Result<LaneHandle, replica::Error> {
    let inbox = Arc::new(Inbox::new());
    // The capacity covers all events in flight. So the WAL thread never blocks on the lane, and the lane may block on
    // it.
    let (event_sender, events) = bounded(ROUNDS_IN_FLIGHT * 2 + 8);
    let (wal, commands) = bounded(ROUNDS_IN_FLIGHT + 8);
    let (checkpoints, frozen) = bounded(1);
    let now = setup.clock.now();
    let OpenedLane { state, wal: files, checkpointer, replay, .. } = setup.opened;
    let mut lane = Lane::recover(setup.settings.clone(), state, replay, now)?;
    lane.limit_moves(setup.move_bytes_per_second);
    lane.limit_history(setup.history_bytes);
    lane.await_restore(setup.awaits_restore);
    if setup.shared.phase() != Phase::Normal {
        lane.pause();
    } else if let Some(map) = &setup.map {
        lane.adopt(map, |group| setup.shared.lane_of(group) == setup.lane as usize, now)?;
    }
    let space = checkpointer.space();
    if setup.lane == 0 {
        let volume = space.volume().downgrade();
        start("space".to_owned(), move || space::watch(&volume));
    }
    let rounds = Rounds {
        number: setup.lane,
        lane,
        inbox: Arc::clone(&inbox),
        events,
        wal: wal.clone(),
        waiting: Slab::new(),
        cancellable: HashMap::new(),
        written: 0,
        sync_waiters: VecDeque::new(),
        next_tick: now + setup.settings.tick(),
        tick: setup.settings.tick(),
        overlay_since: now,
        checkpointing: false,
        checkpoint_due: false,
        behind: false,
        frees_space: false,
        space,
        disk: DiskState::default(),
        wal_waits: false,
        checkpoint_waits: false,
        pacing_bypass: checkpointer.pacing_bypass(),
        overlay_max_bytes: setup.overlay_max_bytes,
        overlay_max_age: setup.overlay_max_age,
        shared: setup.shared,
        clock: setup.clock,
        links: setup.links,
        replies: setup.replies,
        maps: setup.maps,
        abandoned: setup.abandoned,
        map_lane: setup.map_lane,
        frames: BTreeMap::new(),
        spent: None,
        own_thread_wakes_at: now,
    };
    let driver = Arc::new(Driver::new(rounds, on_failure));
    let weak = Arc::downgrade(&driver);
    let events = Events { queue: event_sender, driver: weak.clone() };
    let (number, identity, events_of_wal, postponed) = (setup.lane, setup.identity, events.clone(), VecDeque::new());
    let wal_thread =
        WalThread { lane: number, wal: files, identity, commands, checkpoints, events: events_of_wal, postponed };
    let checkpoint_thread = CheckpointThread { lane: number, checkpointer, frozen, wal, events };
    start(format!("wal-{number}"), move || wal_thread.run());
    start(format!("checkpoint-{number}"), move || checkpoint_thread.run());
    start(format!("lane-{number}"), move || Driver::run(&weak));
    Ok(LaneHandle::new(driver))
}

fn start(name: String, body: impl FnOnce() + Send + 'static) {
    thread::Builder::new().name(name).spawn(body).expect("the system can start a few threads");
}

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
