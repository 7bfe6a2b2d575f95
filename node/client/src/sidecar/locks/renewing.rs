//! The renewal task. It sends one batch of due renewals to each leader.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_api::lock::{LockRenewals, LocksRenewed, NamedRenewal, RenewalResult};
use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_api::text;
use annulus_clock::{BootInstant, resumed, sleep_until};
use annulus_types::id::ClusterId;
use annulus_types::lock::{MAX_RENEWALS, MAX_RENEWALS_BODY_BYTES};
use bytes::Bytes;
use http::StatusCode;
use http::uri::{Authority, PathAndQuery};
use tokio::task::JoinSet;

use super::Locks;
use super::keeper::Due;
use crate::call::Call;
use crate::directory::Target;
use crate::error::Error;
use crate::fence::require_store;
use crate::lock::ends;
use crate::options::{millis, ttl_text};
use crate::problem::Problem;
use crate::request::json;
use crate::response_memory::ResponseMemory;
use crate::transport::{Message, Reply, post};
use crate::verdict::Safety;

/// Leaves space for every name in the request, with a problem for each.
const MAX_RESPONSE_BYTES: usize = 2 * MAX_RENEWALS_BODY_BYTES;
/// Sleep time when there are no locks.
const IDLE_SLEEP: Duration = Duration::from_secs(60);
/// A renewal times out after the lease divided by this number, which leaves time for a retry.
const TIMEOUT_DIVISOR: u32 = 3;
/// Minimum timeout of a renewal.
const MIN_TIMEOUT: Duration = Duration::from_millis(20);

/// Renews locks until the future is dropped.
pub(crate) async fn renew(locks: Arc<Locks>) {
    locks.check_restored_cluster().await;
    let mut in_flight = JoinSet::new();
    loop {
        let (due, next) = locks.with(|keeper, now| {
            let due = keeper.due(now);
            (due, keeper.next(now))
        });
        for batch in grouped(&locks, due) {
            let (locks, store) = (Arc::clone(&locks), locks.store());
            in_flight.spawn(async move { locks.renew_batch(batch, store).await });
        }
        let until = next.unwrap_or_else(|| BootInstant::now() + IDLE_SLEEP);
        tokio::select! {
            () = sleep_until(until) => {}
            () = locks.reschedule.notified() => {}
            Some(_) = in_flight.join_next() => {}
        }
    }
}

/// Groups due renewals by their leader, if known.
fn grouped(locks: &Locks, due: Vec<Due>) -> Vec<Vec<Due>> {
    if due.is_empty() {
        return Vec::new();
    }
    let table = locks.client.directory().current();
    let mut groups: HashMap<Option<Authority>, Vec<Due>> = HashMap::new();
    for one in due {
        let leader = table.as_ref().and_then(|table| table.leader_address(one.name.bytes()).cloned());
        groups.entry(leader).or_default().push(one);
    }
    let groups = groups.into_values();
    groups.flat_map(|group| group.chunks(MAX_RENEWALS).map(<[Due]>::to_vec).collect::<Vec<_>>()).collect()
}

/// Returns the timeout for a batch, which leaves time for a retry.
fn time(due: &[Due]) -> Duration {
    let times = due.iter().map(|due| due.left.min(due.ttl / TIMEOUT_DIVISOR));
    times.min().unwrap_or_default().max(MIN_TIMEOUT)
}

fn body(due: &[Due]) -> Bytes {
    let locks = due.iter().map(|due| {
        let (name, name_base64) = text::encode(due.name.bytes());
        NamedRenewal { name, name_base64, token: due.token, ttl_ms: millis(due.ttl).into() }
    });
    json(&LockRenewals { locks: locks.collect::<Vec<_>>() })
}

/// Parses a response that must contain exactly `count` results.
pub(super) fn read(body: &[u8], count: usize) -> Option<Vec<RenewalResult<'static, Problem>>> {
    read_all(body).filter(|locks| locks.len() == count)
}

/// Parses a response with any number of results.
pub(super) fn read_all(body: &[u8]) -> Option<Vec<RenewalResult<'static, Problem>>> {
    serde_json::from_slice::<LocksRenewed<'_, Problem>>(body).ok().map(|renewed| renewed.locks)
}

