//! The settings and the state of a lane's counts and checks.

use std::time::Duration;

use annulus_types::id::GroupId;

use crate::time::Instant;

/// The work that a lane starts without a request.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) counts: bool,
    /// The interval of regular checks, and the time at which they begin.
    pub(super) regular: Option<(Duration, Instant)>,
    /// Whether a replica may have an inspection that the runtime has not taken.
    pub(super) has_inspections: bool,
    /// The partition whose inspection started the latest one of the map. Its next inspection belongs to another check.
    pub(super) inspected_with_map: Option<GroupId>,
}
