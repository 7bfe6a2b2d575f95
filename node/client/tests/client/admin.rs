//! Admin calls and their error handling, tested against scripted nodes.

use std::time::Duration;

use crate::fake::{CLUSTER, Fake, Turn, answer, member, ring};
use annulus_client::admin::{Admin, Members, Step};
use annulus_client::{Client, MemberState};
use serde_json::{Value, json};

const ID: &str = "000000000000000a";

fn admin(fakes: &[&Fake]) -> Admin {
    let client = Client::builder(["127.0.0.1:1"]).deadline(Duration::from_secs(5)).build().unwrap();
    client.admin_at(fakes.iter().map(|fake| fake.address.as_str())).unwrap()
}

fn changed(epoch: u64) -> Turn {
    Turn::Json(200, json!({"epoch": epoch, "joined": [ID], "leaving": [], "updated": []}))
}

fn no_members() -> Members {
    Members { epoch: Some(12), members: Vec::new() }
}

/// Updates the member list against this script. Returns the result and the number of requests.
async fn put(script: Vec<Turn>) -> (Result<u64, &'static str>, usize) {
    let fake = Fake::start(script).await;
    let changed = admin(&[&fake]).with_deadline(Duration::from_secs(1)).put_members(&no_members()).await;
    (changed.map(|changed| changed.epoch).map_err(|error| error.kind()), fake.seen().len())
}

fn header(fake: &Fake, name: &str) -> Option<String> {
    let headers = fake.seen().into_iter().next_back().unwrap().headers;
    headers.into_iter().find(|(header, _)| header == name).map(|(_, value)| value)
}

fn plan(addresses: &[&str]) -> Value {
    let members = addresses.iter().zip(1..).map(|(address, number)| {
        let mut member = member(&format!("{number:016x}"), &format!("node-{number}"), "draining", address);
        member.as_object_mut().unwrap().extend([
            ("replicas".to_owned(), json!(4)),
            ("leads".to_owned(), json!(2)),
            ("epoch".to_owned(), Value::Null),
            ("heard_ms".to_owned(), json!(30)),
        ]);
        member
    });
    json!({
        "epoch": 13, "settled": false, "moves_left": 1, "moves_under_way": 1, "bytes_left": 100, "bytes_per_second": 50,
        "seconds_left": null, "members": members.collect::<Vec<_>>(),
        "moves": [
            {"group": 7, "partition": 6, "from": null, "to": "0000000000000001", "step": "copying", "bytes": 5,
             "bytes_sent": 1, "gate": {"name": "catching-up", "member": "0000000000000001", "message": "node-1 is behind"}},
            {"group": 0, "partition": null, "from": ID, "to": null, "step": "pondering", "gate": null, "bytes": 0,
             "bytes_sent": 0},
        ],
    })
}

#[tokio::test]
async fn changes_send_their_body_and_the_optional_fence() {
    let epoch = || Turn::Json(200, json!({"epoch": 14}));
    let fake = Fake::start([changed(13), epoch(), epoch(), epoch()]).await;
    let admin = admin(&[&fake]);
    let done = admin.put_members(&no_members()).await.unwrap();
    assert_eq!((done.epoch, done.joined[0].to_string().as_str()), (13, ID));
    assert_eq!(serde_json::from_slice::<Value>(&fake.seen()[0].body).unwrap(), json!({"epoch": 12, "members": []}));
    assert_eq!(header(&fake, "annulus-operator-fence"), None);
    let admin = admin.with_fence(Some(7));
    assert_eq!(admin.drain("node-1").await.unwrap(), 14);
    assert_eq!(header(&fake, "annulus-operator-fence").as_deref(), Some("7"));
    admin.undrain("a/b c").await.unwrap();
    admin.remove(ID).await.unwrap();
    let seen: Vec<String> = fake.seen().iter().map(|seen| format!("{} {}", seen.method, seen.path)).collect();
    assert_eq!(
        seen[1..],
        [
            "POST /admin/v1/members/node-1/drain",
            "DELETE /admin/v1/members/a%2Fb%20c/drain",
            "DELETE /admin/v1/members/000000000000000a"
        ]
    );
}

#[tokio::test]
async fn member_update_is_retried_until_it_gets_a_response() {
    assert_eq!(put(vec![Turn::Break, changed(13)]).await, (Ok(13), 2));
    assert_eq!(put(vec![answer(504), answer(503), changed(13)]).await, (Ok(13), 3));
    assert_eq!(put(vec![Turn::Hang, changed(13)]).await, (Ok(13), 2));
    // The map may have been changed by the first attempt itself.
    let stale = || Turn::Json(409, json!({"type": "https://annulus.dev/problems/map-changed", "current": 13}));
    assert_eq!(put(vec![Turn::Break, stale()]).await, (Err("outcome-unknown"), 2));
    assert_eq!(put(vec![stale()]).await, (Err("conflict"), 1));
    assert_eq!(put(vec![answer(422)]).await, (Err("refused"), 1));
    assert_eq!(put(vec![Turn::Json(200, json!({}))]).await, (Err("outcome-unknown"), 1));
    assert_eq!(put([vec![Turn::Break], vec![answer(503); 200]].concat()).await.0, Err("outcome-unknown"));
}

