//! The sidecar's Prometheus metrics, in OpenMetrics format. Label lookups are cached to keep them off the hot path.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use annulus_api::route::Route;
use annulus_http::ReportedProblems;
use annulus_http::metrics::{STATUS_CLASSES, latency_histogram, status_class};
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};

/// Number of routes in the metrics.
const ROUTES: usize = Route::ALL.len();

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RequestLabels {
    route: &'static str,
    status: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RouteLabels {
    route: &'static str,
}

/// The metrics of a sidecar.
#[derive(Debug)]
pub(super) struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter>,
    resolved_requests: [[OnceLock<Counter>; STATUS_CLASSES.len()]; ROUTES],
    latency: Family<RouteLabels, Histogram, fn() -> Histogram>,
    resolved_latency: [OnceLock<Histogram>; ROUTES],
    /// Error responses of the sidecar itself.
    pub(super) problems: ReportedProblems,
    /// Connections rejected because of the connection limit.
    pub(super) connections_refused: Counter,
    /// Failed renewals, counted per lock.
    pub(super) renewals_failed: Counter,
    sampled: Sampled,
}

/// Metrics that are copied from [`Counts`] at each scrape.
#[derive(Debug, Default)]
struct Sampled {
    in_flight: Gauge<i64, AtomicI64>,
    lock_waits: Gauge<i64, AtomicI64>,
    connections: Gauge<i64, AtomicI64>,
    watches: Gauge<i64, AtomicI64>,
    locks: Gauge<i64, AtomicI64>,
    lost: Counter<u64, AtomicU64>,
    retries: Counter<u64, AtomicU64>,
}

/// Current values of counters that other components own.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) in_flight: usize,
    pub(super) lock_waits: usize,
    pub(super) connections: usize,
    pub(super) watches: usize,
    pub(super) locks: usize,
    pub(super) lost: u64,
    pub(super) retries: u64,
}

impl Metrics {
    pub(super) fn new() -> Self {
        let mut registry = Registry::with_prefix("annulus_sidecar");
        let (requests, sampled) = (Family::default(), Sampled::default());
        let latency = Family::new_with_constructor(latency_histogram as fn() -> Histogram);
        let problems = ReportedProblems::default();
        let (connections_refused, renewals_failed) = (Counter::default(), Counter::default());
        registry.register("requests", "Completed requests", Clone::clone(&requests));
        let help = "Time from the request headers to the response";
        registry.register_with_unit("request_duration", help, Unit::Seconds, latency.clone());
        problems.register(&mut registry);
        registry.register("in_flight", "Requests in flight to the store", sampled.in_flight.clone());
        registry.register("lock_waits", "Requests waiting for a lock", sampled.lock_waits.clone());
        registry.register("connections", "Open connections from the application", sampled.connections.clone());
        registry.register("watches_open", "Open watches", sampled.watches.clone());
        registry.register("connections_refused", "Connections rejected at the limit", connections_refused.clone());
        registry.register("retries", "Retries of requests to the store", sampled.retries.clone());
        registry.register("locks_held", "Locks currently held", sampled.locks.clone());
        registry.register("locks_lost", "Locks that were lost", sampled.lost.clone());
        registry.register("renewals_failed", "Failed lock renewals", renewals_failed.clone());
        registry.register("build", "The sidecar's version", Info::new(vec![("version", annulus_api::VERSION)]));
        Self {
            registry,
            requests,
            resolved_requests: std::array::from_fn(|_| Default::default()),
            latency,
            resolved_latency: std::array::from_fn(|_| OnceLock::new()),
            problems,
            connections_refused,
            renewals_failed,
            sampled,
        }
    }

    /// Records a completed request.
    pub(super) fn observe(&self, route: Route, status: u16, took: Duration) {
        let (index, route) = (route as usize, route.declaration().name);
        let class = status_class(status);
        self.resolved_requests[index][class]
            .get_or_init(|| {
                self.requests.get_or_create(&RequestLabels { route, status: STATUS_CLASSES[class] }).clone()
            })
            .inc();
        self.resolved_latency[index]
            .get_or_init(|| self.latency.get_or_create(&RouteLabels { route }).clone())
            .observe(took.as_secs_f64());
    }

    /// Encodes all metrics as OpenMetrics text.
    pub(super) fn encode(&self, counts: Counts) -> Result<String, fmt::Error> {
        let gauge = |gauge: &Gauge<i64, AtomicI64>, value: usize| {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        };
        gauge(&self.sampled.in_flight, counts.in_flight);
        gauge(&self.sampled.lock_waits, counts.lock_waits);
        gauge(&self.sampled.connections, counts.connections);
        gauge(&self.sampled.watches, counts.watches);
        gauge(&self.sampled.locks, counts.locks);
        self.sampled.lost.inner().store(counts.lost, Ordering::Relaxed);
        self.sampled.retries.inner().store(counts.retries, Ordering::Relaxed);
        let mut written = String::with_capacity(8 * 1024);
        text::encode(&mut written, &self.registry)?;
        Ok(written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_request_metrics_and_sampled_counts() {
        let metrics = Metrics::new();
        metrics.observe(Route::Key, 204, Duration::from_micros(70));
        metrics.observe(Route::Key, 200, Duration::from_micros(70));
        metrics.observe(Route::NewTxn, 507, Duration::from_micros(70));
        let counts = Counts { in_flight: 3, locks: 2, lost: 1, retries: 9, ..Counts::default() };
        let text = metrics.encode(counts).unwrap();
        for line in [
            r#"annulus_sidecar_requests_total{route="key",status="2xx"} 2"#,
            r#"annulus_sidecar_requests_total{route="new_txn",status="5xx"} 1"#,
            r#"annulus_sidecar_request_duration_seconds_bucket{le="0.0001",route="key"} 2"#,
            "annulus_sidecar_in_flight 3",
            "annulus_sidecar_locks_held 2",
            "annulus_sidecar_locks_lost_total 1",
            "annulus_sidecar_retries_total 9",
            &format!("annulus_sidecar_build_info{{version=\"{}\"}} 1", annulus_api::VERSION),
            "# EOF",
        ] {
            assert!(text.contains(line), "{line}\nin\n{text}");
        }
    }
}
