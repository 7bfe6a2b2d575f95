//! Invalid requests to `POST /v1/txn`. None of them may change anything.

use annulus_core::partition::txn::{MAX_BODY_BYTES, MAX_BYTES};
use serde_json::json;

use super::*;

/// Asserts that the body is rejected with this problem before it reaches a partition.
async fn assert_rejected(server: &Server, status: u16, slug: &str, body: &Value) -> Value {
    let response = server.call("POST /v1/txn", &[], body.to_string().as_bytes()).await;
    assert!(server.fake.submitted.borrow().is_empty(), "{body}");
    response.problem(status, slug)
}

fn put(key: &str) -> Value {
    json!({"put": {"key": key, "value": "v"}})
}

#[test]
fn invalid_json_is_400_with_its_position() {
    client_port(async |server| {
        for (body, expected) in [
            ("", "the text ends where a value is expected"),
            ("[]", "an object is expected, not a list"),
            ("{\"then\":[", "`]` is missing"),
            (r#"{"than":[]}"#, "`than`"),
            (r#"{"then":[],"then":[]}"#, "duplicate field `then`"),
            (r#"{"then":[{"put":{"key":"a","value":"v","expires":1}}]}"#, "`expires`"),
            (r#"{"then":[{"put":{"key":"a","key":"b","value":"v"}}]}"#, "duplicate field `key`"),
            (r#"{"then":[{"put":{"key":"a","value":"v"},"put":{"key":"b","value":"v"}}]}"#, "duplicate field `put`"),
            (r#"{"if":[{"key":"a","exists":1}]}"#, "true or false is expected, not `1`"),
            (r#"{"then":{}}"#, "a list"),
            (r#"{"id":7,"then":[]}"#, "text is expected, not `7`"),
            (r#"{"then":[]} x"#, "the text must end here"),
            (r#"{"then":[{"get":{"key":"\ud800"}}]}"#, "is written as two"),
        ] {
            let problem = server.call("POST /v1/txn", &[], body.as_bytes()).await.problem(400, "invalid-json");
            assert!(problem["detail"].as_str().unwrap().contains(expected), "{body}: {problem}");
            assert!(problem["line"].is_u64() && problem["column"].is_u64(), "{problem}");
        }
        let deep = format!("{{\"then\":{}{}}}", "[".repeat(10_000), "]".repeat(10_000));
        server.call("POST /v1/txn", &[], deep.as_bytes()).await.problem(400, "invalid-json");
        for nothing in [json!({}), json!({"id": "t"}), json!({"if": [], "then": [], "else": []})] {
            assert_rejected(&server, 400, "invalid-json", &nothing).await;
        }
    });
}

#[test]
fn an_ambiguous_operation_or_condition_is_400_with_its_place() {
    client_port(async |server| {
        let get = json!({"get": {"key": "a"}});
        let key = |check: &str, value: Value| json!({"key": "a", check: value});
        let mut two = key("version", json!(1));
        two["exists"] = json!(true);
        for (list, item, place) in [
            ("then", json!({}), "then[1]"),
            ("then", json!({"put": {"key": "b", "value": "v"}, "delete": {"key": "b"}}), "then[1]"),
            ("else", json!({"put": {"key": "b"}}), "else[1]"),
            ("else", json!({"put": {"value": "b"}}), "else[1]"),
            ("else", json!({"get": {}}), "else[1]"),
            ("then", json!({"delete": {"key": "b", "key_base64": "Yg=="}}), "then[1]"),
            ("then", json!({"get": {"key_base64": "Yg"}}), "then[1]"),
            ("then", json!({"put": {"key": "b", "value_base64": "%%"}}), "then[1]"),
        ] {
            let problem = assert_rejected(&server, 400, "invalid-json", &json!({list: [get, item]})).await;
            assert_eq!(problem["place"], place, "{problem}");
            assert!(problem["detail"].as_str().unwrap().contains(&format!("`{place}")), "{problem}");
        }
        let body = json!({"then": [{"put": {"key": "b", "value_base64": "Yg"}}]});
        let detail = "`then[0].put.value_base64` is not valid base64: it must end with `==` after character 2";
        assert_eq!(assert_rejected(&server, 400, "invalid-json", &body).await["detail"], detail);
        for condition in [
            json!({}),
            json!({"key": "a"}),
            two,
            json!({"exists": true}),
            json!({"key": "a", "value": "v", "value_base64": "dg=="}),
            json!({"key": "a", "version": 1, "token": 7}),
            json!({"lock": "l"}),
            json!({"lock": "l", "token": 7, "key": "a"}),
            json!({"lock": "l", "lock_base64": "bA==", "token": 7}),
            json!({"lock": "l", "token": -7}),
            key("version", json!(-1)),
            key("version", json!(1.5)),
            key("version", json!(1e300)),
            key("version", json!(null)),
        ] {
            let problem =
                assert_rejected(&server, 400, "invalid-json", &json!({"if": [condition], "then": [get]})).await;
            assert_eq!(problem["place"], "if[0]", "{problem}");
        }
        let number = json!({"if": [{"key": "a", "version": u64::MAX}], "then": [get]});
        let response = server.call("POST /v1/txn", &[], number.to_string().as_bytes()).await;
        assert_eq!(response.json()["committed"], false);
    });
}

#[test]
fn invalid_keys_locks_and_ids_are_400() {
    client_port(async |server| {
        for (item, slug) in [("", "empty-key"), (&"k".repeat(4097)[..], "key-too-long")] {
            for (body, place) in [
                (json!({"then": [put("a"), put(item)]}), "then[1]"),
                (json!({"else": [{"get": {"key": item}}]}), "else[0]"),
                (json!({"if": [{"key": item, "exists": true}]}), "if[0]"),
            ] {
                let problem = assert_rejected(&server, 400, slug, &body).await;
                assert_eq!((&problem["place"], &problem["limit"]), (&json!(place), &json!(4096)));
            }
        }
        for lock in ["", &"l".repeat(513)] {
            let problem =
                assert_rejected(&server, 400, "invalid-lock-name", &json!({"if": [{"lock": lock, "token": 1}]})).await;
            assert_eq!(problem["place"], "if[0]");
        }
        for id in ["", "~a", "a b", "a/b", "é", &"x".repeat(65)] {
            let problem = assert_rejected(&server, 400, "invalid-txn-id", &json!({"id": id, "then": [put("a")]})).await;
            assert_eq!((&problem["field"], &problem["limit"]), (&json!("id"), &json!(64)));
        }
    });
}

#[test]
fn the_same_key_twice_in_a_list_is_400_with_both_places() {
    client_port(async |server| {
        let get = |key: &str| json!({"get": {"key": key}});
        for (body, places) in [
            (json!({"then": [put("a"), get("b"), get("a")]}), ["then[0]", "then[2]"]),
            (
                json!({"then": [put("a")], "else": [get("b"), {"delete": {"key_base64": "Yg=="}}]}),
                ["else[0]", "else[1]"],
            ),
            (
                json!({"if": [{"key": "a", "exists": true}, {"lock": "a", "token": 1}, {"key": "a", "version": 1}]}),
                ["if[0]", "if[2]"],
            ),
            (json!({"if": [{"lock": "a", "token": 2}, {"lock": "a", "token": 1}]}), ["if[0]", "if[1]"]),
        ] {
            let problem = assert_rejected(&server, 400, "txn-key-twice", &body).await;
            assert_eq!(problem["places"], json!(places), "{problem}");
        }
        let body = json!({"if": [{"key": "a", "exists": false}], "then": [put("a")], "else": [put("a")]});
        assert_eq!(server.call("POST /v1/txn", &[], body.to_string().as_bytes()).await.status, 200);
    });
}

#[test]
fn an_oversized_transaction_is_rejected_with_the_limit() {
    client_port(async |server| {
        let puts = |count: usize| (0..count).map(|n| put(&format!("k{n}"))).collect::<Vec<_>>();
        let body = json!({"if": [{"key": "a", "exists": true}], "then": puts(100), "else": puts(28)});
        let problem = assert_rejected(&server, 400, "txn-too-large", &body).await;
        assert_eq!((&problem["limit"], &problem["found"]), (&json!(128), &json!(129)));
        let many = format!("{{\"then\":[{}{{}}]}}", "{},".repeat(600_000));
        let problem = server.call("POST /v1/txn", &[], many.as_bytes()).await.problem(400, "txn-too-large");
        assert_eq!(problem["found"], 600_001);
        let half = "x".repeat(1 << 19);
        let body = json!({"then": [{"put": {"key": "a", "value": half}}, {"put": {"key": "b", "value": half}}]});
        let problem = assert_rejected(&server, 400, "txn-too-large", &body).await;
        assert_eq!((&problem["limit"], &problem["found"]), (&json!(1 << 20), &json!((1 << 20) + 2)));
        let mut client = server.connect().await;
        let head = format!("POST /v1/txn HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", MAX_BODY_BYTES + 1);
        client.send(head.as_bytes()).await;
        let problem = client.response().await.problem(413, "body-too-large");
        assert_eq!((&problem["limit"], &problem["found"]), (&json!(MAX_BODY_BYTES), &json!(MAX_BODY_BYTES + 1)));
        client.closed().await;
        let full = json!({"then": puts(128)});
        assert_eq!(server.call("POST /v1/txn", &[], full.to_string().as_bytes()).await.status, 200);
    });
}

#[test]
fn a_value_above_the_limit_is_413_and_a_time_to_live_out_of_range_422() {
    let limits = Limits { max_value_bytes: 10, ..Limits::default() };
    with_limits(Port::Client, limits, async |server| {
        let body = json!({"then": [put("a"), {"put": {"key": "b", "value": "x".repeat(11)}}]});
        let problem = assert_rejected(&server, 413, "body-too-large", &body).await;
        assert_eq!((&problem["place"], &problem["limit"]), (&json!("then[1]"), &json!(10)));
        let batch = json!({"items": [body["then"][1]]}).to_string();
        let single = server.call("PUT /v1/kv/b", &[], &[b'x'; 11]).await.problem(413, "body-too-large");
        let item = server.call("POST /v1/batch", &[], batch.as_bytes()).await.json()["problem"].take();
        for problem in [problem, single, item] {
            assert_eq!(problem["found"], 11, "{problem}");
            assert!(
                problem["detail"].as_str().unwrap().contains("has 11 bytes, and the limit is 10 bytes"),
                "{problem}"
            );
        }
        for ttl_ms in [json!(0), json!(-1), json!(1.5), json!(315_360_000_001_u64), json!(18_446_744_073_709_551_616.0)]
        {
            let body = json!({"then": [{"put": {"key": "a", "value": "v", "ttl_ms": ttl_ms}}]});
            let problem = assert_rejected(&server, 422, "invalid-ttl", &body).await;
            assert_eq!((&problem["place"], &problem["minimum_ms"]), (&json!("then[0]"), &json!(1)));
            assert_eq!(problem["maximum_ms"], 315_360_000_000_u64);
        }
    });
}

#[test]
fn unsupported_headers_and_parameters_are_400() {
    client_port(async |server| {
        let body = json!({"then": [put("a")]}).to_string();
        for (header, slug) in [
            ("If-Match: \"1\"", "invalid-condition"),
            ("If-None-Match: *", "invalid-condition"),
            ("Idempotency-Key: a", "invalid-header"),
            ("Annulus-Fence: a", "invalid-header"),
            ("Annulus-Operator-Fence: 1", "invalid-header"),
        ] {
            server.call("POST /v1/txn", &[header], body.as_bytes()).await.problem(400, slug);
        }
        server.call("POST /v1/txn?timeout=0s", &[], body.as_bytes()).await.problem(400, "invalid-parameter");
        server.call("POST /v1/txn?ttl=1s", &[], body.as_bytes()).await.problem(400, "unknown-parameter");
        for request in ["GET /v1/txn", "PUT /v1/txn", "POST /v1/txn/a", "DELETE /v1/txn/a", "POST /v1/txns"] {
            let response = server.call(request, &[], b"").await;
            response.problem(405, "method-not-allowed");
        }
        for request in ["GET /v1/txn/a", "GET /v1/txns"] {
            server.call(request, &["Annulus-Fence: a=7"], b"").await.problem(400, "invalid-header");
        }
        assert!(server.fake.submitted.borrow().is_empty());
        let unknown = server.get("/v1/transaction").await.problem(404, "unknown-path");
        assert!(unknown["detail"].as_str().unwrap().contains("/v1/txn, /v1/txn/{id}, /v1/txns"), "{unknown}");
    });
    admin_port(async |server| {
        server.get("/v1/txns").await.problem(404, "unknown-path");
    });
}

#[test]
fn the_largest_transaction_fits_in_every_json_encoding() {
    client_port(async |server| {
        let most = MAX_BYTES - 1;
        for (field, text, value) in [
            ("value", "\\u0431".repeat(400_000), "б".repeat(400_000).into_bytes()),
            ("value", "\\u0001".repeat(most), vec![1; most]),
            ("value", "\\ud834\\udd1e".repeat(most / 4), "𝄞".repeat(most / 4).into_bytes()),
            ("value_base64", "AQEB".repeat(most / 3), vec![1; most / 3 * 3]),
        ] {
            let body = format!("{{\"then\": [{{\"put\": {{\"key\": \"k\", \"{field}\": \"{text}\"}}}}]}}");
            let response = server.call("POST /v1/txn", &[], body.as_bytes()).await;
            assert_eq!(response.status, 200, "{} {response:?}", &text[..12]);
            let read = server.call("POST /v1/txn", &[], br#"{"then": [{"get": {"key": "k"}}]}"#).await.json();
            assert_eq!(read["results"][0]["value"].as_str().unwrap().as_bytes(), value, "{}", &text[..12]);
        }
        let body = format!(r#"{{"then": [{{"put": {{"key": "k", "value": "{}"}}}}]}}"#, "\\u0001".repeat(most + 1));
        let problem = server.call("POST /v1/txn", &[], body.as_bytes()).await.problem(400, "txn-too-large");
        assert_eq!((&problem["limit"], &problem["found"]), (&json!(MAX_BYTES), &json!(MAX_BYTES + 1)));
    });
}
