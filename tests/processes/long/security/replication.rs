//! No restart, new member or recovery disables authentication, although the members' initial setting is `Open`.

use std::time::Instant;

use annulus_access::{Policy, Rule, Subject};
use annulus_core::map::Map;
use annulus_harness::{Http, print_note, until};
use serde_json::json;

use super::secured::{Secured, WAIT_LIMIT, owning};

const GET: &str = "GET /v1/kv/a?consistency=stale";

/// Waits until a member knows the rules. Before that, it must serve nothing.
async fn until_enforced(secured: &Secured, index: usize) {
    let mut stranger = secured.user(index, "stranger").await;
    let status = async || Some(stranger.send(GET, "").await.status).filter(|status| *status != 503);
    assert_eq!(until("the member has the policy", WAIT_LIMIT, status).await, 401);
}

async fn until_stored(secured: &Secured, index: usize) {
    let file = secured.store.data(index).join("policy");
    let has_rule = async || String::from_utf8_lossy(&std::fs::read(&file).ok()?).contains("alice").then_some(());
    until("the policy is on the volume", WAIT_LIMIT, has_rule).await;
}

#[tokio::test]
async fn a_member_without_a_quorum_uses_its_copy_or_serves_nothing() {
    let mut secured = Secured::with_users(3, &[("alice", owning("a"))]).await;
    until_stored(&secured, 0).await;
    (0..3).for_each(|index| secured.store.kill(index));
    secured.store.start(0);
    secured.user(0, "alice").await.expect(404, GET, "").await;
    let mut stranger = secured.user(0, "stranger").await;
    stranger.expect(401, GET, "").await;
    assert!(!stranger.expect(503, "GET /readyz", "").await.text().contains("replicas"));

    secured.store.kill(0);
    std::fs::write(secured.store.data(0).join("policy"), "damaged").unwrap();
    secured.store.set_environment(0, &[]);
    secured.store.start(0);
    secured.store.until_known(0).await;
    assert_eq!(Http::default().get(&secured.store.spec(0).client_address, &GET[4..]).await.unwrap().status, 503);
    secured.store.kill(0);
    secured.store.set_environment(0, &secured.environment);
    secured.store.start(0);
    secured.user(0, "stranger").await.expect(503, GET, "").await;
    secured.store.start(1);
    until_enforced(&secured, 0).await;

    // The third member misses a version.
    secured.running = vec![0, 1];
    let version = secured.change(|policy| policy.rules.clear()).await;
    let started = Instant::now();
    secured.store.start(2);
    let first = secured.user(2, "alice").await.send(GET, "").await.status;
    assert!(first == 403 || started.elapsed().as_secs() >= 2, "it used its old copy without waiting");
    secured.running = vec![2];
    secured.until_all("it catches up", |status| status.policy_version == version).await;
    secured.user(2, "alice").await.expect(403, GET, "").await;
}

#[tokio::test]
async fn a_new_member_gets_ten_thousand_rules_before_it_serves() {
    let mut secured = Secured::with_users(2, &[("alice", owning("a"))]).await;
    let rule = |number| Rule { subjects: vec![Subject::user("alice")], allow: owning(&format!("{number}/")) };
    let mut admin = secured.admin(0).await;
    let epoch = admin.expect(200, "GET /admin/v1/plan", "").await.json()["epoch"].take();
    let started = Instant::now();
    secured
        .change(|policy: &mut Policy| {
            policy.rules.extend((0..10_000).map(|number| (format!("rule-{number}"), rule(number))))
        })
        .await;
    print_note(format!("10,000 rules were in effect after {:.0?}", started.elapsed()));
    assert_eq!(admin.expect(200, "GET /admin/v1/plan", "").await.json()["epoch"], epoch);

    let new = secured.store.add_node("node-3", "").await;
    admin.expect(200, "PUT /admin/v1/members", secured.store.members(&[0, 1, new])).await;
    until_enforced(&secured, new).await;
    secured.store.until_ready(new).await;
    secured.user(new, "alice").await.expect(404, "GET /v1/kv/9999/a?timeout=30s", "").await;
}

#[tokio::test]
async fn the_policy_survives_the_loss_of_the_whole_map_group() {
    let mut secured = Secured::with_users(4, &[("alice", owning("a"))]).await;
    let file = std::fs::read(secured.store.data(0).join("map")).unwrap();
    let voters = Map::decode(file[12..].to_vec().into()).unwrap().map_voters;
    let lost: Vec<String> = voters.iter().map(ToString::to_string).collect();
    let survivor = (0..4).find(|index| !lost.contains(&secured.store.spec(*index).id)).unwrap();
    lost.iter().for_each(|id| secured.store.kill(secured.store.index_of(id)));
    let mut admin = secured.admin(survivor).await;
    let recover =
        async || (admin.send("POST /admin/v1/recovery", json!({"give_up": lost})).await.status == 200).then_some(());
    until("the store is recovered", WAIT_LIMIT, recover).await;
    until_enforced(&secured, survivor).await;
    secured.running = vec![survivor];
    assert_eq!(secured.change(|policy| assert!(policy.rules.remove("alice").is_some())).await, 5);
}
