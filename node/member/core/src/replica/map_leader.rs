//! State of the map group's leader. It is lost with its leadership, and the next leader collects it again.

use annulus_types::id::RequestId;

use crate::map::balance::Balancer;
use crate::map::command::Intent;
use crate::map::level::MemberLevels;
use crate::map::report::Reports;
use crate::time::Instant;

/// State of the map group's leader. Followers and replicas of other groups leave it empty.
#[derive(Debug, Default)]
pub(super) struct MapLeader {
    pub(super) reports: Reports,
    pub(super) balancer: Balancer,
    /// A command that waits until the current change is applied.
    pub(super) waiting: Option<Waiting>,
    /// Index of the latest proposed change.
    pub(super) last_change_index: u64,
    /// Highest proposed fence. Only used by the known bug that does not replicate it.
    pub(super) fence: u64,
    /// Milliseconds since 1970, for the history.
    pub(super) wall_ms: u64,
    /// Format levels that connected members support; `None` until the node sets them in this term.
    pub(super) levels: Option<MemberLevels>,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) request: RequestId,
    pub(super) deadline: Instant,
    pub(super) intent: Intent,
    /// Index of the entry that confirms this leader, when it has no lease; 0: none was proposed.
    pub(super) confirming: u64,
}
