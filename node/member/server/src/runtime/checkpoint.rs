//! The checkpoint thread of a lane: writes one frozen overlay after the other to redb.

use std::time::Instant;

use annulus_storage::{Checkpointer, Frozen, Segment};
use crossbeam_channel::{Receiver, Sender};

use super::driver::Events;
use super::messages::{LaneEvent, WalCommand};

/// Nice value of the thread, from -20 to 19. Higher means lower priority.
const NICENESS: i32 = 10;

pub(super) struct CheckpointThread {
    pub(super) lane: u32,
    pub(super) checkpointer: Checkpointer,
    pub(super) frozen: Receiver<(Frozen, Segment)>,
    pub(super) wal: Sender<WalCommand>,
    pub(super) events: Events,
}

impl CheckpointThread {
    /// Runs for as long as the process, or until a checkpoint fails: redb can't be used after that, so the lane ends.
    pub(super) fn run(mut self) {
        // Writing millions of records occupies a CPU for a while, and threads that serve clients should go first. If
        // this call fails, the thread keeps the normal priority.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        while let Ok((frozen, segment)) = self.frozen.recv() {
            let (bytes, started) = (frozen.bytes(), Instant::now());
            match self.checkpointer.write(frozen, segment) {
                Ok(checkpointed) => {
                    let millis = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
                    tracing::debug!(lane = self.lane, bytes, millis, "checkpoint");
                    // The WAL thread stores the mark, removes older segments, and then notifies the lane.
                    let _ = self.wal.send(WalCommand::Checkpointed(checkpointed));
                }
                Err(error) => {
                    self.events.send(LaneEvent::Failed(Box::new(error)));
                    return;
                }
            }
        }
    }
}
