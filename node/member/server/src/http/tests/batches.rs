//! `POST /v1/batch`.

use serde_json::json;

use super::*;

/// Returns the results in the order of their items.
async fn batch(server: &Server, items: Value) -> Vec<Value> {
    let response = server.call("POST /v1/batch", &[], json!({ "items": items }).to_string().as_bytes()).await;
    assert_eq!((response.status, response.header("content-type")), (200, Some("application/x-ndjson")), "{response:?}");
    let lines = str::from_utf8(&response.body).unwrap().lines();
    let mut results: Vec<Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    results.sort_by_key(|result| result["index"].as_u64());
    results
}

#[test]
fn each_item_gets_the_response_of_a_single_request() {
    client_port(async |server| {
        let (text, _, _) = (server.fake.put("text", "ü\n"), server.fake.put("zero", "\0"), server.fake.put("old", ""));
        let results = batch(
            &server,
            json!([
                {"get": {"key": "text"}},
                {"get": {"key_base64": "emVybw=="}},
                {"get": {"key": "text", "max_value_bytes": 2}},
                {"put": {"key": "new", "value": "v", "if_version": 0}},
                {"delete": {"key": "old", "if_exists": true}},
                {"put": {"key": "text", "value": "v", "if_exists": false}},
                {"get": {"key": "absent"}},
            ]),
        )
        .await;
        let expected = json!([
            {"index": 0, "status": 200, "version": text, "value": "ü\n"},
            {"index": 1, "status": 200, "version": text + 1, "value_base64": "AA=="},
            {"index": 2, "status": 200, "version": text, "value_omitted": true},
            {"index": 3, "status": 201, "version": text + 3},
            {"index": 4, "status": 204},
        ]);
        assert_eq!(json!(results[..5]), expected);
        assert_eq!(results[5]["problem"], server.call("PUT /v1/kv/text", &["If-None-Match: *"], b"v").await.json());
        assert_eq!(results[6]["problem"], server.get("/v1/kv/absent").await.json());
    });
}

#[test]
fn the_retry_of_an_item_as_a_single_request_is_the_same_write() {
    client_port(async |server| {
        server.fake.set_level(3);
        let put = json!({"key": "a", "value": "v", "ttl_ms": 30_000, "if_version": 5, "idempotency_key": " k ",
            "idempotency_age_ms": 2000, "timeout_ms": 900});
        batch(&server, json!([{ "put": put }])).await;
        let headers = ["If-Match: \"5\"", "Idempotency-Key: k", "Idempotency-Age: 2s"];
        server.call("PUT /v1/kv/a?ttl=30s&timeout=900ms", &headers, b"v").await;
        let submitted = server.fake.submitted.borrow();
        assert_eq!(submitted[0], submitted[1]);
    });
}

#[test]
fn failures_of_partitions_concern_only_their_items() {
    client_port(async |server| {
        server.fake.script(Reply::Refused(Refusal::Busy));
        server.fake.script(Reply::OutcomeUnknown(UnknownCause::LeaderLost));
        server.fake.other_leader.set(Some(member(2)));
        let results = batch(&server, json!(vec![json!({"put": {"key": "a", "value": ""}}); 3])).await;
        assert_eq!(Vec::from_iter(results.iter().map(|result| &result["status"])), [429, 504, 201]);
        assert_eq!(
            (&results[0]["retry_after_ms"], &results[2]["leader"]),
            (&json!(1000), &json!(member(2).to_string()))
        );
    });
}

#[test]
fn an_invalid_item_fails_alone() {
    client_port(async |server| {
        for (item, slug) in [
            (json!({"get": {"key": ""}}), "empty-key"),
            (json!({"get": {}}), "invalid-json"),
            (json!({"get": {"key": "a", "consistency": "strong"}}), "invalid-parameter"),
            (json!({"get": {"key": "a", "timeout_ms": 0}}), "invalid-parameter"),
            (json!({"put": {"key": "a"}}), "invalid-json"),
            (json!({"put": {"key": "a", "value_base64": "?"}}), "invalid-json"),
            (json!({"put": {"key": "a", "value": "x".repeat((1 << 20) + 1)}}), "body-too-large"),
            (json!({"put": {"key": "a", "value": "", "ttl_ms": 0}}), "invalid-ttl"),
            (json!({"put": {"key": "a", "value": "", "ttl": "30s"}}), "invalid-json"),
            (json!({"delete": {"key": "a", "ttl_ms": 1}}), "invalid-json"),
            (json!({"delete": {"key": "a", "if_version": 1, "if_exists": true}}), "invalid-condition"),
            (json!({"delete": {"key": "a", "idempotency_age_ms": 1}}), "invalid-json"),
            (json!({"delete": {"key": "a", "idempotency_key": "a\nb"}}), "invalid-json"),
            (json!({"delete": {"key": "a", "fence": "job"}}), "invalid-header"),
            (json!({"delete": {"key": "a", "fence": "job=1"}}), "stale-token"),
        ] {
            let results = batch(&server, json!([item, {"put": {"key": "b", "value": ""}}])).await;
            assert_eq!(results[0]["problem"]["type"], format!("{}{slug}", annulus_api::problem::TYPE_PREFIX));
            assert!(results[1]["version"].is_u64(), "{results:?}");
        }
    });
}

#[test]
fn a_malformed_batch_changes_nothing() {
    client_port(async |server| {
        let put = json!({"put": {"key": "a", "value": ""}});
        for items in [
            json!([]),
            json!(vec![&put; 257]),
            json!([put, {"delete": {"key": "a", "if_versoin": 1}}]),
            json!([put, {"delete": {"key": "a", "if_version": null}}]),
            json!([put, {"delete": {"key": "a", "idempotency_key": null}}]),
            json!([put, {"put": {"key": "a", "value": "", "ttl": null}}]),
        ] {
            let body = json!({ "items": items }).to_string();
            server.call("POST /v1/batch", &[], body.as_bytes()).await.problem(400, "invalid-json");
        }
        for item in [json!({}), json!(null), json!({"increment": {}}), json!({"get": {"key": "a"}, "timeout_ms": 5})] {
            let response =
                server.call("POST /v1/batch", &[], json!({"items": [put, item]}).to_string().as_bytes()).await;
            response.problem(400, "invalid-json");
            assert!(response.json()["detail"].as_str().unwrap().contains("`get`, `put`"), "{response:?}");
        }
        for header in ["If-Match: *", "Idempotency-Key: k", "Annulus-Fence: a=5"] {
            let body = json!({ "items": [put] }).to_string();
            assert_eq!(server.call("POST /v1/batch", &[header], body.as_bytes()).await.status, 400);
        }
        assert!(server.fake.submitted.borrow().is_empty());
    });
}

#[test]
fn values_that_together_exceed_the_memory_are_all_returned() {
    with_limits(Port::Client, Limits { max_bytes_in_flight: 2 << 20, ..Limits::default() }, async |server| {
        server.fake.put("a", vec![b'v'; 100_000]);
        let results = batch(&server, json!(vec![json!({"get": {"key": "a"}}); 60])).await;
        assert_eq!(results.iter().filter(|result| result["status"] == 200).count(), 60);
    });
}
