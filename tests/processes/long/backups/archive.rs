//! Continuous archiving, and restores to a point in time.

use std::time::Duration;

use annulus_client::PutOptions;
use annulus_harness::{Bank, Http, free_ports, until};
use annulus_test_s3::Faults;
use serde_json::Value;

use super::scene::{Storage, WAIT_LIMIT, balance, client, content, fill, finish, store};

/// Waits until the archive has a point after the current time. Returns the time of that point.
pub(super) async fn next_point(storage: &Storage) -> String {
    let now = format!("{:.3}", jiff::Timestamp::now());
    until("the archive has a new point", WAIT_LIMIT, async || {
        let listed = finish(&mut storage.spawn(None, "list URL --key-file key -o json")).text;
        let listed: Value = serde_json::from_str(&listed).ok()?;
        listed["periods"]
            .as_array()?
            .iter()
            .filter_map(|period| period["to"].as_str())
            .find(|to| **to > *now)
            .map(str::to_owned)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn any_archived_point_can_be_restored() {
    let (storage, mut dev, port) = (Storage::start(), store(3, 4).await, free_ports(&[0]));
    let (old, probes) = (client(&dev), format!("127.0.0.1:{port}"));
    fill(&old, 100, 100).await;
    let arguments =
        format!("create URL --key-file key --continuous --interval 300ms --full-every 4s --listen {probes}");
    let archiver = storage.spawn(Some(&dev), &arguments);
    until("the archiver is ready", WAIT_LIMIT, async || Http::default().ready(&probes).await.then_some(())).await;
    let bank = Bank::open(dev.addresses()).await;
    bank.until_progress(30).await;
    let during_transfers = next_point(&storage).await;
    let killed = dev.kill(1);
    bank.until_progress(30).await;
    dev.until_restarted(1, killed).await;
    bank.close().await;

    fill(&old, 150, 50).await;
    old.touch(["data/00001"], Some(Duration::from_secs(3600))).await.unwrap();
    old.put_with("gone", "", &PutOptions { ttl: Some(Duration::from_millis(1)), ..PutOptions::default() })
        .await
        .unwrap();
    until("the key expires", WAIT_LIMIT, async || old.get("gone").await.unwrap().is_none().then_some(())).await;
    let before_mistake = (content(&dev).await, next_point(&storage).await);
    storage.server.set_faults(Faults { expire_after_requests: Some(0), ..Faults::default() });
    let requests = storage.server.requests();
    old.delete_some("data/", None).await.unwrap();
    until("the archiver has failed", WAIT_LIMIT, async || (storage.server.requests() > requests + 2).then_some(()))
        .await;
    storage.server.set_faults(Faults::default());
    let latest = (content(&dev).await, next_point(&storage).await);

    // The store loses the archiver's moment, so a new chain starts.
    let admin = old.admin().await.unwrap();
    storage.server.set_faults(Faults { stall_from_request: Some(1), ..Faults::default() });
    until("the archiver stalls", WAIT_LIMIT, async || (storage.server.stalled_requests() > 0).then_some(())).await;
    for id in admin.moments().await.unwrap() {
        admin.end_moment(id).await.unwrap();
    }
    storage.server.set_faults(Faults::default());
    next_point(&storage).await;
    drop((archiver, dev));

    storage.check(None, "verify URL --key-file key", 0, "no damage");
    for (expected, time) in
        [(None, during_transfers), (Some(before_mistake.0), before_mistake.1), (Some(latest.0), latest.1)]
    {
        let dev = store(1, 2).await;
        assert_eq!(storage.json(Some(&dev), &format!("restore URL --key-file key --time {time}"))["time"], time);
        let restored = content(&dev).await;
        assert_eq!(balance(&restored), 12_000);
        assert!(expected.is_none_or(|expected| expected == restored), "the keys at {time}");
    }
}

#[tokio::test]
async fn old_points_are_deleted() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    fill(&client(&dev), 20, 100).await;
    let _archiver = storage
        .spawn(Some(&dev), "create URL --key-file key --continuous --interval 100ms --full-every 1s --keep-for 1s");
    let first = next_point(&storage).await;
    until("the first point is deleted", WAIT_LIMIT, async || {
        let listed = storage.json(None, "list URL --key-file key");
        (*listed["periods"][0]["from"].as_str()? > *first).then_some(())
    })
    .await;
    storage.check(Some(&dev), &format!("restore URL --key-file key --time {first}"), 2, "");
}

#[tokio::test]
async fn the_archive_starts_again_if_its_backup_is_deleted() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    let _archiver = storage.spawn(Some(&dev), "create URL --key-file key --continuous --interval 100ms");
    next_point(&storage).await;
    let name = storage.json(None, "list URL --key-file key")["backups"][0]["name"].take();
    storage.check(None, &format!("delete URL --key-file key --name {}", name.as_str().unwrap()), 0, "is deleted");
    next_point(&storage).await;
}
