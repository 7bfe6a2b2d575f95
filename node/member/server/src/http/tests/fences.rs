//! `Annulus-Fence` on writes.

use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::partition::{Consistency, Fence, Outcome};
use serde_json::json;
use tokio::time::Instant;

use super::*;
use crate::http::state::lock_lookups::Lookups;

impl Server {
    /// Acquires a lock for one second, and returns its token.
    async fn lock(&self, name: &str) -> u64 {
        let body = r#"{"owner": "p", "ttl_ms": 1000}"#;
        let response = self.call(&format!("POST /v1/locks/{name}"), &[], body.as_bytes()).await;
        response.json()["token"].as_u64().unwrap()
    }

    async fn fenced(&self, headers: &[&str]) -> RawResponse {
        self.call("PUT /v1/kv/k", headers, b"v").await
    }

    fn last_fence(&self) -> Option<Fence> {
        let submitted = self.fake.submitted.borrow();
        let Some((_, Operation::Write(write), _)) = submitted.last() else { panic!("no write: {submitted:?}") };
        write.fence.clone()
    }

    /// Returns the number of lock lookups so far.
    fn lookup_count(&self) -> usize {
        let submitted = self.fake.submitted.borrow();
        submitted.iter().filter(|(_, operation, _)| matches!(operation, Operation::ReadLock { .. })).count()
    }
}

#[test]
fn each_fenced_write_reads_the_lock() {
    client_port(async |server| {
        let token = server.lock("jobs%2F%3d").await;
        let fence = format!("Annulus-Fence: jobs%2F%3D={token}");
        assert_eq!(server.fenced(&[&fence]).await.status, 201);
        let submitted = server.fake.submitted.borrow().clone();
        let (group, lookup, timeout) = &submitted[submitted.len() - 2];
        assert_eq!(*group, map().partition_of(b"jobs/=").group());
        assert_eq!(lookup.consistency(), Some(Consistency::Linearizable));
        assert!(
            *timeout <= Duration::from_secs(5) && submitted.last().unwrap().2 <= *timeout,
            "both steps share one timeout"
        );
        let carried = server.last_fence().unwrap();
        assert_eq!((&carried.lock.bytes()[..], carried.token, carried.is_held), (&b"jobs/="[..], token, true));
        assert_eq!(server.fenced(&[&fence]).await.status, 204);
        assert_eq!(server.call("DELETE /v1/kv/k", &[&fence], b"").await.status, 204);
        assert!(server.last_fence().unwrap().is_held);
        assert_eq!(server.lookup_count(), 3);
        assert_eq!(server.fenced(&[]).await.status, 201);
        assert_eq!(server.last_fence(), None);
    });
}

#[test]
fn a_stale_token_is_409_and_no_write_is_sent() {
    client_port(async |server| {
        // The lock was never granted.
        let problem = server.fenced(&["Annulus-Fence: a=7"]).await.problem(409, "stale-token");
        assert_eq!((&problem["lock"], &problem["token"], problem.get("holder_token")), (&json!("a"), &json!(7), None));
        assert!(problem["detail"].as_str().unwrap().ends_with("nothing was changed"), "{problem}");
        let (ours, theirs) = (server.lock("a").await, server.lock("b%ff").await);
        // The token of another lock.
        let problem = server.fenced(&[&format!("Annulus-Fence: a={theirs}")]).await.problem(409, "stale-token");
        assert_eq!((&problem["token"], &problem["holder_token"]), (&json!(theirs), &json!(ours)));
        let problem = server.fenced(&[&format!("Annulus-Fence: b%ff={ours}")]).await.problem(409, "stale-token");
        assert_eq!((&problem["lock_base64"], problem.get("lock")), (&json!("Yv8="), None));
        // An expired lease.
        server.fake.locks.pass(1000);
        server.fenced(&[&format!("Annulus-Fence: a={ours}")]).await.problem(409, "stale-token");
        let submitted = server.fake.submitted.borrow();
        assert!(!submitted.iter().any(|(_, operation, _)| matches!(operation, Operation::Write(_))));
    });
}

