//! State that all threads of a member share.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_api::role::LocalRole;
use annulus_core::clones::Processes;
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::LeaderChange;
use annulus_core::map::{MAX_PARTITIONS, Map};
use annulus_core::membership::Voters;
use annulus_core::partition::keyspace;
use annulus_core::recovery::Phase;
use annulus_core::routing::LeaderCache;
use annulus_core::time::Instant;
use tokio::sync::watch;

use super::health::LaneHealth;
use super::role;
use super::running_round::RunningRound;
use super::store_health::StoreHealth;
use crate::router::ReportedLeaders;

/// The reason why a clone has no links, and is not ready.
pub const IS_CLONE: &str = "this process is a clone: two processes have run with copies of one volume, and the store uses the \
    other one; stop this one, or restart it if the other one is permanently gone";

/// This member's identity, the newest map, the cached leaders, and the gauges of the lanes.
#[derive(Debug)]
pub struct Shared {
    pub member: MemberId,
    /// Random id of this process. See [`annulus_core::frame::Ticket`].
    pub life: u64,
    /// Number of lanes. Group `g` is in lane `g % lanes`.
    pub lanes: usize,
    map: watch::Sender<Option<Arc<Map>>>,
    phase: Mutex<Phase>,
    processes: Mutex<Processes>,
    pub leaders: LeaderCache,
    pub health: StoreHealth,
    reported_leaders: Mutex<ReportedLeaders>,
    /// By lane.
    pub gauges: Box<[LaneGauges]>,
}

/// Statistics that a lane publishes for the status and the metrics.
#[derive(Debug, Default)]
pub struct LaneGauges {
    /// Voting replicas.
    pub replicas: AtomicUsize,
    /// Replicas that are still catching up.
    pub moves_in: AtomicUsize,
    /// Current rate limit for snapshots, in bytes per second.
    pub move_rate: AtomicU64,
    /// Whether this lane has seen client writes recently.
    pub hears_writes: AtomicBool,
    /// Groups led here.
    pub leaders: AtomicUsize,
    /// Voting replicas that have a leader and have caught up with it.
    pub settled: AtomicUsize,
    /// Voting replicas that have had a leader in the last seconds.
    pub in_contact: AtomicUsize,
    /// The time up to which these two numbers are valid without another tick.
    pub valid_until_us: AtomicU64,
    pub round: RunningRound,
    /// Locks that are held, of groups led here.
    pub locks: AtomicU64,
    /// Requests that wait for locks of groups led here.
    pub lock_waiters: AtomicU64,
    /// Transactions that are open in partitions led here.
    pub open_txns: AtomicU64,
    /// Age of the oldest open transaction.
    pub oldest_txn_seconds: AtomicU64,
    /// Highest number of moments in one replica.
    pub moments: AtomicU64,
    /// Size of the records that the replicas have saved for moments.
    pub moment_bytes: AtomicU64,
    /// Bytes in the active overlay.
    pub overlay_bytes: AtomicUsize,
    /// Bytes that the logs take in memory.
    pub log_bytes: AtomicUsize,
    /// Size of the entries that leaders keep on the disk for lagging followers.
    pub stored_log_bytes: AtomicU64,
    /// Snapshots that were restarted because the log after them was gone.
    pub snapshots_overtaken: AtomicU64,
    /// Rounds that had something to write.
    pub written_rounds: AtomicU64,
    /// Syncs of the WAL.
    pub syncs: AtomicU64,
    /// Checkpoints that have become durable.
    pub checkpoints: AtomicU64,
    /// Bytes that they have written to the database file.
    pub checkpoint_bytes: AtomicU64,
    pub runs: AtomicU64,
    pub run_records: AtomicU64,
    /// Reads of the disk for which a round has waited.
    pub blocking_reads: AtomicU64,
    /// Requests that were rejected or dropped before they ran.
    pub dropped_requests: AtomicU64,
    /// Size of the records that checks have read.
    pub checked_bytes: AtomicU64,
    /// `None` before the first tick.
    health: Mutex<Option<LaneHealth>>,
    keyspaces: Mutex<Vec<(u64, keyspace::Status)>>,
    role: Mutex<Option<LocalRole>>,
}

impl LaneGauges {
    /// Whether the lane has had a tick recently.
    pub fn is_ticking(&self, now: Instant) -> bool {
        now.0 < self.valid_until_us.load(Ordering::Relaxed)
    }

