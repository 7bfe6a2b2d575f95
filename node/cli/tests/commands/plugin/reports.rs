//! `kube usage` and similar commands against members with fixed responses.

use annulus_api::problem::{Kind, Problem};
use http::Method;
use serde_json::json;

use super::fixture::{Fake, rejection, with_stores};

#[tokio::test]
async fn a_report_comes_from_the_first_member_that_has_it() {
    let fake = Fake::intercepting(&with_stores(&["demo"]), |request| {
        let (pod, path) = request.path.split_once("/proxy/v1/")?;
        let amount = json!({"keys": 2, "bytes": 2048, "accuracy": "estimate"});
        Some(match path.split('?').next()? {
            _ if pod.contains("/demo-a:") => rejection(503, "connection refused"),
            "usage" => (200, json!({"prefix": "", "total": amount, "entries": []})),
            "locks" => (200, json!({"items": [], "cursor": null})),
            "audit" => (400, json!(Problem::new(Kind::InvalidParameter, "the keyspace is invalid"))),
            _ => (404, json!(Problem::new(Kind::UnknownPath, ""))),
        })
    })
    .await;
    for (line, expected, words) in [
        ("usage --cluster demo", 0, "~2.00 KiB"),
        ("usage -o json", 0, r#""accuracy":"estimate""#),
        ("locks", 0, ""),
        ("audit --keyspace ?", 1, "the keyspace is invalid"),
        ("top", 1, "a newer release"),
    ] {
        let (code, shown, stderr) = fake.run(&Vec::from_iter(line.split(' '))).await;
        assert!(code == expected && format!("{shown}{stderr}").contains(words), "{line}: {code}: {shown}{stderr}");
    }
}

#[tokio::test]
async fn a_lease_is_revoked_at_most_once_and_only_after_a_confirmation() {
    let fake = Fake::intercepting(&with_stores(&["demo"]), |request| {
        let (pod, path) = request.path.split_once("/proxy/v1/keyspaces/")?;
        let lease =
            json!({"id": "7", "ttl_ms": 1, "left_ms": 1, "is_age_exact": false, "keys": [], "more_keys": false});
        Some(match path.split('/').next()? {
            _ if pod.contains("/demo-a:") => rejection(503, "connection refused"),
            _ if request.method == Method::GET => {
                (200, json!({"members": 3, "missing": [], "leases": [lease], "locks": [], "total": 1, "more": false}))
            }
            "shop" => (200, lease),
            "busy" => (503, json!(Problem::new(Kind::NoLeader, "no leader"))),
            _ => rejection(503, "the connection broke"),
        })
    })
    .await;
    for (line, expected, words) in [
        ("locks --keyspace shop", 0, "No lock or election"),
        ("leases --keyspace shop --cluster demo", 0, "unknown"),
        ("leases revoke 7 --keyspace shop", 2, "Add --yes"),
        ("leases revoke 7 --keyspace shop --yes --cluster demo", 0, "is revoked"),
        ("leases revoke 7 --keyspace busy --yes", 4, "no leader"),
        ("leases revoke 7 --keyspace lost --yes", 3, "the outcome is unknown"),
    ] {
        let (code, shown, stderr) = fake.run(&Vec::from_iter(line.split(' '))).await;
        assert!(code == expected && format!("{shown}{stderr}").contains(words), "{line}: {code}: {shown}{stderr}");
    }
    assert_eq!(fake.received().iter().filter(|request| request.method == Method::DELETE).count(), 3);
}
