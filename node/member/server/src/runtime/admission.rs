//! The steps of a round that pass inputs through the lane's [intake](super::intake).

use annulus_core::lane::{DiskState, Refusal};
use annulus_core::state::State;
use annulus_core::time::Instant;
use tokio::sync::oneshot;

use super::intake::DiskLoad;
use super::messages::{LaneFailure, LaneInput};
use super::rounds::Rounds;

impl Rounds {
    /// Steps the core with the waiting and the new inputs for which the lane has memory.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        inputs: Vec<LaneInput>,
        sync_waiters: &mut Vec<oneshot::Sender<()>>,
    ) -> Result<(), LaneFailure> {
        if self.intake.has_waiting() {
            // If a checkpoint has just ended, the core must no longer reject inputs.
            self.update_backpressure();
        }
        let disk = self.disk_load();
        while self.takes_inputs()
            && let Some(input) = self.intake.release(&self.lane, disk)
        {
            self.input(now, input, sync_waiters)?;
        }
        for reply_to in self.intake.take_expired(now) {
            self.refuse(reply_to, Refusal::Busy);
        }
        let mut counted = 0;
        for input in inputs {
            if let Some(input) = self.intake.admit(now, input, &self.lane, disk) {
                self.input(now, input, sync_waiters)?;
            }
            // One round can have a thousand reads, so their values count before it ends.
            let replies = self.lane.replies_mut();
            replies[counted..].iter_mut().for_each(|(_, reply)| self.intake.queued.add_reply(reply));
            counted = replies.len();
        }
        Ok(())
    }

    /// Schedules another round if this one has made room for a waiting input, or for a committed entry.
    pub(super) fn wake_for_waiting(&self) {
        let has_input = self.intake.has_waiting() && self.takes_inputs();
        if has_input && self.intake.can_release(&self.lane, self.disk_load()) || self.lane.can_apply() {
            self.inbox.wake();
        }
    }

    fn disk_load(&self) -> DiskLoad {
        // A checkpoint that is due counts as running. Otherwise its overlay could grow by another round.
        let is_written = self.checkpointing || self.checkpoint_due && !self.checkpoint_waits;
        DiskLoad {
            overlay_bytes: is_written.then(|| self.lane.state().overlay_bytes()),
            pauses_writes: is_written && self.overlay_bytes() >= self.overlay_max_bytes,
            is_full: self.wal_waits || self.disk == DiskState::Full,
        }
    }
}
