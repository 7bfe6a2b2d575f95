//! A standby is never more open than its primary.

use std::fs;

use annulus_harness::{Dev, until};

use super::scene::{Archive, FOLDER, stale_content};
use crate::backups::scene::{WAIT_LIMIT, client, content};

const REMEDY: &str =
    "run `annulus security set --clients Authenticated` here. On Kubernetes, set spec.security.clients";

async fn store_with_tls() -> Dev {
    let mut dev = Dev::new().await;
    dev.set_members(1);
    dev.set_tls(true);
    dev.start();
    dev.until_ready().await;
    dev
}

fn set_clients(dev: &Dev, clients: &str) {
    dev.shell().check(&format!("security set --clients {clients}"), 0, &format!("clients: {clients}"));
}

async fn until_copied(standby: &Dev, key: &str) {
    let has_key = async || stale_content(standby).await.contains_key(key.as_bytes()).then_some(());
    until("the standby has the key", WAIT_LIMIT, has_key).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_store_neither_follows_nor_replaces_a_primary_with_authentication() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store_with_tls().await, store_with_tls().await);
    set_clients(&standby, "Open");
    client(&primary).put("public", "").await.unwrap();
    let archiver = archive.archiver(&primary, "");
    archiver.until_logged("archiving the changes").await;
    archive.check(&standby, "standby follow", "", 1, REMEDY);
    assert!(content(&standby).await.is_empty(), "the store is still an empty primary");

    // The primary changes its policy between two marks.
    drop(archiver);
    set_clients(&primary, "Open");
    let archiver = archive.archiver(&primary, "");
    archiver.until_logged("archiving the changes").await;
    let follower = archive.follower(&standby, "");
    follower.until_logged("following the archive").await;
    set_clients(&primary, "Authenticated");
    client(&primary).put("secret", "").await.unwrap();
    follower.until_ended(1, REMEDY).await;
    for options in ["", "--latest", "--separate"] {
        archive.check(&standby, "standby promote", &format!("{options} --yes"), 1, REMEDY);
    }
    archive.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    archive.check(&standby, "standby promote", "--planned --wait --yes", 1, REMEDY);
    assert_eq!(Vec::from_iter(stale_content(&standby).await.into_keys()), ["public"]);

    // The standby is opened after it has applied the last point.
    set_clients(&standby, "Authenticated");
    let follower = archive.follower(&standby, "");
    until_copied(&standby, "secret").await;
    drop(follower);
    set_clients(&standby, "Open");
    archive.check(&standby, "standby promote", "--planned --yes", 1, REMEDY);
    set_clients(&standby, "Authenticated");
    archive.check(&standby, "standby promote", "--planned --yes", 0, "no write is lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_standby_becomes_a_separate_copy_without_its_archive() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store_with_tls().await, store_with_tls().await);
    client(&primary).put("secret", "").await.unwrap();
    archive.check(&primary, "backup create", "", 0, "uploaded");
    archive.follower(&standby, "").until_logged("following the archive").await;
    set_clients(&standby, "Open");
    archive.check(&standby, "standby promote", "--separate --yes", 1, REMEDY);
    fs::remove_dir_all(archive.storage.folder.path().join("archive")).unwrap();
    archive.check(&standby, "standby promote", "--separate --yes", 0, "a separate primary");
}
