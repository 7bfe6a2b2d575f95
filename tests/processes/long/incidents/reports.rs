//! `top`, `usage`, `slow`, `overview` and the files of the console.

use annulus_harness::{Etcd, problem, until};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::scene::{WAIT_LIMIT, connect, store, until_reported};
use crate::keyspaces::scene::{etcd, put, shell};

const TRACEPARENT: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";

fn items<'a>(report: &'a Value, list: &str) -> impl Iterator<Item = &'a Value> {
    report[list].as_array().into_iter().flatten()
}

#[tokio::test]
async fn top_sums_up_all_members_and_names_those_that_are_missing() {
    let mut store = store(&[]).await;
    let (mut first, mut second) = (connect(&store, 0).await, connect(&store, 1).await);
    let top = until("all lists have their name", WAIT_LIMIT, async || {
        for _ in 0..5 {
            second.send("PUT /v1/kv/a/b/hot\nuser-agent: flooder\nif-match: \"999999\"", "value").await;
        }
        second.send("POST /v1/locks/job", json!({"owner": "me", "ttl_ms": 1000})).await;
        put(&etcd(&store, 2), "x/y", "z").await;
        let top = first.expect(200, "GET /v1/top", "").await.json();
        let has = |list, name: &str| items(&top, list).any(|row| row["name"] == name);
        let lists = [
            ("prefixes", "a/b/"),
            ("locks", "job"),
            ("keyspaces", "default"),
            ("conflicts", "a/b/hot"),
            ("keys", "x/y"),
        ];
        (lists.into_iter().all(|(list, name)| has(list, name)) && top["keys"][0]["name"] == "a/b/hot").then_some(top)
    })
    .await;
    assert_eq!(top["keys"][0]["client"], json!({"address": "127.0.0.1", "agent": "flooder"}));
    assert_eq!((&top["subjects"][0]["name"], &top["missing"]), (&json!("127.0.0.1 flooder"), &json!([])));

    store.kill(2);
    let missing = json!([store.spec(2).name]);
    for path in ["/v1/top", "/v1/slow", "/v1/audit"] {
        until_reported(&mut first, path, |report| report["missing"] == missing).await;
    }
    let has_one_error =
        |overview: &Value| items(overview, "members").filter(|member| member["error"].is_string()).count() == 1;
    let overview = until_reported(&mut first, "/v1/overview", has_one_error).await;
    assert!(overview["members"][1]["report"]["requests"].as_u64() >= Some(6), "{overview}");
    shell(&store, 0).check("top", 0, "1 of 3 members did not respond");
}

#[tokio::test]
async fn usage_counts_large_values_on_the_disk_and_after_a_restart() {
    let mut store = store(&[("ANNULUS_OVERLAY_MAX_AGE", "100ms")]).await;
    let mut member = connect(&store, 0).await;
    for (key, bytes) in [("a:1", 300_000), ("a:2?ttl=1h", 5000), ("b:%FF:1", 1), ("c", 0)] {
        member.expect(201, &format!("PUT /v1/kv/{key}"), "x".repeat(bytes)).await;
    }
    etcd(&store, 0).until_served("kv/put", json!({"key": Etcd::encode("k")})).await;
    let entry = |name, keys, bytes| json!({"name": name, "keys": keys, "bytes": bytes, "accuracy": "exact"});
    let entries = json!([entry("a:", 2, 305_014), entry("b:", 1, 6), entry("", 1, 1)]);
    assert_eq!(member.expect(200, "GET /v1/usage?delimiter=:", "").await.json()["entries"], entries);
    for index in 0..3 {
        store.end(index).await;
    }
    (0..3).for_each(|index| store.start(index));
    let mut member = connect(&store, 0).await;
    until_reported(&mut member, "/v1/usage?delimiter=:", |it| {
        it["entries"] == entries && it["keyspaces"][0]["keys"] == 1
    })
    .await;
    until_reported(&mut member, "/v1/usage?delimiter=:&prefix=b:", |it| it["entries"][0]["name_base64"] == "Yjr/Og==")
        .await;
    for query in ["delimiter=", "delimiter=ab", "limit=0", "exact=maybe", "prefix=%zz"] {
        member.expect(400, &format!("GET /v1/usage?{query}"), "").await;
    }
}

