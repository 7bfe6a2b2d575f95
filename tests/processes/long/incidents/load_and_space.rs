//! `top` and `usage` find the cause of load and of used space, although a decoy has more requests or more keys.

use annulus_core::map::level::SIZES_LEVEL;
use annulus_harness::{Etcd, Store, until};
use serde_json::{Value, json};

use super::scene::{WAIT_LIMIT, connect};
use crate::keyspaces::scene::{etcd, json_of, open_store, put, shell};
use crate::security::connection::Connection;

const LARGE_BYTES: usize = 200_000;
const SMALL_KEYS: usize = 5000;

/// Starts a store with the same keys in `/v1` and in `default`: many small ones in `events/`, and few large ones in `videos/`.
async fn filled_store() -> Store {
    let store = open_store(3).await;
    store.until_format_level(SIZES_LEVEL).await;
    let (mut member, etcd) = (connect(&store, 0).await, etcd(&store, 0));
    for number in 0..4 {
        let (key, value) = (format!("videos/{number}"), "v".repeat(LARGE_BYTES + usize::from(number == 2)));
        member.expect(201, &format!("PUT /v1/kv/{key}"), &value).await;
        put(&etcd, &key, &value).await;
    }
    for keys in Vec::from_iter((0..SMALL_KEYS).map(|number| format!("events/{number:04}"))).chunks(125) {
        let items = Vec::from_iter(keys.iter().map(|key| json!({"put": {"key": key, "value": "e"}})));
        member.expect(200, "POST /v1/batch", json!({"items": items})).await;
        let put = |key: &String| json!({"request_put": {"key": Etcd::encode(key), "value": Etcd::encode("e")}});
        etcd.until_served("kv/txn", json!({"success": Vec::from_iter(keys.iter().map(put))})).await;
    }
    store
}

fn range(prefix: &str) -> Value {
    json!({"key": Etcd::encode(&format!("{prefix}/")), "range_end": Etcd::encode(&format!("{prefix}0"))})
}

/// Returns the row of the client with this `User-Agent`.
fn row_of(top: &Value, agent: &str) -> Value {
    let mut rows = top["subjects"].as_array().into_iter().flatten();
    rows.find(|row| row["client"]["agent"] == agent).cloned().unwrap_or_default()
}

/// Returns a count of a row in the time of its report.
fn counted(top: &Value, agent: &str, rate: &str) -> usize {
    let number = |value: &Value| value.as_f64().unwrap_or_default();
    (number(&row_of(top, agent)[format!("{rate}_per_second")]) * number(&top["seconds"])) as usize
}

/// Repeats 10 requests of the decoy and one of the culprit, until `top` blames the culprit for `videos/`.
async fn find_culprit(store: &Store, decoy: (&str, Value), culprit: (&str, Value)) -> Value {
    let shell = shell(store, 0);
    let top = until("top shows the culprit", WAIT_LIMIT, async || {
        for _ in 0..10 {
            send(store, "decoy", decoy.0, &decoy.1).await;
        }
        send(store, "culprit", culprit.0, &culprit.1).await;
        let (top, by_requests) = (json_of(&shell, "top"), json_of(&shell, "top --sort requests"));
        let is_cut = shell.run("top --limit 1", 0).0.contains("Only the first rows of");
        let blames = |top: &Value, list: &str, agent: &str| top[list][0]["client"]["agent"] == agent;
        let is_found = blames(&top, "subjects", "culprit") && blames(&top, "prefixes", "culprit");
        (is_found && is_cut && blames(&by_requests, "subjects", "decoy")).then_some(top)
    })
    .await;
    assert_eq!(top["prefixes"][0]["name"], "videos/");
    top
}

/// Sends a request to another member than the one that reports.
async fn send(store: &Store, agent: &str, head: &str, json: &Value) {
    let body = if json.is_null() { String::new() } else { json.to_string() };
    connect(store, 1).await.expect(200, &format!("{head}\nuser-agent: {agent}"), body).await;
}

/// A request with its body, and the amount that it must add to a rate.
type Case = (&'static str, Value, (&'static str, usize));

