//! Backups and restores whose processes are killed, or whose storage fails.

use annulus_harness::{ChildGuard, Dev, Http, problem, until};
use annulus_test_s3::{Faults, Rule};

use super::scene::{Storage, WAIT_LIMIT, client, content, files, fill, finish, store};

/// Starts a command, and waits until it has reached this request to the storage. Returns `None` if it ends before that.
pub(super) async fn run_until_request(
    storage: &Storage,
    dev: &Dev,
    arguments: &str,
    request: u64,
) -> Option<ChildGuard> {
    storage.server.set_faults(Faults { stall_from_request: Some(request), ..Faults::default() });
    let mut child = storage.spawn(Some(dev), arguments);
    let is_stalled = until("the command stalls or ends", WAIT_LIMIT, async || match child.0.try_wait().unwrap() {
        Some(_) => Some(false),
        None => (storage.server.stalled_requests() > 0).then_some(true),
    })
    .await;
    if is_stalled {
        return Some(child);
    }
    let ended = finish(&mut child);
    assert_eq!(ended.code, Some(0), "{}", ended.text);
    storage.server.set_faults(Faults::default());
    None
}

async fn end_moments(dev: &Dev) {
    let admin = client(dev).admin().await.unwrap();
    for id in admin.moments().await.unwrap() {
        admin.end_moment(id).await.unwrap();
    }
}

#[tokio::test]
async fn a_backup_that_is_killed_at_any_request_is_resumed_or_removed() {
    let dev = store(1, 2).await;
    fill(&client(&dev), 40, 2000).await;
    let before = content(&dev).await;
    for request in 1.. {
        let storage = Storage::start();
        let Some(child) = run_until_request(&storage, &dev, "create URL --name killed", request).await else {
            return assert!(request > 10, "a backup has several steps");
        };
        drop(child);
        storage.server.set_faults(Faults::default());
        let name = if request % 2 == 0 { "killed" } else { "next" };
        if name == "next" {
            // This happens ten minutes after the kill.
            end_moments(&dev).await;
        }
        storage.check(Some(&dev), &format!("create URL --name {name} --skip-if-exists"), 0, "40 keys");
        assert!(!storage.check(None, "list URL", 0, name).contains("incomplete"), "request {request}");
        storage.check(None, "verify URL", 0, "no damage");
        storage.check(None, "delete URL --name next", 0, "next");
        // The member can still finish an upload of the killed command.
        until("only the header remains", WAIT_LIMIT, async || {
            storage.check(None, "delete URL --name killed", 0, "killed");
            (files(&storage.server.folder().join("shop")).len() == 1).then_some(())
        })
        .await;
        end_moments(&dev).await;
        assert_eq!(content(&dev).await, before);
    }
}

#[tokio::test]
async fn interrupted_backups_do_not_use_up_the_moments() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    fill(&client(&dev), 40, 2000).await;
    // Not a limit on bytes: a late upload for one backup would use it up, so that the next one could not start.
    let matches = |method: &str, path: &str| method == "PUT" && path.contains("/data/");
    let rule = Rule { matches, times: u64::MAX, status: 507, body: "" };
    storage.server.set_faults(Faults { rule: Some(rule), ..Faults::default() });
    for _ in 0..9 {
        storage.check(Some(&dev), "create URL", 1, "no space");
    }
    assert_eq!(client(&dev).admin().await.unwrap().moments().await.unwrap().len(), 4);
}

#[tokio::test]
async fn a_lost_manifest_is_written_again() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    storage.check(Some(&dev), "create backups --name first", 0, "0 keys");
    let is_manifest = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "manifest");
    std::fs::remove_file(files(storage.folder.path()).into_iter().find(is_manifest).unwrap()).unwrap();
    storage.check(Some(&dev), "create backups", 0, "completing the backup `first`");
    storage.check(None, "verify backups --name first", 0, "no damage");
}

#[tokio::test]
async fn a_dry_run_finds_a_lost_pack_and_a_plain_header_can_be_replaced() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    fill(&client(&dev), 40, 2000).await;
    storage.check(Some(&dev), "create key", 1, "it is a file");
    storage.check(Some(&dev), "create backups", 0, "40 keys");
    let path = |name: &str| storage.folder.path().join(name);
    std::fs::remove_file(path("backups/repository")).unwrap();
    storage.check(Some(&dev), "create backups", 1, "use another URL");
    storage.check(Some(&dev), "create other", 0, "40 keys");
    std::fs::copy(path("other/repository"), path("backups/repository")).unwrap();
    storage.check(None, "restore backups --dry-run", 0, "with 40 keys");
    std::fs::remove_file(files(&path("backups")).pop().unwrap()).unwrap();
    storage.check(None, "restore backups --dry-run", 1, ".pack is damaged");
}

