//! `/healthz`, `/readyz` and `/metrics` of the operator itself.

use std::net::SocketAddr;
use std::sync::Arc;

use annulus_http::probes;
use annulus_http::response::{Response, content, text};
use annulus_tls::ServerTls;
use bytes::Bytes;
use http::StatusCode;

use crate::kubernetes::troubles::Troubles;
use crate::metrics::Metrics;

/// State that the endpoints report.
#[derive(Clone)]
pub struct Health {
    pub metrics: Arc<Metrics>,
    /// Errors of the watches.
    pub troubles: Troubles,
}

/// Serves this address until the process ends. With `tls`, the port accepts both https and http.
pub async fn serve(address: SocketAddr, tls: Option<ServerTls>, health: Health) -> std::io::Result<()> {
    probes::serve(address, "operator", tls, move |path| answer(&health, path)).await
}

fn answer(health: &Health, path: &str) -> Response {
    match path {
        "/healthz" => text(StatusCode::OK, "ok"),
        "/readyz" => {
            let troubles = health.troubles.messages();
            if troubles.is_empty() {
                text(StatusCode::OK, "ready")
            } else {
                text(StatusCode::SERVICE_UNAVAILABLE, &troubles.join("\n"))
            }
        }
        "/metrics" => content(annulus_http::metrics::CONTENT_TYPE, Bytes::from(health.metrics.encode())),
        _ => text(StatusCode::NOT_FOUND, "the operator has /healthz, /readyz and /metrics"),
    }
}
