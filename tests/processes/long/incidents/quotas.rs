//! Quotas stop the growth of a prefix, and nothing else.

use annulus_harness::{Store, problem, until};
use futures_util::future::join_all;
use serde_json::json;

use super::scene::{WAIT_LIMIT, change_access, connect, store, until_reported};
use crate::keyspaces::scene::shell;

/// Waits until these members know this number of keys under the first quota.
async fn until_counted(store: &Store, members: &[usize], keys: u64) {
    for index in members {
        until_reported(&mut connect(store, *index).await, "/v1/usage", |usage| usage["quotas"][0]["keys"] == keys)
            .await;
    }
}

#[tokio::test]
async fn a_full_quota_rejects_only_growth_also_after_members_fail() {
    let mut store = store(&[]).await;
    let mut member = connect(&store, 0).await;
    member.expect(201, "PUT /v1/kv/a/counter", "9").await;
    change_access(&store, "quota a/ --keys 10 --bytes 1KiB").await;
    until_counted(&store, &[0], 1).await;
    for number in 1..10 {
        let put =
            async || Some(member.send(&format!("PUT /v1/kv/a/{number}"), "12345").await.status).filter(|it| *it != 429);
        assert_eq!(until("a put is decided", WAIT_LIMIT, put).await, 201);
    }
    until_counted(&store, &[0, 1, 2], 10).await;
    let rejected = member.expect(403, "PUT /v1/kv/a/10", "").await;
    assert_eq!((problem(&rejected), &rejected.json()["resource"]), ("quota-exceeded".to_owned(), &json!("keys")));
    for (bytes, remedy) in [(1000, "delete at least 53 bytes"), (20_000, "the write alone exceeds the quota")] {
        let rejected = member.expect(403, "PUT /v1/kv/a/1", "x".repeat(bytes)).await.json();
        assert_eq!((&rejected["limit"], &rejected["found"]), (&json!(1024), &json!(bytes + 3)));
        assert!(rejected["detail"].as_str().unwrap().contains(remedy), "{rejected}");
    }
    let (put, delete) = (json!({"put": {"key": "a/new", "value": "1"}}), json!({"delete": {"key": "a/9"}}));
    member.expect(403, "POST /v1/txn", json!({"then": [delete], "else": [put]})).await;
    let then = json!([delete, put, {"increment": {"key": "a/counter"}}]);
    // Without the condition, many transactions could use the room of one deleted key.
    member.expect(403, "POST /v1/txn", json!({"then": then})).await;
    let version = member.expect(200, "GET /v1/kv/a/9", "").await.version();
    member.expect(200, "POST /v1/txn", json!({"if": [{"key": "a/9", "version": version}], "then": then})).await;
    member.expect(204, "PUT /v1/kv/a/1", "54321").await;
    member.expect(200, "GET /v1/kv/a/1", "").await;
    member.expect(201, "PUT /v1/kv/b/1", "x".repeat(2000)).await;
    assert_eq!(
        store.metric(0, r#"annulus_limit_rejections_total{limit="keys"}"#).await.map(|count| count >= 2.0),
        Some(true)
    );

    // The member with the lowest id is the collector.
    let collector = (0..3).min_by_key(|index| &store.spec(*index).id).unwrap();
    store.kill(collector);
    let others = Vec::from_iter((0..3).filter(|index| *index != collector));
    let mut member = connect(&store, others[0]).await;
    until("a delete succeeds", WAIT_LIMIT, async || {
        (member.send("DELETE /v1/kv/a/1", "").await.status == 404).then_some(())
    })
    .await;
    until_counted(&store, &others, 9).await;
    member.expect(201, "PUT /v1/kv/a/short?ttl=4s", "").await;
    store.start(collector);
    until("the key expires", WAIT_LIMIT, async || {
        (member.send("GET /v1/kv/a/short", "").await.status == 404).then_some(())
    })
    .await;
    until_counted(&store, &[0, 1, 2], 9).await;
}

#[tokio::test]
async fn a_flood_at_all_members_stays_within_the_documented_bound() {
    let store = store(&[]).await;
    change_access(&store, "quota a/ --keys 200").await;
    until_counted(&store, &[0, 1, 2], 0).await;
    let flood = async |client: usize| {
        let (mut member, mut written) = (connect(&store, client % 3).await, 0);
        for number in 0..1000 {
            match member.send(&format!("PUT /v1/kv/a/{client}/{number}"), "").await.status {
                403 => return written,
                status => written += u64::from(status == 201),
            }
        }
        panic!("no write was rejected");
    };
    let written: u64 = join_all((0..12).map(flood)).await.into_iter().sum();
    assert!((200..=3 * 200).contains(&written), "{written}");
    until_counted(&store, &[0, 1, 2], written).await;
}

#[tokio::test]
async fn a_retry_returns_its_first_result_although_the_quota_is_full() {
    let store = store(&[]).await;
    let shell = shell(&store, 0);
    let writes = |id: &str| {
        [
            format!("put a/1 x --idempotency-key {id}"),
            format!("txn --id {id}-one --put a/2=x"),
            format!("txn --id {id}-many --put a/3=x --put a/4=x --put a/5=x --put b=x"),
        ]
    };
    let run = |id| writes(id).map(|write| shell.run(&format!("{write} -o json"), 0).0);
    let first = run("first");
    for key in ["a/1", "a/2", "a/3", "a/4", "a/5", "b"] {
        shell.run(&format!("delete {key}"), 0);
    }
    change_access(&store, "quota a/ --keys 0").await;
    assert_eq!(run("first")[0], first[0]);
    for write in writes("second") {
        shell.check(&write, 1, "has a quota of 0 keys");
    }
    assert_eq!(shell.run("scan", 0).0, "", "neither the retries nor the rejected writes have changed a key");
    change_access(&store, "quota a/ --remove").await;
    run("second");
    assert_eq!(shell.run("scan", 0).0.lines().count(), 6, "a rejection is not remembered");
}
