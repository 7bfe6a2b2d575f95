//! Errors that stop a lane.

use annulus_types::id::GroupId;

use crate::replica::node::log::Gap;
use crate::{codec, map, partition, state};

/// A fatal error of a replica. It stops the lane.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The state can't be read, and no damage of one replica explains it.
    #[error(transparent)]
    State(#[from] state::Error),
    /// An entry can't be applied.
    #[error(transparent)]
    Apply(#[from] partition::Error),
    /// The map group's state or one of its entries can't be used.
    #[error(transparent)]
    Map(#[from] map::machine::Error),
    /// Raft rejected a committed configuration step.
    #[error("{group}: a committed configuration change can't be applied: {reason}")]
    Configure { group: GroupId, reason: String },
    /// The WAL lacks something that the state or the rest of the WAL needs.
    #[error("{group}: the WAL has a hole: {gap}")]
    Hole { group: GroupId, gap: Gap },
    /// The leader knows of entries that this replica acknowledged and does not have.
    #[error(
        "{group}: this member acknowledged entries up to {acknowledged}, and has them only up to {last}: its \
         volume is out of date (an old copy was restored, or the disk lost synced writes)"
    )]
    Forgotten {
        group: GroupId,
        /// The last entry that it is known to have acknowledged.
        acknowledged: u64,
        /// The last entry that it has.
        last: u64,
    },
    #[error("{group}: the record of the group can't be read")]
    Damaged {
        group: GroupId,
        #[source]
        source: codec::Error,
    },
}
