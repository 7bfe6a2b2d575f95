//! The metrics registry of a member, exported as OpenMetrics text for Prometheus.
//!
//! This module defines the metrics of HTTP, transactions and watches. Other modules add theirs with [`Metrics::register`]. The hot
//! path never looks up a label: each combination of labels is resolved once and then found by index.

use std::fmt;
use std::sync::atomic::AtomicI64;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use annulus_api::route::Route;
use annulus_http::ReportedProblems;
/// Media type of [`Metrics::encode`].
pub use annulus_http::metrics::CONTENT_TYPE;
use annulus_http::metrics::{STATUS_CLASSES, latency_histogram, status_class};
use annulus_process::metrics::Process;

/// The metrics of this process.
#[derive(Debug)]
pub struct Metrics {
    registry: Mutex<Registry>,
    /// The metrics without the prefix.
    process: Registry,
    pub http: HttpMetrics,
    pub txns: TxnMetrics,
    pub watches: WatchMetrics,
}

impl Metrics {
    /// Creates a registry with the metrics of this module.
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("annulus");
        let http = HttpMetrics::new(&mut registry);
        let txns = TxnMetrics::new(&mut registry);
        let watches = WatchMetrics::new(&mut registry);
        annulus_process::log::register(&mut registry);
        let mut process = Registry::default();
        process.register_collector(Box::new(Process::default()));
        Self { registry: Mutex::new(registry), process, http, txns, watches }
    }

    /// Registers additional metrics. Their names get the prefix `annulus_`.
    pub fn register(&self, register: impl FnOnce(&mut Registry)) {
        register(&mut self.registry.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Encodes all metrics as OpenMetrics text.
    pub fn encode(&self) -> Result<String, fmt::Error> {
        let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        let mut written = String::with_capacity(16 * 1024);
        text::encode_registry(&mut written, &self.process)?;
        text::encode(&mut written, &registry)?;
        Ok(written)
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// Number of routes in the metrics. The calls of the etcd API follow the others.
pub const ROUTES: usize = Route::ALL.len() + annulus_etcd::Method::COUNT;
/// Values of the `method` label.
const METHODS: [&str; 6] = ["GET", "PUT", "DELETE", "HEAD", "POST", "other"];

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RequestLabels {
    route: &'static str,
    method: &'static str,
    status: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RouteLabels {
    route: &'static str,
}

/// Request counts, latencies and resource use of the HTTP server.
#[derive(Debug)]
pub struct HttpMetrics {
    requests: Family<RequestLabels, Counter>,
    resolved_requests: [[[OnceLock<Counter>; STATUS_CLASSES.len()]; METHODS.len()]; ROUTES],
    latency: Family<RouteLabels, Histogram, fn() -> Histogram>,
    resolved_latency: [OnceLock<Histogram>; ROUTES],
    /// Error responses.
    pub problems: ReportedProblems,
    /// Size of the request and response bodies in memory.
    pub bytes_in_flight: Gauge<i64, AtomicI64>,
    pub client_connections: Gauge<i64, AtomicI64>,
    pub admin_connections: Gauge<i64, AtomicI64>,
    /// Requests that wait for a lock now.
    pub lock_waits: Gauge<i64, AtomicI64>,
    /// Connections that were rejected at the connection limit.
    pub connections_refused: Counter,
}

impl HttpMetrics {
    fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            requests: Family::default(),
            resolved_requests: std::array::from_fn(|_| Default::default()),
            latency: Family::new_with_constructor(latency_histogram),
            resolved_latency: std::array::from_fn(|_| OnceLock::new()),
            problems: ReportedProblems::default(),
            bytes_in_flight: Gauge::default(),
            client_connections: Gauge::default(),
            admin_connections: Gauge::default(),
            lock_waits: Gauge::default(),
            connections_refused: Counter::default(),
        };
        let http = registry.sub_registry_with_prefix("http");
        http.register("requests", "Completed requests", metrics.requests.clone());
        http.register_with_unit(
            "request_duration",
            "Time from the head of a request to its response",
            Unit::Seconds,
            metrics.latency.clone(),
        );
        metrics.problems.register(http);
        http.register(
            "bytes_in_flight",
            "Size of the request and response bodies in memory",
            metrics.bytes_in_flight.clone(),
        );
        http.register("client_connections", "Open connections to the client port", metrics.client_connections.clone());
        http.register("admin_connections", "Open connections to the admin port", metrics.admin_connections.clone());
        http.register("lock_waits", "Requests that wait for a lock now", metrics.lock_waits.clone());
        http.register(
            "connections_refused",
            "Connections rejected at the connection limit",
            metrics.connections_refused.clone(),
        );
        metrics
    }

    /// Records a completed request. `index` is the number of its route, below [`ROUTES`].
    pub fn observe(&self, index: usize, route: &'static str, method: &http::Method, status: u16, took: Duration) {
        let method = METHODS.iter().position(|name| *name == method.as_str()).unwrap_or(METHODS.len() - 1);
        let class = status_class(status);
        self.resolved_requests[index][method][class]
            .get_or_init(|| {
                let labels = RequestLabels { route, method: METHODS[method], status: STATUS_CLASSES[class] };
                self.requests.get_or_create(&labels).clone()
            })
            .inc();
        self.resolved_latency[index]
            .get_or_init(|| self.latency.get_or_create(&RouteLabels { route }).clone())
            .observe(took.as_secs_f64());
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

/// Open watches, and their events.
#[derive(Debug, Default)]
pub struct WatchMetrics {
    pub open: Gauge<i64, AtomicI64>,
    pub events: Counter,
    resets: Family<ReasonLabels, Counter>,
}

impl WatchMetrics {
    fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register("watches_open", "Open watches", metrics.open.clone());
        registry.register("watch_events", "Events sent to watches", metrics.events.clone());
        registry.register("watch_resets", "Resets of watches by reason", metrics.resets.clone());
        metrics
    }

    /// Counts a reset.
    pub fn count_reset(&self, reason: &'static str) {
        self.resets.get_or_create(&ReasonLabels { reason }).inc();
    }
}

/// The `kind` label of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnKind {
    /// All keys are in one partition.
    One,
    /// The keys are in several partitions.
    Several,
    /// Read-only, without holds.
    Snapshot,
}

/// The `outcome` label of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnOutcome {
    /// Committed, with all conditions true.
    Committed,
    ConditionFailed,
    /// Blocked by other transactions.
    Conflict,
    /// Rejected, or failed without a change.
    Failed,
    Unknown,
}

const TXN_KINDS: [&str; 3] = ["one", "several", "snapshot"];
const TXN_OUTCOMES: [&str; 5] = ["committed", "condition_failed", "conflict", "failed", "unknown"];

impl TxnOutcome {
    /// Returns the label value.
    pub fn name(self) -> &'static str {
        TXN_OUTCOMES[self as usize]
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TxnLabels {
    outcome: &'static str,
    kind: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DecisionLabels {
    decision: &'static str,
}

/// Outcomes, durations, attempts and recoveries of transactions.
#[derive(Debug)]
pub struct TxnMetrics {
    /// By kind and outcome.
    outcomes: [[Counter; TXN_OUTCOMES.len()]; TXN_KINDS.len()],
    /// By kind.
    durations: [Histogram; TXN_KINDS.len()],
    attempts: Histogram,
    recoveries: Family<DecisionLabels, Counter>,
}

impl TxnMetrics {
    fn new(registry: &mut Registry) -> Self {
        let outcomes = Family::<TxnLabels, Counter>::default();
        let durations = Family::<KindLabels, Histogram, fn() -> Histogram>::new_with_constructor(latency_histogram);
        let metrics = Self {
            outcomes: TXN_KINDS
                .map(|kind| TXN_OUTCOMES.map(|outcome| outcomes.get_or_create(&TxnLabels { outcome, kind }).clone())),
            durations: TXN_KINDS.map(|kind| durations.get_or_create(&KindLabels { kind }).clone()),
            attempts: Histogram::new([1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 50.0, 100.0]),
            recoveries: Family::default(),
        };
        registry.register("txns", "Completed transactions", outcomes);
        let help = "Time from the start of a transaction to its outcome";
        registry.register_with_unit("txn_duration", help, Unit::Seconds, durations);
        registry.register("txn_attempts", "Attempts per transaction", metrics.attempts.clone());
        let help = "Recoveries of abandoned transactions by decision (unknown: the recovery failed)";
        registry.register("txn_recoveries", help, metrics.recoveries.clone());
        metrics
    }

    /// Counts one transaction. A snapshot makes no attempts.
    pub fn observe(&self, kind: TxnKind, outcome: TxnOutcome, attempts: u32, took: Duration) {
        self.outcomes[kind as usize][outcome as usize].inc();
        self.durations[kind as usize].observe(took.as_secs_f64());
        if attempts > 0 {
            self.attempts.observe(f64::from(attempts));
        }
    }

    /// Counts the recovery of an abandoned transaction.
    pub fn observe_recovery(&self, decision: &'static str) {
        self.recoveries.get_or_create(&DecisionLabels { decision }).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_route_method_and_class_of_status() {
        let metrics = Metrics::new();
        let took = Duration::from_micros(70);
        metrics.http.observe(0, "kv", &http::Method::GET, 204, took);
        metrics.http.observe(0, "kv", &http::Method::GET, 200, took);
        metrics.http.observe(1, "list", &http::Method::PATCH, 507, took);
        metrics.register(|registry| registry.register("lanes", "Lanes", Gauge::<i64>::default()));
        metrics.txns.observe(TxnKind::Several, TxnOutcome::Committed, 2, took);
        metrics.txns.observe(TxnKind::Snapshot, TxnOutcome::Conflict, 0, took);
        metrics.txns.observe_recovery("abort");
        let text = metrics.encode().unwrap();
        for line in [
            r#"annulus_txns_total{outcome="committed",kind="several"} 1"#,
            r#"annulus_txns_total{outcome="unknown",kind="one"} 0"#,
            r#"annulus_txn_duration_seconds_count{kind="snapshot"} 1"#,
            r#"annulus_txn_attempts_bucket{le="2.0"} 1"#,
            "annulus_txn_attempts_count 1",
            r#"annulus_txn_recoveries_total{decision="abort"} 1"#,
            r#"annulus_http_requests_total{route="kv",method="GET",status="2xx"} 2"#,
            r#"annulus_http_requests_total{route="list",method="other",status="5xx"} 1"#,
            r#"annulus_http_request_duration_seconds_bucket{le="0.0001",route="kv"} 2"#,
            "annulus_lanes 0",
            "# EOF",
        ] {
            assert!(text.contains(line), "{line}\nin\n{text}");
        }
    }
}
