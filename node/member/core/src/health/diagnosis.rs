//! Decides whether this member has a fault, and when it may lead again.
//!
//! ```text
//!  healthy ──much worse than a majority──▶ faulty ──the fault ends──▶ probation ──its time has passed──▶ healthy
//!                                            ▲────────── a fault ────────┘
//! ```
//!
//! The probation doubles with each relapse.

use std::time::Duration;

use crate::bugs::{Bug, planted, tunable};
use crate::health::evidence::{Evidence, SLOW_READ, is_majority};
use crate::health::vitals::{Cause, FACTOR, Fault};
use crate::time::Instant;

/// Time for which a member must be slow. If all members become slow together, their vitals show that before.
const SLOW_FOR: Duration = Duration::from_secs(3);
/// Each cause of slowness, with the time below which no member is slow. A starved CPU also slows down syncs, so it is first.
const THRESHOLDS: [(Cause, Duration); 4] = [
    (Cause::StarvedCpu, Duration::from_millis(25)),
    (Cause::SlowDisk, Duration::from_millis(40)),
    (Cause::SlowReads, SLOW_READ),
    (Cause::SlowRounds, Duration::from_millis(40)),
];
/// Age of a sync or read from which a disk hangs: if other disks are fast, and in any case.
const HUNG_AFTER: Duration = Duration::from_secs(2);
const ALWAYS_HUNG_AFTER: Duration = Duration::from_secs(10);
/// Time for which a pause or a starved CPU counts as a current fault. Without its clients, a starved member seems to recover.
const CPU_FAULT_LASTS: Duration = Duration::from_secs(10);
const FIRST_PROBATION: Duration = Duration::from_secs(10);
const MAX_PROBATION: Duration = Duration::from_secs(600);
/// Time without a fault after which the next one is a relapse. Very slow syncs seem to hang and recover in turn.
const RELAPSE_AFTER: Duration = Duration::from_secs(5);
/// Time without a fault after which the next probation is short again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1800);

#[derive(Debug, Default)]
pub(super) struct Diagnosis {
    fault: Option<Fault>,
    /// Last time at which the fault was seen.
    seen_at: Instant,
    /// Whether a majority was better during this fault. Otherwise it ends without a probation.
    was_worse: bool,
    probation: Duration,
    /// For each row of `THRESHOLDS`, the time since which this member is slower than a majority.
    slow_since: [Option<Instant>; THRESHOLDS.len()],
}

impl Diagnosis {
    /// Returns the fault of this member.
    pub(super) fn update(&mut self, now: Instant, evidence: &Evidence) -> Option<Fault> {
        let slow = self.find_slowness(now, evidence);
        if let Some((cause, took)) = self.find_hung_disk(evidence).or(slow).or_else(|| evidence.find_pauses()) {
            let is_worse = cause != Cause::HungDisk || evidence.hangs_alone();
            let had_ended =
                self.fault.is_some_and(|it| it.probation.is_some()) && now.since(self.seen_at) >= RELAPSE_AFTER;
            if is_worse && (!self.was_worse || had_ended) {
                self.was_worse = true;
                let is_remembered = now.since(self.seen_at) < FORGOTTEN_AFTER;
                let doubled = if is_remembered { 2 * self.probation } else { Duration::ZERO };
                self.probation = doubled.clamp(FIRST_PROBATION, tunable(MAX_PROBATION, 2 * FIRST_PROBATION));
            }
            (self.fault, self.seen_at) = (Some(Fault { cause, took, probation: None }), now);
        } else if let Some(fault) = &mut self.fault {
            let is_cpu = matches!(fault.cause, Cause::StarvedCpu | Cause::Pauses);
            let ended = if is_cpu { self.seen_at + CPU_FAULT_LASTS } else { self.seen_at };
            fault.probation = (now >= ended).then(|| (ended + self.probation).since(now));
            if !self.was_worse || now >= ended + self.probation || planted(Bug::NoProbation) {
                (self.fault, self.was_worse) = (None, false);
            }
        }
        self.fault
    }

    fn has(&self, cause: Cause) -> bool {
        self.fault.and_then(Fault::current_cause) == Some(cause)
    }

    fn find_hung_disk(&self, evidence: &Evidence) -> Option<(Cause, Duration)> {
        let age = evidence.own.unfinished;
        let is_hung =
            age >= ALWAYS_HUNG_AFTER || age >= HUNG_AFTER && (self.has(Cause::HungDisk) || evidence.hangs_alone());
        (is_hung && !planted(Bug::HungDiskIgnored)).then_some((Cause::HungDisk, age))
    }

    fn find_slowness(&mut self, now: Instant, evidence: &Evidence) -> Option<(Cause, Duration)> {
        let mut found = None;
        for (row, (cause, threshold)) in THRESHOLDS.into_iter().enumerate() {
            let (took, latest) = evidence.own_times(cause);
            let is_slow = took >= threshold && is_majority(evidence.compare(cause, took / FACTOR));
            let since = self.slow_since[row].or(Some(now)).filter(|_| is_slow);
            self.slow_since[row] = since;
            // In a quiet store, one slow sync is the median for seconds.
            let begins = latest >= threshold && since.is_some_and(|since| now.since(since) >= SLOW_FOR);
            // The conditions are weaker, so that the fault neither comes and goes, nor ends when others fail or are not heard.
            let mut faster = evidence.compare(cause, took / 2).peekable();
            let continues = self.has(cause)
                && took >= threshold / 2
                && (faster.peek().is_none() || faster.any(|is_faster| is_faster));
            found = found.or((begins || continues).then_some((cause, took)));
        }
        found
    }
}