#[test]
fn a_failed_lookup_is_not_cached() {
    client_port(async |server| {
        server.fenced(&["Annulus-Fence: a=7"]).await.problem(409, "stale-token");
        assert_eq!(server.lock("a").await, 7);
        assert_eq!(server.fenced(&["Annulus-Fence: a=7"]).await.status, 201);
        assert_eq!(server.lookup_count(), 2);
    });
}

#[test]
fn a_stale_token_only_replays_an_applied_write() {
    client_port(async |server| {
        let old = server.lock("a").await;
        let fence = format!("Annulus-Fence: a={old}");
        let done = server.fenced(&[&fence, "Idempotency-Key: one"]).await;
        assert_eq!(done.status, 201);
        server.call(&format!("DELETE /v1/locks/a?token={old}"), &[], b"").await;
        let new = server.lock("a").await;
        let edge = server.another_thread().await;
        let again = edge.fenced(&[&fence, "Idempotency-Key: one"]).await;
        assert_eq!((again.status, again.header("etag")), (201, done.header("etag")));
        assert!(!edge.last_fence().unwrap().is_held);
        let problem = edge.fenced(&[&fence, "Idempotency-Key: two"]).await.problem(409, "stale-token");
        assert_eq!((&problem["token"], &problem["newest_token"]), (&json!(old), &json!(old)));
        let problem = edge.fenced(&[&fence]).await.problem(409, "stale-token");
        assert_eq!(problem["holder_token"], new);
        // The thread that has seen the token hold the lock.
        assert_eq!(server.fenced(&[&fence]).await.problem(409, "stale-token")["holder_token"], new);
        assert_eq!(server.fenced(&[&format!("Annulus-Fence: a={new}")]).await.status, 204);
    });
}

#[test]
fn fencing_ends_with_the_lock_on_every_thread() {
    client_port(async |server| {
        let other = server.another_thread().await;
        let txn = br#"{"then": [{"put": {"key": "k", "value": "v"}}]}"#;
        for ends_by in ["release", "expiry", "expiry and the next grant"] {
            let token = server.lock("a").await;
            let fence = format!("Annulus-Fence: a={token}");
            for edge in [&server, &other] {
                assert!(edge.fenced(&[&fence]).await.status < 300);
            }
            match ends_by {
                "release" => {
                    assert_eq!(server.call(&format!("DELETE /v1/locks/a?token={token}"), &[], b"").await.status, 204);
                }
                _ => server.fake.locks.pass(1000),
            }
            let next = if ends_by.ends_with("grant") { server.lock("a").await } else { 0 };
            for edge in [&server, &other] {
                edge.fenced(&[&fence]).await.problem(409, "stale-token");
                edge.call("DELETE /v1/kv/k", &[&fence], b"").await.problem(409, "stale-token");
                edge.call("POST /v1/txn", &[&fence], txn).await.problem(409, "stale-token");
            }
            if next > 0 {
                assert!(other.fenced(&[&format!("Annulus-Fence: a={next}")]).await.status < 300);
            }
        }
    });
}

#[test]
fn writes_share_a_lookup_until_it_is_sent() {
    client_port(async |server| {
        let lookups = Lookups::default();
        let lock = annulus_core::partition::lock::Name::new("a".into()).unwrap();
        let read = |timeout| lookups.read(&server.fake, GroupId(1), &lock, Instant::now() + timeout);
        let second = Duration::from_secs(1);
        tokio::join!(read(second), read(second), read(second));
        assert_eq!(server.lookup_count(), 1);
        tokio::join!(read(second), read(2 * second));
        assert_eq!(server.lookup_count(), 3, "they have different timeouts");
        // A lookup without a reply does not delay later writes.
        server.fake.silent.set(true);
        assert!(tokio::time::timeout(Duration::from_millis(20), read(second)).await.is_err());
        server.fake.silent.set(false);
        read(second).await;
        assert_eq!(server.lookup_count(), 5);
    });
}