#[tokio::test]
async fn a_backup_survives_members_that_are_killed_or_frozen() {
    let (storage, mut dev) = (Storage::start(), store(3, 8).await);
    fill(&client(&dev), 200, 2000).await;
    let before = content(&dev).await;
    for (index, request) in [(0, 12), (1, 30), (2, 24)] {
        let arguments = format!("create URL/{index} --timeout 30s");
        let mut child = run_until_request(&storage, &dev, &arguments, request).await.unwrap();
        let killed = if index == 2 {
            dev.pause(index);
            None
        } else {
            Some(dev.kill(index))
        };
        storage.server.set_faults(Faults::default());
        let ended = finish(&mut child);
        assert!(ended.code == Some(0) && ended.text.contains("200 keys"), "{}", ended.text);
        match killed {
            Some(killed) => dev.until_restarted(index, killed).await,
            None => dev.resume(index),
        }
        storage.check(None, &format!("verify URL/{index}"), 0, "200 keys");
    }
    assert_eq!(content(&dev).await, before);
}

#[tokio::test]
async fn a_backup_continues_after_errors_of_the_storage() {
    let (storage, dev) = (Storage::start(), store(1, 4).await);
    fill(&client(&dev), 200, 2000).await;
    for (name, faults, expected) in [
        ("expired", Faults { expire_after_requests: Some(15), ..Faults::default() }, "credentials"),
        ("full", Faults { full_after_bytes: Some(200_000), ..Faults::default() }, "no space"),
    ] {
        storage.server.set_faults(faults);
        storage.check(Some(&dev), &format!("create URL/{name} --name a"), 1, expected);
        let (error_every, slow_down_every, close_every) = (Some(7), Some(11), Some(13));
        let flaky = Faults {
            error_every,
            slow_down_every,
            close_every,
            page_objects: Some(2),
            clock_is_off: true,
            ..Faults::default()
        };
        storage.server.set_faults(flaky);
        storage.check(None, &format!("list URL/{name}"), 0, "incomplete");
        storage.check(Some(&dev), &format!("restore URL/{name} --name a"), 2, "incomplete");
        storage.check(Some(&dev), &format!("create URL/{name} --name a"), 0, "200 keys");
        storage.check(None, &format!("verify URL/{name}"), 0, "200 keys");
    }
}

#[tokio::test]
async fn a_restore_that_is_killed_at_any_request_is_resumed_or_cancelled() {
    let (storage, dev) = (Storage::start(), store(1, 4).await);
    fill(&client(&dev), 200, 2000).await;
    let before = content(&dev).await;
    storage.check(Some(&dev), "create URL", 0, "200 keys");
    drop(dev);
    let (mut dev, mut unfinished) = (store(3, 2).await, 0);
    let client = client(&dev);
    for request in 1.. {
        let Some(child) = run_until_request(&storage, &dev, "restore URL", request).await else { break };
        drop(child);
        storage.server.set_faults(Faults::default());
        if problem(&Http::default().get(&dev.address(0), "/v1/kv/a").await.unwrap()) == "restoring" {
            unfinished += 1;
            if unfinished % 3 == 1 {
                dev.kill_everything();
                dev.start();
                dev.until_ready().await;
            } else if unfinished % 3 == 2 {
                storage.check(Some(&dev), "cancel-restore", 0, "is cancelled");
                assert!(content(&dev).await.is_empty());
            }
        }
        storage.check(Some(&dev), "restore URL", 0, "restored");
        assert_eq!(content(&dev).await, before, "request {request}");
        assert_eq!(client.delete_some("data/", None).await.unwrap(), (200, false));
    }
    assert!(unfinished >= 3, "only {unfinished} kills came after the start");
    assert_eq!(content(&dev).await, before);
}

#[tokio::test]
async fn a_flipped_bit_stops_a_restore_before_the_store_serves() {
    let (storage, dev) = (Storage::start(), store(1, 4).await);
    fill(&client(&dev), 200, 2000).await;
    storage.check(Some(&dev), "create backups", 0, "200 keys");
    client(&dev).delete_some("data/", None).await.unwrap();
    let pack = files(&storage.folder.path().join("backups")).pop().unwrap();
    let mut bytes = std::fs::read(&pack).unwrap();
    bytes[50_000] ^= 4;
    std::fs::write(&pack, bytes).unwrap();
    let name = pack.file_name().unwrap().to_str().unwrap();
    storage.check(None, "verify backups", 1, name);
    assert!(storage.check(Some(&dev), "restore backups", 1, name).contains("cancel-restore"));
    assert_eq!(problem(&Http::default().get(&dev.address(0), "/v1/kv").await.unwrap()), "restoring");
    storage.check(Some(&dev), "cancel-restore", 0, "is cancelled");
    assert!(content(&dev).await.is_empty());
}
