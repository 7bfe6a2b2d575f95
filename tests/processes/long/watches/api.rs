//! Events, ids and errors over plain HTTP.

use std::time::Duration;

use annulus_client::PutOptions;
use annulus_harness::{Dev, Events, Http, Sidecar, Store, problem};
use serde_json::json;

use super::client;

#[tokio::test]
async fn members_and_sidecars_report_every_kind_of_change() {
    let store = Store::of(3).await;
    let (client, sidecar) = (client(&store, &[0]), Sidecar::of(store.addresses(&[0, 1, 2]), "pod").await);
    for address in [store.addresses(&[1]).remove(0), sidecar.address()] {
        let mut events = Events::open(&address, "prefix=a/&key=b&locks=job&values=true", None).await;
        assert_eq!(events.next().await.name, "progress");
        let mut expect = async |name: &str| {
            let event = events.change().await;
            assert!(event.name == name && event.id.len() <= 200, "{event:?}");
            event.data
        };

        client.put("b2", "not watched").await.unwrap();
        let text = "two\n\nevent: delete\r\n";
        let version = client.put("b", text).await.unwrap().version.0;
        assert_eq!(expect("put").await, json!({"key": "b", "version": version, "value": text}));
        client.delete("b").await.unwrap();
        let deleted = expect("delete").await;
        assert!(deleted["version"].as_u64() > Some(version) && deleted["expired"] == false, "{deleted}");

        let options = PutOptions { ttl: Some(Duration::from_secs(1)), ..PutOptions::default() };
        client.put_with(b"a/\xff", &b"\xfe"[..], &options).await.unwrap();
        let put = expect("put").await;
        assert!(put["key_base64"] == "YS//" && put["value_base64"] == "/g==" && put["ttl_ms"].is_u64(), "{put}");
        assert_eq!(expect("delete").await["expired"], true);

        client.txn().if_exists("b", true).put("a/skipped", "1").send().await.unwrap();
        client.txn().put("a/1", "x").put("a/2", "x").send().await.unwrap();
        let keys = [expect("put").await["key"].take(), expect("put").await["key"].take()];
        assert!(keys.contains(&json!("a/1")) && keys.contains(&json!("a/2")), "{keys:?}");

        let lock = client.lock("job").owner("anna").acquire().await.unwrap();
        let holder = expect("lock").await["holders"][0].take();
        assert!(holder["owner"] == "anna" && holder["token"] == lock.token(), "{holder}");
        lock.release().await.unwrap();
        assert_eq!(expect("lock").await, json!({"name": "job", "holders": []}));
    }
}

#[tokio::test]
async fn a_watch_continues_after_a_listing_and_after_every_event() {
    let store = Store::of(3).await;
    let (client, addresses) = (client(&store, &[0]), store.addresses(&[0, 1, 2]));
    client.put("k/listed", "1").await.unwrap();
    let listing = Http::default().get(&addresses[0], "/v1/kv?prefix=k/").await.unwrap().json();
    let mut written: Vec<_> = (0..30).map(|number| format!("k/{number:02}")).collect();
    for key in &written {
        client.put(key, "1").await.unwrap();
    }
    // As an `EventSource` does, each request has the first URL and the last id.
    let query = format!("prefix=k/&from={}", listing["id"].as_str().unwrap());
    let (mut last_id, mut seen) = (None, Vec::new());
    for turn in 0..=written.len() {
        let mut events = Events::open(&addresses[turn % 3], &query, last_id.as_deref()).await;
        if turn == 30 {
            client.put("k/last", "1").await.unwrap();
        }
        let event = events.change().await;
        seen.push(event.text("key").to_owned());
        last_id = Some(event.id);
    }
    seen.sort();
    written.push("k/last".to_owned());
    assert_eq!(seen, written);
}

#[tokio::test]
async fn an_id_that_no_longer_works_causes_a_reset() {
    let mut store = Store::with(&[""], &[("ANNULUS_OVERLAY_MAX_AGE", "100ms")]).await;
    let (client, address) = (client(&store, &[0]), store.addresses(&[0]).remove(0));
    for key in ["a", "b"] {
        client.put(key, "1").await.unwrap();
    }
    let mut events = Events::open(&address, "current=true", None).await;
    let in_reset = events.next().await.id;
    let keys = |keys: [&str; 2]| keys.map(str::to_owned).to_vec();
    let reset = async |address: &str, id: &str| Events::open(address, "", Some(id)).await.reset().await;
    assert_eq!(reset(&address, &in_reset).await, ("interrupted".to_owned(), keys(["a", "b"])));

    let id = Events::open(&address, "", None).await.next().await.id;
    let other = Store::of(1).await;
    assert_eq!(reset(&other.addresses(&[0])[0], &id).await, ("other-store".to_owned(), Vec::new()));

    client.delete("a").await.unwrap();
    client.put("c", "1").await.unwrap();
    assert!(store.end(0).await.success());
    store.start(0);
    store.until_ready(0).await;
    assert_eq!(reset(&address, &id).await, ("changes-unavailable".to_owned(), keys(["b", "c"])));
}

#[tokio::test]
async fn a_new_store_accepts_a_watch_as_soon_as_it_is_ready() {
    let dev = Dev::ready().await;
    let mut events = Events::open(&dev.address(2), "progress=1s", None).await;
    for _ in 0..3 {
        assert_eq!(events.next().await.name, "progress");
    }
}

#[tokio::test]
async fn invalid_requests_name_their_fault() {
    let store = Store::of(1).await;
    let sidecar = Sidecar::of(store.addresses(&[0]), "pod").await;
    let too_many = "key=a&".repeat(65);
    for address in [store.addresses(&[0]).remove(0), sidecar.address()] {
        for (query, text) in [
            ("prefx=a", "prefx"),
            ("values=maybe", "values"),
            ("from=12", "send the whole id"),
            ("progress=5ms", "from 1s to 1m"),
            ("key=", "key"),
            (&too_many, "at most 64"),
        ] {
            let response = Http::default().get(&address, &format!("/v1/watch?{query}")).await.unwrap();
            assert!(response.status == 400 && response.text().contains(text), "{query}: {}", response.text());
        }
        let headers = [("last-event-id", "???")];
        let response = Http::default().send(http::Method::GET, &address, "/v1/watch", &headers, "").await.unwrap();
        assert_eq!(problem(&response), "invalid-header");
    }
}
