//! Schedules the counts and checks of the partitions that a lane leads, and passes inspections to the runtime.

use std::time::Duration;

use annulus_types::id::GroupId;

use crate::lane::{Lane, Mode, mark};
use crate::partition::check::COUNT_BYTES;
use crate::replica::{Context, Error, Inspected, Inspection, Purpose, Replica};
use crate::state::State;
use crate::time::Instant;

/// Limits of the checks that one lane leads at the same time. A check keeps old pages in use until it ends.
const MAX_CHECKS: usize = 8;
const MAX_CHECKED_BYTES: u64 = 16 << 20;
/// Size of the records that a lane counts per tick, at most. The rate limit of moves also applies.
const COUNTED_BYTES_PER_TICK: usize = 4 * COUNT_BYTES;
/// Cost of a count in a nearly empty partition.
const MIN_COUNTED_BYTES: usize = 4096;
/// A member that has just started has other work, so regular checks wait for this time.
const STARTUP_DELAY: Duration = Duration::from_secs(60);

impl<S: State> Lane<S> {
    /// Makes the leaders count their records, and check their replicas once per `interval`, unless it is zero.
    pub fn schedule_checks(&mut self, now: Instant, interval: Duration) {
        self.schedule.counts = true;
        self.schedule.regular = (!interval.is_zero()).then(|| (interval, now + STARTUP_DELAY.min(interval)));
    }

    /// Starts the counts and checks that are due.
    pub(super) fn tick_checks(&mut self, now: Instant) {
        let Self { replicas, round, dirty, is_dirty, schedule, .. } = self;
        let mut counted = if schedule.counts { 0 } else { COUNTED_BYTES_PER_TICK };
        let (mut leaders, mut checks, mut checked_bytes, mut is_urgent) = (0, 0, 0, false);
        for replica in replicas.iter_mut().flatten().filter(|replica| replica.leads()) {
            if counted < COUNTED_BYTES_PER_TICK
                && round.pace.allows(now, Purpose::Background)
                && replica.count_more(now)
            {
                let bytes = usize::try_from(replica.bytes()).unwrap_or(usize::MAX).min(COUNT_BYTES);
                round.pace.sent(bytes, Purpose::Background);
                counted += bytes.max(MIN_COUNTED_BYTES);
                mark(dirty, is_dirty, replica.group());
            }
            leaders += 1;
            is_urgent |= replica.wants_urgent_check();
            if replica.is_checking() {
                (checks, checked_bytes) = (checks + 1, checked_bytes + replica.bytes());
            }
        }
        let mut interval = schedule.regular_interval(now, leaders).filter(|_| !is_urgent);
        for group in schedule.order(replicas.len()) {
            let Some(replica) = replicas[group].as_mut().filter(|replica| replica.leads()) else { continue };
            if checks < MAX_CHECKS && checked_bytes < MAX_CHECKED_BYTES && replica.start_check(now, interval) {
                schedule.note_check(now, group);
                interval = interval.and(schedule.regular_interval(now, leaders));
                (checks, checked_bytes) = (checks + 1, checked_bytes + replica.bytes());
                mark(dirty, is_dirty, replica.group());
            }
        }
    }

    /// Returns the inspections that the last rounds have started. The caller must run them, and pass each result to
    /// [`Lane::inspected`]. The map group has no checks, so its pages are read together with those of a partition.
    pub fn take_inspections(&mut self, now: Instant) -> Result<Vec<Inspection>, Error> {
        if !std::mem::take(&mut self.schedule.has_inspections) {
            return Ok(Vec::new());
        }
        let mut inspections: Vec<_> = self.replicas.iter_mut().flatten().filter_map(Replica::take_inspection).collect();
        let map = self.replicas.get_mut(GroupId::MAP.0 as usize).and_then(Option::as_mut);
        let is_next_check = inspections.iter().any(|it| Some(it.group()) == self.schedule.inspected_with_map);
        if let (Some(map), Some(first)) =
            (map.filter(|map| map.wants_inspection(now, is_next_check)), inspections.first())
        {
            self.schedule.inspected_with_map = Some(first.group());
            map.inspect(&Context { now, state: &mut self.state, round: &mut self.round }, first.is_urgent())?;
            inspections.splice(..0, map.take_inspection());
        }
        Ok(inspections)
    }

    /// Takes the result of an inspection. Call [`Self::take_output`] afterwards.
    pub fn inspected(&mut self, now: Instant, inspected: Inspected) -> Result<(), Error> {
        let group = inspected.group;
        let replica = self.replicas.get_mut(group.0 as usize).and_then(Option::as_mut);
        let Some(replica) = replica else { return Ok(()) };
        if self.mode == Mode::Paused {
            replica.forget_inspection();
            return Ok(());
        }
        replica.inspected(&mut Context { now, state: &mut self.state, round: &mut self.round }, inspected)?;
        self.mark(group);
        Ok(())
    }
}
