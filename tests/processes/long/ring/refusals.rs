//! Invalid or unsafe membership changes are rejected with a reason and leave the map unchanged.

use annulus_harness::{HttpResponse, Store, problem, until};
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const MEMBERS: &str = "/admin/v1/members";

/// Time limit for everything except moves.
const WAIT_LIMIT: Duration = Duration::from_secs(30);
/// A member or leader counts as missing after this time without a report.
const MISSED_AFTER: Duration = Duration::from_secs(3);

/// Sends a member list, and checks that it is rejected with this problem type and that the map is unchanged.
async fn assert_rejected(store: &Store, body: &Value, status: u16, kind: &str) -> Value {
    let before = store.plan(0).await.epoch;
    let response = store.change(Method::PUT, MEMBERS, None, body).await;
    assert_problem(&response, status, kind);
    assert_eq!(store.plan(before).await.epoch, before, "a refused change changes nothing");
    response.json()
}

fn assert_problem(response: &HttpResponse, status: u16, kind: &str) {
    assert_eq!((response.status, &*problem(response)), (status, kind), "{}", response.text());
    assert_eq!(response.header("content-type"), "application/problem+json");
}

#[tokio::test]
async fn invalid_member_lists_are_rejected() {
    let mut store = Store::of(3).await;
    let new = store.add_node("node-4", "").await;
    let good = store.members(&[0, 1, 2, new]);
    let with = |field: &str, value: &Value| {
        let mut body = good.clone();
        body["members"][3][field] = value.clone();
        body
    };
    for field in ["id", "name", "client_address", "peer_address", "admin_address"] {
        let twice = with(field, &good["members"][0][field]);
        assert_rejected(&store, &twice, 422, "invalid-members").await;
    }
    assert_rejected(&store, &with("zone", &json!("a")), 422, "invalid-members").await;
    assert_rejected(&store, &with("weight", &json!(0)), 422, "invalid-members").await;
    assert_rejected(&store, &json!({"members": []}), 422, "invalid-members").await;
    let member = |number: u32| {
        json!({"id": format!("{:016x}", number + 1), "name": format!("n-{number}"), "zone": "", "weight": 100,
               "client_address": format!("h{number}:1"), "peer_address": format!("h{number}:2"),
               "admin_address": format!("h{number}:3")})
    };
    let many: Vec<Value> = (0..1001).map(member).collect();
    assert_rejected(&store, &json!({"members": many}), 422, "invalid-members").await;
    let response = store.admin_request(0, Method::PUT, MEMBERS, None, "{".to_owned()).await;
    assert_problem(&response, 400, "invalid-json");

    let mut old = good.clone();
    old["epoch"] = json!(store.plan(0).await.epoch + 1);
    let details = assert_rejected(&store, &old, 409, "map-changed").await;
    assert_eq!(details["current"], store.plan(0).await.epoch);
    assert_eq!(store.replicas(new).await, Some(0), "the new node was left alone");
}

#[tokio::test]
async fn unreachable_and_foreign_nodes_cannot_join() {
    let store = Store::of(3).await;
    let other = Store::of(1).await;
    let mut body = store.members(&[0, 1, 2]);
    body["members"].as_array_mut().expect("a list").push(other.members(&[0])["members"][0].clone());
    body["members"][3]["name"] = json!("node-4");
    let details = assert_rejected(&store, &body, 409, "member-mismatch").await;
    assert_eq!(details["name"], "node-4", "{details}");
    body["members"][3]["name"] = json!("node-1");
    body["members"][0]["name"] = json!("node-4");

    let mut body = store.members(&[0, 1, 2]);
    let mut unreachable = other.members(&[0])["members"][0].clone();
    (unreachable["name"], unreachable["id"]) = (json!("node-4"), json!("00000000000000aa"));
    for (field, port) in [("client_address", 1), ("peer_address", 2), ("admin_address", 3)] {
        unreachable[field] = json!(format!("127.0.0.1:{port}"));
    }
    body["members"].as_array_mut().expect("a list").push(unreachable);
    let details = assert_rejected(&store, &body, 409, "member-mismatch").await;
    assert_eq!(details["admin_address"], "127.0.0.1:3", "{details}");
    assert_eq!(other.plan(0).await.members.len(), 1, "the other store must be unchanged");
}

#[tokio::test]
async fn a_stale_operator_fence_is_rejected_after_restarts() {
    let mut store = Store::of(4).await;
    let drain = "/admin/v1/members/node-4/drain";
    let change = async |store: &Store, method, fence| store.change(method, drain, Some(fence), &Value::Null).await;
    assert_eq!(change(&store, Method::POST, 7).await.status, 200);
    let epoch = store.plan(0).await.epoch;
    store.until_settled(epoch).await;
    let stale = async |store: &Store| {
        let before = store.plan(0).await.epoch;
        let response = change(store, Method::DELETE, 6).await;
        assert_problem(&response, 409, "stale-fence");
        let details = response.json();
        assert_eq!((&details["given"], &details["highest"]), (&json!(6), &json!(7)));
        let response = store.change(Method::PUT, MEMBERS, None, &store.members(&[0, 1, 2, 3])).await;
        assert_problem(&response, 409, "stale-fence");
        assert_eq!(store.plan(before).await.epoch, before);
    };
    stale(&store).await;

    let leader = until("the map group has a leader", WAIT_LIMIT, async || store.map_leader().await).await;
    store.kill(leader);
    stale(&store).await;
    store.start(leader);
    store.until_ready(leader).await;

    for index in 0..4 {
        store.kill(index);
    }
    (0..4).for_each(|index| store.start(index));
    for index in 0..4 {
        store.until_ready(index).await;
    }
    stale(&store).await;
    assert_eq!(change(&store, Method::DELETE, 8).await.status, 200);
    let response = change(&store, Method::POST, 7).await;
    assert_problem(&response, 409, "stale-fence");
}

