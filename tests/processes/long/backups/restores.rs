//! Backups and restores without faults.

use std::time::Duration;

use annulus_client::watch::Kind;
use annulus_client::{Condition, PutOptions};
use annulus_core::partition::restore::VERSION_GAP;
use annulus_harness::{Bank, Dev, Events, Http, Store, annulus, problem, until};
use annulus_test_s3::{Faults, Rule};
use http::Method;
use serde_json::json;

use super::scene::{Storage, WAIT_LIMIT, balance, client, content, everything, fill, finish, read, store};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_exactly_the_keys_that_a_reader_saw_in_the_moment() {
    let (storage, dev) = (Storage::start(), store(3, 8).await);
    let (old, bank) = (client(&dev), Bank::open(dev.addresses()).await);
    fill(&old, 500, 3000).await;
    old.put(b"\xff\0 odd/\n", vec![7; 1 << 20]).await.unwrap();
    old.put_with("expires", "", &PutOptions { ttl: Some(HOUR), ..PutOptions::default() }).await.unwrap();
    let lock = old.lock("held").acquire().await.unwrap();
    storage.check(Some(&dev), "create URL --key-file key --name first", 0, "first: ");
    storage.check(Some(&dev), "create URL --key-file key --name first", 2, "already exists");
    storage.check(None, "delete URL --key-file key --name first --only-incomplete", 2, "not deleted");
    // The storage stalls, so that the test can read the moment of the backup while it exists.
    let admin = old.admin().await.unwrap();
    storage.server.set_faults(Faults { stall_from_request: Some(20), ..Faults::default() });
    let mut create = storage.spawn(Some(&dev), "create URL --key-file key --name second");
    let id = until("the moment exists", WAIT_LIMIT, async || admin.moments().await.ok()?.pop()).await;
    bank.until_progress(20).await;
    fill(&old, 600, 10).await;
    let seen = read(old.moment_with_id(id).pages(everything())).await;
    storage.server.set_faults(Faults::default());
    let created = finish(&mut create);
    assert!(created.code == Some(0) && !created.text.contains("takes over"), "{}", created.text);
    let listed = storage.json(None, "list URL --key-file key");
    assert!(listed["backups"][1]["uploaded_bytes"].as_u64().unwrap() < 300_000, "few chunks have changed: {listed}");
    let old_token = lock.token();
    bank.close().await;
    drop((lock, dev));

    storage.check(None, "verify URL --key-file key", 0, "no damage");
    storage.check(None, "delete URL --key-file key --name first", 0, "is deleted");
    let dev = store(5, 32).await;
    storage.check(Some(&dev), "restore URL", 2, "encrypted");
    storage.check(Some(&dev), "restore URL --key-file key", 0, "restored `second`");
    assert_eq!((content(&dev).await, balance(&seen)), (seen.clone(), 12_000));
    let new = client(&dev);
    let item = new.get("expires").await.unwrap().unwrap();
    assert!(item.ttl.is_some_and(|ttl| HOUR / 2 < ttl && ttl < HOUR));
    let unchanged = PutOptions { condition: Condition::Version(item.version), ..PutOptions::default() };
    let highest = seen.values().map(|(version, ..)| *version).max().unwrap();
    assert!(new.put_with("expires", "", &unchanged).await.unwrap().version.0 > highest + VERSION_GAP);
    assert!(new.lock("held").acquire().await.unwrap().token() > old_token + VERSION_GAP, "locks are not restored");
    storage.check(Some(&dev), "restore URL --key-file key", 1, "already restored");
    storage.check(Some(&dev), "restore URL --key-file key --skip-if-restored", 0, "nothing was changed");
}

