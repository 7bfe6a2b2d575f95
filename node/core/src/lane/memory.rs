//! A lane's part in the memory limit: limits applied entries and outgoing snapshot chunks.

use annulus_types::id::RequestId;

use crate::lane::Lane;
use crate::replica::Replica;
use crate::request::Reply;
use crate::state::State;

impl<S: State> Lane<S> {
    /// Compacts the logs if their applied entries exceed the log budget by more than `slack_bytes`. Call this between
    /// rounds. Its time grows with the number of replicas.
    pub fn limit_logs(&mut self, slack_bytes: usize) {
        let budget = self.settings.log_budget;
        let applied = |replica: &Replica| replica.log_bytes().saturating_sub(replica.unapplied_bytes());
        if self.replicas().map(applied).sum::<usize>() <= budget.everyone_bytes + budget.needed_bytes + slack_bytes {
            return;
        }
        let needs: Vec<usize> = self.replicas().map(Replica::log_bytes_needed).collect();
        let share = budget.share(needs.clone());
        for (replica, need) in self.replicas.iter_mut().flatten().zip(needs) {
            replica.compact(share(need), &mut self.state);
        }
    }

    /// Limits the unacknowledged snapshot chunks for each member. One snapshot can use half of `bytes`.
    pub fn limit_snapshot_chunks(&mut self, bytes: usize) {
        self.round.pace.max_unacknowledged_bytes = bytes.max(2);
    }

    /// Returns the replies of the current round so far. The runtime rejects reads whose values it has no memory for.
    pub fn replies_mut(&mut self) -> &mut [(RequestId, Reply)] {
        &mut self.round.replies
    }
}
