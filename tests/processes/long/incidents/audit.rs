//! The audit log has each change that has happened or may have happened, and no other one.

use annulus_harness::Etcd;
use serde_json::{Value, json};

use super::scene::{change_access, connect, store, until_reported};
use crate::keyspaces::scene::etcd;

/// Returns the events in the order of their time.
fn events(log: &Value) -> Vec<String> {
    let text =
        |event: &Value| ["action", "key", "end", "outcome"].map(|field| event[field].as_str().unwrap_or("-")).join(" ");
    log["events"].as_array().unwrap().iter().rev().map(text).collect()
}

#[tokio::test]
async fn every_way_to_change_a_key_is_audited_and_survives_a_restart() {
    let mut store = store(&[]).await;
    change_access(&store, "audit a/").await;
    let (mut one, mut other) = (connect(&store, 0).await, connect(&store, 1).await);
    one.expect(201, "PUT /v1/kv/a/1", "secret").await;
    one.expect(201, "PUT /v1/kv/b/1", "secret").await;
    one.expect(412, "PUT /v1/kv/a/1\nif-none-match: *", "secret").await;
    one.expect(404, "DELETE /v1/kv/a/none", "").await;
    other
        .expect(
            200,
            "POST /v1/touch",
            json!({"keys": [{"key": "a/1", "ttl_ms": 600_000}, {"key": "a/none", "ttl_ms": 1}]}),
        )
        .await;
    other.expect(204, "PUT /v1/kv/a/1?ttl=keep", "secret").await;
    let txn = json!({"if": [{"key": "a/1", "exists": false}], "then": [{"delete": {"key": "a/1"}}],
                     "else": [{"delete": {"key": "a/none"}}, {"increment": {"key": "a/2"}}]});
    one.expect(200, "POST /v1/txn", txn).await;
    other.expect(204, "DELETE /v1/kv/a/2", "").await;
    one.expect(200, "DELETE /v1/kv?prefix=a/", "").await;
    let expected = ["put a/1", "touch a/1", "update a/1", "increment a/2", "delete a/2", "delete_prefix a/1"];
    let expected = expected.map(|event| format!("{event} - applied"));
    let log = until_reported(&mut one, "/v1/audit", |log| events(log).len() >= expected.len()).await;
    assert_eq!(events(&log), expected);
    assert!(!log.to_string().contains("secret"), "{log}");

    store.kill(1);
    store.start(1);
    let log = until_reported(&mut one, "/v1/audit?key=a/2", |log| log["missing"] == json!([])).await;
    assert_eq!(events(&log), expected[3..5]);
    assert_eq!(one.expect(200, "GET /v1/audit?key=b/1", "").await.json()["audited"], false);
}

#[tokio::test]
async fn a_write_without_a_result_is_audited_as_unknown() {
    let store = store(&[]).await;
    change_access(&store, "audit a").await;
    let mut member = connect(&store, 0).await;
    [1, 2].into_iter().for_each(|index| store.set_paused(index, true));
    member.expect(504, "PUT /v1/kv/a1?timeout=300ms", "").await;
    [1, 2].into_iter().for_each(|index| store.set_paused(index, false));
    until_reported(&mut member, "/v1/audit", |log| events(log) == ["put a1 - unknown"]).await;
}

#[tokio::test]
async fn the_changes_of_a_keyspace_follow_the_branches_that_ran() {
    let store = store(&[]).await;
    change_access(&store, "audit a/ --keyspace default").await;
    let (etcd, key) = (etcd(&store, 2), Etcd::encode);
    let put = |name| json!({"request_put": {"key": key(name)}});
    let missing = json!([{"key": key("none"), "target": "VERSION", "result": "GREATER", "version": 0}]);
    let nested = json!({"request_txn": {"compare": missing, "success": [put("a/inner-then")], "failure": [put("a/inner-else")]}});
    let skipped = json!({"request_txn": {"success": [put("a/skipped")]}});
    let delete_none = json!({"request_delete_range": {"key": key("a/none")}});
    etcd.until_served("kv/put", json!({"key": key("b")})).await;
    etcd.call("kv/txn", json!({"compare": missing, "success": [skipped], "failure": [delete_none, nested]}))
        .await
        .unwrap();
    etcd.call("kv/deleterange", json!({"key": key("a"), "range_end": key("c")})).await.unwrap();
    let mut member = connect(&store, 0).await;
    let log = until_reported(&mut member, "/v1/audit?keyspace=default", |log| events(log).len() >= 2).await;
    assert_eq!(events(&log), ["put a/inner-else - applied", "delete_range a c applied"]);
    assert_eq!(
        events(&member.expect(200, "GET /v1/audit?keyspace=default&key=a/inner-else", "").await.json()).len(),
        2
    );
    assert_eq!(events(&member.expect(200, "GET /v1/audit", "").await.json()).len(), 0);
}
