//! Compares the measurements of this member with those of the others.
//!
//! # Why load does not count as a fault
//!
//! The leader of a busy partition needs more CPU time and more reads than its followers. Its successor would be just as slow. So another
//! member counts as faster only if it does about as much work. A member that has given up its leaderships for the same cause
//! must use much more CPU time, and its reads and rounds don't count. An idle disk is neither fast nor slow.

use std::time::Duration;

use crate::bugs::{Bug, planted};
use crate::health::meter::Sample;
use crate::health::vitals::{Cause, FACTOR, Measurements, Vitals};

pub(super) const SLOW_READ: Duration = Duration::from_millis(40);
/// Rate from which reads can overload a healthy disk. Small cloud volumes allow 100 operations per second.
const BUSY_READS_PER_SECOND: u32 = 80;
/// Number of pauses that a member must have more than the others. Their vitals can lack one pause of the whole machine.
const EXTRA_PAUSES: u32 = 2;

/// The facts from which a member judges itself.
pub(super) struct Evidence<'a> {
    pub(super) sample: Sample,
    pub(super) own: Measurements,
    /// The recent vitals of the other members.
    pub(super) others: &'a [&'a Vitals],
}

impl Evidence<'_> {
    /// Returns the usual and the latest time of this member.
    pub(super) fn own_times(&self, cause: Cause) -> (Duration, Duration) {
        match cause {
            Cause::StarvedCpu => (self.own.cpu_wait, self.sample.cpu_wait),
            Cause::SlowRounds => (self.own.round, self.sample.round),
            Cause::SlowReads => (self.own.read.unwrap_or_default(), self.sample.read.unwrap_or_default()),
            _ => (self.own.sync.unwrap_or_default(), self.sample.sync.unwrap_or_default()),
        }
    }

    /// Returns for each member with a measurement whether it needs at most `limit`.
    pub(super) fn compare(&self, cause: Cause, limit: Duration) -> impl Iterator<Item = bool> {
        self.others.iter().filter_map(move |other| {
            planted(Bug::SlowWithoutComparison).then_some(true).or(self.is_faster(other, cause, limit))
        })
    }

    fn is_faster(&self, vitals: &Vitals, cause: Cause, limit: Duration) -> Option<bool> {
        let (own, other) = (self.own, vitals.measurements);
        let has_same_cause = vitals.fault.is_some_and(|fault| fault.cause == cause);
        let computes_as_much = other.cpu_used >= own.cpu_used * if has_same_cause { 150 } else { 80 } / 100;
        let is_disk_comparable =
            !self.may_be_caused_by_many_reads(cause) || other.reads_per_second >= own.reads_per_second / 5 * 4;
        Some(match cause {
            Cause::StarvedCpu | Cause::Pauses => other.cpu_wait <= limit && computes_as_much,
            // A round can wait for a thread that waits for the disk.
            Cause::SlowRounds => own.disk_time() <= own.round / 2 && other.round <= limit && !has_same_cause,
            // The unfinished work can be a sync, which takes longer than a read.
            Cause::SlowReads => {
                is_disk_comparable && other.read?.max(other.unfinished / FACTOR) <= limit && !has_same_cause
            }
            Cause::SlowDisk | Cause::HungDisk => {
                let sync = other.sync.or((other.longest > limit).then_some(other.longest));
                is_disk_comparable && sync?.max(other.unfinished) <= limit
            }
        })
    }

    /// Reads beyond the limit of a volume wait in a queue. Syncs wait in the same one, for about the same time.
    fn may_be_caused_by_many_reads(&self, cause: Cause) -> bool {
        let (took, _) = self.own_times(cause);
        self.own.reads_per_second >= BUSY_READS_PER_SECOND && self.own.read >= Some(took / FACTOR)
    }

    pub(super) fn hangs_alone(&self) -> bool {
        is_majority(self.others.iter().filter_map(|Vitals { measurements: other, .. }| {
            let age = self.own.unfinished;
            let is_faster = other.is_much_faster_than(age) && other.longest <= age / FACTOR;
            let is_idle = other.sync.is_none() && is_faster;
            (!is_idle).then_some(is_faster)
        }))
    }

    pub(super) fn find_pauses(&self) -> Option<(Cause, Duration)> {
        let most = self.own.pauses.checked_sub(EXTRA_PAUSES).filter(|_| self.sample.is_pause())?;
        let has_fewer = self.others.iter().map(|other| other.measurements.pauses <= most.min(self.own.pauses / 2));
        is_majority(has_fewer).then_some((Cause::Pauses, self.sample.cpu_wait))
    }
}

/// Whether the better members are a majority of the compared ones and this one. Between two members, the better one is enough.
pub(super) fn is_majority(is_better: impl Iterator<Item = bool>) -> bool {
    let (better, all) = is_better.fold((0, 1), |(better, all), is_better| (better + usize::from(is_better), all + 1));
    better > all / 2 || (better, all) == (1, 2)
}
