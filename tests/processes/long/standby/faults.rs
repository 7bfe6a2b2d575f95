//! Faults of the archive, and of the standby.

use std::fs;
use std::time::Duration;

use annulus_harness::{Dev, Etcd, Http, SmallDisk, skip, until};
use annulus_storage::RESERVE;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::scene::{Archive, BUCKET, FOLDER, rejection, stale_content, until_followed};
use crate::backups::scene::{WAIT_LIMIT, client, content, fill, store};

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_mark_leaves_no_part_of_its_point() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 4).await);
    let keys = client(&primary);
    fill(&keys, 40, 10).await;
    let (archiver, follower) = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    follower.until_logged("following the archive").await;
    drop(follower);

    // A mark with several frames, of which only the last one is damaged.
    archiver.signal(Signal::STOP);
    // A member creates one moment at a time, so this one follows any that the archiver has requested.
    keys.admin().await.unwrap().create_moment(Duration::from_secs(1)).await.unwrap();
    let before = content(&primary).await;
    fill(&keys, 40, 200_000).await;
    archiver.signal(Signal::CONT);
    let largest = archive.until_mark_has(3 << 20).await;
    drop(archiver);
    let mut bytes = fs::read(&largest).unwrap();
    *bytes.iter_mut().nth_back(1000).unwrap() ^= 1;
    fs::write(&largest, bytes).unwrap();
    archive.check(&standby, "standby follow", "", 1, "is damaged");
    let role: Value = client(&standby).admin().await.unwrap().role(false).await.unwrap();
    assert!(role["bytes"].as_u64().unwrap() > 1 << 20, "the standby has a part of the mark: {role}");
    assert_eq!(stale_content(&standby).await, before);

    archive.check(&standby, "standby promote", "--separate --yes", 0, "a separate primary");
    assert_eq!(content(&standby).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_backup_passes_a_missing_or_replaced_mark() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 2).await);
    let keys = client(&primary);
    fill(&keys, 10, 10).await;
    let (archiver, follower) = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    keys.put("in-a-mark", "").await.unwrap();
    until_followed(&primary, &standby).await;
    drop(follower);

    // The standby's mark seems to be from an attempt that the archiver has repeated.
    let admin = client(&standby).admin().await.unwrap();
    let (mut change, mut role) = (json!({"run": 1u64 << 40, "step": "claim"}), Value::Null);
    for step in ["claim", "begin", "commit"] {
        change["step"] = step.into();
        if step == "begin" {
            change["point"] = role["point"].take();
            change["point"]["time_ms"] = (change["point"]["time_ms"].as_u64().unwrap() - 1).into();
        }
        role = admin.change_role(&change).await.unwrap();
    }
    keys.delete("in-a-mark").await.unwrap();
    fill(&keys, 5, 20).await;
    let follower = archive.follower(&standby, "");
    until_followed(&primary, &standby).await;
    follower.until_logged("has replaced the standby's point").await;
    drop(follower);

    keys.put("large", rand::random_iter().take(500_000).collect::<Vec<u8>>()).await.unwrap();
    let lost = archive.until_mark_has(400_000).await;
    drop(archiver);
    fs::write(lost, "damaged").unwrap();
    archive.check(&standby, "standby follow", "", 1, "is damaged");
    let archiver = archive.archiver(&primary, "");
    archiver.until_logged("archiving the changes").await;
    let follower = archive.follower(&standby, "");
    until_followed(&primary, &standby).await;
    follower.until_logged("can't be read; writing the differences").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_key_or_a_foreign_store_changes_nothing() {
    let (archive, primary, standby, foreign) =
        (Archive::new(BUCKET), store(1, 2).await, store(1, 2).await, store(1, 1).await);
    fill(&client(&primary), 10, 10).await;
    Etcd::at(&primary.address(0)).put("row", "").await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    let key = archive.storage.folder.path().join("key");
    let right = fs::read(&key).unwrap();
    fs::write(&key, "x".repeat(32)).unwrap();
    for (command, options) in [("standby follow", ""), ("standby promote", "--yes")] {
        let error = archive.check(&standby, command, options, 2, "encrypted with another key");
        assert!(!error.contains("--separate"), "{error}");
    }
    fs::write(&key, right).unwrap();
    assert!(content(&standby).await.is_empty(), "the store is still a primary");

    let follower = archive.follower(&standby, "");
    until_followed(&primary, &standby).await;
    archive.check(&foreign, "standby hand-over", "--yes", 2, "has no backup of the primary");
    client(&foreign).put("foreign", "").await.unwrap();
    archive.check(&foreign, "backup create", "", 0, "uploaded");
    follower.until_ended(1, "give each store its own URL").await;
    client(&primary).put("later", "").await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    let id = client(&primary).ring().await.unwrap().cluster;
    let _follower = archive.follower(&standby, &format!("--store {id}"));
    until_followed(&primary, &standby).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_stops_the_standby_at_its_last_point() {
    if !SmallDisk::can_mount() {
        return skip("the full disk of a standby, because it needs the permission to mount");
    }
    let (archive, primary, mut standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 2).await);
    let data = standby.members().remove(0).data;
    standby.interrupt(WAIT_LIMIT).await;
    // The member would keep the reserve of the large disk, and use it for data.
    fs::remove_file(data.join(RESERVE)).unwrap();
    let disk = SmallDisk::replace(&data, 256);
    standby.start();
    standby.until_ready().await;
    let keys = client(&primary);
    fill(&keys, 40, 10).await;
    Etcd::at(&primary.address(0)).put("row", "").await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    let follower = archive.follower(&standby, "");
    until_followed(&primary, &standby).await;

    // The next point has 38 MiB. Only a part fits into 16 MiB, the reserve of 8 MiB and the WAL's unused 4 MiB.
    let before = content(&primary).await;
    fs::write(data.join("spare"), vec![0; 16 << 20]).unwrap();
    disk.set_full(true);
    fs::remove_file(data.join("spare")).unwrap();
    fill(&keys, 200, 200_000).await;
    archive.check(&primary, "backup create", "", 0, "uploaded");
    follower.until_ended(4, "a disk of the standby is full").await;
    assert_eq!(stale_content(&standby).await, before);
    archive.check(&standby, "standby follow", "", 4, "a disk of the standby is full");
    assert_eq!(stale_content(&standby).await, before);

    archive.check(&standby, "standby promote", "--separate --yes", 0, "a separate primary");
    assert_eq!(content(&standby).await, before);
    disk.set_full(false);
    let (follower, _) = archive.discarding_follower(&standby);
    follower.until_logged("following the archive").await;
    until_followed(&primary, &standby).await;
}

