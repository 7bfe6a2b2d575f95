//! `/v1/kv/{key}`.

use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::partition::{Change, Condition, Consistency, Outcome, Write};

use serde_json::json;

use super::*;

/// Returns the last submitted write.
fn last_write(server: &Server) -> Write {
    let submitted = server.fake.submitted.borrow();
    let Some((_, Operation::Write(write), _)) = submitted.last() else { panic!("no write: {submitted:?}") };
    write.clone()
}

#[test]
fn a_key_is_created_read_replaced_and_deleted() {
    client_port(async |server| {
        let mut client = server.connect().await;
        let created = client.call("PUT /v1/kv/a/b", &[], b"one").await;
        assert_eq!((created.status, created.header("etag")), (201, Some("\"17\"")));
        assert_eq!(created.header("annulus-epoch"), Some("5"));
        let replaced = client.call("PUT /v1/kv/a/b", &[], b"two").await;
        assert_eq!((replaced.status, replaced.header("etag")), (204, Some("\"18\"")));
        let read = client.call("GET /v1/kv/a/b", &[], b"").await;
        assert_eq!((read.status, read.header("etag"), &read.body[..]), (200, Some("\"18\""), &b"two"[..]));
        assert_eq!(read.header("content-type"), Some("application/octet-stream"));
        let head = client.call("HEAD /v1/kv/a/b", &[], b"").await;
        assert_eq!((head.status, head.header("content-length"), head.header("etag")), (200, Some("3"), Some("\"18\"")));
        assert_eq!(client.call("DELETE /v1/kv/a/b", &[], b"").await.status, 204);
        client.call("DELETE /v1/kv/a/b", &[], b"").await.problem(404, "key-not-found");
        client.call("GET /v1/kv/a/b", &[], b"").await.problem(404, "key-not-found");
        assert_eq!(client.call("HEAD /v1/kv/a/b", &[], b"").await.status, 404);
    });
}

#[test]
fn a_follower_names_the_leader() {
    client_port(async |server| {
        assert_eq!(server.call("PUT /v1/kv/a", &[], b"v").await.header("annulus-leader"), None);
        server.fake.other_leader.set(Some(member(3)));
        for (request, status) in
            [("PUT /v1/kv/a", 204), ("GET /v1/kv/a", 200), ("HEAD /v1/kv/a", 200), ("GET /v1/kv/b", 404)]
        {
            let response = server.call(request, &[], b"v").await;
            assert_eq!(
                (response.status, response.header("annulus-leader")),
                (status, Some("0000000000000003")),
                "{request}"
            );
        }
    });
}

#[test]
fn a_write_carries_its_condition_ttl_idempotency_key_and_timeout() {
    client_port(async |server| {
        let headers = ["If-None-Match: *", "Idempotency-Key: order-1"];
        assert_eq!(server.call("PUT /v1/kv/a?ttl=30s&timeout=2s", &headers, b"v").await.status, 201);
        let write = last_write(&server);
        assert_eq!(write.condition, Condition::Absent);
        assert_eq!(write.change, Change::Put { value: Bytes::from_static(b"v"), ttl_ms: Some(30_000) });
        assert_eq!(write.idempotency_key.as_deref(), Some(&b"order-1"[..]));
        let (group, _, timeout) = server.fake.submitted.borrow().last().cloned().unwrap();
        assert_eq!((group, timeout), (map().partition_of(b"a").group(), Duration::from_secs(2)));
        assert_eq!(server.call("DELETE /v1/kv/a", &["If-Match: \"17\""], b"").await.status, 204);
        assert_eq!(last_write(&server).condition, Condition::Version(17));
        assert_eq!(server.fake.submitted.borrow().last().unwrap().2, Duration::from_secs(5));
    });
}

