//! A subject sees only its own names in the reports about a store, and can't use up the requests of another one.

use std::time::Instant;

use annulus_access::{Can, Grant};
use annulus_harness::{Etcd, problem, until};
use serde_json::{Value, json};

use super::secured::{Secured, WAIT_LIMIT, owning};

async fn with_teams(parts: Value) -> Secured {
    let users = [("alice", owning("apple/")), ("bob", owning("berry/")), ("root", vec![Grant::store(&[Can::Admin])])];
    let secured = Secured::with_users(3, &users).await;
    let mut admin = secured.admin(0).await;
    let mut policy = admin.expect(200, "GET /admin/v1/policy", "").await.json();
    policy.as_object_mut().unwrap().extend(parts.as_object().unwrap().clone());
    let version = admin.expect(200, "PUT /admin/v1/policy", policy).await.json()["version"].take();
    secured.until_all("the policy is in effect", |status| version == status.policy_version).await;
    secured
}

#[tokio::test]
async fn reports_have_only_the_names_that_a_subject_may_read() {
    let quotas = json!([{"keys": "apple/", "max_keys": 99}, {"keys": "berry/", "max_keys": 99}]);
    let secured = with_teams(json!({"audit": {"keys": [""]}, "limits": {"teams": {"quotas": quotas}}})).await;
    let (mut alice, mut bob, mut root) =
        (secured.user(0, "alice").await, secured.user(1, "bob").await, secured.user(2, "root").await);
    for path in ["top", "usage", "audit"] {
        until(path, WAIT_LIMIT, async || {
            for (user, prefix) in [(&mut alice, "apple"), (&mut bob, "berry")] {
                user.send(&format!("PUT /v1/kv/{prefix}/key"), "secret").await;
                user.send(&format!("POST /v1/locks/{prefix}%2Flock"), json!({"owner": "me", "ttl_ms": 1000})).await;
            }
            let own = alice.expect(200, &format!("GET /v1/{path}"), "").await.text();
            assert!(!own.contains("berry") && !own.contains("bob") && !own.contains("secret"), "{own}");
            let all = root.expect(200, &format!("GET /v1/{path}"), "").await.text();
            (own.contains("apple/") && all.contains("apple/") && all.contains("berry/")).then_some(())
        })
        .await;
    }
    for query in ["usage?prefix=berry/", "audit?key=berry/key", "audit?prefix=b", "audit?keyspace=default", "overview"]
    {
        alice.expect(403, &format!("GET /v1/{query}"), "").await;
    }
    assert_eq!(alice.expect(200, "GET /v1/usage", "").await.json()["total"]["keys"], 1);
    assert_eq!(
        bob.expect(200, "GET /v1/audit?key=berry/key", "").await.json()["events"][0]["client"]["subject"],
        "bob"
    );
    assert!(!secured.audited(r#""key":"berry/key""#).await.contains("/admin/v1/questions"));

    [1, 2].into_iter().for_each(|index| secured.store.set_paused(index, true));
    let mut bob = secured.user(0, "bob").await;
    bob.send("PUT /v1/kv/berry/slow?timeout=500ms", "").await;
    until("bob sees the request", WAIT_LIMIT, async || {
        bob.send("GET /v1/slow", "").await.text().contains("berry/slow").then_some(())
    })
    .await;
    assert!(!alice.expect(200, "GET /v1/slow", "").await.text().contains("berry"));
}

#[tokio::test]
async fn a_subject_at_its_limit_still_reads_and_deletes_and_others_are_not_limited() {
    let secured =
        with_teams(json!({"limits": {"alice": {"subjects": [{"user": "alice"}], "requests_per_second": 2}}})).await;
    let (mut alice, mut bob) = (secured.user(0, "alice").await, secured.user(0, "bob").await);
    let (started, mut admitted) = (Instant::now(), 0.0);
    let rejected = until("a write is rejected", WAIT_LIMIT, async || {
        for _ in 0..20 {
            match alice.send("PUT /v1/kv/apple/key", "").await {
                response if response.status == 429 => return Some(response),
                _ => admitted += 1.0,
            }
        }
        None
    })
    .await;
    assert!(admitted <= 2.0 + 2.0 * started.elapsed().as_secs_f64(), "{admitted}");
    assert_eq!((problem(&rejected), &rejected.json()["limit"]), ("rate-limited".to_owned(), &json!(2)));
    assert!(!rejected.header("retry-after").is_empty());
    let mut alice = secured.user(0, "alice").await;
    alice.expect(200, "GET /v1/kv/apple/key", "").await;
    alice.expect(204, "DELETE /v1/kv/apple/key", "").await;
    for number in 0..20 {
        alice.expect(200, "GET /v1/ring", "").await;
        bob.expect(201, &format!("PUT /v1/kv/berry/{number}"), "").await;
    }
}

#[tokio::test]
async fn each_item_of_a_batch_counts_for_rights_quotas_limits_and_the_audit() {
    let limits = json!({
        "alice": {"subjects": [{"user": "alice"}], "requests_per_second": 2},
        "bob": {"quotas": [{"keys": "berry/full/", "max_keys": 0}]},
    });
    let secured = with_teams(json!({"audit": {"keys": ["berry/"]}, "limits": limits})).await;
    let statuses = async |user: &str, items: Value| {
        let response = secured.user(0, user).await.expect(200, "POST /v1/batch", json!({ "items": items })).await;
        let mut results =
            Vec::from_iter(response.text().lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
        results.sort_by_key(|result| result["index"].as_u64());
        Vec::from_iter(results.iter().map(|result| result["status"].as_u64().unwrap()))
    };
    let put = |key: &str| json!({"put": {"key": key, "value": ""}});
    let fenced = json!({"delete": {"key": "berry/key", "fence": "apple%2Flock=1"}});
    let items =
        json!([put("berry/key"), put("apple/key"), {"get": {"key": "apple/key"}}, fenced, put("berry/full/key")]);
    let results = statuses("bob", items).await;
    assert_eq!(results[..4], [201, 403, 403, 403]);
    assert!(results[4] >= 400, "{results:?}");
    assert!(secured.audited(r#""key":"berry/key""#).await.contains(r#""status":403"#));

    let results = statuses("alice", json!(vec![put("apple/key"); 200])).await;
    assert!(results.iter().filter(|status| **status == 429).count() > 150 && results[0] < 300, "{results:?}");
}

#[tokio::test]
async fn the_usage_and_the_keys_of_a_keyspace_have_only_the_prefixes_that_a_subject_may_read() {
    let rule = |user, keys| {
        let allow = json!([{"keys": keys, "can": ["read", "write"]}]);
        json!({"subjects": [{"user": user}], "keyspace": "shop", "allow": allow})
    };
    let rules = json!({"alice": rule("alice", "apple/"), "bob": rule("bob", "berry/")});
    let secured = with_teams(json!({"prefix_rules": rules})).await;
    secured.admin(0).await.expect(200, "POST /admin/v1/keyspaces/shop", json!({})).await;
    let (mut alice, mut bob, mut root) =
        (secured.user(0, "alice").await, secured.user(1, "bob").await, secured.user(2, "root").await);
    for (user, key) in [(&mut alice, "apple/key"), (&mut bob, "berry/key")] {
        user.expect(200, "POST /v3/kv/put", json!({"key": Etcd::encode(key)})).await;
    }
    for path in ["usage?keyspace=shop", "keyspaces/shop/keys?limit=9"] {
        let own = alice.expect(200, &format!("GET /v1/{path}"), "").await.text();
        assert!(own.contains("apple/key") && !own.contains("berry"), "{own}");
        let all = root.expect(200, &format!("GET /v1/{path}"), "").await.text();
        assert!(all.contains("apple/key") && all.contains("berry/key"), "{all}");
        alice.expect(403, &format!("GET /v1/{path}&prefix=berry/"), "").await;
        alice.expect(403, &format!("GET /v1/{}", path.replace("shop", "other")), "").await;
    }
    assert_eq!(alice.expect(200, "GET /v1/usage?keyspace=shop", "").await.json()["total"]["keys"], 1);
}
