//! A lane's part in the memory limit: limits the overlay, applied entries and outgoing snapshot chunks.

use annulus_types::id::{GroupId, RequestId};

use crate::lane::Lane;
use crate::replica::Replica;
use crate::request::Reply;
use crate::state::State;

impl<S: State> Lane<S> {
    /// Sets the size of the overlay from which entries with large changes wait. The runtime must start a checkpoint at this size.
    pub fn limit_overlay(&mut self, bytes: usize) {
        self.overlay_limit = bytes.max(1);
    }

    /// Whether another round would apply entries or serve reads, even without an input. Call this after each round, and after a
    /// checkpoint has begun. Gets whose pages have arrived are short, and count only for [`Self::can_resume`].
    pub fn can_continue(&self) -> bool {
        self.cold.done().any(|request| !request.operation.is_get())
            || self.stored_pages.is_done()
            || self.has_work_left
                && self.replicas().any(|replica| replica.can_continue(&self.state, self.overlay_limit))
    }

    /// Adds the replicas with work left to the round. Their order rotates with each tick, because only some of them may fit into the overlay.
    pub(super) fn continue_backlogs(&mut self) {
        self.round.overlay_limit = self.overlay_limit;
        if !self.has_work_left {
            return;
        }
        let mut groups: Vec<GroupId> = Vec::new();
        for replica in self.replicas.iter().flatten().filter(|replica| replica.has_work_left()) {
            if replica.waits_for_pages() { self.round.has_work_left = true } else { groups.push(replica.group()) }
        }
        let first = self.ticks as usize % groups.len().max(1);
        groups.rotate_left(first);
        groups.into_iter().for_each(|group| self.mark(group));
    }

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

    /// Whether snapshots wait for a checkpoint.
    pub(crate) fn has_waiting_chunks(&self) -> bool {
        !self.waiting_chunks.is_empty()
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
