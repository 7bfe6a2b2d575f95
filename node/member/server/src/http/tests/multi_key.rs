//! Requests that change several keys: `POST /v1/touch` and `DELETE /v1/kv?prefix=`.

use serde_json::json;

use super::*;

impl Server {
    async fn touch(&self, keys: Value) -> RawResponse {
        self.call("POST /v1/touch", &[], json!({ "keys": keys }).to_string().as_bytes()).await
    }

    fn keys(&self) -> Vec<String> {
        self.fake.keys.borrow().keys().map(|key| key.escape_ascii().to_string()).collect()
    }
}

#[test]
fn touched_keys_get_new_times_and_keep_their_versions() {
    client_port(async |server| {
        server.touch(json!([{"key": "a", "ttl_ms": 5}])).await.problem(409, "update-unfinished");
        server.fake.set_level(3);
        let (a, b) = (server.fake.put("a", "1"), server.fake.put(b"\xff".to_vec(), "2"));
        let wanted =
            json!([{"key": "a", "ttl_ms": 1500}, {"key": "none", "ttl_ms": 5}, {"key_base64": "/w==", "ttl_ms": null}]);
        let touched = server.touch(wanted).await;
        assert_eq!(touched.status, 200, "{touched:?}");
        let keys = &touched.json()["keys"];
        assert_eq!(keys[0], json!({"key": "a", "version": a, "ttl_ms": 1500}));
        assert_eq!((&keys[1]["key"], &keys[1]["problem"]["status"]), (&json!("none"), &json!(404)));
        assert_eq!(keys[2], json!({"key_base64": "/w==", "version": b, "ttl_ms": null}));
        assert_eq!(server.get("/v1/kv/a").await.header("annulus-ttl"), Some("1500ms"));
    });
}

#[test]
fn an_invalid_touch_changes_nothing() {
    client_port(async |server| {
        server.fake.set_level(3);
        for (keys, status, slug) in [
            (json!([]), 400, "invalid-json"),
            (json!([{"key": "a"}]), 400, "invalid-json"),
            (json!([{"key": "a", "ttl_ms": 5}, {"key": "", "ttl_ms": 5}]), 400, "empty-key"),
            (json!([{"key": "a", "ttl_ms": 5}, {"key": "b", "ttl_ms": 0}]), 422, "invalid-ttl"),
            (json!(vec![json!({"key": "a", "ttl_ms": 5}); 257]), 400, "invalid-json"),
        ] {
            server.touch(keys).await.problem(status, slug);
        }
        let body = br#"{"keys": [{"key": "a", "ttl_ms": 5}]}"#;
        server.call("POST /v1/touch", &["If-Match: \"5\""], body).await.problem(400, "invalid-condition");
        server.call("POST /v1/touch", &["Annulus-Fence: a=5"], body).await.problem(400, "invalid-header");
        assert!(server.fake.submitted.borrow().is_empty());
    });
}

#[test]
fn keys_under_a_prefix_are_deleted_page_by_page() {
    client_port(async |server| {
        server.fake.fill((0..1500).map(|n| format!("a/{n}")), "v");
        server.fake.fill(["a", "b"], "v");
        for query in ["", "?prefix=", "?limit=5"] {
            server.call(&format!("DELETE /v1/kv{query}"), &[], b"").await.problem(400, "invalid-parameter");
        }
        server.call("DELETE /v1/kv?prefix=a", &["If-Match: \"5\""], b"").await.problem(400, "invalid-condition");
        assert_eq!(server.keys().len(), 1502);
        let first = server.call("DELETE /v1/kv?prefix=a/", &[], b"").await.json();
        assert_eq!(first, json!({"deleted": 1000, "more": true}));
        let rest = server.call("DELETE /v1/kv?prefix=a/&limit=1000", &[], b"").await.json();
        assert_eq!(rest, json!({"deleted": 500, "more": false}));
        assert_eq!(server.keys(), ["a", "b"]);
    });
}

#[test]
fn a_partial_delete_reports_more() {
    client_port(async |server| {
        server.fake.fill(["a/1", "a/2"], "v");
        let partitions = (0..PARTITIONS).map(|_| Reply::Scan(Page { items: Vec::new(), more: false, txns: None }));
        let mut pages: Vec<_> = partitions.collect();
        let item = |key: &'static str| (Bytes::from(key), Item { version: 1, value: Bytes::new(), ttl_ms: None });
        pages[0] = Reply::Scan(Page { items: vec![item("a/1"), item("a/2")], more: false, txns: None });
        let no_leader = || Reply::Refused(Refusal::NotLeader { leader: None });
        let delete = async |writes: [Reply; 2]| {
            pages.iter().cloned().chain(writes).for_each(|reply| server.fake.script(reply));
            server.call("DELETE /v1/kv?prefix=a/", &[], b"").await
        };
        let some = delete([Reply::Write(Outcome::Deleted), no_leader()]).await;
        assert_eq!(some.json(), json!({"deleted": 1, "more": true}));
        delete([no_leader(), no_leader()]).await.problem(503, "no-leader");
        let unknown = || Reply::OutcomeUnknown(UnknownCause::NoReply);
        delete([unknown(), no_leader()]).await.problem(504, "outcome-unknown");
        delete([no_leader(), unknown()]).await.problem(504, "outcome-unknown");
    });
}

#[test]
fn keys_are_deleted_under_a_lock_only_while_it_is_held() {
    client_port(async |server| {
        server.fake.fill(["a/1"], "v");
        server.call("DELETE /v1/kv?prefix=a/", &["Annulus-Fence: a=7"], b"").await.problem(409, "stale-token");
        assert_eq!(server.keys(), ["a/1"]);
        assert!(
            !server.fake.submitted.borrow().iter().any(|(_, submitted, _)| matches!(submitted, Operation::Write(_)))
        );
    });
}
