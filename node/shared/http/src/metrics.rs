//! The parts of HTTP metrics that all servers share.

use prometheus_client::metrics::histogram::Histogram;

/// Media type of the OpenMetrics text format.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Classes of statuses, as labels.
pub const STATUS_CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

/// Index of a status in [`STATUS_CLASSES`].
pub fn status_class(status: u16) -> usize {
    usize::from(status / 100).saturating_sub(2).min(STATUS_CLASSES.len() - 1)
}

/// Buckets from 50 µs, the time of a read from memory, to the longest timeout of a request.
pub fn latency_histogram() -> Histogram {
    Histogram::new([
        0.000_05, 0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0,
        60.0,
    ])
}
