//! Limits the recoveries of the abandoned transactions that a member's lanes report.
//!
//! Lanes repeat their reports while a transaction is open, so a report can be dropped.
//!
//! # Invariants
//!
//! A member runs at most [`MAX_RECOVERIES`] of them, and at most one for each attempt in each group.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_types::id::{GroupId, PartitionId};

use crate::partition::txn::Id;

/// Maximum number of concurrent recoveries.
const MAX_RECOVERIES: usize = 256;

/// The running recoveries of one member.
#[derive(Debug, Default)]
pub struct Recoveries {
    running: BTreeSet<(PartitionId, Id)>,
}

impl Recoveries {
    /// Returns the timeout of one recovery, which decides after three writes in sequence. After it, the next report starts a new one.
    pub fn timeout(write_time: Duration) -> Duration {
        Duration::from_secs(5) + 3 * write_time
    }

    /// Handles a group's report of an attempt. Returns its partition if the caller must start a recovery, and later call [`Self::end`].
    pub fn begin(&mut self, group: GroupId, id: &Id) -> Option<PartitionId> {
        let partition = group.partition()?;
        (self.running.len() < MAX_RECOVERIES && self.running.insert((partition, id.clone()))).then_some(partition)
    }

    /// Records the end of a recovery, whatever its result.
    pub fn end(&mut self, partition: PartitionId, id: Id) {
        self.running.remove(&(partition, id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::txn::Name;

    #[test]
    fn recoveries_are_limited_and_not_duplicated() {
        let (mut recoveries, partition) = (Recoveries::default(), PartitionId(2));
        let id = |attempt| Id { name: Name::made_up(7), coordinator: 1, attempt };
        let reports = (0..300).flat_map(|attempt| [id(attempt), id(attempt)]);
        assert_eq!(reports.filter_map(|id| recoveries.begin(partition.group(), &id)).count(), MAX_RECOVERIES);
        recoveries.end(partition, id(0));
        assert_eq!(recoveries.begin(partition.group(), &id(1)), None);
        assert_eq!(recoveries.begin(partition.group(), &id(0)), Some(partition));
    }
}
