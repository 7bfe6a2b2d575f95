//! Resets that are interrupted, and the resets after a recovery.

use std::collections::BTreeMap;

use annulus_harness::{Event, Events, Shell, Store};

use super::client;

/// Applies an event of a reset to a copy. Returns whether the reset is complete.
fn apply(copy: &mut BTreeMap<String, String>, event: &Event) -> bool {
    match &*event.name {
        "put" => drop(copy.insert(event.text("key").to_owned(), event.text("value").to_owned())),
        "delete" => drop(copy.remove(event.text("key"))),
        name => assert_eq!(name, "progress", "{event:?}"),
    }
    event.name == "progress"
}

#[tokio::test]
async fn an_interrupted_reset_continues_at_any_member_with_the_changes_in_between() {
    let store = Store::with_partitions(3, 4).await;
    let (client, addresses) = (client(&store, &[0]), store.addresses(&[0, 1, 2]));
    let mut expected: BTreeMap<_, _> = (0..40).map(|number| (format!("k/{number:02}"), "old".to_owned())).collect();
    expected.insert(format!("k/{}", "x".repeat(4094)), "old".to_owned());
    for (key, value) in &expected {
        client.put(key, value.clone()).await.unwrap();
    }
    let query = "prefix=k/&values=true&current=true";
    let mut events = Events::open(&addresses[0], query, None).await;
    assert_eq!(events.next().await.name, "reset");
    let (mut event, mut copy, mut count) = (events.next().await, BTreeMap::new(), 0);
    while !apply(&mut copy, &event) {
        count += 1;
        if count % 10 == 0 {
            client.delete(event.text("key")).await.unwrap();
            expected.remove(event.text("key"));
        }
        assert!(event.id.len() < 8000 && count <= 45, "{count} events, the last with an id of {}", event.id.len());
        let address = &addresses[count % 3];
        let mut events = match count % 2 {
            0 => {
                Events::open_with(address, query, &[("last-event-id", &event.id), ("prefer", "wait=5, continue-reset")])
                    .await
            }
            _ => Events::open(address, &format!("{query}&continue_reset=true&from={}", event.id), None).await,
        };
        if count == 5 {
            let restarted = Events::open(address, query, Some(&event.id)).await.next().await;
            assert_eq!(restarted.text("reason"), "interrupted", "this client may lack the first part");
        }
        event = events.next().await;
    }
    assert_eq!(copy, expected);
}

#[tokio::test]
async fn an_interrupted_reset_starts_again_for_another_selection() {
    let store = Store::with_partitions(1, 4).await;
    let (client, address) = (client(&store, &[0]), &store.addresses(&[0])[0]);
    for key in ["a/1", "a/2", "b/1", "b/2"] {
        client.put(key, "x").await.unwrap();
    }
    let mut events = Events::open(address, "prefix=a/&prefix=c/&current=true", None).await;
    assert_eq!(events.next().await.name, "reset");
    let id = events.next().await.id;
    let continued = async |query: &str| Events::open(address, &format!("{query}&continue_reset=true"), Some(&id)).await;
    for (query, count) in
        [("prefix=b/", 2), ("prefix=", 4), ("prefix=a/&prefix=c/&values=true", 2), ("prefix=a/&lock_prefix=c/", 2)]
    {
        let (reason, keys) = continued(query).await.reset().await;
        assert_eq!((&*reason, keys.len()), ("interrupted", count), "{query}");
    }
    assert_eq!(continued("prefix=c/&prefix=a/").await.next().await.name, "put", "the order does not matter");
}

#[tokio::test]
async fn a_recovery_resets_the_watches_of_its_members_and_ends_those_of_the_others() {
    let mut store = Store::with_partitions(3, 4).await;
    let (addresses, folder) = (store.addresses(&[0, 1, 2]), tempfile::tempdir().unwrap());
    let first_id = Events::open(&addresses[0], "", None).await.next().await.id;
    client(&store, &[0]).put("kept", "1").await.unwrap();
    let mut events = Events::open(&addresses[0], "", Some(&first_id)).await;
    assert_eq!(events.change().await.text("key"), "kept");
    store.kill(0);
    let mut events = Events::open(&addresses[1], "", None).await;
    let others = Shell { folder: folder.path(), endpoint: addresses[1].clone(), credentials: Default::default() };
    others.run("put lost 1 --timeout 30s", 0);
    let lost = events.change().await;
    [1, 2].into_iter().for_each(|index| store.kill(index));
    store.start(0);
    store.until_known(0).await;
    Shell { endpoint: addresses[0].clone(), ..others }.run("members recover --give-up node-2,node-3", 0);
    store.until_ready(0).await;
    for id in [&first_id, &lost.id] {
        let reset = Events::open(&addresses[0], "", Some(id)).await.reset().await;
        assert_eq!(reset, ("changes-unavailable".to_owned(), vec!["kept".to_owned()]));
    }

    store.start(1);
    store.until_logged(1, "a recovery removed this member").await;
    let error = Events::open(&addresses[1], "", Some(&first_id)).await.next().await;
    assert!(error.text("detail").contains("a recovery removed this member") && error.id == first_id, "{error:?}");
}
