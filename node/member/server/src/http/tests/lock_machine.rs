//! Locks and fenced writes of the fake store. One real state machine serves all partitions, and only tests advance its
//! clock.

use annulus_core::partition::lock::{Command, Name, Outcome, View, WaitEnd};
use annulus_core::partition::{self, Applied, Entry, MAX_SCAN_KEYS, Partition, Rules};
use annulus_core::state::{MemoryState, TableId};
use tokio::sync::oneshot;

use super::*;

pub(super) struct LockMachine {
    machine: RefCell<(Partition, MemoryState)>,
    pub(super) clock_ms: Cell<u64>,
    index: Cell<u64>,
    /// Waiting requests by their future token.
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<Outcome>>>,
    /// Number of waits that were cancelled.
    pub(super) left: Cell<usize>,
}

impl LockMachine {
    pub(super) fn new() -> Self {
        let state = MemoryState::default();
        let partition = Partition::load(&state, TableId { group: GroupId(1), generation: 0 }).unwrap();
        Self {
            machine: RefCell::new((partition, state)),
            clock_ms: Cell::new(1000),
            index: Cell::new(6),
            waiting: RefCell::default(),
            left: Cell::new(0),
        }
    }

    fn apply(&self, command: partition::Command) -> Applied {
        self.index.set(self.index.get() + 1);
        let entry = Entry { clock_ms: self.clock_ms.get(), rules: Rules::Second, command }.encode();
        let (partition, state) = &mut *self.machine.borrow_mut();
        partition.apply(state, self.index.get(), entry).unwrap()
    }

    /// Advances the clock, and expires leases and waits.
    pub(super) fn pass(&self, milliseconds: u64) {
        self.clock_ms.set(self.clock_ms.get() + milliseconds);
        let Applied::Expired(ended) = self.apply(partition::Command::Expire) else {
            panic!("expected Applied::Expired")
        };
        self.settle(ended);
    }

    pub(super) fn write(&self, write: &Write) -> partition::Outcome {
        let Applied::Write(outcome) = self.apply(partition::Command::Write(write.clone())) else {
            panic!("expected Applied::Write")
        };
        outcome
    }

    /// Applies a command without waiting. It may return `Queued`.
    pub(super) fn command(&self, command: Command) -> Outcome {
        let Applied::Lock(applied) = self.apply(partition::Command::Lock(command)) else {
            panic!("expected Applied::Lock")
        };
        self.settle(applied.ended);
        applied.outcome
    }

    fn settle(&self, ended: Vec<WaitEnd>) {
        for one in ended {
            let (token, outcome) = match one {
                WaitEnd::Granted { token, deadline_ms } => {
                    (token, Outcome::Granted { token, valid_ms: deadline_ms - self.clock_ms.get() })
                }
                WaitEnd::Gone { token, held: Some((by, waiting)) } => (token, Outcome::Held { by, waiting }),
                WaitEnd::Gone { .. } => continue,
            };
            let waits = self.waiting.borrow_mut().remove(&token);
            waits.map(|waits| waits.send(outcome));
        }
    }

    /// Applies a command and waits for its result. Like the router's futures, it leaves the queue when it is dropped.
    pub(super) async fn submit(&self, command: Command) -> Reply {
        let name = command.name().clone();
        let token = match self.command(command) {
            Outcome::Queued { token, .. } => token,
            outcome => return Reply::Lock(outcome),
        };
        let (sender, receiver) = oneshot::channel();
        self.waiting.borrow_mut().insert(token, sender);
        let mut place = Place { locks: self, name, token, asked: self.index.get(), is_waiting: true };
        let outcome = receiver.await.unwrap();
        place.is_waiting = false;
        Reply::Lock(outcome)
    }

    pub(super) fn view(&self, name: &Name) -> Option<View> {
        let (partition, state) = &*self.machine.borrow();
        partition.view_lock(state, name, self.clock_ms.get()).unwrap()
    }

    /// Returns all locks after `scan.after`.
    pub(super) fn list(&self, scan: &Scan) -> Vec<View> {
        let (partition, state) = &*self.machine.borrow();
        let mut scan = Scan { limit: MAX_SCAN_KEYS, ..scan.clone() };
        let mut locks = Vec::new();
        loop {
            let (page, more) = partition.list_locks(state, &scan, self.clock_ms.get()).unwrap();
            scan.after = page.last().map(|view| view.name.bytes().clone());
            locks.extend(page);
            if !more {
                return locks;
            }
        }
    }
}

struct Place<'a> {
    locks: &'a LockMachine,
    name: Name,
    token: u64,
    asked: u64,
    is_waiting: bool,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if self.is_waiting {
            let (name, token, asked) = (self.name.clone(), self.token, self.asked);
            self.locks.left.set(self.locks.left.get() + 1);
            self.locks.command(Command::Leave { name, token, asked });
        }
    }
}
