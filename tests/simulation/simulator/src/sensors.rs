//! The measurements that a process passes to [`annulus_core::health`], which makes the decisions, as in the server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_core::health::Sample;
use annulus_core::id::MemberId;
use annulus_core::time::Instant;

/// Times after which the server closes a connection on which it receives nothing, and one on which it can't send.
const SILENT_FOR: Duration = Duration::from_secs(2);
const BLOCKED_FOR: Duration = Duration::from_secs(4);

/// The disk, the timer and the connections of a process.
#[derive(Debug, Default)]
pub(crate) struct Sensors {
    pub(crate) syncs: Work,
    pub(crate) reads: Work,
    pub(crate) rounds: Work,
    pub(crate) busy_rounds: Work,
    pub(crate) senders_of_vitals: BTreeSet<MemberId>,
    sampled_at: Option<Instant>,
    received_at: BTreeMap<MemberId, Instant>,
    blocked_since: BTreeMap<MemberId, Instant>,
}

/// One kind of work of all lanes.
#[derive(Debug, Default)]
pub(crate) struct Work {
    running_since: BTreeMap<usize, Instant>,
    longest: Option<Duration>,
}

impl Work {
    pub(crate) fn begin(&mut self, lane: usize, now: Instant) {
        self.running_since.entry(lane).or_insert(now);
    }

    pub(crate) fn end(&mut self, lane: usize, now: Instant) {
        self.longest = self.longest.max(self.running_since.remove(&lane).map(|since| now.since(since)));
    }

    pub(crate) fn add(&mut self, took: Duration) {
        self.longest = self.longest.max(Some(took));
    }

    fn unfinished(&self, now: Instant) -> Option<Duration> {
        self.running_since.values().map(|since| now.since(*since)).max()
    }
}

impl Sensors {
    /// Returns the sample of a timer with this interval.
    pub(crate) fn sample(&mut self, now: Instant, interval: Duration) -> Sample {
        let (sync, read) = (self.syncs.unfinished(now), self.reads.unfinished(now));
        let busy_round = self.busy_rounds.unfinished(now);
        Sample {
            sync: self.syncs.longest.take(),
            device_reads: u32::from(self.reads.longest.is_some()),
            read: self.reads.longest.take(),
            round: self.rounds.unfinished(now).filter(|_| read.or(busy_round).is_none()).unwrap_or_default(),
            busy_round: busy_round.unwrap_or_default(),
            unfinished: sync.max(read).unwrap_or_default(),
            cpu_wait: self.sampled_at.replace(now).map_or(Duration::ZERO, |before| now.since(before + interval)),
            cpu_used: Duration::ZERO,
        }
    }

    pub(crate) fn received(&mut self, from: MemberId, now: Instant) {
        self.received_at.insert(from, now);
    }

    pub(crate) fn sent(&mut self, to: MemberId, now: Instant, is_blocked: bool) {
        if is_blocked {
            self.blocked_since.entry(to).or_insert(now);
        } else {
            self.blocked_since.remove(&to);
        }
    }

    /// Whether the connections had ended at the last sample. Below the format level with vitals, a quiet member is not lost.
    pub(crate) fn has_lost(&self, member: MemberId) -> bool {
        self.senders_of_vitals.contains(&member) && self.sampled_at.is_some_and(|at| !self.is_connected(member, at))
    }

    /// Whether the server would have connections in both directions.
    pub(crate) fn is_connected(&self, member: MemberId, now: Instant) -> bool {
        self.received_at.get(&member).is_some_and(|at| now.since(*at) < SILENT_FOR)
            && self.blocked_since.get(&member).is_none_or(|since| now.since(*since) < BLOCKED_FOR)
    }
}