    /// Returns the keyspaces of the partitions that the lane leads, each with its id.
    pub(crate) fn keyspaces(&self) -> MutexGuard<'_, Vec<(u64, keyspace::Status)>> {
        self.keyspaces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the role of the lane's partitions.
    pub(super) fn role(&self) -> MutexGuard<'_, Option<LocalRole>> {
        self.role.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the damage and the checks of the lane's replicas.
    pub fn health(&self) -> LaneHealth {
        self.health.lock().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_default()
    }

    /// Publishes a new summary, and logs its news.
    pub(super) fn set_health(&self, health: LaneHealth) {
        let mut published = self.health.lock().unwrap_or_else(PoisonError::into_inner);
        health.log_changes(published.as_ref());
        *published = Some(health);
    }
}

impl Shared {
    /// Creates the state without a map or known leaders.
    pub fn new(member: MemberId, life: u64, lanes: usize) -> Self {
        Self {
            member,
            life,
            lanes,
            map: watch::Sender::new(None),
            phase: Mutex::default(),
            health: StoreHealth::new(member),
            processes: Mutex::default(),
            leaders: LeaderCache::new(MAX_PARTITIONS as usize + 1),
            reported_leaders: Mutex::new(ReportedLeaders::new(Duration::ZERO)),
            gauges: (0..lanes).map(|_| LaneGauges::default()).collect(),
        }
    }

    /// Sets the time between two ticks of a lane. Leaders do not report more often.
    pub fn set_tick(&self, tick: Duration) {
        *self.reported_leaders() = ReportedLeaders::new(tick);
    }

    /// Returns the newest map, or `None` before the member has joined a store.
    pub fn map(&self) -> Option<Arc<Map>> {
        self.map.borrow().clone()
    }

    /// Publishes a map if it is newer than the current one. Returns whether it was newer.
    pub fn set_map(&self, map: Arc<Map>) -> bool {
        self.map.send_if_modified(|known| {
            let is_newer = known.as_ref().is_none_or(|known| known.epoch < map.epoch);
            if is_newer {
                *known = Some(map);
            }
            is_newer
        })
    }

    /// Returns the role of this member's partitions, or `None` if it has none.
    pub fn role(&self) -> Option<LocalRole> {
        role::combine(self.gauges.iter().filter_map(|lane| *lane.role()))
    }

    /// Subscribes to new maps.
    pub fn map_changes(&self) -> watch::Receiver<Option<Arc<Map>>> {
        self.map.subscribe()
    }

    /// Returns this member's recovery phase.
    pub fn phase(&self) -> Phase {
        *self.phase.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets this member's recovery phase in memory.
    pub fn set_phase(&self, phase: Phase) {
        *self.phase.lock().unwrap_or_else(PoisonError::into_inner) = phase;
    }

    /// The processes of other members that are connected to this one.
    pub fn processes(&self) -> MutexGuard<'_, Processes> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether another member has rejected this process as a clone.
    pub fn is_clone(&self) -> bool {
        self.processes().is_clone
    }

    /// The lane that a group is in.
    pub fn lane_of(&self, group: GroupId) -> usize {
        group.0 as usize % self.lanes
    }

    /// Returns the last known leader of a group.
    pub fn leader(&self, group: GroupId) -> Option<MemberId> {
        self.leaders.get(group)
    }

    /// Leaders of groups that this member has no replica of.
    pub fn reported_leaders(&self) -> MutexGuard<'_, ReportedLeaders> {
        self.reported_leaders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a leader change that a local lane has observed.
    pub fn note_leader(&self, change: LeaderChange) {
        self.leaders.set(change.group, change.leader);
        self.health.elections.inc_by(u64::from(change.leader == Some(self.member)));
    }

    /// Counts the voting replicas. Those of a lane whose round does not end have no leader.
    pub fn voters(&self, now: Instant) -> Voters {
        let mut voters = Voters::default();
        for lane in &self.gauges {
            voters.all += lane.replicas.load(Ordering::Relaxed);
            if lane.is_ticking(now) {
                voters.settled += lane.settled.load(Ordering::Relaxed);
                voters.in_contact += lane.in_contact.load(Ordering::Relaxed);
            }
        }
        voters
    }

    /// Whether the replicas and the health of this member allow it to serve clients.
    pub fn can_serve(&self, now: Instant) -> bool {
        let serving = *self.health.serving();
        serving.can_serve(self.member, self.map().as_deref(), self.voters(now), self.phase())
            && self.health.monitor().obstacle(now).is_none()
            && !self.is_clone()
    }
}
