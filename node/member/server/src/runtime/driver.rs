//! Decides which thread runs a lane's next round.
//!
//! ```text
//!  I/O thread ──put──▶ inbox ─┐            little work: the calling thread runs the round
//!  WAL thread ─────▶ events ──┴─▶ Driver ─ much work, or the lane is locked: the lane's own thread runs it
//! ```
//!
//! Any thread that runs a round also runs a tick that is due. The lane's own thread makes sure that no tick is late.
//! Most gets need no round: their I/O thread locks the lane, and reads the key.
//!
//! # Invariants
//!
//! - Two rounds of a lane never run at the same time.
//! - No input is missed. A producer tries to lock the lane after it has queued an input, and a thread checks for inputs
//!   after it has unlocked the lane.
//! - No round waits for a socket. Only the lane's own thread and the checkpoint thread wait for space in the WAL's
//!   queue.
//! - Only the lane's own thread starts a round while many inputs wait (`inbox`) or a snapshot chunk is due. Only that
//!   thread reads snapshot chunks, starts checkpoints, and frees their memory.
//!
//! # Why small rounds run on the calling thread
//!
//! Passing a request to another thread and its reply back takes two wake-ups, which cost more than a small round. Under
//! high load, many requests share them. With few clients, or with the same load on more members, each request pays for
//! its own. Running rounds inline saves about 30 % of the CPU time of a get on one member.
//!
//! One lane per I/O thread would not help, because a connection carries keys of all partitions. Spinning instead of
//! sleeping would take a CPU from other processes on the machine. If I/O threads become the bottleneck on a machine
//! with many cores, lower the limit of 32 small requests in `inbox`.
//!
//! # Why rounds don't wait for more inputs
//!
//! Under load, inputs already collect while the threads are busy. Waiting for the running sync, or for up to a
//! millisecond after it, saved neither syncs nor CPU time with 64 clients on two cores.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, Mutex, TryLockError, Weak};
use std::thread;
use std::time::Duration;

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use crossbeam_channel::{Receiver, Sender};

use super::inbox::{Inbox, InboxFull};
use super::messages::{LaneEvent, LaneFailure, LaneInput};
use super::rounds::{RoundThread, Rounds};

/// Callback for a fatal lane failure, on the thread that ran the round. If it returns, the process aborts.
pub type OnFailure = Box<dyn Fn(&LaneFailure) + Send + Sync>;

/// A lane, shared by all threads that may run its rounds.
pub(super) struct Driver {
    rounds: Mutex<Rounds>,
    inbox: Arc<Inbox>,
    events: Receiver<LaneEvent>,
    /// Whether a round would take inputs, as of the last one.
    takes_inputs: AtomicBool,
    on_failure: OnFailure,
}

impl Driver {
    pub(super) fn new(rounds: Rounds, inbox: Arc<Inbox>, events: Receiver<LaneEvent>, on_failure: OnFailure) -> Self {
        Self { inbox, events, rounds: Mutex::new(rounds), takes_inputs: AtomicBool::new(true), on_failure }
    }

    /// Main loop of the lane's own thread. Returns when the last handle is dropped.
    pub(super) fn run(driver: &Weak<Self>) {
        while let Some(driver) = driver.upgrade() {
            driver.inbox.register_thread();
            let idle = driver.own_thread_round();
            let idle = if driver.has_work() { Duration::ZERO } else { idle };
            drop(driver);
            if !idle.is_zero() {
                thread::park_timeout(idle);
            }
        }
    }

    /// Runs a round, and returns the time for which the thread may sleep.
    fn own_thread_round(&self) -> Duration {
        let mut rounds = self.rounds.lock().expect("a panic in a round ends the process");
        self.run_round(&mut rounds, RoundThread::Own);
        let (spent, idle) = (rounds.take_spent(), rounds.idle_for());
        drop(rounds);
        drop(spent);
        idle
    }

    fn run_round(&self, rounds: &mut Rounds, thread: RoundThread) {
        self.inbox.has_pages.swap(false, Ordering::AcqRel);
        if let Err(failure) = rounds.round(&self.inbox, thread) {
            (self.on_failure)(&failure);
            std::process::abort();
        }
        self.takes_inputs.store(rounds.takes_inputs(), Ordering::Relaxed);
    }

