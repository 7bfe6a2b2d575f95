//! Limits the time that a replica spends on one kind of waiting work in a round.
//!
//! Hundreds of entries or reads can become ready at once, and each can scan a large range. Heartbeats would wait for all of them.

use std::time::Duration;

use crate::bugs::tunable;
use crate::time::Instant;

const LENGTH: Duration = Duration::from_millis(20);

/// Returns the current time during a round. It only decides how much work is left for the next round.
pub type Stopwatch<'a> = &'a dyn Fn() -> Instant;

/// A time that begins with its first piece of work.
pub(super) struct Slice<'a> {
    stopwatch: Stopwatch<'a>,
    end: Option<Instant>,
}

impl<'a> Slice<'a> {
    pub(super) fn new(stopwatch: Stopwatch<'a>) -> Self {
        Self { stopwatch, end: None }
    }

    /// Whether another piece of work may start. The first one always may.
    pub(super) fn admits(&mut self) -> bool {
        let now = (self.stopwatch)();
        let is_admitted = self.end.is_none_or(|end| now < end);
        self.end.get_or_insert_with(|| now + tunable(LENGTH, Duration::ZERO));
        is_admitted
    }
}
