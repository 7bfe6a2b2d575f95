//! Clients and sidecars that follow a store that was replaced.

use std::time::Duration;

use annulus_client::watch::Kind;
use annulus_client::{Error, PutOptions};
use annulus_harness::{Dev, Events, Http, Sidecar, problem};
use http::Method;

async fn replace(dev: &mut Dev) {
    dev.interrupt(Duration::from_secs(30)).await;
    std::fs::remove_dir_all(dev.data()).unwrap();
    dev.start();
    dev.until_ready().await;
}

#[tokio::test]
async fn a_client_follows_the_new_store_without_the_locks_of_the_old_one() {
    let mut dev = Dev::ready().await;
    let builder = dev.credentials().builder(&dev.addresses()).deadline(Duration::from_secs(30));
    let (fixed, client) = (builder.clone().build().unwrap(), builder.follow_replaced_store(true).build().unwrap());
    fixed.put("old", "1").await.unwrap();
    let (mut watch, mut follow) = (client.watch().start().await.unwrap(), client.follow("").await.unwrap());
    assert_eq!(follow.next().await.unwrap()[0].key, "old");
    let old = client.lock("job").ttl(Duration::from_secs(600)).acquire().await.unwrap();
    replace(&mut dev).await;

    let mut event = watch.next().await.unwrap();
    while event.kind == Kind::Progress {
        event = watch.next().await.unwrap();
    }
    assert!(matches!(&event.kind, Kind::Reset { reason, .. } if reason == "other-store"), "{event:?}");
    assert_eq!(follow.next().await.unwrap(), []);
    assert!(matches!(fixed.get("old").await, Err(Error::TwoClusters { .. })));

    // The new store usually issues the same token.
    let new = client.lock("job").acquire().await.unwrap();
    let fenced = |lock: &annulus_client::lock::Lock| PutOptions { fence: Some(lock.fence()), ..PutOptions::default() };
    assert!(matches!(client.put_with("a", "1", &fenced(&old)).await, Err(Error::StaleToken(_))));
    assert!(matches!(client.txn().if_held(&old).put("a", "1").send().await, Err(Error::StaleToken(_))));
    assert!(matches!(old.release().await, Err(Error::LockNotHeld(_))));
    client.put_with("a", "1", &fenced(&new)).await.unwrap();
}

#[tokio::test]
async fn a_sidecar_keeps_its_watches_and_drops_its_locks() {
    let mut dev = Dev::ready().await;
    let mut environment = dev.credentials().environment();
    environment.push(("ANNULUS_SIDECAR_FOLLOW_REPLACED_STORE", "true".into()));
    let (sidecar, http) = (Sidecar::with(dev.addresses(), "pod", environment).await, Http::default());
    let address = sidecar.address();
    let acquired = http.send(Method::POST, &address, "/v1/locks/job", &[], r#"{"ttl_ms": 600000}"#).await.unwrap();
    assert_eq!(acquired.status, 200, "{}", acquired.text());
    let mut events = Events::open(&address, "", None).await;
    replace(&mut dev).await;

    assert_eq!(events.reset().await, ("other-store".to_owned(), Vec::new()));
    let fenced = http.send(Method::PUT, &address, "/v1/kv/a", &[("annulus-lock", "job")], "1").await.unwrap();
    assert_eq!(problem(&fenced), "lock-lost");
    assert_eq!(http.put(&address, "b", "1").await.unwrap().status, 201);
    assert_eq!(events.change().await.text("key"), "b");
}