#[tokio::test]
async fn a_store_with_keys_gets_only_a_prefix() {
    let (storage, dev) = (Storage::start(), store(1, 4).await);
    let client = client(&dev);
    fill(&client, 150, 20).await;
    storage.check(Some(&dev), "create backups", 0, "150 keys");
    let before = content(&dev).await;
    client.delete_some("data/001", None).await.unwrap();
    storage.check(Some(&dev), "restore backups --result-file result", 1, "store-not-empty");
    assert!(std::fs::read_to_string(storage.folder.path().join("result")).unwrap().contains(r#""temporary":false"#));
    assert_eq!(storage.json(Some(&dev), "restore backups --prefix data/001 --into found/1")["keys"], 50);
    assert_eq!(client.get("found/107").await.unwrap().unwrap().value, before[&b"data/00107"[..]].1);
    assert_eq!(content(&dev).await.len(), 150);
    client.put("data/00000", "newer").await.unwrap();
    storage.check(None, "restore backups --prefix data/ --into data/ --dry-run", 0, "would restore 150 keys");
    let restored = storage.json(Some(&dev), "restore backups --prefix data/ --into data/ --if-absent");
    assert_eq!([&restored["keys"], &restored["skipped"]], [50, 100]);
    assert_eq!(client.get("data/00000").await.unwrap().unwrap().value, "newer");
    client.delete_some("data/001", None).await.unwrap();
    storage.check(Some(&dev), "create backups", 0, "150 keys");
    storage.check(Some(&dev), "restore backups --prefix data/001 --into x/", 0, "has some: use --name");
    storage.check(Some(&dev), "restore backups --prefix dtaa/ --into x/", 0, "check the prefix");
    storage.check(None, "restore backups --time 2999-01-01T00:00:00Z --dry-run", 0, "is in the future");
    storage.check(None, "restore backups --store none --dry-run", 2, "has no store");
    storage.check(Some(&dev), "restore backups --prefix data/", 2, "--into");
    storage.check(Some(&dev), "restore backups --time 2001-01-01T00:00:00Z", 2, "2001");
    storage.check(None, "list elsewhere", 2, "has no backups");
}

#[tokio::test]
async fn each_restore_of_a_backup_has_higher_versions_also_without_the_right_to_write() {
    let (storage, dev) = (Storage::start(), store(1, 1).await);
    let mut last = client(&dev).put("key", "").await.unwrap().version;
    storage.check(Some(&dev), "create URL", 0, "1 key");
    drop(dev);
    for may_write in [true, true, false, false] {
        let rule = Rule { matches: |method, _| method == "PUT", times: u64::MAX, status: 403, body: "" };
        storage.server.set_faults(Faults { rule: (!may_write).then_some(rule), ..Faults::default() });
        let dev = store(1, 1).await;
        assert_eq!(storage.check(Some(&dev), "restore URL", 0, "restored").contains("not recorded"), !may_write);
        let first = client(&dev).put("key", "").await.unwrap().version;
        assert!(first > last && first.0 < 1 << 53, "{first:?} after {last:?}");
        fill(&client(&dev), 100, 1).await;
        last = client(&dev).put("key", "").await.unwrap().version;
    }
}

#[tokio::test]
async fn the_status_and_the_errors_show_an_unfinished_restore() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    storage.check(Some(&dev), "create backups", 0, "backups on this machine");
    storage.check(None, &format!("restore backups --admin {}", dev.address(0)), 1, "use the admin port");
    client(&dev).admin().await.unwrap().begin_restore(1, 0).await.unwrap();
    storage.check(Some(&dev), "restore backups", 1, "point of 1970-01-01T00:00:00.000Z is unfinished");
    storage.check(Some(&dev), "create backups --timeout 2s", 4, "#restoring");
    let output = annulus().args(["status", "--endpoint", &dev.address(0)]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(4) && errors.contains("cancel-restore"), "{output:?}");
}

#[tokio::test]
async fn backups_continue_without_the_right_to_delete() {
    let (storage, dev) = (Storage::start(), store(1, 2).await);
    fill(&client(&dev), 20, 20).await;
    let set_rule = |matches| {
        let rule = Rule { matches, times: u64::MAX, status: 403, body: "" };
        storage.server.set_faults(Faults { rule: Some(rule), ..Faults::default() });
    };
    set_rule(|method, path| method == "PUT" && path.contains("/data/"));
    storage.check(Some(&dev), "create URL --name broken", 1, "denied");
    let admin = client(&dev).admin().await.unwrap();
    admin.end_moment(admin.moments().await.unwrap()[0]).await.unwrap();
    set_rule(|_, path| path.contains("?delete"));
    storage.check(Some(&dev), "create URL --name next", 0, "were not removed");
    storage.check(Some(&dev), "create URL --name broken", 0, "20 keys");
    storage.check(None, "verify URL", 0, "backups: 2");
}

#[tokio::test]
async fn a_store_that_awaits_a_restore_rejects_clients_and_backups() {
    let (storage, dev) = (Storage::start(), store(1, 4).await);
    fill(&client(&dev), 20, 20).await;
    storage.check(Some(&dev), "create backups", 0, "20 keys");
    drop(dev);
    let mut store = Store::with(&[""], &[("ANNULUS_AWAIT_RESTORE", "true")]).await;
    let (http, address, admin) =
        (Http::default(), store.addresses(&[0]).remove(0), store.spec(0).admin_address.clone());
    for (method, path) in
        [(Method::GET, "/v1/kv/a"), (Method::PUT, "/v1/kv/a"), (Method::GET, "/v1/kv"), (Method::POST, "/v1/moments")]
    {
        assert_eq!(problem(&http.send(method, &address, path, &[], "").await.unwrap()), "restoring", "{path}");
    }
    storage.check(None, &format!("restore backups --admin {admin}"), 0, "20 keys");
    store.kill(0);
    store.start(0);
    store.until_ready(0).await;
    assert_eq!(http.get(&address, "/v1/kv/data/00007").await.unwrap().status, 200);
}

#[tokio::test]
async fn a_watch_ends_during_a_restore_and_gets_a_reset_after_it() {
    let (storage, dev) = (Storage::start(), store(1, 4).await);
    let (client, address) = (client(&dev), dev.address(0));
    fill(&client, 20, 20).await;
    storage.check(Some(&dev), "create backups", 0, "20 keys");
    client.delete_some("data/", None).await.unwrap();
    let mut events = Events::open(&address, "", None).await;
    let id = events.next().await.id;
    client.admin().await.unwrap().begin_restore(1, 0).await.unwrap();
    let (resumed, new) =
        (Events::open(&address, "", Some(&id)).await, Events::open(&address, "current=true", None).await);
    for mut events in [events, resumed, new] {
        let mut error = events.change().await;
        if error.name == "reset" {
            error = events.next().await;
        }
        assert!(error.name == "error" && error.text("type").ends_with("restoring"), "{error:?}");
    }

    storage.check(Some(&dev), "cancel-restore", 0, "");
    let mut watch = client.watch().after(&id).start().await.unwrap();
    storage.check(Some(&dev), "restore backups", 0, "20 keys");
    // A reset has only the keys of the finished restore, each once.
    let mut keys = 0;
    loop {
        match watch.next().await.unwrap().kind {
            Kind::Reset { .. } => keys = 0,
            Kind::Put(_) => keys += 1,
            kind if keys > 0 => break assert_eq!((kind, keys), (Kind::Progress, 20)),
            _ => {}
        }
    }
}

#[tokio::test]
async fn members_upload_over_tls_and_only_for_administrators() {
    let (storage, mut dev) = (Storage::start(), Dev::new().await);
    dev.set_tls(true);
    dev.set_file(
        "apiVersion: annulus.dev/v1alpha1\nkind: StorageCluster\nmetadata: {name: demo}\nspec: {partitions: 4}\n",
    );
    dev.start();
    dev.until_ready().await;
    fill(&client(&dev), 20, 20).await;
    assert!(!storage.check(Some(&dev), "create URL", 0, "20 keys").contains("takes over"));
    let token = dev.shell().add_user("alice").credentials.token_file.unwrap();
    storage.check(Some(&dev), &format!("create URL --token-file {}", token.display()), 1, "403");
}

#[tokio::test]
async fn a_member_does_not_write_to_folders() {
    let (storage, dev) = (Storage::start(), store(1, 1).await);
    let (folder, moment) = (storage.folder.path().join("never"), "0000000000000001");
    let location = annulus_backup::Location::new(folder.to_str().unwrap(), [], None).unwrap();
    let moment = json!({"store": "", "id": moment, "time_ms": 0, "partitions": []});
    let body = json!({"location": location, "backup": {"name": "a", "id": "b", "moment": moment}, "partition": 0});
    let admin = &dev.members()[0].admin_address;
    let response =
        Http::default().send(Method::POST, admin, "/admin/v1/backup-parts", &[], body.to_string()).await.unwrap();
    assert!(response.text().contains("only to buckets") && !folder.exists(), "{}", response.text());
}
