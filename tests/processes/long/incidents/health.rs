//! The findings of a real store, through each member and in the command line.

use annulus_harness::until;
use serde_json::{Value, json};

use super::scene::{WAIT_LIMIT, change_access, connect, store, until_reported};
use crate::keyspaces::scene::{etcd, json_of, put, shell};

fn kinds(health: &Value) -> Vec<&str> {
    let problems = health["findings"].as_array().into_iter().flatten().filter(|it| it["severity"] != "info");
    // The disk of the machine can be nearly full.
    problems.filter_map(|finding| finding["kind"].as_str()).filter(|kind| *kind != "disk-space").collect()
}

#[tokio::test]
async fn all_members_and_the_command_report_a_small_full_keyspace_and_a_full_prefix() {
    let mut store = store(&[]).await;
    let mut first = connect(&store, 0).await;
    until_reported(&mut first, "/v1/health", |it| it["unchecked"] == json!([]) && kinds(it).is_empty()).await;
    shell(&store, 0).run("keyspaces change default --quota 1MiB", 0);
    put(&etcd(&store, 1), "k", &"x".repeat(1_000_000)).await;
    // The decoy is larger, and far from its quota.
    shell(&store, 0).write("large", &"x".repeat(1_000_000));
    (0..2).for_each(|number| _ = shell(&store, 0).run(&format!("put decoy/{number} --file large"), 0));
    change_access(&store, "quota decoy/ --bytes 1GiB").await;
    change_access(&store, "quota team/ --keys 1").await;
    shell(&store, 0).run("put team/a 1", 0);

    let mut reports = Vec::new();
    for index in 0..3 {
        let is_complete = |it: &Value| kinds(it) == ["keyspace-quota", "prefix-quota"] && it["unchecked"] == json!([]);
        reports.push(until_reported(&mut connect(&store, index).await, "/v1/health", is_complete).await);
    }
    let quotas = |health: &Value| {
        let all = health["findings"].as_array().unwrap().iter();
        Vec::from_iter(all.filter(|finding| finding["names"].is_array()).cloned())
    };
    let found = quotas(&reports[0]);
    assert_eq!((&found[0]["names"], &found[1]["names"]), (&json!(["default"]), &json!(["team/"])));
    reports.push(json_of(&shell(&store, 2), "status")["health"].take());
    assert!(reports.iter().all(|health| quotas(health) == found && health["verdict"] == "critical"), "{reports:?}");
    let (text, _) = shell(&store, 1).run("status", 0);
    assert!(found.iter().all(|finding| text.contains(finding["message"].as_str().unwrap())), "{text}");

    store.kill(2);
    until_reported(&mut first, "/v1/health", |it| kinds(it) == ["keyspace-quota", "prefix-quota", "member-down"]).await;
    store.kill(1);
    // The member may still lead partitions, but it can commit nothing.
    until("the second member counts as down", WAIT_LIMIT, async || {
        let health = first.expect(200, "GET /v1/health", "").await.json();
        let is_alone = health["unchecked"].to_string().contains("reaches 1 of 3 members");
        assert!(!is_alone || kinds(&health).contains(&"no-leader"), "{health}");
        is_alone.then_some(())
    })
    .await;
    let alone =
        until_reported(&mut first, "/v1/health", |it| kinds(it).starts_with(&["no-leader", "member-down"])).await;
    assert!(alone["unchecked"][0].as_str().unwrap().contains("reaches 1 of 3 members"), "{alone}");
    until("the member sends its clients away", WAIT_LIMIT, async || {
        first.send("GET /v1/health", "").await.headers.contains_key("connection").then_some(())
    })
    .await;
    shell(&store, 0).check("status", 4, "critical (no-leader): ");
    until_reported(&mut first, "/v1/health", |it| it["unchecked"].to_string().contains("Quotas can be fuller")).await;
    until_reported(&mut first, "/v1/timeline", |it| it["lacks_moves"] == true).await;
    shell(&store, 0).check("timeline", 0, "moves and changes of members are not listed");
    until("a list fails without waiting for a leader", WAIT_LIMIT, async || {
        let problem = first.send("GET /v1/keyspaces/default/locks", "").await.text();
        problem.contains("the partition of the keyspace `default` has no leader").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_frozen_member_is_never_called_healthy() {
    let store = store(&[]).await;
    let mut first = connect(&store, 0).await;
    until_reported(&mut first, "/v1/health", |it| it["unchecked"] == json!([]) && kinds(it).is_empty()).await;
    store.set_paused(2, true);
    let is_named = |health: &Value| health.to_string().contains(&store.spec(2).name);
    until_reported(&mut first, "/v1/health", is_named).await;
    until("the member counts as down", WAIT_LIMIT, async || {
        let health = first.expect(200, "GET /v1/health", "").await.json();
        assert!(health["verdict"] != "healthy" && is_named(&health), "{health}");
        kinds(&health).contains(&"member-down").then_some(())
    })
    .await;
}
