//! `kube check` and `kube status` against members that report damage.

use std::sync::atomic::{AtomicU64, Ordering};

use http::Method;
use serde_json::{Value, json};

use super::fixture::{Fake, change_demo, rejection, with_stores};
use crate::damage::{check, damage, status};

/// Serves a store in which `demo-c` reports `found` after the first check. `demo-a` rejects checks, as during a restart.
async fn start(found: Value) -> Fake {
    let checks = AtomicU64::new(0);
    Fake::intercepting(&with_stores(&["demo"]), move |request| {
        let (pod, route) = request.path.split_once(":7071/proxy/admin/v1/")?;
        if route == "status" {
            let has_found = pod.ends_with("/demo-c") && checks.load(Ordering::Relaxed) > 0;
            return Some((200, status(&if has_found { found.clone() } else { json!({}) })));
        }
        if pod.ends_with("/demo-a") {
            return Some(rejection(503, "connection refused"));
        }
        checks.fetch_add(u64::from(request.method == Method::POST), Ordering::Relaxed);
        Some((200, check(0, checks.load(Ordering::Relaxed))))
    })
    .await
}

#[tokio::test]
async fn a_check_and_the_status_name_the_damaged_member() {
    for (found, codes, words) in [
        (damage(true), (5, 0), "demo-c had damaged data in partition 0"),
        (damage(false), (6, 6), "`kubectl annulus recover demo --namespace shop`"),
    ] {
        let fake = start(found).await;
        let (code, shown, stderr) = fake.run(&["check", "--stall-timeout", "100ms"]).await;
        assert!(code == codes.0 && shown.contains(words) && stderr.contains("demo-c"), "{code}: {shown}{stderr}");
        let (code, shown, _) = fake.run(&["status"]).await;
        assert!(code == codes.1 && shown.contains(words), "{code}: {shown}");
        assert!(shown.contains("\nlast complete check: 1970-01-01T00:00:05Z\n"), "{shown}");
    }
    assert_eq!(start(json!({})).await.run(&["check", "demo"]).await.0, 0);
}

#[tokio::test]
async fn without_access_to_the_members_the_status_shows_the_operators_condition() {
    let cluster = with_stores(&["demo"]);
    let condition = json!({"type": "DataIntact", "status": "False", "reason": "Damaged", "message": "demo-c in partition 3",
                           "lastTransitionTime": "2026-01-02T03:04:05Z"});
    let integrity = json!({"lastCompleteCheck": "2026-01-01T00:00:00Z"});
    change_demo(&cluster, &json!({"status": {"conditions": [condition], "integrity": integrity}}));
    let fake = Fake::intercepting(&cluster, |it| it.path.contains("/pods/").then(|| rejection(403, "no"))).await;
    let (code, shown, stderr) = fake.run(&["status"]).await;
    assert!(code == 6 && stderr.ends_with("#dataintact\n"), "{code}: {stderr}");
    assert!(shown.contains("damage: demo-c in partition 3") && shown.contains("check: 2026-01-01T"), "{shown}");
    let (code, _, stderr) = fake.run(&["check"]).await;
    assert!(code == 1 && stderr.contains("pods/portforward"), "{code}: {stderr}");
}
