//! Uninhabited placeholders for the quota types, used without the feature `sidecar`. Only the sidecar limits the total
//! memory of responses.

use std::convert::Infallible;

use bytes::Bytes;

/// A quota that cannot exist.
#[derive(Debug, Clone)]
pub(crate) struct Quota(Infallible);

/// A part of a quota that cannot exist.
#[derive(Debug)]
pub(crate) struct Reservation(Infallible);

impl Quota {
    pub(crate) fn limit(&self) -> usize {
        match self.0 {}
    }

    pub(crate) fn take(&self, _: usize) -> Option<Reservation> {
        match self.0 {}
    }
}

impl Reservation {
    pub(crate) fn grow(&mut self, _: usize) -> bool {
        match self.0 {}
    }

    pub(crate) fn hold(self, _: Bytes) -> Bytes {
        match self.0 {}
    }
}
