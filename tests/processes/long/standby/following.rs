//! A standby follows its archive, serves stale reads, and is promoted after a disaster.

use std::time::Duration;

use ::http::Method;
use annulus_client::PutOptions;
use annulus_harness::{Dev, Etcd, Events, Http, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::scene::{Archive, BUCKET, FOLDER, rejection, rows, stale_content, until_followed};
use crate::backups::scene::{WAIT_LIMIT, client, content, fill, store};

async fn status(dev: &Dev) -> Value {
    let arguments = ["status", "-o", "json", "--endpoint", &dev.address(0)];
    serde_json::from_slice(&annulus_harness::annulus().args(arguments).output().unwrap().stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_follows_across_gaps_and_restarts() {
    let (archive, primary, mut standby) = (Archive::new(BUCKET), store(1, 32).await, store(3, 2).await);
    let (keys, etcd) = (client(&primary), Etcd::at(&primary.address(0)));
    fill(&keys, 300, 100).await;
    for key in ["kept", "changed", "deleted"] {
        etcd.put(key, "1").await.unwrap();
    }
    let archiver = archive.archiver(&primary, "--full-every 1s");
    archiver.until_logged("archiving the changes").await;
    let follower = archive.follower(&standby, "");
    until_followed(&primary, &standby).await;

    fill(&keys, 100, 50).await;
    etcd.call("lease/grant", json!({"ID": 7, "TTL": 600})).await.unwrap();
    etcd.call("kv/put", json!({"key": Etcd::encode("leased"), "lease": 7})).await.unwrap();
    standby.kill_everything();
    standby.start();
    standby.until_ready().await;
    until_followed(&primary, &standby).await;
    assert_eq!(follower.output().matches("`continuous-").count(), 1, "{}", follower.output());

    drop((archiver, follower));
    keys.delete_some("data/001", None).await.unwrap();
    keys.put("new", "").await.unwrap();
    etcd.put("changed", "2").await.unwrap();
    etcd.call("kv/deleterange", json!({"key": Etcd::encode("deleted")})).await.unwrap();
    etcd.call("lease/revoke", json!({"ID": 7})).await.unwrap();
    let (_archiver, follower) = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    assert!(follower.output().contains("has a gap after the standby's point; writing the differences"));

    // A keyspace that is created again has the same name and other keys.
    let admin = keys.admin().await.unwrap();
    admin.delete_keyspace("default").await.unwrap();
    etcd.put("other", "1").await.unwrap();
    until_followed(&primary, &standby).await;
    let role = status(&standby).await["role"].take();
    assert_eq!((&role["name"], &role["primary"]), (&json!("standby"), &status(&primary).await["cluster"]));
    assert!(role["lag_seconds"].as_f64().unwrap() < 60.0, "{role}");
    let metrics = async |dev: &Dev| Http::default().get(&dev.address(0), "/metrics").await.unwrap().text();
    let (of_primary, of_standby) = (metrics(&primary).await, metrics(&standby).await);
    assert!(of_primary.contains("annulus_role{role=\"primary\"} 1") && !of_primary.contains("annulus_standby_"));
    assert!(of_standby.contains("annulus_role{role=\"standby\"} 1"), "{of_standby}");
    let lag = of_standby.lines().find_map(|line| line.strip_prefix("annulus_standby_lag_seconds ")).unwrap();
    assert!(lag.parse::<f64>().unwrap() < 60.0, "{lag}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_serves_only_stale_reads() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 16).await);
    fill(&client(&primary), 3, 10).await;
    Etcd::at(&primary.address(0)).put("row", "1").await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    let _follower = archive.follower(&standby, "");
    until_followed(&primary, &standby).await;

    let (http, address, etcd) = (Http::default(), standby.address(0), Etcd::at(&standby.address(0)));
    for (method, path, body) in [
        (Method::PUT, "/v1/kv/a", ""),
        (Method::GET, "/v1/kv/data/00000", ""),
        (Method::GET, "/v1/kv?prefix=data/", ""),
        (Method::GET, "/v1/watch?prefix=data/", ""),
        (Method::POST, "/v1/locks/job", r#"{"owner": "a", "ttl_ms": 5000}"#),
        (Method::POST, "/v1/locks/job/renew", r#"{"token": 1, "ttl_ms": 5000}"#),
        (
            Method::POST,
            "/v1/txn",
            r#"{"then": [{"put": {"key": "a", "value": ""}}, {"put": {"key": "b", "value": ""}}]}"#,
        ),
    ] {
        let response = http.send(method, &address, path, &[("content-type", "application/json")], body).await.unwrap();
        assert!(response.status == 503 && response.text().contains("is a standby"), "{path}: {}", response.text());
    }
    for (path, body) in [
        ("/v1/batch", r#"{"items": [{"put": {"key": "a", "value": ""}}]}"#),
        ("/v1/renewals", r#"{"locks": [{"name": "job", "token": 1, "ttl_ms": 5000}]}"#),
    ] {
        let response = http.send(Method::POST, &address, path, &[], body).await.unwrap();
        assert!(response.text().contains("is a standby"), "{path}: {}", response.text());
    }
    for (path, body) in
        [("kv/put", json!({"key": "YQ=="})), ("kv/range", json!({"key": "YQ=="})), ("lease/grant", json!({"TTL": 9}))]
    {
        assert!(etcd.call(path, body).await.unwrap_err().contains("is a standby"), "{path}");
    }
    assert_eq!(http.get(&address, "/v1/kv/data/00000?consistency=stale").await.unwrap().status, 200);

    for options in ["", "--keyspace default --as other"] {
        archive.check(&standby, "backup restore", options, 1, "the store is a standby; choose the primary");
    }

    // All pages of a listing have one point, and a moment keeps it for longer.
    let first = http.get(&address, "/v1/kv?consistency=stale&limit=1").await.unwrap().json();
    let moment = http.send(Method::POST, &address, "/v1/moments", &[], "").await.unwrap().json();
    let rest = format!("/v1/kv?consistency=stale&cursor={}", first["cursor"].as_str().unwrap());
    for (key, status) in [("x", 200), ("y", 410)] {
        client(&primary).put(key, "").await.unwrap();
        archive.check(&primary, "backup create", "", 0, "uploaded");
        until_followed(&primary, &standby).await;
        let page = http.get(&address, &rest).await.unwrap();
        assert!(page.status == status && !page.text().contains("\"x\""), "{}", page.text());
    }
    let in_moment = http.get(&address, &format!("/v1/kv?moment={}", moment["id"].as_str().unwrap())).await.unwrap();
    assert_eq!(in_moment.json()["items"].as_array().unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_keeps_remaining_times_and_stops_the_old_primary() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 4).await);
    let (old, etcd) = (client(&primary), Etcd::at(&primary.address(0)));
    let ttl = |seconds| PutOptions { ttl: Some(Duration::from_secs(seconds)), ..PutOptions::default() };
    old.put_with("long", "", &ttl(3600)).await.unwrap();
    old.put_with("short", "", &ttl(6)).await.unwrap();
    etcd.call("lease/grant", json!({"ID": 7, "TTL": 6})).await.unwrap();
    etcd.call("kv/put", json!({"key": Etcd::encode("leased"), "lease": 7})).await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    let follower = archive.follower(&standby, "");
    follower.until_logged("following the archive").await;
    let (keys, keyspace) = (stale_content(&standby).await, rows(&standby).await);
    let usage = Http::default().get(&standby.address(0), "/v1/keyspaces/default/keys").await.unwrap();
    assert!(usage.text().contains("leased"), "{}", usage.text());
    let (lost_version, lost_revision) =
        (old.put("lost", "").await.unwrap().version, etcd.put("lost", "").await.unwrap());
    until("the key expires at the primary", WAIT_LIMIT, async || {
        old.get("short").await.unwrap().is_none().then_some(())
    })
    .await;

    assert_eq!(
        (stale_content(&standby).await, rows(&standby).await),
        (keys.clone(), keyspace),
        "nothing expires at a standby"
    );
    archive.check(&standby, "standby promote", "", 2, "the standby will start from the point of 20");
    archive.check(&standby, "standby promote", "--planned --yes", 1, "has not handed over");
    archive.check(&primary, "standby promote", "--yes", 1, "not a standby");
    archive.check(&standby, "standby promote", "--yes", 0, "are lost");
    assert_eq!(content(&standby).await[&b"long"[..]], keys[&b"long"[..]]);
    follower.until_ended(0, "was promoted").await;
    archive.check(&standby, "standby promote", "--yes", 0, "promoted earlier");
    archive.check(&standby, "standby follow", "--discard-writes 0", 0, "was promoted");

    let (new, etcd) = (client(&standby), Etcd::at(&standby.address(0)));
    assert!(new.put("later", "").await.unwrap().version > lost_version);
    assert!(etcd.put("later", "").await.unwrap() > lost_revision);
    let left = new.get("long").await.unwrap().unwrap().ttl.unwrap();
    assert!((3500..3600).contains(&left.as_secs()), "{left:?}");
    let expires =
        async || (new.get("short").await.unwrap().is_none() && etcd.get("leased").await.is_none()).then_some(());
    until("the key and the lease expire", WAIT_LIMIT, expires).await;

    let mut watch = Events::open(&primary.address(0), "prefix=", None).await;
    let archiver = archive.archiver(&primary, "");
    archiver.until_logged("was promoted without the writes of this store").await;
    assert_eq!(rejection(&primary).await, "not-primary");
    assert!(watch.change().await.text("type").ends_with("not-primary"));
    archive.check(&primary, "backup create", "", 1, "is the primary of this archive");
    archive.check(&primary, "standby hand-over", "--cancel", 1, "is the primary of this archive");
    let _services = (archive.archiver(&standby, ""), archive.discarding_follower(&primary));
    until("the old primary is a standby", WAIT_LIMIT, async || (rejection(&primary).await == "standby").then_some(()))
        .await;
    until_followed(&standby, &primary).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_standby_can_become_a_separate_copy() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 2).await);
    let keys = client(&primary);
    fill(&keys, 20, 10).await;
    let archiver = archive.archiver(&primary, "");
    let follower = archive.follower(&standby, "--delay 1h");
    until_followed(&primary, &standby).await;
    drop(follower);
    let (before, follower) = (content(&primary).await, archive.follower(&standby, "--delay 1h"));
    follower.until_logged("continues after its point").await;
    keys.delete_some("data/", None).await.unwrap();
    let point = status(&standby).await["role"]["point"].take();
    until("the archive has the mistake", WAIT_LIMIT, async || {
        (!archive.storage.check(None, "scan ./archive data/", 0, "").contains("data/0")).then_some(())
    })
    .await;
    let text = archive.check(&standby, "standby promote", "--separate --yes", 0, "--latest applies it first");
    assert!(text.contains(point.as_str().unwrap()), "{text}");
    assert_eq!(content(&standby).await, before);
    archive.check(&standby, "standby promote", "--separate --yes --result-file result", 0, "promoted earlier");
    assert_eq!(archive.result()["time"], point);
    follower.until_ended(0, "was promoted").await;

    drop(archiver);
    let _archiver = archive.archiver(&primary, "");
    keys.put("still-primary", "").await.unwrap();
    client(&standby).put("drill", "").await.unwrap();
    archive.check(&standby, "backup create", "--continuous", 1, "give the copy its own URL");
    let (follower, option) = archive.discarding_follower(&standby);
    follower.until_logged("following the archive").await;
    until_followed(&primary, &standby).await;

    // A supervisor restarts the follower with the same option after the next promotion.
    drop(follower);
    archive.check(&standby, "standby promote", "--separate --yes", 0, "a separate primary");
    archive.check(&standby, "standby follow", &option, 1, "Its data was not changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_can_first_apply_a_backup_after_the_end_of_the_chain() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 2).await);
    let services = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    drop(services);
    client(&primary).put("last", "").await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    archive.check(&standby, "standby promote", "--latest --yes", 0, "is the primary");
    assert_eq!(content(&standby).await, content(&primary).await);
}

/// A nightly backup can be newer than the full backup of the archiver, but it has no later points.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_backup_does_not_keep_a_standby_from_the_points_of_the_archiver() {
    let (archive, primary) = (Archive::new(FOLDER), store(1, 2).await);
    let (early, late, keys) = (store(1, 2).await, store(1, 2).await, client(&primary));
    let archiver = archive.archiver(&primary, "");
    archiver.until_logged("archiving the changes").await;
    archiver.signal(Signal::STOP);
    Etcd::at(&primary.address(0)).put("first", "").await.unwrap();
    archive.check(&primary, "backup create", "--name nightly", 0, "uploaded");
    let follower = archive.follower(&early, "");
    until_followed(&primary, &early).await;
    assert!(follower.output().contains("`nightly`"), "{}", follower.output());

    archiver.signal(Signal::CONT);
    keys.put("second", "").await.unwrap();
    let followed = tokio::time::timeout(Duration::from_secs(40), until_followed(&primary, &early)).await;
    assert!(followed.is_ok(), "the follower waits for its search of every minute: {}", follower.output());

    let follower = archive.follower(&late, "");
    follower.until_logged("following the archive").await;
    assert!(!follower.output().contains("`nightly`"), "{}", follower.output());
    assert!(stale_content(&late).await.contains_key(&b"second"[..]));
}
