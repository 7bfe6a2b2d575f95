//! The dependencies of a lane, and the start of its threads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use annulus_core::flow::{FlowControl, Limits, MAX_ROUNDS_IN_FLIGHT};
use annulus_core::lane::{Inspection, Lane};
use annulus_core::map::{MAX_PARTITIONS, Map};
use annulus_core::recovery::Phase;
use annulus_core::replica::{self, Settings};
use annulus_storage::{IdentityFile, LaneSpace, OpenedLane, ReadPool};
use crossbeam_channel::{Sender, bounded};
use tokio::sync::mpsc;

use super::checkpoint::CheckpointThread;
use super::clock::Clock;
use super::disk_queues::DiskQueues;
use super::driver::{Driver, Events, LaneHandle, OnFailure};
use super::inbox::Inbox;
use super::inspector::InspectionThread;
use super::links::Links;
use super::messages::Found;
use super::outbox::Outbox;
use super::pending::PendingRequests;
use super::replies::ReplyQueue;
use super::rounds::Rounds;
use super::shared::Shared;
use super::shared_lane::SharedLane;
use super::timer::Timer;
use super::wal::WalThread;
use super::{probe, readers, space};
use crate::budgets::LaneBudgets;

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
    pub budgets: LaneBudgets,
    /// Whether partitions reject clients until they have finished a restore.
    pub awaits_restore: bool,
    /// A checkpoint is due when the overlay reaches this size or `overlay_max_age`.
    pub overlay_max_bytes: usize,
    pub overlay_max_age: Duration,
    /// See [`Limits::overlay_age_under_load`].
    pub overlay_max_age_under_load: Duration,
    /// Time between two checks of a partition, or zero for none.
    pub check_interval: Duration,
    /// Rate limit for the reads of regular checks.
    pub check_bytes_per_second: u64,
    /// Time from which a whole request is slow.
    pub slow_request_threshold: Duration,
}

/// Starts the thread that runs the lane's inspections, and returns its queue.
fn start_inspections(lane: u32, shared: &Arc<Shared>, inbox: &Arc<Inbox>, bytes_per_second: u64) -> Sender<Inspection> {
    let (queue, inspections) = bounded(MAX_PARTITIONS as usize + 1);
    let (lane, inbox, shared) = (lane as usize, Arc::downgrade(inbox), Arc::clone(shared));
    let thread = InspectionThread { lane, inspections, inbox, shared, bytes_per_second };
    start(format!("check-{lane}"), move || thread.run());
    queue
}

fn start_readers(lane: u32, pool: &Arc<ReadPool>, inbox: &Arc<Inbox>, max_bytes: usize) {
    let inbox = Arc::downgrade(inbox);
    pool.limit(max_bytes);
    pool.pause_with(Box::new(thread::sleep));
    pool.on_done(Box::new(move |need| inbox.upgrade().iter().for_each(|inbox| inbox.fetched(need))));
    readers::start(lane, pool).expect("the system can start a few threads");
}

/// Recovers the lane and starts its threads.
pub fn spawn(setup: LaneSetup, on_failure: OnFailure) -> Result<LaneHandle, replica::Error> {
    // The capacity covers all events in flight. So the WAL thread never blocks on the lane, and the lane may block on
    // it.
    let (event_sender, events) = bounded(MAX_ROUNDS_IN_FLIGHT * 2 + 8);
    let (wal, commands) = bounded(MAX_ROUNDS_IN_FLIGHT + 8);
    let (checkpoints, frozen) = bounded(1);
    let now = setup.clock.now();
    let OpenedLane { state, wal: files, checkpointer, replay, .. } = setup.opened;
    let mut lane = Lane::recover(setup.settings.clone(), state, replay, now)?;
    lane.limit_moves(setup.move_bytes_per_second);
    lane.limit_history(setup.history_bytes);
    lane.schedule_checks(now, setup.check_interval);
    lane.set_wall_clock(Clock::wall_ms());
    lane.await_restore(setup.awaits_restore);
    if setup.shared.phase() != Phase::Normal {
        lane.pause();
    } else if let Some(map) = &setup.map {
        lane.adopt(map, |group| setup.shared.lane_of(group) == setup.lane as usize, now)?;
    }
    let space = checkpointer.space();
    watch_volume(setup.lane, &space, &setup.shared, setup.clock);
    let syncs = Arc::clone(&setup.shared.health.syncs);
    let limits = Limits {
        overlay_bytes: setup.overlay_max_bytes,
        overlay_age: setup.overlay_max_age,
        overlay_age_under_load: setup.overlay_max_age_under_load,
    };
    let flow = FlowControl::new(&mut lane, space, setup.budgets.flow, limits, now);
    let inbox = Arc::new(Inbox::new(Arc::clone(flow.queued())));
    start_readers(setup.lane, lane.state().read_pool(), &inbox, setup.budgets.flow.fetched_pages);
    let inspections = start_inspections(setup.lane, &setup.shared, &inbox, setup.check_bytes_per_second);
    let (shared, map_lane) = (setup.shared, setup.map_lane.as_ref().map(LaneHandle::inbox));
    let rounds = Rounds::new(
        lane,
        flow,
        PendingRequests::new(setup.slow_request_threshold),
        DiskQueues::new(events.clone(), wal.clone(), inspections),
        Outbox::new(Arc::clone(&shared), setup.links.clone(), setup.replies, setup.maps, setup.abandoned, map_lane),
        SharedLane::new(setup.lane, shared, setup.links, checkpointer.pacing_bypass()),
        Timer::new(setup.clock, setup.settings.tick(), now),
    );
    let driver = Arc::new(Driver::new(rounds, inbox, events, on_failure));
    let events = Events { queue: event_sender, driver: Arc::downgrade(&driver) };
    let (number, identity, events_of_wal, postponed) = (setup.lane, setup.identity, events.clone(), VecDeque::new());
    let wal_thread = WalThread {
        lane: number,
        wal: files,
        identity,
        commands,
        checkpoints,
        events: events_of_wal,
        postponed,
        syncs,
    };
    Ok(start_threads(driver, wal_thread, CheckpointThread { lane: number, checkpointer, frozen, wal, events }))
}

fn start_threads(driver: Arc<Driver>, wal: WalThread, checkpoints: CheckpointThread) -> LaneHandle {
    let (number, weak) = (wal.lane, Arc::downgrade(&driver));
    start(format!("wal-{number}"), move || wal.run());
    start(format!("checkpoint-{number}"), move || checkpoints.run());
    start(format!("lane-{number}"), move || Driver::run(&weak));
    LaneHandle::new(driver)
}

/// The first lane starts to measure the reads and the free space for all lanes.
fn watch_volume(lane: u32, space: &LaneSpace, shared: &Arc<Shared>, clock: Clock) {
    if lane == 0 {
        let reads = Arc::clone(&shared.health.reads);
        space.volume().measure_reads(Box::new(move |bytes, read| reads.measure(bytes, read)));
        let (volume, shared) = (space.volume().downgrade(), Arc::clone(shared));
        start("probe".to_owned(), move || probe::run(&volume, &shared.health, clock));
        let volume = space.volume().downgrade();
        start("space".to_owned(), move || space::watch(&volume));
    }
}

fn start(name: String, body: impl FnOnce() + Send + 'static) {
    thread::Builder::new().name(name).spawn(body).expect("the system can start a few threads");
}
