//! The dependencies of a lane, and the start of its threads.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use annulus_core::lane::{DiskState, Inspection, Lane};
use annulus_core::map::{MAX_PARTITIONS, Map};
use annulus_core::phases::Stopwatch;
use annulus_core::recovery::Phase;
use annulus_core::replica::{self, Settings};
use annulus_storage::{FollowUp, IdentityFile, LaneSpace, OpenedLane};
use crossbeam_channel::{Sender, bounded};
use slab::Slab;
use tokio::sync::mpsc;

use super::checkpoint::CheckpointThread;
use super::clock::Clock;
use super::driver::{Driver, Events, LaneHandle, OnFailure};
use super::inbox::Inbox;
use super::inspector::InspectionThread;
use super::intake::Intake;
use super::links::Links;
use super::messages::{Found, ROUNDS_IN_FLIGHT};
use super::replies::ReplyQueue;
use super::rounds::Rounds;
use super::shared::Shared;
use super::space;
use super::wal::WalThread;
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
    /// Time between two checks of a partition, or zero for none.
    pub check_interval: Duration,
    /// Rate limit for the reads of regular checks.
    pub check_bytes_per_second: u64,
    /// Time from which a whole request is slow.
    pub slow_request_threshold: Duration,
}

/// Starts the thread that runs the lane's inspections, and returns its queue.
fn start_inspections(setup: &LaneSetup, inbox: &Arc<Inbox>) -> Sender<Inspection> {
    let (queue, inspections) = bounded(MAX_PARTITIONS as usize + 1);
    let (lane, inbox, shared) = (setup.lane as usize, Arc::downgrade(inbox), Arc::clone(&setup.shared));
    let thread = InspectionThread { lane, inspections, inbox, shared, bytes_per_second: setup.check_bytes_per_second };
    start(format!("check-{lane}"), move || thread.run());
    queue
}

/// Recovers the lane and starts its threads.
pub fn spawn(setup: LaneSetup, on_failure: OnFailure) -> Result<LaneHandle, replica::Error> {
    let inbox = Arc::new(Inbox::new(&setup.budgets));
    // The capacity covers all events in flight. So the WAL thread never blocks on the lane, and the lane may block on
    // it.
    let (event_sender, events) = bounded(ROUNDS_IN_FLIGHT * 2 + 8);
    let (wal, commands) = bounded(ROUNDS_IN_FLIGHT + 8);
    let (checkpoints, frozen) = bounded(1);
    let (now, inspections) = (setup.clock.now(), start_inspections(&setup, &inbox));
    let OpenedLane { state, wal: files, checkpointer, replay, .. } = setup.opened;
    let mut lane = Lane::recover(setup.settings.clone(), state, replay, now)?;
    lane.limit_moves(setup.move_bytes_per_second);
    lane.limit_snapshot_chunks(setup.budgets.snapshot_chunks);
    lane.limit_overlay(setup.overlay_max_bytes);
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
    watch_space(setup.lane, &space);
    let rounds = Rounds {
        number: setup.lane,
        lane,
        inbox: Arc::clone(&inbox),
        intake: Intake::new(setup.budgets, setup.overlay_max_bytes, inbox.queued()),
        events,
        wal: wal.clone(),
        inspections,
        waiting: Slab::new(),
        stopwatch: Stopwatch::default(),
        timed_from: setup.slow_request_threshold / 10,
        cancellable: HashMap::new(),
        written: 0,
        sync_waiters: VecDeque::new(),
        next_tick: now + setup.settings.tick(),
        tick: setup.settings.tick(),
        overlay_since: now,
        checkpointing: false,
        checkpoint_due: false,
        behind: false,
        follow_up: FollowUp::NotNeeded,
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
        map_lane: setup.map_lane.as_ref().map(LaneHandle::inbox),
        frames: BTreeMap::new(),
        spent: None,
        own_thread_wakes_at: now,
    };
    let driver = Arc::new(Driver::new(rounds, on_failure));
    let events = Events { queue: event_sender, driver: Arc::downgrade(&driver) };
    let (number, identity, events_of_wal, postponed) = (setup.lane, setup.identity, events.clone(), VecDeque::new());
    let wal_thread =
        WalThread { lane: number, wal: files, identity, commands, checkpoints, events: events_of_wal, postponed };
    Ok(start_threads(driver, wal_thread, CheckpointThread { lane: number, checkpointer, frozen, wal, events }))
}

fn start_threads(driver: Arc<Driver>, wal: WalThread, checkpoints: CheckpointThread) -> LaneHandle {
    let (number, weak) = (wal.lane, Arc::downgrade(&driver));
    start(format!("wal-{number}"), move || wal.run());
    start(format!("checkpoint-{number}"), move || checkpoints.run());
    start(format!("lane-{number}"), move || Driver::run(&weak));
    LaneHandle::new(driver)
}

/// The first lane starts the thread that watches the free space for all lanes.
fn watch_space(lane: u32, space: &LaneSpace) {
    if lane == 0 {
        let volume = space.volume().downgrade();
        start("space".to_owned(), move || space::watch(&volume));
    }
}

fn start(name: String, body: impl FnOnce() + Send + 'static) {
    thread::Builder::new().name(name).spawn(body).expect("the system can start a few threads");
}
