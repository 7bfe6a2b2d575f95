//! The thread that samples this member's speed, and executes the decisions of [`annulus_core::health`].
//!
//! It uses neither the disk nor a lane, so it continues while those hang. It sleeps most of the time, so load alone does not delay it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use annulus_api::fault::Fault;
use annulus_core::frame::{self, Item};
use annulus_core::health::{Cause, SAMPLE_INTERVAL, Sample};
use annulus_core::map::Map;
use annulus_core::time::Instant;
use rustix::time::{ClockId, clock_gettime};

use super::faults;
use crate::http::Resources;
use crate::runtime::{Clock, Links, ReplyQueue, Shared};

pub(super) struct MonitorThread {
    pub(super) shared: Arc<Shared>,
    pub(super) links: Links,
    pub(super) resources: Weak<Resources>,
    pub(super) replies: Vec<ReplyQueue>,
    pub(super) clock: Clock,
}

impl MonitorThread {
    /// Starts the thread, which runs for the life of the process.
    pub(super) fn start(self) -> std::io::Result<()> {
        thread::Builder::new().name("monitor".to_owned()).spawn(move || self.run()).map(drop)
    }

    fn run(&self) {
        let (mut now, mut cpu_time) = (self.clock.now(), cpu_time_of_process());
        let (mut has_served, mut logged) = (false, Vec::new());
        loop {
            let (due, cpu_time_before) = (now + SAMPLE_INTERVAL, cpu_time);
            thread::sleep(due.since(self.clock.now()));
            // The clock is read afterwards, so that a pause that has prolonged an operation is part of this sample.
            let (syncs, reads) = (self.shared.health.syncs.take(), self.shared.health.reads.take());
            (now, cpu_time) = (self.clock.now(), cpu_time_of_process());
            let ages = Vec::from_iter(self.shared.gauges.iter().filter_map(|lane| lane.round.age(now)));
            let blocked = ages.iter().map(|age| age.blocked);
            let sample = Sample {
                sync: syncs.mean,
                read: reads.longest,
                device_reads: reads.on_device,
                round: if reads.unfinished.is_none() { blocked.max().unwrap_or_default() } else { Duration::ZERO },
                busy_round: ages.iter().map(|age| age.busy).max().unwrap_or_default(),
                unfinished: syncs.unfinished.max(reads.unfinished).unwrap_or_default(),
                cpu_wait: now.since(due),
                cpu_used: cpu_time.saturating_sub(cpu_time_before),
            };
            let Some(map) = self.shared.map() else { continue };
            self.process(now, sample, &map);
            self.shared.health.serving().tick(self.shared.member, Some(&map), self.shared.voters(now));
            let can_serve = self.shared.can_serve(now);
            has_served |= can_serve;
            self.shared.health.sheds_clients.store(has_served && !can_serve, Ordering::Relaxed);
            let is_hung =
                self.shared.health.monitor().obstacle(now).is_some_and(|fault| fault.cause == Cause::HungDisk);
            if is_hung && let Some(resources) = self.resources.upgrade() {
                resources.watchdog.check();
            }
            let faults = faults::list(&self.shared, now);
            log_changes(&logged, &faults);
            logged = faults;
        }
    }

    fn process(&self, now: Instant, sample: Sample, map: &Map) {
        let mut monitor = self.shared.health.monitor();
        let update = monitor.sample(now, sample, map, |member| self.links.is_connected(member));
        self.shared.health.set_ranking(monitor.ranking());
        self.links.set_paths(monitor.paths());
        if !update.sends.is_empty() {
            let vitals = frame::of_item(&Item::Vitals(Box::new(monitor.vitals().clone())));
            for (member, path) in update.sends {
                self.links.send_on(path, member, vitals.clone());
            }
        }
        for member in update.lost {
            self.replies.iter().for_each(|queue| queue.link_lost(member));
        }
    }
}

fn cpu_time_of_process() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Logs the faults of all members, because the log of a faulty one may be on its disk.
fn log_changes(before: &[Fault], now: &[Fault]) {
    let is_same_place =
        |one: &Fault, other: &Fault| (one.member, one.other_member) == (other.member, other.other_member);
    for fault in now {
        let known = before.iter().find(|known| is_same_place(known, fault) && known.cause == fault.cause);
        if known.is_none_or(|known| known.probation_ms.is_some() != fault.probation_ms.is_some()) {
            tracing::warn!(name = fault.name, cause = fault.cause, "{}", fault.message);
        }
    }
    for ended in before.iter().filter(|known| !now.iter().any(|fault| is_same_place(known, fault))) {
        tracing::info!(name = ended.name, cause = ended.cause, "the member no longer reports this fault");
    }
}
