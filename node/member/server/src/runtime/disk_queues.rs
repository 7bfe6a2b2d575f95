//! The queues between a lane and the threads that use its disk, and the callers that wait for a sync.

use std::collections::VecDeque;

use annulus_core::flow::ROUNDS_IN_FLIGHT;
use annulus_core::lane::{GroupWrite, Inspection, Writes};
use annulus_storage::Frozen;
use crossbeam_channel::{Receiver, Sender};
use tokio::sync::oneshot;

use super::messages::{LaneEvent, WalCommand};

/// Ignores failed sends, because a thread that has exited has already reported its error.
pub(super) struct DiskQueues {
    events: Receiver<LaneEvent>,
    wal: Sender<WalCommand>,
    inspections: Sender<Inspection>,
    written: u64,
    /// Bootstraps and steps of a recovery in the current round.
    new_waiters: Vec<oneshot::Sender<()>>,
    /// Those of earlier rounds, each with the round that must be durable.
    sync_waiters: VecDeque<(u64, oneshot::Sender<()>)>,
}

impl DiskQueues {
    pub(super) fn new(events: Receiver<LaneEvent>, wal: Sender<WalCommand>, inspections: Sender<Inspection>) -> Self {
        Self { events, wal, inspections, written: 0, new_waiters: Vec::new(), sync_waiters: VecDeque::new() }
    }

    pub(super) fn take_events(&self) -> Vec<LaneEvent> {
        self.events.try_iter().collect()
    }

    /// Returns the last round that has written something.
    pub(super) fn written(&self) -> u64 {
        self.written
    }

    /// Whether [`Self::append`] does not block. The only other message in its queue is the end of a checkpoint.
    pub(super) fn has_room(&self) -> bool {
        self.wal.len() < ROUNDS_IN_FLIGHT
    }

    /// Queues the writes of a round. Only the lane's own thread may call this without [`Self::has_room`].
    pub(super) fn append(&mut self, writes: Writes) {
        self.written = writes.round();
        let _ = self.wal.send(WalCommand::Append(writes));
    }

    pub(super) fn checkpoint(&self, base: Vec<GroupWrite>, frozen: Frozen) {
        // In the WAL's order the base comes before everything that is applied from now on.
        let _ = self.wal.send(WalCommand::Rotate(base, frozen));
    }

    pub(super) fn close(&self, done: oneshot::Sender<()>) {
        let _ = self.wal.send(WalCommand::Close(done));
    }

    pub(super) fn inspect(&self, inspection: Inspection) {
        // The queue has capacity for all replicas, and the thread empties it several times a second.
        let _ = self.inspections.send(inspection);
    }

    /// Notifies `done` when the current round is durable.
    pub(super) fn await_sync(&mut self, done: oneshot::Sender<()>) {
        self.new_waiters.push(done);
    }

    pub(super) fn end_round(&mut self, rounds_in_flight: usize) {
        self.sync_waiters.extend(self.new_waiters.drain(..).map(|done| (self.written, done)));
        if rounds_in_flight == 0 {
            // All writes are already durable.
            self.synced(self.written);
        }
    }

    /// Notifies the callers that wait for rounds up to this one.
    pub(super) fn synced(&mut self, round: u64) {
        while let Some((_, done)) = self.sync_waiters.pop_front_if(|(awaited, _)| *awaited <= round) {
            let _ = done.send(());
        }
    }
}