/// Starts five members that are not restarted, so that three of them can have all replicas of a partition.
async fn store_for_recovery() -> Dev {
    let mut dev = Dev::new().await;
    dev.set_members(5);
    dev.set_no_restart();
    dev.start();
    dev.until_ready().await;
    dev
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_standby_copies_the_archive_again() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store_for_recovery().await);
    let keys = client(&primary);
    fill(&keys, 90, 10).await;
    Etcd::at(&primary.address(0)).put("row", "").await.unwrap();
    let (_archiver, follower) = (archive.archiver(&primary, "--interval 1s"), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    drop(follower);

    let (ring, members) = (client(&standby).ring().await.unwrap(), standby.members());
    let lost = |at: usize| ring.assignments()[at].replicas.iter().map(|id| ring.member(*id).unwrap().name.clone());
    // The first member must remain, and so must the first partition, from which the follower reads the point.
    let is_suitable = |at: &usize| lost(*at).all(|it| it != "node-1") && lost(0).any(|it| lost(*at).all(|of| of != it));
    let partition =
        content(&primary).await.keys().map(|key| ring.partition_of(key).0 as usize).find(is_suitable).unwrap();
    let lost: Vec<_> = lost(partition).collect();
    for (index, _) in members.iter().enumerate().filter(|(_, member)| lost.contains(&member.name)) {
        standby.kill(index);
    }
    standby.shell().check(&format!("members recover --give-up {}", lost.join(",")), 0, "ALL KEYS");

    let is_lost = |key: &String| ring.partition_of(key.as_bytes()).0 as usize == partition;
    let key = (0..100_000).map(|number| format!("stray-{number}")).find(is_lost).unwrap();
    until("the lost partition accepts a write", WAIT_LIMIT, async || {
        (Http::default().put(&standby.address(0), &key, "").await.ok()?.status < 300).then_some(())
    })
    .await;
    archive.check(&standby, "standby promote", "--yes", 1, "has no complete point");

    let follower = archive.follower(&standby, "");
    follower.until_logged("following the archive").await;
    keys.put("later", "").await.unwrap();
    until_followed(&primary, &standby).await;
    assert_eq!(rejection(&standby).await, "standby");
    // The old primary stops serving when its archiver sees the promotion.
    let expected = content(&primary).await;
    archive.check(&standby, "standby promote", "--yes", 0, "is the primary");
    assert_eq!(content(&standby).await, expected);
}
