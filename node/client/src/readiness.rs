//! Detects members that respond but can't serve, for example with a hung disk.
//!
//! A member is unready while its `/readyz` returns 503 and that of another address returns 200. Calls try it last. If no member is
//! ready, nothing changes.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use annulus_api::route::Route;
use bytes::Bytes;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Method, StatusCode};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use crate::connection::Failure;
use crate::reach::Reach;
use crate::transport::{Message, Reply, Transport};

/// Time without a response before the first probe, and between later ones.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum number of probes in a row. The member may have been removed from the store.
const MAX_PROBES: u32 = 100;

/// The probes of one client. They end with it.
#[derive(Debug)]
pub(crate) struct Readiness {
    transport: Transport,
    reach: Reach,
    tasks: Mutex<HashMap<Authority, AbortHandle>>,
}

impl Readiness {
    pub(crate) fn new(transport: Transport, reach: Reach) -> Self {
        Self { transport, reach, tasks: Mutex::default() }
    }

    /// Waits until a member is found to be unready. `others` returns addresses to compare it with.
    pub(crate) async fn unready(&self, address: &Authority, others: impl Fn() -> Vec<Authority>) {
        loop {
            sleep(PROBE_INTERVAL).await;
            if self.reach.is_unready(address) {
                return;
            }
            self.suspect(address, others());
        }
    }

    /// Probes a member in the background until it is not unready. All calls share these probes.
    pub(crate) fn suspect(&self, address: &Authority, others: Vec<Authority>) {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|_, task| !task.is_finished());
        if others.is_empty() || tasks.contains_key(address) {
            return;
        }
        let (transport, reach, suspect) = (self.transport.clone(), self.reach.clone(), address.clone());
        let task = tokio::spawn(async move {
            for _ in 0..MAX_PROBES {
                if !is_unready(&transport, &suspect, &others).await {
                    break;
                }
                reach.set_unready(&suspect, Some(PROBE_INTERVAL + 2 * PROBE_TIMEOUT));
                sleep(PROBE_INTERVAL).await;
            }
            reach.set_unready(&suspect, None);
            // No other task starts in this time.
            sleep(PROBE_INTERVAL / 2).await;
        });
        tasks.insert(address.clone(), task.abort_handle());
    }
}

impl Drop for Readiness {
    fn drop(&mut self) {
        self.tasks.get_mut().unwrap_or_else(PoisonError::into_inner).values().for_each(AbortHandle::abort);
    }
}

/// Returns whether the result of an attempt is a reason to probe its member.
pub(crate) fn is_suspicious(message: &Message, result: &Result<Reply, Failure>) -> bool {
    match result {
        Ok(Reply { status: StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT, .. }) => true,
        // A batch of renewals has the status 200 even if all have failed. A wrong match costs only a probe.
        Ok(reply) if message.path.path() == Route::Renewals.path() => {
            str::from_utf8(&reply.body).is_ok_and(|body| body.contains("\"problem\":"))
        }
        Ok(_) => false,
        Err(failure) => matches!(failure, Failure::NoReply(_)),
    }
}

async fn is_unready(transport: &Transport, suspect: &Authority, others: &[Authority]) -> bool {
    if probe(transport.clone(), suspect.clone()).await != Some(StatusCode::SERVICE_UNAVAILABLE) {
        return false;
    }
    let mut probes: JoinSet<_> = others.iter().map(|other| probe(transport.clone(), other.clone())).collect();
    while let Some(status) = probes.join_next().await {
        if matches!(status, Ok(Some(StatusCode::OK))) {
            // Cancelling the others would close their connections.
            probes.detach_all();
            return true;
        }
    }
    false
}

async fn probe(transport: Transport, address: Authority) -> Option<StatusCode> {
    let path = PathAndQuery::from_static(Route::Ready.path());
    let message = Message { method: Method::GET, path, headers: HeaderMap::new(), body: Bytes::new() };
    Some(transport.send(&address, &message, Instant::now() + PROBE_TIMEOUT).await.ok()?.status)
}