#[tokio::test]
async fn required_members_cannot_be_removed() {
    let store = Store::of(3).await;
    let before = store.plan(0).await.epoch;
    let response = store.change(Method::DELETE, "/admin/v1/members/node-1", None, &Value::Null).await;
    assert_problem(&response, 409, "member-holds-replicas");
    let details = response.json();
    assert!(details["partitions"].as_array().is_some_and(|named| !named.is_empty()), "{details}");
    assert_eq!((&details["member"], &details["groups"]), (&json!(store.spec(0).id), &json!(129)), "{details}");

    let response = store.change(Method::POST, "/admin/v1/members/node-1/drain", None, &Value::Null).await;
    assert_problem(&response, 409, "too-few-members");
    let details = response.json();
    assert_eq!((&details["left"], &details["replication_factor"]), (&json!(2), &json!(3)), "{details}");
    assert_rejected(&store, &store.members(&[0, 1]), 409, "too-few-members").await;
    for (method, path) in
        [(Method::POST, "/admin/v1/members/node-9/drain"), (Method::DELETE, "/admin/v1/members/node-9")]
    {
        let response = store.change(method, path, None, &Value::Null).await;
        assert_problem(&response, 404, "unknown-member");
    }
    assert_eq!(store.plan(before).await.epoch, before);
}

#[tokio::test]
async fn no_member_leaves_while_a_quorum_is_lost() {
    let mut store = Store::of(5).await;
    // Change the map once. Before its first change, a store with a leaderless partition counts as still bootstrapping.
    store.drain("node-1").await;
    let epoch = store.undrain("node-1").await;
    let before = store.until_settled(epoch).await.epoch;
    // The map group keeps three of five replicas, but some partitions keep only one of three.
    let killed = [3, 4];
    killed.iter().for_each(|index| store.kill(*index));
    let wanted = [0, 1, 3, 4];
    // Until the map leader notices the leaderless partitions, it would accept the change and delay the moves.
    let killed_at = Instant::now();
    until("the killed members are reported missing", WAIT_LIMIT, async || {
        let plan = store.try_plan(before).await?;
        let limit = u64::try_from(MISSED_AFTER.as_millis()).expect("a short time");
        let missed = plan.members.iter().filter(|member| member.heard_ms.is_none_or(|ms| ms > limit));
        (missed.count() == killed.len() && killed_at.elapsed() > 2 * MISSED_AFTER).then_some(())
    })
    .await;
    let response = store.change(Method::PUT, MEMBERS, None, &store.members(&wanted)).await;
    assert_problem(&response, 409, "quorum-at-risk");
    let details = response.json();
    assert!(details["partitions"].as_array().is_some_and(|named| !named.is_empty()), "{details}");
    assert_eq!(store.plan(0).await.epoch, before);

    // Once all members are back, the removal is accepted.
    for index in killed {
        store.start(index);
        store.until_ready(index).await;
    }
    let response = until("every partition has a quorum again", WAIT_LIMIT, async || {
        let response = store.change(Method::PUT, MEMBERS, None, &store.members(&wanted)).await;
        (problem(&response) != "quorum-at-risk").then_some(response)
    })
    .await;
    assert_eq!(response.status, 200, "{}", response.text());
    let plan = store.until_settled(response.json()["epoch"].as_u64().expect("an epoch")).await;
    assert!(plan.members.iter().all(|member| member.id.to_string() != store.spec(2).id));
}

#[tokio::test]
async fn only_one_of_several_concurrent_drains_succeeds() {
    let store = Store::of(4).await;
    let before = store.plan(0).await.epoch;
    let drain = |index: usize| {
        let store = &store;
        async move {
            let path = format!("/admin/v1/members/node-{}/drain", index + 1);
            store.admin_request(index, Method::POST, &path, None, String::new()).await
        }
    };
    // Three of the four members must remain, so only one can be drained.
    let responses = join_all((0..4).map(drain)).await;
    let accepted = responses.iter().filter(|response| response.status == 200).count();
    for response in responses.iter().filter(|response| response.status != 200) {
        assert_eq!(response.status, 409, "{}", response.text());
        assert!(["change-in-progress", "too-few-members"].contains(&&*problem(response)), "{}", response.text());
    }
    assert_eq!(accepted, 1, "{responses:?}");
    let plan = store.plan(before + 1).await;
    let draining = plan.members.iter().filter(|member| member.state == annulus_client::MemberState::Draining);
    assert_eq!(draining.count(), 1);
}
