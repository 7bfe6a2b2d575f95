//! The WAL thread of a lane. It appends all queued writes, syncs once, and reports them as durable. If the lane is
//! free, it also runs the next round.
//!
//! Only a later record proves that a record was durable. So after a pause of the writes, and when the member stops, the
//! thread stores that proof in the identity file.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_core::flow::payload;
use annulus_core::lane::{Durable, Writes};
use annulus_storage::{Checkpointed, Error, Frozen, IdentityFile, Segment, Wal};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

use super::disk_timer::DiskTimer;
use super::driver::Events;
use super::messages::{LaneEvent, WalCommand};

/// Retry interval on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(200);
/// Time without writes after which the last records are marked as durable.
const PROOF_AFTER: Duration = Duration::from_millis(500);
/// Interval at which the thread looks whether the lane's files still exist.
const VERIFY_FILES_EVERY: Duration = Duration::from_millis(500);

pub(super) struct WalThread {
    pub(super) lane: u32,
    pub(super) wal: Wal,
    pub(super) identity: Arc<IdentityFile>,
    pub(super) commands: Receiver<WalCommand>,
    pub(super) checkpoints: Sender<(Frozen, Segment)>,
    pub(super) events: Events,
    /// Measures all work of this thread on the disk, because writes wait behind it.
    pub(super) syncs: Arc<DiskTimer>,
    /// Commands that arrived while a write waited for space.
    pub(super) postponed: VecDeque<WalCommand>,
}

impl WalThread {
    /// Runs for the life of the process. A permanent error fails the lane, and nothing is acknowledged after it.
    pub(super) fn run(mut self) {
        if let Err(error) = self.serve() {
            self.events.send(LaneEvent::Failed(Box::new(error)));
        }
    }

    fn serve(&mut self) -> Result<(), Error> {
        let mut verified = Instant::now();
        loop {
            let next = self.postponed.pop_front().map_or_else(|| self.commands.recv_timeout(PROOF_AFTER), Ok);
            if verified.elapsed() >= VERIFY_FILES_EVERY || matches!(next, Ok(WalCommand::Rotate(..))) {
                self.syncs.watch(0, || self.wal.verify_files(self.lane))?;
                verified = Instant::now();
            }
            match next {
                Ok(WalCommand::Close(done)) => return self.prove_durable().map(|()| done.send(()).unwrap_or_default()),
                Ok(command) => self.handle(command)?,
                Err(RecvTimeoutError::Timeout) => self.prove_durable()?,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    }

    /// Writes nothing if the mark is up to date. On a full disk, the next pause tries again.
    fn prove_durable(&self) -> Result<(), Error> {
        self.syncs
            .watch(0, || self.wal.prove_durable(&self.identity, self.lane))
            .or_else(|error| error.is_disk_full().then_some(()).ok_or(error))
    }

    fn handle(&mut self, command: WalCommand) -> Result<(), Error> {
        match command {
            WalCommand::Append(writes) => self.append(writes),
            WalCommand::Rotate(base, frozen) => {
                let bytes = base.iter().flat_map(|write| &write.entries).map(|entry| entry.data.len()).sum();
                let segment = self.retry_while_full(|wal, syncs| syncs.watch(bytes, || wal.rotate(&base)))?;
                // This does not block, because only one checkpoint runs at a time.
                let _ = self.checkpoints.send((frozen, segment));
                Ok(())
            }
            WalCommand::Checkpointed(checkpointed) => {
                let (lane, identity) = (self.lane, Arc::clone(&self.identity));
                self.retry_while_full(|wal, syncs| {
                    syncs.watch(0, || identity.set_mark(lane, wal.mark(&checkpointed)))
                })?;
                self.forget_before(checkpointed)
            }
            close @ WalCommand::Close(_) => {
                self.postponed.push_front(close);
                Ok(())
            }
        }
    }

    /// Removes the segments that this checkpoint replaces.
    fn forget_before(&mut self, checkpointed: Checkpointed) -> Result<(), Error> {
        self.syncs.watch(0, || self.wal.drop_before(checkpointed.segment()))?;
        self.events.send(LaneEvent::Checkpointed(checkpointed));
        Ok(())
    }

    /// Returns the next command in order of arrival.
    fn next_command(&mut self) -> Option<WalCommand> {
        self.postponed.pop_front().or_else(|| self.commands.try_recv().ok())
    }

    /// Frees space for a waiting write. Removes spare segments, and segments that a finished checkpoint has replaced.
    fn free_space(&mut self) -> Result<(), Error> {
        self.wal.drop_spares()?;
        self.postponed.extend(self.commands.try_iter());
        let is_done = |command: &WalCommand| matches!(command, WalCommand::Checkpointed(_));
        let Some(at) = self.postponed.iter().position(is_done) else { return Ok(()) };
        let Some(WalCommand::Checkpointed(checkpointed)) = self.postponed.remove(at) else { return Ok(()) };
        match self.identity.set_mark(self.lane, self.wal.mark(&checkpointed)) {
            Ok(()) => self.forget_before(checkpointed),
            Err(error) if error.is_disk_full() => {
                self.postponed.insert(at, WalCommand::Checkpointed(checkpointed));
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Appends all rounds that were queued during the last sync, and syncs them together (group commit).
    fn append(&mut self, first: Writes) -> Result<(), Error> {
        let mut rounds = vec![first];
        let mut next = None;
        while next.is_none()
            && let Some(command) = self.next_command()
        {
            match command {
                WalCommand::Append(writes) => rounds.push(writes),
                other => next = Some(other),
            }
        }
        let bytes = rounds.iter().map(payload::of_round).sum();
        for writes in &rounds {
            self.retry_while_full(|wal, syncs| syncs.watch(bytes, || wal.append(writes.groups())))?;
        }
        self.retry_while_full(|wal, syncs| syncs.measure(bytes, || wal.sync()))?;
        let proofs: Vec<Durable> = rounds.into_iter().map(Writes::into_durable).collect();
        let persisted = LaneEvent::Persisted(proofs);
        if next.is_none() && self.postponed.is_empty() && self.commands.is_empty() {
            self.events.send_and_drive(persisted);
        } else {
            self.events.send(persisted);
        }
        next.map_or(Ok(()), |command| self.handle(command))
    }

    /// Retries while the disk is full, and acknowledges nothing during that time. All other errors are permanent.
    fn retry_while_full<T>(
        &mut self,
        mut action: impl FnMut(&mut Wal, &DiskTimer) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut has_reported = false;
        loop {
            match action(&mut self.wal, &self.syncs) {
                Err(error) if error.is_disk_full() => {
                    if !std::mem::replace(&mut has_reported, true) {
                        tracing::error!(lane = self.lane, %error, "no space for the WAL: writes wait");
                        self.events.send(LaneEvent::DiskFull(true));
                    }
                    self.free_space()?;
                    std::thread::sleep(FULL_DISK_PAUSE);
                }
                result => {
                    if has_reported {
                        tracing::info!(lane = self.lane, "there is space for the WAL again");
                        self.events.send(LaneEvent::DiskFull(false));
                    }
                    return result;
                }
            }
        }
    }
}
