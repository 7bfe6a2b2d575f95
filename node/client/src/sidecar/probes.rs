//! `/healthz`, `/readyz`, `/metrics` and `/sidecar/locks`.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_api::Id;
use annulus_api::route::Route;
use annulus_api::sidecar::{Kept, KeptLock, KeptState};
use annulus_api::text;
use annulus_http::metrics::CONTENT_TYPE;
use annulus_http::response::{Response, content};
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, StatusCode};
use tokio::time::timeout;

use super::edge::Edge;
use super::limits::MAX_KEY_BODY_BYTES;
use super::locks::LockSnapshot;
use super::problem::{Kind, Problem};
use crate::call::Call;
use crate::directory::Target;
use crate::lock::mode_text;
use crate::options::millis;
use crate::response_memory::ResponseMemory;
use crate::transport::Message;
use crate::verdict::Safety;

/// The sidecar counts as ready for this time after a response from a leader.
const FRESH: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The key that a probe reads. It does not need to exist.
const PROBE_KEY: &str = "annulus/sidecar/probe";
/// Handles the liveness probe, which always succeeds.
pub(super) fn health() -> Response {
    content("text/plain; charset=utf-8", Bytes::from_static(b"ok\n"))
}

/// Handles the readiness probe. It succeeds if the ring is known and a leader has responded recently, or responds now.
pub(super) async fn ready(edge: &Edge) -> Result<Response, Problem> {
    let probed = timeout(PROBE_TIMEOUT, probe(edge)).await;
    match probed.unwrap_or_else(|_| Err("no leader responded in time".to_owned())) {
        Ok(()) => Ok(content("text/plain; charset=utf-8", Bytes::from_static(b"ready\n"))),
        Err(reason) => Err(Problem::temporary(Kind::NotReady, reason.clone()).with("reasons", vec![reason])),
    }
}

/// Checks the store. Only one check runs at a time, and concurrent callers share its success.
async fn probe(edge: &Edge) -> Result<(), String> {
    if edge.reached_within(FRESH) {
        return Ok(());
    }
    let _probing = edge.probing.lock().await;
    if edge.reached_within(FRESH) {
        return Ok(());
    }
    if edge.client.has_credentials() {
        check_ring(edge).await?
    } else {
        read_key(edge).await?
    }
    edge.reached();
    Ok(())
}

/// Every subject with a rule may read the ring, but few may read the key of the probe.
async fn check_ring(edge: &Edge) -> Result<(), String> {
    let ring = edge.client.fresh_ring().await.map_err(|error| error.to_string())?;
    let partition = ring.partition_of(PROBE_KEY.as_bytes());
    if ring.is_leaderless(partition) { Err(format!("partition {} has no leader", partition.0)) } else { Ok(()) }
}

async fn read_key(edge: &Edge) -> Result<(), String> {
    let path = PathAndQuery::try_from(Route::Key.path_with(PROBE_KEY)).expect("the key needs no encoding");
    let call = Call {
        target: Target::Leader(PROBE_KEY.as_bytes()),
        message: Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() },
        complete: None,
        safety: Safety::Read,
        earlier_store: None,
        time: PROBE_TIMEOUT,
        attempt_timeout: None,
        max_attempts: edge.client.max_attempts(),
        response_memory: ResponseMemory::uncounted(MAX_KEY_BODY_BYTES),
    };
    let reply = edge.client.call(call).await.map_err(|error| error.to_string())?;
    if ![StatusCode::OK, StatusCode::NOT_FOUND].contains(&reply.status) {
        return Err(format!("a leader returned an error: {}", reply.problem()));
    }
    Ok(())
}

/// Handles `/metrics`.
pub(super) fn metrics(edge: &Edge) -> Result<Response, Problem> {
    let (mut others, text) = (String::new(), edge.metrics.encode(edge.counts()));
    edge.other_metrics.iter().for_each(|write| write.0(&mut others));
    text.map(|text| content(CONTENT_TYPE, Bytes::from(others + &text)))
        .map_err(|_| Problem::new(Kind::Internal, "the metrics could not be written"))
}

/// Lists the sidecar's locks, sorted by name.
pub(super) fn kept(edge: &Edge, source: Option<SocketAddr>) -> Result<Response, Problem> {
    check_caller(edge.client.has_credentials(), source)?;
    let snapshot = edge.locks.snapshot();
    let locks = snapshot.iter().map(|LockSnapshot { grant, left, is_unsure }| {
        let (name, name_base64) = text::encode(grant.name.bytes());
        KeptLock {
            name,
            name_base64,
            token: grant.token,
            mode: mode_text(grant.mode).into(),
            owner: grant.owner.as_str().into(),
            ttl_ms: millis(grant.ttl),
            left_ms: millis(*left),
            state: if *is_unsure { KeptState::Unsure } else { KeptState::Held }.into(),
        }
    });
    let kept = Kept {
        version: annulus_api::VERSION.into(),
        owner: edge.locks.owner().into(),
        cluster: edge.client.directory().current().map(|table| Id(table.ring.cluster)),
        locks: locks.collect(),
    };
    let body = serde_json::to_vec(&kept).map_err(|error| Problem::new(Kind::Internal, error.to_string()))?;
    Ok(content("application/json", Bytes::from(body)))
}

/// Other pods reach the status port. In a store with access rules, they must not learn names and tokens of locks there.
fn check_caller(has_credentials: bool, source: Option<SocketAddr>) -> Result<(), Problem> {
    if has_credentials && source.is_some_and(|source| !source.ip().to_canonical().is_loopback()) {
        let detail =
            "a sidecar with credentials shows its locks only on a loopback address; use `kubectl port-forward`";
        return Err(Problem::new(Kind::Forbidden, detail));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_with_credentials_shows_locks_only_to_loopback() {
        for (source, is_local) in
            [("127.0.0.1:1", true), ("[::1]:1", true), ("[::ffff:127.0.0.1]:1", true), ("192.0.2.1:1", false)]
        {
            let source = Some(source.parse().unwrap());
            assert_eq!([true, false].map(|credentials| check_caller(credentials, source).is_ok()), [is_local, true]);
        }
    }
}