#[test]
fn a_request_for_another_store_is_421() {
    client_port(async |server| {
        let ring = server.call("GET /v1/ring", &[], b"").await.json();
        let own = ring["cluster"].as_str().unwrap().to_owned();
        assert_eq!(server.call("PUT /v1/kv/k", &[&format!("Annulus-Cluster: {own}")], b"x").await.status / 100, 2);
        let submitted = server.fake.submitted.borrow().len();
        let other = "Annulus-Cluster: 00010203-0405-0607-0809-0a0b0c0d0e0f";
        for request in ["PUT /v1/kv/k", "GET /v1/kv/k", "POST /v1/locks/a", "POST /v1/renewals", "GET /v1/ring"] {
            let problem = server.call(request, &[other], b"x").await.problem(421, "wrong-cluster");
            assert_eq!(problem["cluster"], own, "{request}");
        }
        server.call("PUT /v1/kv/k", &["Annulus-Cluster: mine"], b"x").await.problem(400, "invalid-header");
        assert_eq!(server.fake.submitted.borrow().len(), submitted, "no operation was submitted");
    });
}

#[test]
fn a_malformed_repeated_or_misplaced_fence_is_400() {
    client_port(async |server| {
        for fence in ["", "a", "a=", "=7", "a=x", "a=-7", "%zz=7", "a=7, b=8", "a==7"] {
            for request in ["PUT /v1/kv/k", "DELETE /v1/kv/k"] {
                let problem = server.call(request, &[&format!("Annulus-Fence: {fence}")], b"").await;
                let problem = problem.problem(400, "invalid-header");
                assert_eq!(problem["header"], "annulus-fence");
                assert!(
                    problem["detail"].as_str().unwrap().contains("percent-encoded, `=` and its token"),
                    "{problem}"
                );
            }
        }
        let long = format!("Annulus-Fence: {}=7", "l".repeat(513));
        server.fenced(&[&long]).await.problem(400, "invalid-header");
        let twice = server.fenced(&["Annulus-Fence: a=7", "Annulus-Fence: a=7"]).await;
        assert_eq!(twice.problem(400, "invalid-header")["header"], "annulus-fence");
        for request in ["GET /v1/kv/k", "HEAD /v1/kv/k", "GET /v1/kv", "GET /v1/locks/a", "GET /v1/ring"] {
            assert_eq!(server.call(request, &["Annulus-Fence: a=7"], b"").await.status, 400, "{request}");
        }
        assert!(server.fake.submitted.borrow().is_empty());
    });
    admin_port(async |server| {
        let response = server.call("GET /admin/v1/status", &["Annulus-Fence: a=7"], b"").await;
        response.problem(400, "invalid-header");
    });
}

#[test]
fn nothing_is_written_if_the_lock_lookup_fails() {
    client_port(async |server| {
        for (reply, status, slug) in [
            (Reply::Refused(Refusal::NotLeader { leader: None }), 503, "no-leader"),
            (Reply::Refused(Refusal::TimedOut), 503, "timed-out"),
            (Reply::Refused(Refusal::Busy), 429, "overloaded"),
            (Reply::Get(None), 500, "internal"),
        ] {
            server.fake.script(reply);
            let response = server.fenced(&["Annulus-Fence: a=7", "Idempotency-Key: one"]).await;
            let problem = response.problem(status, slug);
            assert!(status == 500 || problem["detail"].as_str().unwrap().contains("`Annulus-Fence`"), "{problem}");
        }
        let submitted = server.fake.submitted.borrow();
        assert!(!submitted.iter().any(|(_, operation, _)| matches!(operation, Operation::Write(_))));
    });
}

#[test]
fn the_fence_limit_of_a_partition_is_429() {
    client_port(async |server| {
        let fence = format!("Annulus-Fence: a={}", server.lock("a").await);
        assert_eq!(server.fenced(&[&fence]).await.status, 201);
        let lock = annulus_core::partition::lock::Name::new("a".into()).unwrap();
        server.fake.script(Reply::LockView(server.fake.locks.view(&lock)));
        server.fake.script(Reply::Write(Outcome::TooManyFences));
        let response = server.fenced(&[&fence]).await;
        assert_eq!(response.problem(429, "too-many-fences")["limit"], 1 << 20);
        assert_eq!(response.header("retry-after"), Some("60"));
    });
}
