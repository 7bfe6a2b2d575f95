//! Batches the inputs of one I/O thread for the lanes.
//!
//! The thread usually queues all inputs from one poll of its sockets, runs the rounds, and writes the responses before
//! it polls again. Under heavy load, tokio polls in between. Correctness does not depend on this order.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Reply};
use tokio::sync::Notify;

use super::driver::LaneHandle;
use super::inbox::InboxFull;
use super::messages::LaneInput;

/// Time that an I/O thread spends on rounds in one pass. The remaining lanes run on their own threads.
const INLINE_BUDGET: Duration = Duration::from_micros(200);

/// The lanes, for the tasks of one I/O thread.
#[derive(Debug, Clone)]
pub struct IoLanes {
    inner: Rc<Inner>,
}

#[derive(Debug)]
struct Inner {
    lanes: Arc<[LaneHandle]>,
    /// For each lane, whether this thread has queued an input since it last drove that lane.
    due: Box<[Cell<bool>]>,
    any: Notify,
}

impl IoLanes {
    /// Starts the tasks that drive the lanes. Must be called inside the runtime of the I/O thread.
    pub fn start(lanes: Arc<[LaneHandle]>) -> Self {
        let due = lanes.iter().map(|_| Cell::new(false)).collect();
        let inner = Rc::new(Inner { lanes, due, any: Notify::new() });
        tokio::task::spawn_local(drive_due(Rc::clone(&inner)));
        let lanes = Self { inner };
        for lane in 0..lanes.count() {
            tokio::task::spawn_local(lanes.clone().schedule_fetched(lane));
        }
        lanes
    }

    async fn schedule_fetched(self, lane: usize) {
        let inbox = self.inner.lanes[lane].inbox();
        loop {
            inbox.pages_arrived.notified().await;
            self.schedule(lane);
        }
    }

    /// Returns the number of lanes.
    pub fn count(&self) -> usize {
        self.inner.lanes.len()
    }

    /// Queues an input and schedules a round. Fails if the inbox is full.
    pub fn send(&self, lane: usize, input: LaneInput) -> Result<(), InboxFull> {
        let handle = &self.inner.lanes[lane];
        if !handle.put(input)? {
            handle.wake();
        } else {
            self.schedule(lane);
        }
        Ok(())
    }

    /// Returns the reply to a get that needs no round, unless another thread has locked the lane.
    pub fn get(&self, lane: usize, group: GroupId, operation: &Operation) -> Option<Reply> {
        let handle = operation.is_get().then(|| &self.inner.lanes[lane])?;
        let reply = handle.get(group, operation);
        if handle.has_work() {
            self.schedule(lane);
        }
        reply
    }

    fn schedule(&self, lane: usize) {
        if !self.inner.due[lane].replace(true) {
            // The task runs after all tasks that are ready now.
            self.inner.any.notify_one();
        }
    }
}

/// Runs a round of each lane that has new inputs.
async fn drive_due(inner: Rc<Inner>) {
    loop {
        inner.any.notified().await;
        let started = Instant::now();
        for (lane, due) in inner.lanes.iter().zip(&inner.due) {
            if !due.take() {
                continue;
            }
            // A slow round of one lane must not delay the other lanes.
            if started.elapsed() < INLINE_BUDGET { lane.drive() } else { lane.wake() }
        }
    }
}
