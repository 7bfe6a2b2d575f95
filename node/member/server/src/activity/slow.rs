//! The latest slow requests of a member.
//!
//! The member's log gets them without the name of the key, because more people may read logs than keys.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use annulus_api::activity::SlowRequest;
use annulus_core::phases::Phases;
use prometheus_client::metrics::counter::Counter;

const MAX_KEPT: usize = 512;
/// A member that is overloaded keeps at most one request in this time, and logs at most one in the longer time.
const KEEP_INTERVAL: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Number of requests that are kept without a pause.
const BURST: u32 = 50;

/// The latest slow requests.
#[derive(Debug)]
pub(crate) struct SlowLog {
    pub(crate) threshold: Duration,
    pub(crate) count: Counter,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    requests: VecDeque<SlowRequest>,
    /// Each kept request adds `KEEP_INTERVAL` to this time.
    busy_until: Option<Instant>,
    logged_at: Option<Instant>,
}

impl SlowLog {
    pub(crate) fn new(threshold: Duration) -> Self {
        Self { threshold, count: Counter::default(), state: Mutex::default() }
    }

    /// Counts a slow request, and keeps it unless there are very many.
    pub(crate) fn add(&self, now: Instant, describe: impl FnOnce() -> SlowRequest) {
        self.count.inc();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let busy_until = state.busy_until.map_or(now, |until| until.max(now));
        if busy_until >= now + KEEP_INTERVAL * BURST {
            return;
        }
        state.busy_until = Some(busy_until + KEEP_INTERVAL);
        let request = describe();
        state.requests.truncate(MAX_KEPT - 1);
        state.requests.push_front(request.clone());
        if state.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL) {
            state.logged_at = Some(now);
            drop(state);
            let SlowRequest { operation, status, total_ms, queue_ms, consensus_ms, disk_ms, holds_ms, .. } = request;
            let (subject, traceparent) = (request.client.and_then(|client| client.subject), request.traceparent);
            tracing::info!(
                operation,
                subject,
                status,
                total_ms,
                queue_ms,
                consensus_ms,
                disk_ms,
                holds_ms,
                waited_for = request.waited_for,
                traceparent,
                "a request was slow"
            );
        }
    }

    /// Returns up to `limit` requests, the newest first.
    pub(crate) fn latest(&self, limit: usize) -> Vec<SlowRequest> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).requests.iter().take(limit).cloned().collect()
    }
}

/// Returns a request with only its times. Steps that ran at the same time can add up to more than `took`, and are then scaled down.
pub(crate) fn with_times(took: Duration, phases: Phases) -> SlowRequest {
    let scale = took.div_duration_f64(phases.total().max(took));
    let to_ms = |time_us: f64| (time_us / 10.0).round() / 100.0;
    let [holds, disk, consensus] =
        [phases.holds_us, phases.disk_us, phases.consensus_us].map(|us| f64::from(us) * scale);
    let total = took.as_secs_f64() * 1e6;
    SlowRequest {
        total_ms: to_ms(total),
        queue_ms: to_ms((total - holds - disk - consensus).max(0.0)),
        consensus_ms: to_ms(consensus),
        disk_ms: to_ms(disk),
        holds_ms: to_ms(holds),
        ..SlowRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_phases_add_up_to_the_total() {
        let times = |took_ms, holds_us, disk_us| {
            let slow = with_times(Duration::from_millis(took_ms), Phases { holds_us, disk_us, consensus_us: 0 });
            format!("{} = {} + {} + {}", slow.total_ms, slow.queue_ms, slow.holds_ms, slow.disk_ms)
        };
        assert_eq!(times(300, 100_000, 50_500), "300 = 149.5 + 100 + 50.5");
        assert_eq!(times(300, 400_000, 200_000), "300 = 0 + 200 + 100");
    }

    #[test]
    fn a_flood_is_counted_but_does_not_replace_all_requests() {
        let (log, start) = (SlowLog::new(Duration::ZERO), Instant::now());
        (0..10_000).for_each(|at| log.add(start + Duration::from_micros(at * 100), SlowRequest::default));
        assert_eq!((log.count.get(), log.latest(1000).len()), (10_000, 60));
        (2..1000).for_each(|at| log.add(start + Duration::from_secs(at), SlowRequest::default));
        assert_eq!(log.latest(1000).len(), MAX_KEPT);
    }
}