impl Locks {
    /// Renews a batch of locks and reports the results to the keeper.
    async fn renew_batch(&self, due: Vec<Due>, store: Option<ClusterId>) {
        let mut message = post(PathAndQuery::from_static(Route::Renewals.path()), body(&due));
        require_store(&mut message.headers, store);
        let reply = tokio::select! {
            reply = self.send_renewals(Target::Leader(due[0].name.bytes()), message, time(&due)) => reply,
            // The connection of that request is probably lost, and its timeout is late.
            () = resumed() => return self.all_failed(&due, "the machine was suspended"),
        };
        match reply {
            Ok(reply) if reply.status == StatusCode::OK => match read(&reply.body, due.len()) {
                Some(results) => {
                    due.iter().zip(results).for_each(|(due, one)| self.record_result(due, one, reply.sent))
                }
                None => self.all_failed(&due, "the response does not match the request"),
            },
            Ok(reply) => self.all_failed(&due, &reply.problem().to_string()),
            Err(error) => self.all_failed(&due, &error.to_string()),
        }
    }

    /// Sends a batch. The `timeout` parameter of each attempt leaves time for the response.
    async fn send_renewals(&self, target: Target<'_>, message: Message, time: Duration) -> Result<Reply, Error> {
        let complete = |message: &mut Message, left: Duration| {
            let timed =
                format!("{}?timeout={}", message.path.path(), ttl_text((left * 3 / 4).max(Duration::from_millis(1))));
            message.path = PathAndQuery::try_from(timed).unwrap_or_else(|_| message.path.clone());
        };
        let call = Call {
            target,
            message,
            complete: Some(&complete),
            safety: Safety::Keyed,
            earlier_store: None,
            time,
            attempt_timeout: Some(time / 2),
            max_attempts: self.client.max_attempts(),
            // Not charged to the quota, so that memory pressure from other requests cannot cause the loss of a lock.
            response_memory: ResponseMemory::uncounted(MAX_RESPONSE_BYTES),
        };
        self.client.call(call).await
    }

    /// Reports the result for one lock to the keeper.
    fn record_result(&self, due: &Due, one: RenewalResult<'static, Problem>, sent: BootInstant) {
        if let Some(leader) = one.leader.and_then(|leader| leader.parse().ok())
            && let Some(table) = self.client.directory().current()
        {
            table.saw_leader(due.name.bytes(), leader);
        }
        match (one.valid_ms, one.problem) {
            (Some(valid_ms), _) if one.token == due.token => {
                let ends = ends(sent, Duration::from_millis(valid_ms));
                self.with(|keeper, now| keeper.renewed(now, &due.name, due.token, None, ends));
            }
            (_, Some(problem)) if problem.is(Kind::LockNotHeld) => {
                self.with(|keeper, now| keeper.refused(now, &due.name, due.token, &problem.detail));
            }
            (_, Some(problem)) => self.failed(due, problem.to_string()),
            (_, None) => self.failed(due, "the response does not match the request".to_owned()),
        }
    }

    fn failed(&self, due: &Due, why: String) {
        self.metrics.renewals_failed.inc();
        self.with(|keeper, now| keeper.failed(now, &due.name, due.token, why));
    }

    fn all_failed(&self, due: &[Due], why: &str) {
        tracing::warn!(locks = due.len(), why, "failed to renew locks; retrying");
        due.iter().for_each(|due| self.failed(due, why.to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use annulus_types::lock::Name;

    use super::*;

    fn due(name: &'static [u8], ttl_ms: u64, left_ms: u64) -> Due {
        let name = Name::new(Bytes::from_static(name)).unwrap();
        Due { name, token: 7, ttl: Duration::from_millis(ttl_ms), left: Duration::from_millis(left_ms) }
    }

    #[test]
    fn request_uses_the_format_of_the_store() {
        let body = body(&[due(b"a/\"", 10_000, 0), due(b"\xff", 500, 0)]);
        let expected = serde_json::json!({"locks": [
            {"name": "a/\"", "token": 7, "ttl_ms": 10000}, {"name_base64": "/w==", "token": 7, "ttl_ms": 500},
        ]});
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&body).unwrap(), expected);
    }

    #[test]
    fn timeout_leaves_time_for_a_retry() {
        assert_eq!(time(&[due(b"a", 9000, 6000), due(b"b", 30_000, 20_000)]), Duration::from_secs(3));
        assert_eq!(time(&[due(b"a", 9000, 1000)]), Duration::from_secs(1));
        assert_eq!(time(&[due(b"a", 9000, 1)]), MIN_TIMEOUT);
    }

    #[test]
    fn response_with_the_wrong_number_of_locks_is_rejected() {
        let body = br#"{"locks":[{"name":"a","token":7,"ttl_ms":1,"valid_ms":1},{"name":"b","token":8,"problem":{"type":"x/lock-not-held"}}]}"#;
        assert!(read(body, 3).is_none() && read(b"{}", 0).is_none());
        let results = read(body, 2).unwrap();
        assert_eq!((results[0].valid_ms, results[1].problem.as_ref().unwrap().kind()), (Some(1), "lock-not-held"));
    }
}