#[tokio::test]
async fn a_slow_request_names_the_phase_in_which_it_has_waited() {
    let store = store(&[("ANNULUS_SLOW_REQUEST_THRESHOLD", "1ms")]).await;
    let mut member = connect(&store, 0).await;
    let increments = Vec::from_iter((0..8).map(|key| json!({"increment": {"key": key.to_string()}})));
    let has = |slow: &Value, phase: &str| items(slow, "requests").any(|request| request[phase].as_f64() > Some(0.0));
    until("transactions wait for each other and for the disk", WAIT_LIMIT, async || {
        let send = async |index: usize| {
            connect(&store, index % 3).await.send("POST /v1/txn", json!({"then": increments})).await
        };
        join_all((0..9).map(send)).await;
        Some(member.send("GET /v1/slow", "").await.json()).filter(|slow| has(slow, "holds_ms") && has(slow, "disk_ms"))
    })
    .await;

    [1, 2].into_iter().for_each(|index| store.set_paused(index, true));
    let is_traced = |request: &&Value| request["traceparent"] == TRACEPARENT;
    let slow = until("the put is listed", WAIT_LIMIT, async || {
        member.send(&format!("PUT /v1/kv/stuck?timeout=1s\ntraceparent: {TRACEPARENT}"), "").await;
        items(&member.send("GET /v1/slow", "").await.json(), "requests").find(is_traced).cloned()
    })
    .await;
    let time = |phase: &str| slow[phase].as_f64().unwrap();
    assert!(time("total_ms") > 900.0 && time("consensus_ms") + time("disk_ms") > time("total_ms") / 2.0, "{slow}");
    assert!(
        (["queue_ms", "consensus_ms", "disk_ms", "holds_ms"].map(time).iter().sum::<f64>() - time("total_ms")).abs()
            < 0.1
    );
    assert_eq!((&slow["operation"], &slow["name"]), (&json!("PUT /v1/kv/{key}"), &json!("stuck")));
    store.until_logged(0, TRACEPARENT).await;
    assert!(!store.log(0).contains("stuck"), "the log has no key");
}

#[tokio::test]
async fn the_last_backup_is_shown_after_a_restart() {
    let mut store = store(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    shell(&store, 0).run(&format!("backup create file://{} --name nightly", folder.path().display()), 0);
    for index in 0..3 {
        store.end(index).await;
    }
    store.start(1);
    until_reported(&mut connect(&store, 1).await, "/v1/overview", |overview| {
        overview["last_backup"]["id"] == "nightly"
    })
    .await;
}

#[tokio::test]
async fn other_sites_cannot_write_and_the_console_can_be_turned_off() {
    let store = store(&[("ANNULUS_CONSOLE", "false")]).await;
    let mut member = connect(&store, 0).await;
    assert!(member.expect(404, "GET /ui/", "").await.text().contains("turned off"));
    let txn = json!({"then": [{"put": {"key": "a", "value": "1"}}]});
    for header in ["sec-fetch-site: cross-site", "origin: http://other.example", "origin: http://test"] {
        assert_eq!(problem(&member.expect(403, &format!("POST /v1/txn\n{header}"), &txn).await), "cross-site-request");
        let mut member = connect(&store, 0).await;
        member.expect(403, &format!("POST /v3/kv/put\n{header}"), json!({"key": "YQ=="})).await;
    }
    member.expect(404, "GET /v1/kv/a", "").await;
    member.expect(200, "POST /v1/txn\nsec-fetch-site: same-origin", &txn).await;
}
