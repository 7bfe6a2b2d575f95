//! The state of a replica's checks and repairs. `checks` and `repair` have the rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_types::id::MemberId;

use crate::partition::check::Finding;
use crate::replica::damage::Damage;
use crate::replica::inspection::Inspection;
use crate::time::Instant;

/// What a replica knows about its own records, and as a leader about those of its followers.
#[derive(Default)]
pub(super) struct Health {
    pub(super) damage: Option<Damage>,
    /// The replica has found damage, and has not yet given up its requests and its leadership.
    pub(super) must_stop: bool,
    /// A follower has rejected this replica's snapshot. It declines leadership until the next check has ended.
    pub(super) is_suspect: bool,
    /// The time of the latest such rejection.
    pub(super) rejected_at: Option<Instant>,
    /// This replica's part in the latest check.
    pub(super) own: Option<OwnPart>,
    /// The inspection that the runtime has not taken yet.
    pub(super) inspection: Option<Inspection>,
    pub(super) leading: Leading,
}

/// The hashing of a replica's own records.
pub(super) struct OwnPart {
    pub(super) index: u64,
    pub(super) started: Instant,
    /// `None` while the inspection runs.
    pub(super) finding: Option<Finding>,
    /// The inspection ends early when this is dropped.
    pub(super) _interest: Arc<()>,
}

/// The state that ends with a leadership.
#[derive(Default)]
pub(super) struct Leading {
    /// The damaged followers, each with the time of its last request for a snapshot.
    pub(super) repairs: BTreeMap<MemberId, Instant>,
    /// Index of the latest entry of a check that this leader has proposed by itself.
    pub(super) proposed_index: u64,
    pub(super) comparison: Option<Comparison>,
}

/// The findings that a leader has collected for the check that started at `index`.
pub(super) struct Comparison {
    pub(super) index: u64,
    pub(super) started: Instant,
    pub(super) findings: BTreeMap<MemberId, Finding>,
    /// The last time at which each follower was still reading.
    pub(super) reading: BTreeMap<MemberId, Instant>,
}
