//! One lane's part of the member's shared state: its groups, the format levels, and its gauges.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_core::health::Ranking;
use annulus_core::id::GroupId;
use annulus_core::lane::Lane;
use annulus_core::map::level::MemberLevels;
use annulus_core::partition::check::CHECK_LEVEL;
use annulus_core::replica::Replica;
use annulus_core::state::State;
use annulus_core::time::Instant;
use annulus_storage::{LaneState, PacingBypass};

use super::health::LaneHealth;
use super::links::Links;
use super::messages::LaneFailure;
use super::role;
use super::shared::{LaneGauges, Shared};

/// Number of missed ticks after which a lane counts as cut off.
const STALLED_AFTER_TICKS: u32 = 60;

pub(super) struct SharedLane {
    number: u32,
    shared: Arc<Shared>,
    links: Links,
    pacing_bypass: PacingBypass,
}

impl SharedLane {
    pub(super) fn new(number: u32, shared: Arc<Shared>, links: Links, pacing_bypass: PacingBypass) -> Self {
        Self { number, shared, links, pacing_bypass }
    }

    pub(super) fn number(&self) -> u32 {
        self.number
    }

    pub(super) fn has_group(&self, group: GroupId) -> bool {
        self.shared.lane_of(group) == self.number as usize
    }

    /// Whether the store has at least this format level.
    pub(super) fn has_level(&self, level: u16) -> bool {
        self.shared.map().is_some_and(|map| map.level >= level)
    }

    pub(super) fn ranking(&self) -> Arc<Ranking> {
        self.shared.health.ranking()
    }

    /// Returns the format levels that connected members support.
    pub(super) fn member_levels(&self) -> MemberLevels {
        self.links.member_levels()
    }

    /// Fails if a damaged replica has a leader of an older release, which never repairs it.
    pub(super) fn check_repairable(&self, lane: &Lane<LaneState>) -> Result<(), LaneFailure> {
        if lane.map().is_none_or(|map| map.level >= CHECK_LEVEL) {
            return Ok(());
        }
        let is_older =
            |leader| self.links.is_connected(leader) && self.links.member_levels().get(&leader) < Some(&CHECK_LEVEL);
        let stuck = lane.replicas().find(|replica| replica.is_damaged() && replica.leader().is_some_and(is_older));
        let Some(damage) = stuck.and_then(Replica::damage) else { return Ok(()) };
        let (file, reason) = (format!("lane-{}/state.redb", self.number), damage.reason.clone());
        Err(LaneFailure::Storage(Box::new(annulus_storage::Error::Corrupt { file, offset: 0, reason })))
    }

    pub(super) fn gauges(&self) -> &LaneGauges {
        &self.shared.gauges[self.number as usize]
    }

    pub(super) fn update_gauges(&self, now: Instant, tick: Duration, lane: &Lane<LaneState>) {
        let (mut replicas, mut moves_in, mut leaders, mut settled, mut log_bytes) = (0, 0, 0, 0, 0);
        let (mut locks, mut lock_waiters, mut in_contact) = (0, 0, 0);
        let (mut open_txns, mut oldest_txn_ms) = (0, 0);
        let (mut moments, mut moment_bytes) = (0, 0);
        let mut keyspaces = Vec::new();
        for replica in lane.replicas() {
            let (count, saved_bytes) = replica.moments(now);
            (moments, moment_bytes) = (count.max(moments), moment_bytes + saved_bytes);
            log_bytes += replica.log_bytes();
            if !replica.is_voter() {
                moves_in += 1;
                continue;
            }
            replicas += 1;
            if replica.leads() {
                leaders += 1;
                keyspaces.extend(replica.partition().into_iter().flat_map(|partition| {
                    partition
                        .keyspaces()
                        .filter_map(|status| Some((partition.keyspace_header(&status.name)?.id, status)))
                }));
                let (held, waiting) = replica.locks();
                locks += held;
                lock_waiters += waiting;
                let (open, oldest_ms) = replica.open_txns(now);
                open_txns += open as u64;
                oldest_txn_ms = oldest_ms.max(oldest_txn_ms);
            }
            settled += usize::from(replica.is_settled());
            in_contact += usize::from(replica.is_in_contact(now));
        }
        let gauges = self.gauges();
        *gauges.keyspaces() = keyspaces;
        let voters = lane.replicas().filter(|replica| replica.is_voter() && !replica.is_damaged());
        *gauges.role() = role::combine(voters.filter_map(Replica::partition).map(|it| role::of_partition(it.role())));
        gauges.set_health(LaneHealth::of(lane.replicas(), now));
        gauges.hears_writes.store(!lane.is_idle(now), Ordering::Relaxed);
        // Lanes share the disk.
        self.pacing_bypass.set(self.shared.gauges.iter().all(|lane| !lane.hears_writes.load(Ordering::Relaxed)));
        gauges.move_rate.store(lane.move_rate(), Ordering::Relaxed);
        gauges.moves_in.store(moves_in, Ordering::Relaxed);
        gauges.replicas.store(replicas, Ordering::Relaxed);
        gauges.leaders.store(leaders, Ordering::Relaxed);
        gauges.settled.store(settled, Ordering::Relaxed);
        gauges.in_contact.store(in_contact, Ordering::Relaxed);
        gauges.valid_until_us.store((now + tick * STALLED_AFTER_TICKS).0, Ordering::Relaxed);
        gauges.locks.store(locks, Ordering::Relaxed);
        gauges.lock_waiters.store(lock_waiters, Ordering::Relaxed);
        gauges.open_txns.store(open_txns, Ordering::Relaxed);
        gauges.oldest_txn_seconds.store(oldest_txn_ms / 1000, Ordering::Relaxed);
        gauges.moments.store(moments as u64, Ordering::Relaxed);
        gauges.moment_bytes.store(moment_bytes, Ordering::Relaxed);
        gauges.log_bytes.store(log_bytes, Ordering::Relaxed);
        gauges.stored_log_bytes.store(lane.replicas().map(Replica::stored_log_bytes).sum(), Ordering::Relaxed);
        gauges.snapshots_overtaken.store(lane.snapshots_overtaken(), Ordering::Relaxed);
        gauges.blocking_reads.store(lane.state().read_pool().blocking_reads(), Ordering::Relaxed);
        gauges.overlay_bytes.store(lane.state().overlay_bytes(), Ordering::Relaxed);
        let statistics = lane.state().statistics();
        gauges.checkpoint_bytes.store(statistics.written_bytes, Ordering::Relaxed);
        gauges.runs.store(statistics.runs, Ordering::Relaxed);
        gauges.run_records.store(statistics.run_records, Ordering::Relaxed);
    }
}