/// Repeats each request as another client, until `top` has counted at least half of its amount.
async fn until_counted(store: &Store, cases: &[Case]) {
    for (number, (head, json, (rate, amount))) in cases.iter().enumerate() {
        let agent = format!("case-{number}");
        until(&format!("top counts {head} {json}"), WAIT_LIMIT, async || {
            send(store, &agent, head, json).await;
            (counted(&json_of(&shell(store, 0), "top"), &agent, rate) >= amount / 2).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn top_blames_few_large_listings_and_not_many_small_requests() {
    let store = filled_store().await;
    let listing = ("GET /v1/kv?prefix=videos/&values=true", Value::Null);
    let top = find_culprit(&store, ("GET /v1/kv?prefix=videos/&limit=1", Value::Null), listing).await;
    assert!(counted(&top, "culprit", "bytes") >= 2 * LARGE_BYTES, "{top}");
    connect(&store, 0).await.expect(400, "GET /v1/top?sort=size", "").await;

    let get = json!([{"get": {"key": "videos/0"}}]);
    let cases = [
        ("GET /v1/kv/videos/0", Value::Null, ("bytes", LARGE_BYTES)),
        ("POST /v1/txn", json!({"then": get}), ("bytes", LARGE_BYTES)),
        ("POST /v1/txn", json!({"if": [{"key": "videos/0", "exists": true}], "then": get}), ("bytes", LARGE_BYTES)),
        ("POST /v1/batch", json!({"items": get}), ("bytes", LARGE_BYTES)),
        ("GET /v1/kv?prefix=events/&limit=1000", Value::Null, ("keys", 1000)),
        ("DELETE /v1/kv?prefix=events/", Value::Null, ("keys", 1000)),
    ];
    until_counted(&store, &cases).await;
}

#[tokio::test]
async fn top_blames_few_large_ranges_and_not_many_small_requests() {
    let store = filled_store().await;
    let small = json!({"key": Etcd::encode("videos/0"), "keys_only": true});
    let top = find_culprit(&store, ("POST /v3/kv/range", small), ("POST /v3/kv/range", range("videos"))).await;
    assert!(counted(&top, "culprit", "bytes") >= 2 * LARGE_BYTES, "{top}");
    assert_eq!(top["prefixes"][0]["keyspace"], "default");

    let with = |field: &str, value: Value| {
        let mut range = range("events");
        range[field] = value;
        range
    };
    let put = json!({"key": Etcd::encode("videos/1"), "prev_kv": true, "ignore_value": true});
    let cases = [
        ("POST /v3/kv/range", json!({"key": Etcd::encode("videos/0")}), ("bytes", LARGE_BYTES)),
        ("POST /v3/kv/range", with("count_only", json!(true)), ("keys", SMALL_KEYS)),
        ("POST /v3/kv/range", with("limit", json!(1)), ("keys", SMALL_KEYS)),
        ("POST /v3/maintenance/snapshot", json!({}), ("bytes", 4 * LARGE_BYTES)),
        ("POST /v3/kv/txn", json!({"success": [{"request_range": range("videos")}]}), ("bytes", 4 * LARGE_BYTES)),
        ("POST /v3/kv/put", put, ("bytes", LARGE_BYTES)),
        ("POST /v3/kv/deleterange", range("events"), ("keys", SMALL_KEYS)),
    ];
    until_counted(&store, &cases).await;
}

#[tokio::test]
async fn top_counts_the_events_that_watches_send() {
    let store = open_store(1).await;
    let (mut writer, etcd, shell) = (connect(&store, 0).await, etcd(&store, 0), shell(&store, 0));
    let _keys = connect(&store, 0).await.watch("GET /v1/watch?prefix=videos/&values=true\nuser-agent: keys").await;
    let (mut connection, create) = (connect(&store, 0).await, json!({"create_request": range("videos")}));
    let _keyspace = connection.request("POST /v3/watch\nuser-agent: keyspace", create).await.unwrap();
    let value = "v".repeat(10_000);
    until("top counts both watches", WAIT_LIMIT, async || {
        writer.send("PUT /v1/kv/videos/0", &value).await;
        put(&etcd, "videos/0", &value).await;
        let top = json_of(&shell, "top");
        ["keys", "keyspace"].iter().all(|agent| counted(&top, agent, "bytes") >= value.len()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn usage_blames_few_large_values_and_finds_the_largest_key() {
    let store = filled_store().await;
    let shell = shell(&store, 1);
    let entry = |name, keys, bytes| json!({"name": name, "keys": keys, "bytes": bytes, "accuracy": "exact"});
    let entries =
        json!([entry("videos/", 4, 4 * (8 + LARGE_BYTES) + 1), entry("events/", SMALL_KEYS, 12 * SMALL_KEYS)]);
    for command in ["usage --exact", "usage --exact --keyspace default"] {
        let usage = json_of(&shell, command);
        assert_eq!((&usage["entries"], &usage["largest_is_complete"]), (&entries, &json!(true)), "{command}");
        assert_eq!(usage["largest"][0], json!({"name": "videos/2", "bytes": 8 + LARGE_BYTES + 1}));
        shell.check(command, 0, "largest keys\n195.32 KiB  videos/2\n");
        assert_eq!(json_of(&shell, &format!("{command} events/"))["total"]["bytes"], 12 * SMALL_KEYS);
    }
    let usage = json_of(&shell, "usage --keyspace default");
    let number = |value: &Value| value.as_u64().unwrap();
    let quota_bytes = number(&usage["total"]["bytes"]) + number(&usage["keyspace"]["overhead_bytes"]);
    let mut admin = Connection::open(&store.spec(1).admin_address, None, None).await.unwrap();
    assert_eq!(admin.expect(200, "GET /admin/v1/keyspaces/default", "").await.json()["bytes"], quota_bytes);
    shell.check("usage --keyspace none", 1, "there is no keyspace `none`");
    admin.expect(200, "POST /admin/v1/keyspaces/other", json!({})).await;
    assert_eq!(json_of(&shell, "usage --limit 1")["more_keyspaces"], 1);

    connect(&store, 1).await.expect(201, "PUT /v1/kv/videos/4?ttl=1h", "1234567").await;
    let sizes = "200000\tvideos/0\n200000\tvideos/1\n200001\tvideos/2\n200000\tvideos/3\n7\tvideos/4\n";
    assert_eq!(shell.run("scan videos/ --sizes --page 2", 0).0, sizes);
    assert_eq!(shell.run("scan videos/4 --sizes --values", 0).0, "7\tvideos/4\t1234567\n");
    assert_eq!(json_of(&shell, "scan videos/2 --sizes")["value_bytes"], LARGE_BYTES + 1);
}

#[tokio::test]
async fn the_keys_of_a_keyspace_are_listed_with_their_sizes_at_any_revision() {
    let store = open_store(1).await;
    store.until_format_level(SIZES_LEVEL).await;
    let (mut member, etcd) = (connect(&store, 0).await, etcd(&store, 0));
    let mut list = async |status, query: &str| {
        member.expect(status, &format!("GET /v1/keyspaces/default/keys?{query}"), "").await.json()
    };
    assert_eq!(list(200, "").await, json!({"revision": 1, "keys": []}));
    for (key, value) in [("a/1", "1"), ("a/2", "22"), ("b", ""), ("a/1", "4444")] {
        put(&etcd, key, value).await;
    }
    let key = |name, bytes, revision| json!({"name": name, "value_bytes": bytes, "mod_revision": revision});
    let first = json!({"revision": 5, "keys": [key("a/1", 4, 5)], "next": {"name": "a/2"}});
    assert_eq!(list(200, "prefix=a/&limit=1").await, first);
    assert_eq!(list(200, "prefix=a/&limit=1&start=a/2").await, json!({"revision": 5, "keys": [key("a/2", 2, 3)]}));
    assert_eq!(list(200, "prefix=a/&start=b").await["keys"], json!([]));
    assert_eq!(list(200, "revision=2").await, json!({"revision": 2, "keys": [key("a/1", 1, 2)]}));
    for query in ["revision=6", "revision=0", "revision=x", "limit=0", "start=%zz"] {
        list(400, query).await;
    }
}
