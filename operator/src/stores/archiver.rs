//! Asks an archiving pod for the periods that can be restored, because the operator never accesses the storage itself.

use std::time::Duration;

use annulus_crds::storage_backup_schedule::Period;
use bytes::Bytes;
use http::Request;
use http::header::HOST;
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;
/// Number of periods in a status.
const MAX_PERIODS: usize = 32;
const MAX_ID_BYTES: usize = 36;

#[derive(Deserialize)]
struct Listed {
    periods: Vec<Period>,
}

/// Returns the newest valid periods, oldest first.
pub(crate) async fn periods(address: &str) -> Option<Vec<Period>> {
    let Listed { mut periods } = serde_json::from_slice(&timeout(TIMEOUT, get(address)).await.ok()??).ok()?;
    let is_time = |text: &str| text.parse::<Timestamp>().is_ok();
    periods.retain(|period| period.store.len() <= MAX_ID_BYTES && is_time(&period.from) && is_time(&period.to));
    Some(periods.split_off(periods.len().saturating_sub(MAX_PERIODS)))
}

async fn get(address: &str) -> Option<Bytes> {
    let stream = TokioIo::new(TcpStream::connect(address).await.ok()?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.ok()?;
    let request = Request::get("/periods").header(HOST, address).body(Empty::<Bytes>::new()).ok()?;
    // The connection ends when this future drops the sender.
    let response = async move {
        let response = sender.send_request(request).await.ok().filter(|response| response.status().is_success())?;
        Some(Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.ok()?.to_bytes())
    };
    tokio::join!(response, connection).0
}
