//! The monotonic clock that the node hands to its lanes. It includes the time for which the machine was suspended, because leases of
//! leaders, promises of voters and lifetimes of locks and keys depend on it.

use std::time::{SystemTime, UNIX_EPOCH};

use annulus_clock::BootInstant;
use annulus_core::time::Instant;

/// Counts from the start of the process.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: BootInstant,
}

impl Default for Clock {
    fn default() -> Self {
        Self { start: BootInstant::now() }
    }
}

impl Clock {
    /// Returns the current time. Never 0, which means "no time" in a heartbeat's stamp.
    pub fn now(&self) -> Instant {
        Instant(u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX).max(1))
    }

    /// Returns the Unix time in milliseconds. It is only for display: no decision depends on it.
    pub fn wall_ms() -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the time since the start of the process.
    pub fn uptime(&self) -> std::time::Duration {
        self.start.elapsed()
    }
}
