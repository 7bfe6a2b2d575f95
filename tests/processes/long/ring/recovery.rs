//! `annulus members recover`, with real processes and disks.

use std::time::Duration;

use annulus_core::recovery::{JUMP, Request, Step};
use annulus_harness::{Http, Store, until};
use http::Method;
use serde_json::{Value, json};

use super::command_line::Shell;

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const PATH: &str = "/admin/v1/recovery";

/// Waits until the first member reports `lost` lost members, and returns the recovery preview.
async fn preview(store: &Store, lost: usize) -> Value {
    until("the lost members are known", WAIT_LIMIT, async || {
        let preview = store.admin_request(0, Method::GET, PATH, None, String::new()).await.json();
        let found = preview["members"].as_array()?.iter().filter(|member| member["lost"].is_string()).count();
        (found == lost).then_some(preview)
    })
    .await
}

#[tokio::test]
async fn one_of_three_members_continues_and_the_others_are_rejected() {
    let mut store = Store::with(&["", "", ""], &[("ANNULUS_LANES", "2")]).await;
    let address = store.addresses(&[0]).remove(0);
    let shell = Shell(address.clone());
    store.kill(2);
    // With two members, the first one has every acknowledged write.
    (0..20).for_each(|key| drop(shell.succeeds(&format!("put key-{key} value --idempotency-key first"))));
    assert_eq!(preview(&store, 1).await["needed"], false);
    assert!(shell.succeeds("members recover --give-up node-3").contains("needs no recovery"));
    let only_one = json!({"give_up": [store.spec(2).id]}).to_string();
    assert_eq!(store.admin_request(0, Method::POST, PATH, None, only_one.clone()).await.status, 409);

    store.kill(1);
    preview(&store, 2).await;
    assert_eq!(store.admin_request(0, Method::POST, PATH, None, only_one).await.status, 409);
    let shown = shell.succeeds("members recover --dry-run");
    assert!(shown.contains("node-2  LOST") && shown.contains("Partitions: 0 complete"), "{shown}");
    assert!(shell.fails("members recover", 2).contains("--give-up node-2,node-3"));
    assert!(shell.fails("members recover --give-up node-2", 1).contains("Nothing was changed"));
    assert!(shell.succeeds("members recover --give-up node-3,node-2").contains("annulus members replicas 3"));
    store.kill(0);
    store.start(0);
    store.until_ready(0).await;
    assert_eq!(shell.succeeds("scan key-").lines().count(), 20);
    let written = Http::default().put(&address, "key-0", "new").await.expect("a response");
    assert!(written.version() > Some(JUMP), "{written:?}");
    assert!(shell.succeeds("history").contains("the store was recovered without"));

    for index in [1, 2] {
        store.start(index);
        store.until_logged(index, "a recovery removed this member").await;
        assert!(store.ready_text(index).await.contains("a recovery removed this member"));
    }
    assert!(
        Shell(store.addresses(&[1]).remove(0))
            .fails("status --timeout 2s", 4)
            .contains("a recovery removed this member")
    );
    let old = Http::default().put(&store.addresses(&[1])[0], "key-0?timeout=2s", "old").await.expect("a response");
    assert_eq!(old.status, 503, "two members of the old store are no quorum");
    assert!(shell.fails(&format!("members add {}", store.spec(1).admin_address), 1).contains("empty volume"));

    let new = [store.add_node("node-4", "").await, store.add_node("node-5", "").await];
    shell.succeeds(&format!("members add {} {}", store.spec(new[0]).admin_address, store.spec(new[1]).admin_address));
    shell.succeeds("members replicas 3 --wait");
    store.kill(0);
    assert_eq!(Shell(store.addresses(&new).join(",")).succeeds("scan key-").lines().count(), 20);
}

#[tokio::test]
async fn an_interrupted_recovery_is_repeated_and_loses_only_what_it_reports() {
    let mut store = Store::of(5).await;
    let shell = Shell(store.addresses(&[0]).remove(0));
    let keys: Vec<String> = (0..60).map(|key| format!("key-{key}")).collect();
    keys.iter().for_each(|key| drop(shell.succeeds(&format!("put {key} value --idempotency-key first"))));
    let ring = store.ring(0).await.expect("a ring");
    [2, 3, 4].into_iter().for_each(|index| store.kill(index));

    let pause = Request { member: store.spec(1).id.parse().expect("an id"), step: Step::Pause(1) };
    let (http, path) = (Http::default(), format!("{PATH}/step"));
    let paused = http.send(Method::POST, &store.spec(1).admin_address, &path, &[], pause.encode()).await;
    assert_eq!(paused.expect("a response").status, 200);
    store.kill(1);
    store.start(1);
    store.until_known(1).await;
    assert!(store.ready_text(1).await.contains("paused for a recovery"));
    assert_eq!(preview(&store, 3).await["interrupted"], true);

    let recovered = shell.json("members recover --give-up node-3,node-4,node-5");
    assert_eq!((&recovered["epoch"], &recovered["replication_factor"]), (&json!(2 * JUMP), &json!(2)));
    store.until_settled(2 * JUMP).await;
    let listed = shell.succeeds("scan key-");
    for key in &keys {
        let loss = &recovered["partitions"][ring.partition_of(key.as_bytes()).0 as usize]["loss"];
        let exists = listed.split_whitespace().any(|word| word == key);
        assert!(loss == "latest-writes" || exists == (loss == "nothing"), "{key}: {loss}");
        shell.succeeds(&format!("put {key} again --idempotency-key second"));
    }
}
