//! Counts the requests that limits reject.

use prometheus_client::metrics::counter::Counter;

/// A kind of limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    Bytes,
    Keys,
    Requests,
}

/// One counter for each kind of limit.
#[derive(Debug, Default)]
pub(crate) struct Rejections([Counter; 3]);

impl Limit {
    pub(crate) const ALL: [Self; 3] = [Self::Bytes, Self::Keys, Self::Requests];

    pub(crate) fn name(self) -> &'static str {
        ["bytes", "keys", "requests"][self as usize]
    }
}

impl Rejections {
    pub(crate) fn of(&self, limit: Limit) -> &Counter {
        &self.0[limit as usize]
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.iter().map(Counter::get).sum()
    }
}