#[test]
fn an_expiry_time_is_kept_only_when_all_members_support_that() {
    client_port(async |server| {
        let txn = br#"{"then": [{"put": {"key": "a", "value": "v", "ttl": "keep"}}]}"#;
        for (request, body) in [("PUT /v1/kv/a?ttl=keep", &b"v"[..]), ("POST /v1/txn", txn)] {
            let problem = server.call(request, &[], body).await.problem(409, "update-unfinished");
            assert!(problem["detail"].as_str().unwrap().ends_with("nothing was changed"), "{problem}");
        }
        assert!(server.fake.submitted.borrow().is_empty());
        server.fake.set_level(2);
        assert_eq!(server.call("PUT /v1/kv/a?ttl=keep", &[], b"v").await.status, 201);
        assert_eq!(last_write(&server).change, Change::Update { value: Bytes::from_static(b"v") });
        assert_eq!(server.call("POST /v1/txn", &[], txn).await.status, 200);
        for put in [r#""ttl": "30s""#, r#""ttl": "keep", "ttl_ms": 5"#] {
            let body = format!(r#"{{"then": [{{"put": {{"key": "a", "value": "v", {put}}}}}]}}"#);
            server.call("POST /v1/txn", &[], body.as_bytes()).await.problem(400, "invalid-json");
        }
    });
}

#[test]
fn a_retried_write_carries_its_age() {
    client_port(async |server| {
        let repeat = async |age: &str| server.call("PUT /v1/kv/a", &["Idempotency-Key: order-1", age], b"v").await;
        assert_eq!(repeat("Idempotency-Age: 90s").await.status, 201);
        assert_eq!(last_write(&server).age_ms, 0, "members of older releases can't read it");
        server.fake.set_level(2);
        assert_eq!(repeat("Idempotency-Age: 1500ms").await.status, 204);
        assert_eq!(last_write(&server).age_ms, 1500);
        server.fake.script(Reply::Write(Outcome::Forgotten));
        repeat("idempotency-age: 9m").await.problem(409, "idempotency-forgotten");
        for age in ["Idempotency-Age: 5", "Idempotency-Age: soon", "Idempotency-Age: -1s"] {
            repeat(age).await.problem(400, "invalid-header");
        }
        server.call("DELETE /v1/kv/a", &["Idempotency-Age: 5s"], b"").await.problem(400, "invalid-header");
    });
}

#[test]
fn the_remaining_time_of_a_key_is_in_a_header_and_in_listings() {
    client_port(async |server| {
        let item = |ttl_ms| Item { version: 7, value: Bytes::from_static(b"v"), ttl_ms };
        for (request, headers, status) in [
            ("GET /v1/kv/a", &[][..], 200),
            ("HEAD /v1/kv/a", &[], 200),
            ("GET /v1/kv/a", &["If-None-Match: \"7\""], 304),
        ] {
            for (ttl_ms, header) in [(Some(29_500), Some("29500ms")), (Some(0), Some("0ms")), (None, None)] {
                server.fake.script(Reply::Get(Some(item(ttl_ms))));
                let response = server.call(request, headers, b"").await;
                assert_eq!((response.status, response.header("annulus-ttl")), (status, header), "{request}");
            }
        }
        server.fake.script(Reply::Write(Outcome::Written { version: 8, created: false, ttl_ms: Some(1500) }));
        assert_eq!(server.call("PUT /v1/kv/a?ttl=1500ms", &[], b"v").await.header("annulus-ttl"), Some("1500ms"));
        server.fake.put("a", "v");
        server.fake.put("b", "v");
        server.fake.keys.borrow_mut().get_mut(&b"a"[..]).unwrap().ttl_ms = Some(1500);
        let page = server.get("/v1/kv?prefix=").await.json();
        assert_eq!((&page["items"][0]["ttl_ms"], page["items"][1].get("ttl_ms")), (&json!(1500), None));
    });
}

#[test]
fn a_failed_condition_is_412_with_the_current_version() {
    client_port(async |server| {
        let version = server.fake.put("a", "v");
        let future = server.call("PUT /v1/kv/a", &["If-Match: \"999\""], b"w").await;
        assert_eq!(future.header("etag"), Some(&*format!("\"{version}\"")));
        assert_eq!(future.problem(412, "condition-failed")["current_version"], version);
        let absent = server.call("PUT /v1/kv/b", &["If-Match: *"], b"w").await;
        assert_eq!(absent.header("etag"), None);
        absent.problem(412, "condition-failed");
        server.call("PUT /v1/kv/a", &["If-None-Match: *"], b"w").await.problem(412, "condition-failed");
        assert_eq!(server.fake.keys.borrow()[&b"a"[..]].value, "v");
    });
}

#[test]
fn if_match_accepts_any_listed_version() {
    client_port(async |server| {
        let version = server.fake.put("a", "v");
        let put = async |tags: String| server.call("PUT /v1/kv/a", &[&tags], b"w").await;
        assert_eq!(put(format!("If-Match: \"3\", W/\"{version}\", \"999\"")).await.status, 204);
        assert_eq!(last_write(&server).condition, Condition::Version(version));
        let version = version + 1;
        assert_eq!(put(format!("If-Match: \"{version}-gzip\"")).await.status, 204);
        assert_eq!(last_write(&server).condition, Condition::Version(version));
        let version = version + 1;
        let other = put("If-Match: \"3\", \"4\"".to_owned()).await;
        assert_eq!(other.problem(412, "condition-failed")["current_version"], version);
        put(format!("If-None-Match: \"3\", \"{version}\"")).await.problem(412, "condition-failed");
        assert_eq!(put("If-None-Match: \"3\"".to_owned()).await.status, 204);
        assert_eq!(last_write(&server).condition, Condition::Version(version));
        assert_eq!(server.call("PUT /v1/kv/b", &["If-None-Match: \"3\", \"4\""], b"w").await.status, 201);
        assert_eq!(last_write(&server).condition, Condition::Absent);
        server.call("DELETE /v1/kv/c", &["If-Match: \"3\", \"4\""], b"").await.problem(412, "condition-failed");
    });
}

#[test]
fn a_concurrent_write_is_checked_against_the_version_list() {
    client_port(async |server| {
        let version = server.fake.put("a", "v");
        let item = |version| Reply::Get(Some(Item { version, value: Bytes::new(), ttl_ms: None }));
        // The version that was read is already replaced: first by one that the list allows, then by one that it does not.
        server.fake.script(item(version - 1));
        let list = format!("If-Match: \"{}\", \"{version}\"", version - 1);
        assert_eq!(server.call("PUT /v1/kv/a", &[&list], b"w").await.status, 204);
        server.fake.script(item(version));
        let response = server.call("PUT /v1/kv/a", &[&list], b"x").await;
        assert_eq!(response.problem(412, "condition-failed")["current_version"], version + 1);
        assert_eq!(server.fake.keys.borrow()[&b"a"[..]].value, "w");
    });
}

#[test]
fn a_retry_with_a_version_list_finds_the_first_outcome() {
    client_port(async |server| {
        // The first attempt has replaced version 17. Since then, the partition accepts the idempotency key only with this condition.
        server.fake.put("a", "v");
        server.fake.put("a", "w");
        server.fake.script(Reply::Get(Some(Item { version: 18, value: Bytes::new(), ttl_ms: None })));
        server.fake.script(Reply::Write(Outcome::IdempotencyConflict));
        server.fake.script(Reply::Write(Outcome::Written { version: 18, created: false, ttl_ms: None }));
        let headers = ["If-Match: \"17\", \"99\"", "Idempotency-Key: k"];
        let response = server.call("PUT /v1/kv/a", &headers, b"w").await;
        assert_eq!((response.status, response.header("etag")), (204, Some("\"18\"")));
        let submitted = server.fake.submitted.borrow();
        let versions = submitted.iter().filter_map(|(_, operation, _)| match operation {
            Operation::Write(write) => Some(write.condition),
            _ => None,
        });
        assert_eq!(versions.collect::<Vec<_>>(), [Condition::Version(99), Condition::Version(17)]);
    });
}

#[test]
fn invalid_conditions_and_parameters_are_never_ignored() {
    client_port(async |server| {
        server.call("PUT /v1/kv/a", &["If-Match: 17"], b"v").await.problem(400, "invalid-condition");
        server.call("GET /v1/kv/a", &["If-None-Match: 17"], b"").await.problem(400, "invalid-condition");
        let headers = ["If-None-Match: \"17\"", "Idempotency-Key: k"];
        server.call("PUT /v1/kv/a", &headers, b"v").await.problem(400, "invalid-condition");
        let unknown = server.call("PUT /v1/kv/a?tll=30s", &[], b"v").await.problem(400, "unknown-parameter");
        assert_eq!(unknown["parameter"], "tll");
        server.call("PUT /v1/kv/a?consistency=stale", &[], b"v").await.problem(400, "unknown-parameter");
        server.call("PUT /v1/kv/a?timeout=5", &[], b"v").await.problem(400, "invalid-parameter");
        server.get("/v1/kv/a?timeout=61s").await.problem(400, "invalid-parameter");
        server.get("/v1/kv/a?consistency=strong").await.problem(400, "invalid-parameter");
        let unknown = server.call("PUT /v1/kv/a", &["Annulus-Lock: a=7"], b"v").await.problem(400, "invalid-header");
        assert_eq!(unknown["header"], "annulus-lock");
        let fence = server.call("PUT /v1/kv/a", &["Annulus-Operator-Fence: 7"], b"v").await;
        assert_eq!(fence.problem(400, "invalid-header")["header"], "annulus-operator-fence");
        let long = format!("Idempotency-Key: {}", "k".repeat(256));
        server.call("PUT /v1/kv/a", &[&long], b"v").await.problem(400, "invalid-header");
        assert!(server.fake.submitted.borrow().is_empty());
    });
}

#[test]
fn a_read_is_304_when_the_client_has_the_version() {
    client_port(async |server| {
        let version = server.fake.put("a", "v");
        let header = format!("If-None-Match: \"1\", \"{version}\"");
        let unchanged = server.call("GET /v1/kv/a", &[&header], b"").await;
        assert_eq!((unchanged.status, unchanged.body.len()), (304, 0));
        assert_eq!(unchanged.header("etag"), Some(&*format!("\"{version}\"")));
        assert_eq!(server.call("GET /v1/kv/a", &["If-None-Match: \"1\""], b"").await.status, 200);
        let compressed = format!("If-None-Match: W/\"{version}-gzip\"");
        assert_eq!(server.call("GET /v1/kv/a", &[&compressed], b"").await.status, 304);
        let same = format!("If-Match: \"{version}\"");
        assert_eq!(server.call("GET /v1/kv/a", &[&same], b"").await.status, 200);
        let other = server.call("GET /v1/kv/a", &["If-Match: \"1\""], b"").await;
        assert_eq!(other.problem(412, "condition-failed")["current_version"], version);
    });
}

#[test]
fn a_read_carries_its_consistency() {
    client_port(async |server| {
        for (path, expected) in [
            ("/v1/kv/a", Consistency::Linearizable),
            ("/v1/kv/a?consistency=linearizable", Consistency::Linearizable),
            ("/v1/kv/a?consistency=quorum", Consistency::Quorum),
            ("/v1/kv/a?consistency=stale", Consistency::Stale),
        ] {
            server.get(path).await;
            let submitted = server.fake.submitted.borrow();
            assert!(
                matches!(submitted.last(), Some((_, Operation::Get { consistency, .. }, _)) if *consistency == expected)
            );
        }
    });
}

#[test]
fn keys_are_the_bytes_of_the_path_and_values_any_bytes() {
    client_port(async |server| {
        for (path, key) in [
            ("..", &b".."[..]),
            ("a/../b", b"a/../b"),
            ("a%2Fb", b"a/b"),
            ("%00", b"\0"),
            ("a//b/", b"a//b/"),
            ("%ff%FE", b"\xff\xfe"),
            ("a+b", b"a+b"),
        ] {
            let value: Vec<u8> = (0..=255).collect();
            assert_eq!(server.call(&format!("PUT /v1/kv/{path}"), &[], &value).await.status, 201, "{path}");
            assert_eq!(server.fake.keys.borrow()[key].value, value, "{path}");
            assert_eq!(server.get(&format!("/v1/kv/{path}")).await.body, value, "{path}");
            server.fake.keys.borrow_mut().clear();
        }
    });
}

#[test]
fn invalid_keys_are_400_with_the_limit() {
    client_port(async |server| {
        assert_eq!(server.get("/v1/kv/").await.problem(400, "empty-key")["limit"], 4096);
        let long = format!("PUT /v1/kv/{}", "k".repeat(4097));
        assert_eq!(server.call(&long, &[], b"v").await.problem(400, "key-too-long")["limit"], 4096);
        let longest = format!("PUT /v1/kv/{}", "%6b".repeat(4096));
        assert_eq!(server.call(&longest, &[], b"v").await.status, 201);
        server.get("/v1/kv/%zz").await.problem(400, "invalid-percent-encoding");
    });
}

#[test]
fn a_time_to_live_out_of_range_is_422_with_the_range() {
    client_port(async |server| {
        for ttl in ["0s", "-1s", "18446744073709551616s", "NaN", "30", "3651d"] {
            let response = server.call(&format!("PUT /v1/kv/a?ttl={ttl}"), &[], b"v").await;
            let problem = response.problem(422, "invalid-ttl");
            assert_eq!((&problem["minimum_ms"], &problem["maximum_ms"]), (&1.into(), &315_360_000_000_u64.into()));
        }
        assert!(server.fake.submitted.borrow().is_empty());
    });
}

#[test]
fn each_rejection_has_its_status_and_retry_after() {
    client_port(async |server| {
        for (reply, status, slug, retry) in [
            (Reply::Refused(Refusal::Busy), 429, "overloaded", Some("1")),
            (Reply::Refused(Refusal::NotLeader { leader: None }), 503, "no-leader", Some("1")),
            (Reply::Refused(Refusal::NoReplica), 503, "no-leader", Some("1")),
            (Reply::Refused(Refusal::TimedOut), 503, "timed-out", Some("1")),
            (Reply::Refused(Refusal::DiskFull), 507, "disk-full", Some("1")),
            (Reply::OutcomeUnknown(UnknownCause::LeaderLost), 504, "outcome-unknown", None),
            (Reply::Write(Outcome::IdempotencyConflict), 409, "idempotency-conflict", None),
            (Reply::Scan(Page::default()), 500, "internal", None),
        ] {
            server.fake.script(reply);
            let response = server.call("PUT /v1/kv/a", &[], b"v").await;
            response.problem(status, slug);
            assert_eq!(response.header("retry-after"), retry, "{slug}");
            assert_eq!(response.header("annulus-epoch"), Some("5"));
        }
    });
}

#[test]
fn before_bootstrap_every_key_is_503() {
    client_port(async |server| {
        *server.fake.map.borrow_mut() = None;
        for request in ["GET /v1/kv/a", "PUT /v1/kv/a", "DELETE /v1/kv/a", "GET /v1/kv", "GET /v1/ring"] {
            let response = server.call(request, &[], b"").await;
            response.problem(503, "not-bootstrapped");
            assert_eq!((response.header("retry-after"), response.header("annulus-epoch")), (Some("1"), Some("0")));
        }
    });
}

#[test]
fn plain_chunked_and_empty_bodies_are_accepted() {
    client_port(async |server| {
        let mut client = server.connect().await;
        client.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n").await;
        client.send(b"3\r\none\r\n4;x=y\r\n-two\r\n").await;
        client.send(b"0\r\nTrailer: ignored\r\n\r\n").await;
        assert_eq!(client.response().await.status, 201);
        assert_eq!(server.fake.keys.borrow()[&b"a"[..]].value, "one-two");
        assert_eq!(client.call("PUT /v1/kv/a", &[], b"").await.status, 204);
        assert_eq!(server.fake.keys.borrow()[&b"a"[..]].value, "");
        let large = vec![b'x'; 1024 * 1024];
        assert_eq!(client.call("PUT /v1/kv/a", &[], &large).await.status, 204);
        assert_eq!(client.call("GET /v1/kv/a", &[], b"").await.body, large);
        assert_eq!(server.resources.metrics.http.bytes_in_flight.get(), 0);
    });
}

#[test]
fn an_unknown_outcome_has_its_cause_in_the_response_and_in_the_metrics() {
    client_port(async |server| {
        for cause in UnknownCause::ALL {
            server.fake.script(Reply::OutcomeUnknown(cause));
            let problem = server.call("PUT /v1/kv/a", &[], b"v").await.problem(504, "outcome-unknown");
            assert_eq!(problem["cause"], cause.name());
            assert!(problem["detail"].as_str().unwrap().starts_with(&cause.to_string()), "{problem}");
            let metrics = server.resources.metrics.encode().unwrap();
            let line = format!(r#"annulus_http_problems_total{{type="outcome-unknown",cause="{}"}} 1"#, cause.name());
            assert!(metrics.contains(&line), "{line}\nin\n{metrics}");
        }
    });
}
