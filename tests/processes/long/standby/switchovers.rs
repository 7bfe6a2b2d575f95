//! Planned switchovers.

use ::http::Method;
use annulus_harness::{Dev, Etcd, Http, HttpResponse, alone, print_note, until};
use serde_json::json;

use super::bank::Bank;
use super::scene::{Archive, BUCKET, FOLDER, rejection, stale_content, until_followed};
use crate::backups::scene::{WAIT_LIMIT, client, content, fill, store};

fn acquire(dev: &Dev, owner: &str, wait_ms: u64) -> impl Future<Output = HttpResponse> + use<> {
    let (address, body) = (dev.address(0), json!({"owner": owner, "ttl_ms": 600_000, "wait_ms": wait_ms}).to_string());
    let headers = [("content-type", "application/json")];
    async move { Http::default().send(Method::POST, &address, "/v1/locks/job", &headers, body).await.unwrap() }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bank_moves_from_128_to_512_partitions_and_back() {
    let _turn = alone().await;
    let (archive, mut stores) = (Archive::new(BUCKET), [store(3, 128).await, store(3, 512).await]);
    let mut bank = Bank::open(stores.iter().flat_map(Dev::addresses).collect());
    let _archiver = archive.archiver(&stores[0], "--interval 1s");
    let mut archivers = Vec::new();
    for _ in 0..2 {
        let mut follower = archive.follower(&stores[1], "");
        follower.until_logged("following the archive").await;
        // The archiver of a standby waits for its promotion, also that of the first store.
        archivers.extend(archivers.is_empty().then(|| archive.archiver(&stores[1], "--interval 1s")));
        for at in 0..2 {
            let killed = stores[at].kill(1);
            bank.until_progress().await;
            drop(follower);
            follower = archive.follower(&stores[1], "");
            stores[at].until_restarted(1, killed).await;
        }
        bank.until_standby_audit().await;
        bank.until_progress().await;
        bank.take_longest_gap();
        archive.check(&stores[0], "standby hand-over", "--yes", 0, "has all writes");
        let killed = [0, 1].map(|at| stores[at].kill(2));
        drop(follower);
        archive.check(&stores[1], "standby promote", "--planned --yes", 0, "no write is lost");
        bank.until_progress().await;
        print_note(format!("a switchover with killed members: no transfer for {:.1?}", bank.take_longest_gap()));
        for at in 0..2 {
            stores[at].until_restarted(2, killed[at]).await;
        }
        stores.swap(0, 1);
    }
    let transfers = bank.close(content(&stores[0])).await;
    print_note(format!("two switchovers: {transfers} transfers, all accounted for"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_moves_held_locks_and_can_be_cancelled_until_the_promotion() {
    let (archive, mut primary, standby) = (Archive::new(FOLDER), store(3, 4).await, store(1, 2).await);
    fill(&client(&primary), 20, 10).await;
    let token = acquire(&primary, "holder", 0).await.json()["token"].as_u64().unwrap();
    let (archiver, _follower) = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    archive.check(&primary, "standby hand-over", "", 2, "Add --yes");
    archive.check(&standby, "standby hand-over", "--yes", 1, "the store is a standby");

    let (etcd, address) = (Etcd::at(&primary.address(0)), primary.address(0));
    let watch = json!({"create_request": {"key": Etcd::encode("row")}}).to_string();
    let watch =
        tokio::spawn(async move { Http::default().send(Method::POST, &address, "/v3/watch", &[], watch).await });
    let waiter = tokio::spawn(acquire(&primary, "waiter", 60_000));
    until("the lock has a waiter", WAIT_LIMIT, async || {
        Http::default()
            .get(&primary.address(0), "/v1/locks/job")
            .await
            .unwrap()
            .text()
            .contains("\"waiter\"")
            .then_some(())
    })
    .await;
    archive.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    let waiter = waiter.await.unwrap();
    assert!(waiter.text().contains("no longer the primary"), "{}", waiter.text());
    assert!(watch.await.unwrap().unwrap().text().contains("no longer the primary"));
    primary.kill_everything();
    primary.start();
    primary.until_ready().await;
    assert_eq!(rejection(&primary).await, "not-primary");
    assert!(etcd.put("row", "").await.unwrap_err().contains("no longer the primary"));
    archive.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    archive.check(&primary, "standby hand-over", "--cancel", 0, "accepts writes again");
    archive.check(&standby, "standby promote", "--planned --yes", 1, "has cancelled");
    client(&primary).put("after-the-cancellation", "").await.unwrap();
    until_followed(&primary, &standby).await;

    // Without an archiver, the command writes the last point itself.
    drop(archiver);
    let admin = client(&primary).admin().await.unwrap();
    for id in admin.moments().await.unwrap() {
        admin.end_moment(id).await.unwrap();
    }
    client(&primary).put("last", "").await.unwrap();
    let keys = content(&primary).await;
    archive.switch_over(&primary, &standby);
    assert_eq!(content(&standby).await, keys);
    archive.check(&primary, "standby hand-over", "--cancel", 1, "was promoted");
    assert_eq!(rejection(&primary).await, "not-primary");

    assert_eq!(acquire(&standby, "other", 0).await.status, 423);
    let (http, path) = (Http::default(), format!("/v1/locks/job?token={token}"));
    assert!(http.send(Method::DELETE, &standby.address(0), &path, &[], "").await.unwrap().status < 300);
    assert!(acquire(&standby, "other", 0).await.json()["token"].as_u64().unwrap() > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_with_tls_and_their_own_archives_switch_over_and_back() {
    let (archives, mut stores) = ([BUCKET, FOLDER].map(Archive::new), [Dev::ready_with_tls().await, store(1, 2).await]);
    // The store without TLS can't have authentication, and must not be more open than its primary.
    stores[0].shell().check("security set --clients Open", 0, "tls.clients: Required");
    let mut archivers = vec![archives[0].archiver(&stores[0], "")];
    for (round, archive) in archives.iter().enumerate() {
        client(&stores[0]).put(format!("round-{round}"), "").await.unwrap();
        let follower = archive.follower(&stores[1], "");
        follower.until_logged("following the archive").await;
        archive.switch_over(&stores[0], &stores[1]);
        follower.until_ended(0, "was promoted").await;
        archivers[round].until_logged("is now the primary").await;
        stores.swap(0, 1);
        archivers.extend((round == 0).then(|| archives[1].archiver(&stores[0], "")));
    }
    // The first archive still has the replacement of this store, which is now obsolete.
    let follower = archives[0].follower(&stores[1], "");
    follower.until_logged("following the archive").await;
    client(&stores[0]).put("again", "").await.unwrap();
    let keys = content(&stores[0]).await;
    assert_eq!(keys.len(), 3);
    until("the standby has all keys", WAIT_LIMIT, async || (stale_content(&stores[1]).await == keys).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_standby_returns_to_an_earlier_primary() {
    let (archive, mut stores, second) =
        (Archive::new(FOLDER), [store(1, 2).await, store(1, 4).await], store(1, 1).await);
    let second_follower = archive.follower(&second, "");
    for round in 0..2 {
        let services = (archive.archiver(&stores[0], ""), archive.follower(&stores[1], ""));
        client(&stores[0]).put(format!("round-{round}"), "").await.unwrap();
        services.1.until_logged("following the archive").await;
        until_followed(&stores[0], &stores[1]).await;
        until_followed(&stores[0], &second).await;
        archive.switch_over(&stores[0], &stores[1]);
        stores.swap(0, 1);
    }
    // All backups of the primary are from before its hand-over.
    archive.follower(&stores[1], "").until_logged("has no point of a primary yet").await;
    assert_eq!(rejection(&stores[1]).await, "not-primary");
    client(&stores[0]).put("round-2", "").await.unwrap();
    let _archiver = archive.archiver(&stores[0], "");
    until_followed(&stores[0], &second).await;
    assert_eq!(second_follower.output().matches("another store has become the primary").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_archive_of_a_switchover_can_cancel_it() {
    let ([earlier, current], primary) = ([FOLDER, FOLDER].map(Archive::new), store(1, 2).await);
    for archive in [&earlier, &current] {
        archive.check(&primary, "backup create", "", 0, "uploaded");
    }
    earlier.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    earlier.check(&primary, "standby hand-over", "--cancel", 0, "accepts writes again");
    current.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    for options in ["--cancel", "--yes"] {
        earlier.check(&primary, "standby hand-over", options, 1, "the URL that `hand-over` had");
    }
    earlier.check(&primary, "standby follow", "", 1, "may have writes that the archive lacks");
    current.check(&primary, "standby hand-over", "--cancel", 0, "accepts writes again");
}