#[tokio::test]
async fn a_rejected_change_is_not_retried_just_before_its_deadline() {
    let (result, requests) = put(vec![answer(503); 200]).await;
    assert_eq!(result, Err("unavailable"));
    // One request every 50 ms, and none in the last 200 ms.
    assert!(requests <= 16, "{requests}");
}

#[tokio::test]
async fn removal_with_an_unknown_outcome_is_not_retried() {
    let fake = Fake::start([answer(503), Turn::Break, changed(13)]).await;
    assert_eq!(admin(&[&fake]).remove("node-1").await.unwrap_err().kind(), "outcome-unknown");
    assert_eq!(fake.seen().len(), 2);
}

#[tokio::test]
async fn rejection_keeps_all_problem_fields() {
    let holds = json!({
        "type": "https://annulus.dev/problems/member-holds-replicas", "status": 409, "detail": "node-1 holds 2 replicas",
        "member": ID, "partitions": [3, 5],
    });
    let fake = Fake::start([Turn::Json(409, holds)]).await;
    let annulus_client::Error::Conflict(problem) = admin(&[&fake]).remove("node-1").await.unwrap_err() else {
        panic!()
    };
    assert_eq!((problem.kind(), &problem.other["partitions"]), ("member-holds-replicas", &json!([3, 5])));
}

#[tokio::test]
async fn failover_uses_the_addresses_from_the_plan() {
    let (one, two, new) = (Fake::start([]).await, Fake::start([changed(13)]).await, Fake::start([changed(14)]).await);
    one.set_plans([plan(&[&one.address, &new.address])]);
    let all = admin(&[&one, &two]);
    let fetched = all.plan().await.unwrap();
    assert_eq!((fetched.members[0].state, fetched.members[0].heard_ms), (MemberState::Draining, Some(30)));
    assert_eq!((fetched.moves[0].step, fetched.moves[1].step), (Step::Copying, Step::Other));
    assert_eq!(fetched.moves[0].gate.as_ref().unwrap().message, "node-1 is behind");
    assert_eq!((fetched.seconds_left, fetched.moves[0].from), (None, None));
    drop(one);
    // `two` is no longer a member.
    assert_eq!(all.put_members(&no_members()).await.unwrap().epoch, 14);
    assert_eq!((two.seen().len(), new.seen().len()), (0, 1));
}

#[tokio::test]
async fn the_history_is_a_list_of_changes_and_a_ring_for_each() {
    let event = json!({"epoch": 13, "first_epoch": 12, "at": "2026-11-25T03:00:00Z", "fence": 0, "reason": "members",
                       "message": "node-4 joins"});
    let ring: Value = serde_json::from_str(&ring(CLUSTER, 13, &["h:1"], 0)).unwrap();
    let fake = Fake::start([Turn::Json(200, json!({"events": [event]})), Turn::Json(200, ring), answer(404)]).await;
    let admin = admin(&[&fake]);
    let events = admin.history().await.unwrap();
    assert_eq!((events[0].first_epoch, events[0].message.as_str()), (12, "node-4 joins"));
    assert_eq!(admin.ring_at(13).await.unwrap().epoch, 13);
    assert_eq!(admin.ring_at(1).await.unwrap_err().kind(), "refused");
    assert_eq!(fake.seen()[1].path, "/admin/v1/history?epoch=13");
}

#[tokio::test]
async fn the_admin_addresses_are_those_of_the_ring() {
    let fake = Fake::start([Turn::Json(200, json!({"epoch": 2}))]).await;
    let client = Client::builder([fake.address.clone()]).build().unwrap();
    assert_eq!(client.admin().await.unwrap().drain("node-1").await.unwrap(), 2);
    assert!(client.admin_at([]).is_err() && client.admin_at(["no-port"]).is_err());
}

#[tokio::test]
async fn eviction_sends_its_period_and_returns_the_remaining_leaders() {
    let fake =
        Fake::start([Turn::Json(200, json!({"leaders_left": 0, "seconds": 0.12})), answer(200), Turn::Break]).await;
    let nodes = Client::builder([fake.address.clone()]).build().unwrap().nodes();
    let evicted = nodes.evict(&fake.address, Some(Duration::from_secs(60))).await.unwrap();
    assert_eq!((evicted.leaders_left, fake.seen()[0].path.as_str()), (0, "/admin/v1/leaders/evict?for=60s"));
    nodes.end_eviction(&fake.address).await.unwrap();
    assert_eq!(nodes.evict(&fake.address, None).await.unwrap_err().kind(), "outcome-unknown");
}

