//! Divides the time that a request spends in a lane into its phases.
//!
//! ```text
//!  start ─▶ blocked by a transaction ─▶ start again ─▶ the lane's WAL is synced ─▶ a majority has the entry ─▶ reply
//!           └──────── holds ────────┘                 └────────── disk ─────────┘ └──────── consensus ───────┘
//! ```
//!
//! The time of a read counts for the disk if it has one round or a fetch. Any other read has waited for a confirmation of its leader.

use std::collections::VecDeque;
use std::time::Duration;

use annulus_types::id::RequestId;

use crate::time::Instant;

/// Maximum number of writes whose sync is awaited. If more have no entry, the oldest are forgotten.
const MAX_UNSYNCED: usize = 16 * 1024;

/// The time of a request in each phase, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Phases {
    pub holds_us: u32,
    pub disk_us: u32,
    pub consensus_us: u32,
}

/// The start or the end of the wait for a transaction, or the start of a wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    Started,
    Ended,
    Fetch,
}

/// The times of a lane's pending requests. Their ids must be small numbers, because they index a list.
#[derive(Debug, Default)]
pub struct Stopwatch {
    requests: Vec<Times>,
    /// Writes, each with the last round before it.
    unsynced: VecDeque<(u64, RequestId)>,
}

#[derive(Debug, Clone, Copy)]
struct Times {
    started: Instant,
    /// The end of its last hold, or else its start.
    released: Instant,
    is_held: bool,
    has_fetched: bool,
    is_write: bool,
    /// The last round that was written before the request was released.
    after_round: u64,
    synced: Option<Instant>,
}

impl Phases {
    /// Converts a time into the unit of the phases.
    pub fn micros(time: Duration) -> u32 {
        u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
    }

    /// Returns the time in all phases.
    pub fn total(self) -> Duration {
        Duration::from_micros(u64::from(self.holds_us) + u64::from(self.disk_us) + u64::from(self.consensus_us))
    }

    /// Adds the phases of another step of the same request.
    pub fn add(&mut self, other: Self) {
        self.holds_us = self.holds_us.saturating_add(other.holds_us);
        self.disk_us = self.disk_us.saturating_add(other.disk_us);
        self.consensus_us = self.consensus_us.saturating_add(other.consensus_us);
    }
}

impl Stopwatch {
    /// Starts the time of a request. `written` is the last round with writes.
    pub fn start(&mut self, now: Instant, request: RequestId, is_write: bool, written: u64) {
        let times = Times {
            started: now,
            released: now,
            is_held: false,
            has_fetched: false,
            is_write,
            after_round: written,
            synced: None,
        };
        if self.requests.len() <= index(request) {
            self.requests.resize(index(request) + 1, times);
        }
        self.requests[index(request)] = times;
        self.await_sync(request);
    }

    /// Notes the start or the end of a hold in the round after `written`.
    pub fn hold(&mut self, now: Instant, request: RequestId, hold: Hold, written: u64) {
        let times = &mut self.requests[index(request)];
        if hold == Hold::Fetch {
            times.has_fetched = true;
            return;
        }
        *times = Times { released: now, is_held: hold == Hold::Started, after_round: written, synced: None, ..*times };
        self.await_sync(request);
    }

    fn await_sync(&mut self, request: RequestId) {
        let times = self.requests[index(request)];
        if times.is_write && !times.is_held {
            if self.unsynced.len() >= MAX_UNSYNCED {
                self.unsynced.pop_front();
            }
            self.unsynced.push_back((times.after_round, request));
        }
    }

    /// Notes that all rounds up to this one are durable.
    pub fn synced(&mut self, now: Instant, round: u64) {
        while let Some((_, request)) = self.unsynced.pop_front_if(|(after, _)| *after < round) {
            // The id can belong to a later request by now.
            let times = &mut self.requests[index(request)];
            if times.after_round < round {
                times.synced.get_or_insert(now);
            }
        }
    }

    /// Returns the phases of a request that gets its reply in the round from `began` to `now`.
    pub fn phases(&self, began: Instant, now: Instant, request: RequestId) -> Phases {
        let times = self.requests[index(request)];
        let released = if times.is_held { now } else { times.released };
        let synced = match times.synced {
            _ if times.is_held => now,
            Some(synced) if times.is_write => synced,
            None if times.is_write => now,
            _ if released == began || times.has_fetched => now,
            _ => released,
        };
        let [holds_us, disk_us, consensus_us] =
            [released.since(times.started), synced.since(released), now.since(synced)].map(Phases::micros);
        Phases { holds_us, disk_us, consensus_us }
    }
}

fn index(request: RequestId) -> usize {
    usize::try_from(request.0).expect("the id is an index")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: RequestId = RequestId(3);

    fn phases(stopwatch: &Stopwatch, began: u64, now: u64) -> [u32; 3] {
        let Phases { holds_us, disk_us, consensus_us } = stopwatch.phases(Instant(began), Instant(now), ID);
        [holds_us, disk_us, consensus_us]
    }

    #[test]
    fn a_write_waits_for_holds_then_the_disk_then_a_majority() {
        let mut stopwatch = Stopwatch::default();
        stopwatch.start(Instant(100), ID, true, 7);
        stopwatch.hold(Instant(100), ID, Hold::Started, 7);
        stopwatch.synced(Instant(110), 8);
        assert_eq!(phases(&stopwatch, 120, 130), [30, 0, 0]);
        stopwatch.hold(Instant(150), ID, Hold::Ended, 9);
        stopwatch.synced(Instant(151), 9);
        assert_eq!(phases(&stopwatch, 155, 155), [50, 5, 0]);
        stopwatch.synced(Instant(170), 10);
        stopwatch.synced(Instant(175), 11);
        assert_eq!(phases(&stopwatch, 177, 177), [50, 20, 7]);
    }

    #[test]
    fn a_read_waits_for_consensus_only_after_its_first_round() {
        let mut stopwatch = Stopwatch::default();
        stopwatch.start(Instant(100), ID, false, 7);
        assert_eq!(phases(&stopwatch, 100, 140), [0, 40, 0]);
        assert_eq!(phases(&stopwatch, 130, 140), [0, 0, 40]);
    }

    #[test]
    fn a_sync_before_a_write_does_not_count_for_it() {
        let mut stopwatch = Stopwatch::default();
        stopwatch.start(Instant(0), ID, true, 7);
        stopwatch.start(Instant(100), ID, true, 8);
        stopwatch.synced(Instant(110), 8);
        stopwatch.synced(Instant(150), 9);
        assert_eq!(phases(&stopwatch, 160, 160), [0, 50, 10]);
    }
}