    /// Runs a round on this thread if the lane is free and there is little work. Otherwise leaves it to the lane's own
    /// thread.
    pub(super) fn drive(&self) {
        if !self.has_work() {
            return;
        }
        if !self.inbox.is_light() {
            return self.inbox.wake();
        }
        let needs_own_thread = match self.rounds.try_lock() {
            Ok(rounds) if rounds.has_long_work() || rounds.may_block() => true,
            Ok(mut rounds) => {
                self.run_round(&mut rounds, RoundThread::Other);
                rounds.has_long_work_soon()
            }
            // The thread that holds the lock checks for more work after its round.
            Err(TryLockError::WouldBlock) => return,
            Err(TryLockError::Poisoned(_)) => panic!("a panic in a round ends the process"),
        };
        if needs_own_thread || self.has_work() {
            self.inbox.wake();
        }
    }

    /// Whether a round would have work. Includes inputs from threads that have just found the lane locked.
    fn has_work(&self) -> bool {
        // Pairs with the same fence on another thread. One thread queues an input and then tries the lock. The other
        // unlocks and then checks for inputs. At least one of them sees the other's change.
        fence(Ordering::SeqCst);
        !self.events.is_empty()
            || self.inbox.has_pages.load(Ordering::Relaxed)
            || self.takes_inputs.load(Ordering::Relaxed) && !self.inbox.is_empty()
    }
}

/// A handle for sending inputs to a lane from any thread.
#[derive(Clone)]
pub struct LaneHandle {
    driver: Arc<Driver>,
}

impl std::fmt::Debug for LaneHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LaneHandle").field("inbox", &self.driver.inbox.len()).finish_non_exhaustive()
    }
}

impl LaneHandle {
    pub(super) fn new(driver: Arc<Driver>) -> Self {
        Self { driver }
    }

    /// Queues an input and wakes the lane's thread. Fails if the inbox is full.
    pub fn send(&self, input: LaneInput) -> Result<(), InboxFull> {
        self.driver.inbox.send(input)
    }

    /// Returns the inbox, through which other lanes send inputs.
    pub(super) fn inbox(&self) -> Arc<Inbox> {
        Arc::clone(&self.driver.inbox)
    }

    /// Queues an input, and returns whether it is light. The caller must then call [`Self::drive`] or [`Self::wake`].
    pub(super) fn put(&self, input: LaneInput) -> Result<bool, InboxFull> {
        self.driver.inbox.put(input)
    }

    /// Serves a get on this thread, if the lane is free and the get needs no round. A producer may have found the lane
    /// locked, so the caller must then call [`Self::drive`] if [`Self::has_work`].
    pub(super) fn get(&self, group: GroupId, operation: &Operation) -> Option<Reply> {
        self.driver.rounds.try_lock().ok()?.get(group, operation)
    }

    /// Whether a round would have work.
    pub(super) fn has_work(&self) -> bool {
        self.driver.has_work()
    }

    /// Processes the queued inputs, on this thread if they are light.
    pub(super) fn drive(&self) {
        self.driver.drive();
    }

    /// Processes the queued inputs on the lane's own thread.
    pub(super) fn wake(&self) {
        self.driver.inbox.wake();
    }
}

/// Sends events from the WAL and checkpoint threads to their lane. The queue has capacity for all events that can be in
/// flight.
#[derive(Clone)]
pub(super) struct Events {
    pub(super) queue: Sender<LaneEvent>,
    pub(super) driver: Weak<Driver>,
}

impl Events {
    /// Queues an event and wakes the lane's thread.
    pub(super) fn send(&self, event: LaneEvent) {
        // This fails only after the lane was dropped.
        let _ = self.queue.send(event);
        if let Some(driver) = self.driver.upgrade() {
            driver.inbox.wake();
        }
    }

    /// Queues an event, and runs the next round on this thread if the lane is free.
    pub(super) fn send_and_drive(&self, event: LaneEvent) {
        let _ = self.queue.send(event);
        if let Some(driver) = self.driver.upgrade() {
            driver.drive();
        }
    }
}

#[cfg(test)]
mod tests;