#[tokio::test]
async fn status_is_parsed_with_and_without_optional_fields() {
    let full = json!({
        "id": ID, "name": "node-1", "cluster": null, "zone": "a", "weight": 100, "client_address": "h:1",
        "peer_address": "h:2", "admin_address": "h:3", "epoch": 7, "moves_in": 2, "evicted": true, "ready": false,
    });
    let fake = Fake::start([
        Turn::Json(200, full.clone()),
        Turn::Json(200, json!({"id": ID, "name": "n", "cluster": CLUSTER})),
    ])
    .await;
    let nodes = Client::builder([fake.address.clone()]).build().unwrap().nodes();
    let status = nodes.status(&fake.address).await.unwrap();
    assert_eq!((status.weight, status.admin_address.as_deref(), status.evicted), (Some(100), Some("h:3"), true));
    assert_eq!(serde_json::to_value(&status).unwrap(), full);
    let older = nodes.status(&fake.address).await.unwrap();
    assert_eq!((older.weight, older.moves_in, older.cluster.unwrap().to_string().as_str()), (None, None, CLUSTER));
}

#[tokio::test]
async fn a_check_is_requested_again_after_a_lost_response() {
    let body = json!({
        "partitions": 8, "pending": 3, "bytes": 100, "pending_bytes": 40, "unavailable": [1], "disputed": [2],
        "incomplete": [{"partition": 4, "missing": [ID]}], "checked_ms": 7,
    });
    let fake = Fake::start([Turn::Break, Turn::Json(200, body.clone()), Turn::Json(200, body.clone())]).await;
    let admin = admin(&[&fake]);
    assert_eq!(json!(admin.start_check().await.unwrap()), body);
    assert_eq!(json!(admin.check().await.unwrap()), body);
    let seen = fake.seen();
    assert_eq!(seen.iter().map(|seen| seen.method.as_str()).collect::<Vec<_>>(), ["POST", "POST", "GET"]);
    assert_eq!((seen[2].path.as_str(), seen[2].timeout.as_deref()), ("/admin/v1/check", Some("1000ms")));
}

#[tokio::test]
async fn a_status_has_an_integrity_unless_its_release_is_older() {
    let integrity = json!({
        "checked_ms": 7, "damaged": 1, "disputed": [2],
        "damage": [{"partition": null, "reason": "a page", "found_ms": 5, "repaired": false}],
        "quarantine": {"folder": "quarantine-1", "reason": "the WAL", "found_ms": 3, "rejoins": true},
    });
    let fake = Fake::start([]).await;
    fake.set_statuses([json!({"id": ID, "name": "a", "integrity": integrity}), json!({"id": ID, "name": "a"})]);
    let nodes = Client::builder([fake.address.as_str()]).build().unwrap().nodes();
    assert_eq!(json!(nodes.status(&fake.address).await.unwrap().integrity()), integrity);
    assert_eq!(nodes.status(&fake.address).await.unwrap().integrity(), None);
}

#[tokio::test]
async fn a_call_without_any_response_names_every_member() {
    let (one, two) = (Fake::start(vec![Turn::Hang; 4]).await, Fake::start(vec![Turn::Hang; 4]).await);
    let client = Client::builder(["127.0.0.1:1"]).deadline(Duration::from_secs(2)).build().unwrap();
    let error = client.admin_at([one.address.as_str(), two.address.as_str()]).unwrap().policy().await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("none of 2 members completed the request"), "{text}");
    for fake in [one, two] {
        assert!(text.contains(&format!("{}: no response within", fake.address)), "{text}");
    }
}

#[tokio::test]
async fn a_call_reports_the_latest_failure_of_a_member() {
    let fake = Fake::start([Turn::Break, Turn::Hang, Turn::Hang]).await;
    let client = Client::builder(["127.0.0.1:1"]).deadline(Duration::from_secs(2)).build().unwrap();
    let text = client.admin_at([fake.address.as_str()]).unwrap().policy().await.unwrap_err().to_string();
    assert!(text.contains(&format!("{}: no response within", fake.address)), "{text}");
}

#[tokio::test]
async fn a_store_is_unreachable_only_if_no_member_accepts_a_connection() {
    let frozen = Fake::start(vec![Turn::Hang; 4]).await;
    let client = Client::builder(["127.0.0.1:1"]).deadline(Duration::from_secs(2)).build().unwrap();
    let error = client.admin_at(["127.0.0.1:1", frozen.address.as_str()]).unwrap().policy().await.unwrap_err();
    assert!(!error.is_unreachable() && error.to_string().contains("127.0.0.1:1: can't connect"), "{error}");
    let error = client.admin_at(["127.0.0.1:1", "127.0.0.1:2"]).unwrap().policy().await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
}
