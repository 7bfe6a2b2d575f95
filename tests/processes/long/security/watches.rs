//! Watches follow the access rules, also when they change.

use annulus_access::{Can, Grant};

use super::secured::{Secured, owning};

#[tokio::test]
async fn a_watch_shows_only_what_the_current_rules_allow() {
    let reading =
        |prefixes: &[&str]| prefixes.iter().map(|prefix| Grant::keys(*prefix, &[Can::Read])).collect::<Vec<_>>();
    let secured = Secured::with_users(1, &[("writer", owning("")), ("reader", reading(&["a"]))]).await;
    let allow = async |prefixes: &[&str]| {
        secured.change(|policy| policy.rules.get_mut("reader").unwrap().allow = reading(prefixes)).await
    };
    let mut writer = secured.user(0, "writer").await;
    let mut events = secured.user(0, "reader").await.watch("GET /v1/watch").await;
    for key in ["b", "a"] {
        writer.expect(201, &format!("PUT /v1/kv/{key}"), "1").await;
    }
    let first = events.change().await;
    assert_eq!(first.text("key"), "a");

    allow(&["a", "b"]).await;
    let both = ("access-changed".to_owned(), vec!["a".to_owned(), "b".to_owned()]);
    assert_eq!(events.reset().await, both);
    // A client that was away during the change must also get the keys that it has never seen.
    let returning = format!("GET /v1/watch?from={}", first.id);
    assert_eq!(secured.user(0, "reader").await.watch(&returning).await.reset().await, both);

    let mut only_a = secured.user(0, "reader").await.watch("GET /v1/watch?prefix=a").await;
    allow(&["b"]).await;
    for key in ["a", "b"] {
        writer.expect(204, &format!("PUT /v1/kv/{key}"), "2").await;
    }
    let (reason, mut keys) = events.reset().await;
    keys.dedup();
    assert_eq!((&*reason, keys), ("access-changed", vec!["b".to_owned()]));
    let error = only_a.change().await;
    assert!(error.name == "error" && error.data["status"] == 403, "{error:?}");
    assert_eq!(only_a.try_next().await, None);

    let mut events = secured.user(0, "reader").await.watch("GET /v1/watch").await;
    secured.change(|policy| policy.tokens.truncate(1)).await;
    assert_eq!(events.change().await.data["status"], 401);
}
