//! Prometheus metrics of the etcd port.

use annulus_etcd::{Method, Status};
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

pub(super) struct Metrics {
    registry: Registry,
    calls: Family<[(&'static str, String); 2], Counter>,
    pub(super) retries: Counter,
    pub(super) streams: Gauge,
    pub(super) memory: Gauge,
}

impl Metrics {
    pub(super) fn new() -> Self {
        let (calls, retries, streams, memory) =
            (Family::default(), Counter::default(), Gauge::default(), Gauge::default());
        let mut registry = Registry::with_prefix("annulus_sidecar_etcd");
        registry.register("calls", "Calls of the application, by the gRPC status of their start", calls.clone());
        registry.register("retries", "Calls and streams that were sent to a member again", retries.clone());
        registry.register("streams", "Open streams of watches, keep-alives and observers", streams.clone());
        registry.register("memory_bytes", "Memory of requests, responses and streams", memory.clone());
        Self { registry, calls, retries, streams, memory }
    }

    pub(super) fn count(&self, method: Method, error: Option<&Status>) {
        let code = error.map_or(0, |status| status.code as u8);
        self.calls.get_or_create(&[("method", method.name().to_owned()), ("code", code.to_string())]).inc();
    }

    pub(super) fn write(&self, text: &mut String) {
        encode_registry(text, &self.registry).expect("a string accepts all text");
    }
}
