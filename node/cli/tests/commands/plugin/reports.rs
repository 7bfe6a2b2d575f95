//! `kube usage` and similar commands against members with fixed responses.

use annulus_api::problem::{Kind, Problem};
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
