//! What a run has damaged, and what the members have found of it.

use std::collections::BTreeMap;

use annulus_core::id::GroupId;

/// The damage of a run.
#[derive(Debug, Default)]
pub(super) struct Damages {
    pub(super) victim: Option<usize>,
    /// The victim's damaged replicas.
    pub(super) found: BTreeMap<GroupId, Found>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Found {
    pub(super) generation: u32,
    /// The index of the verdict, if a check has found the replica different.
    pub(super) verdict: Option<u64>,
}
