//! `kube keyspaces` against members with fixed responses.

use annulus_api::problem::{Kind, Problem};
use http::Method;
use serde_json::json;

use super::fixture::{Fake, rejection, with_stores};

#[tokio::test]
async fn a_change_of_a_keyspace_is_sent_once_to_a_member_that_responds() {
    let fake = Fake::intercepting(&with_stores(&["demo"]), |request| {
let (pod, path) = request.path.split_once(":7071/proxy/")?;
let keyspace = json!({"name": "shop", "partition": 7, "revision": 9, "compacted_revision": 0, "keys": 3, "leases": 0,
                              "bytes": 500, "history_bytes": 0, "quota_bytes": 1 << 20, "history_ms": 60_000});
Some(match path.split('?').next()?.rsplit('/').next()? {
_ if pod.ends_with("/demo-a") => rejection(503, "connection refused"),
"keyspaces" => (200, json!({"keyspaces": [keyspace], "unavailable": [5]})),
"lost" => rejection(503, "connection reset"),
"older" => (404, json!(Problem::new(Kind::UnknownPath, ""))),
_ => (200, keyspace),
})
}).await;
    for (line, expected, words) in [
        ("keyspaces", 4, "did not respond: 5"),
        ("keyspaces change shop --quota 1Mi --cluster demo", 0, "shop changed"),
        ("keyspaces delete shop", 2, "`shop` with 3 keys"),
        ("keyspaces delete lost --yes", 3, "outcome unknown"),
        ("keyspaces create older", 1, "all members run a release"),
    ] {
        let (code, shown, stderr) = fake.run(&Vec::from_iter(line.split(' '))).await;
        assert!(code == expected && format!("{shown}{stderr}").contains(words), "{line}: {code}: {shown}{stderr}");
    }
    assert_eq!(fake.bodies(&Method::PATCH)[0].1, json!({"quota_bytes": 1 << 20}));
    assert_eq!(fake.received().iter().filter(|request| request.method == Method::DELETE).count(), 1);
}
