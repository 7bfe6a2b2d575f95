//! The inspection thread of a lane: reads and hashes replicas for checks, at a limited rate.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use annulus_core::lane::{Inspected, Inspection};
use crossbeam_channel::Receiver;

use super::inbox::Inbox;
use super::messages::LaneInput;
use super::shared::Shared;

/// Nice value of the thread. Clients go first.
const NICENESS: i32 = 10;
/// An urgent check reads this many times as fast.
const URGENT_FACTOR: u64 = 16;
/// The thread reads this much between two pauses.
const STEP_BYTES: usize = 256 * 1024;
/// Retry interval when the inbox of the lane is full.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct InspectionThread {
    pub(super) lane: usize,
    pub(super) inspections: Receiver<Inspection>,
    pub(super) inbox: Weak<Inbox>,
    pub(super) shared: Arc<Shared>,
    pub(super) bytes_per_second: u64,
}

impl InspectionThread {
    /// Runs until the lane is dropped.
    pub(super) fn run(self) {
        // If this call fails, the thread keeps the normal priority.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        // Each replica wants at most one inspection, which limits this queue.
        let mut queue = VecDeque::new();
        loop {
            queue.extend(self.inspections.try_iter());
            queue.retain(Inspection::is_wanted);
            if queue.is_empty() {
                let Ok(next) = self.inspections.recv() else { return };
                queue.push_back(next);
            }
            let at = queue.iter().position(Inspection::is_urgent).unwrap_or(0);
            let rate = self.bytes_per_second * if queue[at].is_urgent() { URGENT_FACTOR } else { 1 };
            let started = Instant::now();
            let (bytes, inspected) = queue[at].advance(STEP_BYTES);
            self.shared.gauges[self.lane].checked_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            if let Some(inspected) = inspected {
                queue.remove(at);
                self.deliver(&inspected);
            }
            thread::sleep(Duration::from_secs_f64(bytes as f64 / rate as f64).saturating_sub(started.elapsed()));
        }
    }

    fn deliver(&self, inspected: &Inspected) {
        while self.inbox.upgrade().is_some_and(|inbox| inbox.send(LaneInput::Inspected(inspected.clone())).is_err()) {
            thread::sleep(BUSY_PAUSE);
        }
    }
}
