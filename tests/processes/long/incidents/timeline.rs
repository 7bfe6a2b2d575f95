//! What has happened before a person looks: the load, the events, and the times of revisions.

use std::time::UNIX_EPOCH;

use annulus_api::timeline::{Revisions, Timeline};
use annulus_harness::{Store, problem, until};
use http::Method;
use serde_json::json;

use super::scene::{WAIT_LIMIT, connect, store, until_reported};
use crate::keyspaces::scene::{etcd, json_of, put, shell};

fn now_ms() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap()
}

fn timeline(store: &Store, index: usize, options: &str) -> Timeline {
    serde_json::from_value(json_of(&shell(store, index), &format!("timeline --since 10m --step 10s {options}")))
        .unwrap()
}

fn has_busiest(timeline: &Timeline, agent: &str) -> bool {
    let mut clients = timeline.periods.iter().filter_map(|period| period.busiest.as_ref());
    clients.any(|busiest| busiest.client.agent.as_deref() == Some(agent))
}

#[tokio::test]
async fn an_earlier_flood_and_a_crash_are_shown_after_all_members_have_restarted() {
    let mut store = store(&[]).await;
    let crashed = store.spec(2).name.clone();
    // One client of each API floods the store in its own period. The decoy is the only one that `top` shows afterwards.
    for (agent, request, body) in
        [("v1-flood", "PUT /v1/kv/a", json!(1)), ("etcd-flood", "POST /v3/kv/put", json!({"key": "YQ=="}))]
    {
        let (mut member, request) = (connect(&store, 1).await, format!("{request}\nuser-agent: {agent}"));
        until("the flood is recorded", WAIT_LIMIT, async || {
            for _ in 0..20 {
                member.send(&request, &body).await;
            }
            has_busiest(&timeline(&store, 0, ""), agent).then_some(())
        })
        .await;
    }
    let killed_ms = now_ms();
    store.kill(2);
    let since_kill = |timeline: &Timeline, kind: &str| {
        let events = timeline.events.iter().filter(|event| event.kind == kind && event.time_ms >= killed_ms);
        Vec::from_iter(events.map(|event| event.members.concat()))
    };
    until("the crash and its elections are recorded", WAIT_LIMIT, async || {
        let timeline = timeline(&store, 0, "");
        (since_kill(&timeline, "member-down") == [&*crashed] && !since_kill(&timeline, "election").is_empty())
            .then_some(())
    })
    .await;
    for index in 0..2 {
        store.end(index).await;
    }
    (0..3).for_each(|index| store.start(index));
    store.until_balanced(&[0, 1, 2]).await;
    connect(&store, 2).await.send("GET /v1/kv/a\nuser-agent: decoy", "").await;

    let all = until("all members respond", WAIT_LIMIT, async || {
        Some(timeline(&store, 2, "--limit 1000")).filter(|it| it.coverage.missing.is_empty())
    })
    .await;
    assert!(has_busiest(&all, "v1-flood") && has_busiest(&all, "etcd-flood"), "{all:?}");
    assert_eq!(
        (since_kill(&all, "start").len(), since_kill(&all, "member-down").last()),
        (3, Some(&crashed)),
        "{all:?}"
    );
    assert!(all.events.iter().any(|event| event.message.starts_with("the format level is")), "{all:?}");
    let own = timeline(&store, 0, &format!("--member {crashed}"));
    assert!(!has_busiest(&own, "v1-flood") && own.events.iter().all(|it| it.members.contains(&crashed)), "{own:?}");
    shell(&store, 0).check("timeline --limit 1000", 0, &format!("{crashed} no longer responds to "));
    shell(&store, 0).check("timeline --limit 1", 0, "older events that are not shown");
    let mut member = connect(&store, 0).await;
    for query in ["since=7h", "since=1", "member=none", "step=0s"] {
        assert_eq!(problem(&member.expect(400, &format!("GET /v1/timeline?{query}"), "").await), "invalid-parameter");
    }
}

#[tokio::test]
async fn the_times_of_revisions_survive_a_change_of_the_leader_but_not_a_new_keyspace() {
    const PATH: &str = "/v1/keyspaces/default/revisions";
    let store = store(&[]).await;
    let (mut member, mut written) = (connect(&store, 0).await, Vec::new());
    for value in ["1", "2", "3"] {
        let before_ms = now_ms();
        let revision = put(&etcd(&store, 0), "k", value).await;
        let after_ms = now_ms();
        written.push((revision, before_ms, after_ms));
        until_reported(&mut member, PATH, |it| {
            let newest = it["seen"].as_array().unwrap().last().unwrap();
            newest["last_ms"].as_u64() > newest["first_ms"].as_u64().map(|first_ms| first_ms + 1500)
        })
        .await;
    }
    let partition = json_of(&shell(&store, 0), "keyspaces")["keyspaces"][0]["partition"].as_u64().unwrap();
    let leader = store.ring_json(0).await["assignments"][usize::try_from(partition).unwrap()]["leader"].take();
    let leader = store.index_of(leader.as_str().unwrap());
    store.admin_request(leader, Method::POST, "/admin/v1/leaders/evict", None, String::new()).await;
    let mut member = connect(&store, (leader + 1) % 3).await;
    let revisions: Revisions = serde_json::from_value(until_reported(&mut member, PATH, |_| true).await).unwrap();
    for (revision, before_ms, after_ms) in written.into_iter().skip(1) {
        let (from_ms, to_ms) = revisions.written(revision);
        assert!(from_ms.unwrap() <= after_ms + 1000 && before_ms <= to_ms.unwrap(), "{revisions:?}");
        assert!(to_ms.unwrap() - from_ms.unwrap() < 5000, "{revisions:?}");
        assert_eq!(revisions.at(to_ms.unwrap()).unwrap().revision, revision);
    }
    shell(&store, 0).run("keyspaces delete default --yes", 0);
    let deleted_ms = now_ms();
    for value in 0..5 {
        put(&etcd(&store, 0), "k", &value.to_string()).await;
    }
    let revisions: Revisions = serde_json::from_value(until_reported(&mut member, PATH, |_| true).await).unwrap();
    assert_eq!(revisions.at(deleted_ms - 1), None);
}

#[tokio::test]
async fn only_the_deletion_of_a_keyspace_that_existed_is_an_event() {
    let store = store(&[]).await;
    shell(&store, 0).run("keyspaces delete default --yes", 0);
    put(&etcd(&store, 0), "k", "v").await;
    shell(&store, 0).run("keyspaces delete default --yes", 0);
    let events = timeline(&store, 0, "").events;
    let deletions = events.iter().filter(|event| event.message.contains("`default` is deleted"));
    assert_eq!(deletions.count(), 1, "{events:?}");
}
