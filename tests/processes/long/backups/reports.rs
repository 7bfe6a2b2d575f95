//! The last backup and the last archived point, as `/v1/overview` and the metrics of the members show them.

use std::time::{SystemTime, UNIX_EPOCH};

use annulus_core::map::level::INSIGHT_LEVEL;
use annulus_harness::{Http, Store, until};
use annulus_test_s3::Faults;
use serde_json::Value;

use super::scene::{Storage, WAIT_LIMIT, store};
use crate::keyspaces::scene::shell;

const ARCHIVE: &str = "create URL --key-file key --continuous --interval 200ms";

fn now_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

/// Waits until the overview has a point from this time on, and returns the overview.
async fn overview_from(http: &Http, address: &str, from_ms: u64) -> Value {
    until("the overview has a new point", WAIT_LIMIT, async || {
        let overview = http.get(address, "/v1/overview").await.ok().filter(|response| response.status == 200)?.json();
        (overview["last_point"]["time_ms"].as_u64()? >= from_ms).then_some(overview)
    })
    .await
}

#[tokio::test]
async fn an_idle_store_shows_the_points_that_its_archive_has_stored() {
    let (storage, dev, began_ms) = (Storage::start(), store(1, 2).await, now_ms());
    let (http, address) = (Http::with_credentials(dev.credentials()), dev.address(0));
    let before = http.get(&address, "/v1/overview").await.unwrap().json();
    assert_eq!((before.get("last_backup"), before.get("last_point")), (None, None));

    let archiver = storage.spawn(Some(&dev), ARCHIVE);
    let backup = overview_from(&http, &address, began_ms).await["last_backup"].take();
    assert_eq!(backup["id"], storage.json(None, "list URL --key-file key")["backups"][0]["name"]);
    assert!((began_ms..=now_ms()).contains(&backup["finished_ms"].as_u64().unwrap()), "{backup}");
    assert_eq!(overview_from(&http, &address, now_ms()).await["last_backup"], backup, "a point is not a new backup");

    // The archiver still runs, but can't store its points.
    storage.server.set_faults(Faults { expire_after_requests: Some(0), ..Faults::default() });
    let (failing_ms, requests) = (now_ms(), storage.server.requests());
    until("the archiver keeps failing", WAIT_LIMIT, async || {
        (storage.server.requests() > requests + 2 && now_ms() > failing_ms + 2000).then_some(())
    })
    .await;
    let point_ms = overview_from(&http, &address, began_ms).await["last_point"]["time_ms"].as_u64().unwrap();
    drop(archiver);
    storage.server.set_faults(Faults::default());
    let stored = storage.json(None, "list URL --key-file key")["periods"][0]["to"].take();
    let stored: jiff::Timestamp = stored.as_str().unwrap().parse().unwrap();
    assert!(point_ms.cast_signed() <= stored.as_millisecond(), "{point_ms} is after {stored}");

    let _successor = storage.spawn(Some(&dev), ARCHIVE);
    assert_ne!(overview_from(&http, &address, now_ms()).await["last_backup"], backup);
}

#[tokio::test]
async fn new_and_restarted_members_export_the_times_that_they_have_missed() {
    let mut store = Store::of(3).await;
    store.until_format_level(INSIGHT_LEVEL).await;
    let times = async |store: &Store, index| {
        let backup = store.metric(index, "annulus_last_backup_timestamp_seconds").await?;
        Some((backup, store.metric(index, "annulus_last_point_timestamp_seconds").await?))
    };
    assert_eq!(times(&store, 0).await, Some((0.0, 0.0)));
    store.end(2).await;
    let client = annulus_client::Client::builder(store.addresses(&[0])).deadline(WAIT_LIMIT).build().unwrap();
    client.admin().await.unwrap().report_archive("continuous", 5000, 7000).await.unwrap();

    store.start(2);
    let new = store.add_node("new", "").await;
    store.until_known(new).await;
    shell(&store, 0).run(&format!("members add {}", store.spec(new).admin_address), 0);
    store.until_known(2).await;
    for index in [0, 2, new] {
        until("the member has both times", WAIT_LIMIT, async || {
            (times(&store, index).await? == (5.0, 7.0)).then_some(())
        })
        .await;
    }
}
