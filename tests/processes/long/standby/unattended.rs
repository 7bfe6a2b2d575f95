//! The commands and the settings with which the operator runs a standby.

use std::fs;

use annulus_harness::{Dev, Etcd, Http, until};
use rustix::process::Signal;

use super::scene::{Archive, FOLDER, rejection, until_followed};
use crate::backups::scene::{WAIT_LIMIT, client, content, fill, store, store_with};

const PROMOTE: &str = "standby promote ./archive --planned --wait --yes --result-file result";
const WAITING: &str = "waiting until the standby has a point";

async fn restart(dev: &mut Dev) {
    dev.kill_everything();
    dev.start();
    dev.until_ready().await;
}

async fn keyspace_names(dev: &Dev) -> Vec<String> {
    let list = client(dev).admin().await.unwrap().keyspaces().await.unwrap();
    assert!(list.unavailable.is_empty());
    list.keyspaces.into_iter().map(|keyspace| keyspace.name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_promotion_survives_restarts_and_a_cancellation() {
    let (archive, primary, mut standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 4).await);
    archive.check(&standby, "standby promote", "--wait --yes", 2, "--planned");
    archive.check(&standby, "standby promote", "--wait --planned", 2, "--yes");
    let promotion = archive.service(&standby, PROMOTE);
    promotion.until_logged("has no backups yet").await;
    fill(&client(&primary), 20, 10).await;
    let archiver = archive.archiver(&primary, "");
    archiver.until_logged("archiving the changes").await;
    promotion.until_logged(WAITING).await;

    // Without a first copy, a hand-over is not enough.
    archive.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    archive.check(&primary, "standby hand-over", "--cancel", 0, "accepts writes again");
    let follower = archive.follower(&standby, "");
    restart(&mut standby).await;
    client(&primary).put("after-the-cancellation", "").await.unwrap();
    until_followed(&primary, &standby).await;
    assert_eq!(rejection(&standby).await, "standby");

    promotion.signal(Signal::STOP);
    archive.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    archive.check(&primary, "standby hand-over", "--cancel", 0, "accepts writes again");
    promotion.signal(Signal::CONT);
    client(&primary).put("last", "").await.unwrap();
    let keys = content(&primary).await;
    archive.check(&primary, "standby hand-over", "--yes --result-file handed-over", 0, "has all writes");
    promotion.until_ended(0, "new versions are above").await;
    follower.until_ended(0, "was promoted").await;
    assert_eq!(content(&standby).await, keys);
    let mut first = archive.result();
    let handed_over = fs::read_to_string(archive.storage.folder.path().join("handed-over")).unwrap();
    assert!(handed_over.contains(first["time"].as_str().unwrap()), "{first} {handed_over}");

    archive.service(&standby, PROMOTE).until_ended(0, "promoted earlier").await;
    first["promoted"] = false.into();
    assert_eq!(archive.result(), first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_promotion_does_not_end_at_a_separate_copy() {
    let (archive, primary, copy) = (Archive::new(FOLDER), store(1, 2).await, store(1, 2).await);
    let (_archiver, follower) = (archive.archiver(&primary, ""), archive.follower(&copy, ""));
    until_followed(&primary, &copy).await;
    archive.check(&copy, "standby promote", "--separate --yes", 0, "a separate primary");
    follower.until_ended(0, "was promoted").await;

    let promotion = archive.service(&copy, PROMOTE);
    promotion.until_logged(WAITING).await;
    client(&primary).put("last", "").await.unwrap();
    archive.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    let _follower = archive.discarding_follower(&copy);
    promotion.until_ended(0, "new versions are above").await;
    assert_eq!(content(&copy).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_awaits_a_restore_has_all_roles() {
    let (archive, first) = (Archive::new(FOLDER), store(1, 2).await);
    let mut second = store_with(3, 4, &[("ANNULUS_AWAIT_RESTORE", "true")]).await;
    let (http, address, etcd) = (Http::default(), second.address(0), Etcd::at(&second.address(0)));
    assert_eq!(rejection(&second).await, "restoring");
    assert_eq!(http.get(&address, "/v1/kv/a?consistency=stale").await.unwrap().status, 503);
    assert!(etcd.put("row", "").await.is_err());

    // The primary is empty at first.
    let _archiver = archive.archiver(&first, "");
    let follower = archive.follower(&second, "");
    until_followed(&first, &second).await;
    assert_eq!(http.get(&address, "/v1/kv/a?consistency=stale").await.unwrap().status, 404);
    client(&first).put("a", "").await.unwrap();
    first.shell().run("keyspaces create shop", 0);
    Etcd::at(&first.address(0)).put("row", "").await.unwrap();
    restart(&mut second).await;
    until_followed(&first, &second).await;
    assert_eq!(rejection(&second).await, "standby");
    assert_eq!(keyspace_names(&second).await, ["default", "shop"]);

    archive.switch_over(&first, &second);
    follower.until_ended(0, "was promoted").await;
    restart(&mut second).await;
    fill(&client(&second), 40, 10).await;
    etcd.put("row", "new").await.unwrap();
    assert_eq!(content(&second).await.len(), 41);

    let _services = (archive.archiver(&second, ""), archive.follower(&first, ""));
    until("the old primary is a standby", WAIT_LIMIT, async || (rejection(&first).await == "standby").then_some(()))
        .await;
    until_followed(&second, &first).await;
    archive.switch_over(&second, &first);
    restart(&mut second).await;
    assert_eq!(rejection(&second).await, "not-primary");
    client(&first).put("b", "").await.unwrap();
    let _follower = archive.follower(&second, "");
    until_followed(&first, &second).await;
    archive.check(&second, "standby promote", "--yes", 0, "is the primary");
    fill(&client(&second), 40, 20).await;
    assert_eq!(keyspace_names(&second).await, ["default", "shop"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_awaits_a_restore_copies_keyspaces() {
    let (archive, primary) = (Archive::new(FOLDER), store(1, 2).await);
    let standby = store_with(1, 16, &[("ANNULUS_AWAIT_RESTORE", "true")]).await;
    Etcd::at(&primary.address(0)).put("row", "").await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    let _follower = archive.follower(&standby, "");
    until_followed(&primary, &standby).await;
    archive.check(&standby, "standby promote", "--separate --yes", 0, "a separate primary");
    // Also the partitions that have received no record accept writes.
    fill(&client(&standby), 100, 10).await;
    assert!(Etcd::at(&standby.address(0)).get("row").await.is_some());
}
