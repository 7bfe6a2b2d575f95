//! The exception of watches from the write timeout.
//!
//! # Why a watch has no write timeout
//!
//! The buffers between a server and a client hold megabytes, and are refilled in large steps. A client that handles one event
//! each second can therefore look stopped for many minutes. A watch that waits needs only its place and its unsent events, so it
//! is disconnected only when other clients need those. TCP ends the connection to a machine that is gone.

use std::time::Duration;

use crate::quota::Quota;

/// The quotas that a watch occupies while its client does not read.
#[derive(Debug, Clone)]
pub struct Patience {
    /// The limit on open watches.
    pub places: Quota,
    /// The memory for unsent events.
    pub memory: Quota,
}

impl Patience {
    /// Whether a client that has read nothing for `timeout` may stay connected.
    pub(crate) fn lasts(&self, timeout: Duration) -> bool {
        !self.places.was_exhausted_within(timeout) && !self.memory.was_exhausted_within(timeout)
    }
}

#[cfg(test)]
impl Default for Patience {
    fn default() -> Self {
        Self { places: Quota::new(1, Default::default()), memory: Quota::new(1, Default::default()) }
    }
}
