//! Limits the time that a lane or a replica spends on one kind of waiting work in a round.
//!
//! Hundreds of entries or requests can become ready at once, and each can scan a large range. Heartbeats would wait for all of them.

use std::time::Duration;

use crate::bugs::tunable;
use crate::time::Instant;

const LENGTH: Duration = Duration::from_millis(4);

/// Returns the current time during a round. It only decides how much work is left for the next round.
pub type Stopwatch<'a> = &'a dyn Fn() -> Instant;

/// The time for one kind of work in a round. It starts when the first piece is admitted.
pub(crate) struct Slice<'a> {
    stopwatch: Stopwatch<'a>,
    length: Duration,
    end: Option<Instant>,
}

impl<'a> Slice<'a> {
    pub(crate) fn new(stopwatch: Stopwatch<'a>) -> Self {
        Self { stopwatch, length: tunable(LENGTH, Duration::ZERO), end: None }
    }

    /// Returns the slice for new requests. If it is the last one before the next tick, it is longer.
    pub(crate) fn of_requests(stopwatch: Stopwatch<'a>, is_last: bool) -> Self {
        Self { stopwatch, length: if is_last { 5 * LENGTH } else { LENGTH }, end: None }
    }

    /// Whether another piece of work may start. The first one always may.
    pub(crate) fn admits(&mut self) -> bool {
        self.admits_at((self.stopwatch)())
    }

    /// Like [`Self::admits`], for a caller that has just read the stopwatch.
    pub(crate) fn admits_at(&mut self, now: Instant) -> bool {
        let is_admitted = self.end.is_none_or(|end| now < end);
        self.end.get_or_insert(now + self.length);
        is_admitted
    }
}
