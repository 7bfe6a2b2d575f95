//! Updates a store from an older release, and back, under load.
//!
//! `ANNULUS_LAST_BIN` is the `annulus` binary of the last release, and `ANNULUS_EARLIER_BIN` that of a release without
//! keyspaces. `cargo xtest releases` builds both, and sets the variables.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use annulus_core::map::level::SUPPORTED;
use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_harness::{ChildGuard, Credentials, Etcd, Events, Http, Load, Shell, Store, annulus, print_note, until};
use http::Method;
use serde_json::json;

/// Bytes before the map in a member's copy: magic and checksum (`docs/storage.md`).
const MAP_HEADER_BYTES: usize = 12;
/// The format level rises within seconds after the members have found each other.
const UNCHANGED_FOR: Duration = Duration::from_secs(5);
const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// Restarts a member with this binary (`None`: the one under test), and makes some requests before and after.
async fn restart(store: &mut Store, load: &Load, index: usize, program: Option<&Path>) {
    assert!(store.end(index).await.success());
    load.until_progress(100).await;
    store.set_program(index, program);
    store.start(index);
    store.until_ready(index).await;
    load.until_progress(100).await;
    let calls = load.take_calls();
    let release = if program.is_some() { "older release" } else { "this release" };
    print_note(format!("node-{}: {release}; {} calls, longest gap {:.0?}", index + 1, calls.made, calls.longest_gap()));
    assert_eq!(calls.failed_again, Vec::<String>::new());
}

/// Version and format level of the map on a member's volume. A plan has no level if an older member returns it.
fn format_of(store: &Store, index: usize) -> Vec<u8> {
    let map = fs::read(store.data(index).join("map")).expect("a member has a map");
    map[MAP_HEADER_BYTES..MAP_HEADER_BYTES + 3].to_vec()
}

/// The format that a store of the older release ends up with.
async fn settled_format(store: &Store) -> Vec<u8> {
    let mut last = (Instant::now(), format_of(store, 0));
    until("the format level stays", WAIT_LIMIT, async || {
        let format = format_of(store, 0);
        if format != last.1 {
            last = (Instant::now(), format.clone());
        }
        (last.0.elapsed() >= UNCHANGED_FOR).then_some(format)
    })
    .await
}

fn released_binary(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} is not set; run `cargo xtest releases`")).into()
}

#[tokio::test]
async fn a_store_of_the_last_release_is_upgraded_and_reverted() {
    upgrade_and_revert(released_binary("ANNULUS_LAST_BIN")).await;
}

#[tokio::test]
async fn a_store_of_an_earlier_release_is_upgraded_and_reverted() {
    upgrade_and_revert(released_binary("ANNULUS_EARLIER_BIN")).await;
}

/// An upgrade can be reverted until the format level rises.
async fn upgrade_and_revert(older: PathBuf) {
    let mut store = Store::of_release(&older, 3).await;
    store.until_balanced(&[0, 1, 2]).await;
    let format = settled_format(&store).await;
    let older_level = store.plan(0).await.format_level;
    let is_unchanged =
        |store: &Store| (0..3).for_each(|index| assert_eq!(format_of(store, index), format, "node {index}"));
    let load = Load::watched(store.addresses(&[0, 1, 2]));
    load.until_progress(200).await;
    for (index, program) in [(0, None), (1, None), (0, Some(&older)), (1, Some(&older)), (2, None), (1, None)] {
        restart(&mut store, &load, index, program.map(PathBuf::as_path)).await;
        is_unchanged(&store);
    }

    // The ring can change with members of both releases.
    store.set_new_program(None);
    let joining = store.add_node("node-4", "").await;
    let epoch = store.put(&[0, 1, 2, joining]).await;
    store.until_settled(epoch).await;
    let epoch = store.put(&[0, 1, 2]).await;
    store.until_settled(epoch).await;
    is_unchanged(&store);
    load.until_progress(100).await;

    // A listing from before the update has an id, from which a watch continues or resets.
    let (http, address) = (Http::default(), store.addresses(&[1]).remove(0));
    let listing = http.get(&address, "/v1/kv?prefix=watched").await.expect("a response").json();
    assert_eq!(http.put(&address, "watched", "1").await.expect("a response").status, 201);

    shell(&store).run("access token create alice", 0);
    if older_level < KEYSPACE_LEVEL {
        assert_keyspaces_wait(&store).await;
    }
    restart(&mut store, &load, 0, None).await;
    store.until_format_level(SUPPORTED).await;
    load.until_progress(100).await;
    let mut events = Events::open(&address, "prefix=watched", listing["id"].as_str()).await;
    while events.change().await.data["key"] != "watched" {}
    assert_keyspaces_work(&store, &older).await;
    assert_verified(&store).await;

    if older_level < SUPPORTED {
        assert_rejected(&mut store, &load, &older).await;
    } else {
        // Both releases have the same format level, so the whole store can return to the older one.
        for index in 0..3 {
            restart(&mut store, &load, index, Some(&older)).await;
        }
    }
    assert_eq!(load.end().await.violations(), []);
}

/// Returns a shell whose folder has `shop.yaml`, a rule for a keyspace.
fn shell(store: &Store) -> Shell<'_> {
    let folder = store.data(1).parent().expect("the volume is in a folder");
    let shell = Shell { endpoint: store.addresses(&[1]).remove(0), folder, credentials: Credentials::default() };
    shell.write("shop.yaml", "spec: {subjects: [{user: alice}], allow: [{keyspace: shop, can: [read]}]}");
    shell
}

/// Checks the errors while the first member still runs a release without keyspaces.
async fn assert_keyspaces_wait(store: &Store) {
    let (shell, expected) = (shell(store), "all members run a release");
    let error = Etcd::at(&shell.endpoint).put("a", "1").await.expect_err("the upgrade is not finished");
    assert!(error.contains(expected), "{error}");
    shell.check("keyspaces create shop", 1, expected);
    let policy = store.admin_request(1, Method::GET, "/admin/v1/policy?keyspace_rules=true", None, String::new());
    let mut policy = policy.await.json();
    assert!(policy["keyspace_rules"].is_null(), "an older member would reject {policy}");
    policy["keyspace_rules"] = json!({"shop": {"subjects": [{"user": "alice"}], "keyspace": "shop", "can": ["read"]}});
    let response = store.admin_request(1, Method::PUT, "/admin/v1/policy", None, policy.to_string()).await;
    assert!(response.status == 409 && response.text().contains(expected), "{}", response.text());
}

/// Checks that keyspaces work, and that the older command line keeps their rules when it changes the policy.
async fn assert_keyspaces_work(store: &Store, older: &Path) {
    let shell = shell(store);
    Etcd::at(&shell.endpoint)
        .until_served("kv/put", json!({"key": Etcd::encode("a"), "value": Etcd::encode("1")}))
        .await;
    for address in store.addresses(&[0, 1, 2]) {
        assert_eq!(Etcd::at(&address).get("a").await.as_deref(), Some("1"));
    }
    shell.run("keyspaces create shop", 0);
    shell.run("access apply -f shop.yaml", 0);
    let output = Command::new(older).args(["access", "token", "create", "bob", "-e", &shell.endpoint]).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    shell.check("access check alice read --keyspace shop", 0, "allowed by shop");
}

/// Checks that the replicas agree, although both releases have written them and their checksums.
async fn assert_verified(store: &Store) {
    let mut check = annulus();
    check.args(["check", "--endpoint", &store.addresses(&[0, 1, 2]).join(",")]);
    let output = tokio::task::spawn_blocking(move || check.output()).await.expect("no panic").expect("it starts");
    assert!(output.status.success(), "{output:?}");
}

/// Checks that a release with a lower format level can't run in the upgraded store.
async fn assert_rejected(store: &mut Store, load: &Load, older: &Path) {
    // The older release can't start on a volume of the higher level, and leaves it as it is.
    assert!(store.end(2).await.success());
    store.set_program(2, Some(older));
    store.start(2);
    assert!(!store.until_exited(2).await.success());
    let log = store.log(2);
    assert!(log.contains("start a newer node on this volume"), "{log}");
    store.set_program(2, None);
    store.start(2);
    store.until_ready(2).await;
    load.until_progress(100).await;

    // Nor can it join the store. The log of the other members has the remedy.
    store.set_new_program(Some(older));
    let joining = store.add_node("node-5", "").await;
    let epoch = store.put(&[0, 1, 2, joining]).await;
    store.until_logged(0, "with the release that the others run").await;
    store.set_program(joining, None);
    assert!(store.end(joining).await.success());
    store.start(joining);
    store.until_settled(epoch).await;
    store.until_ready(joining).await;
}

#[tokio::test]
async fn the_older_command_makes_backups_until_the_store_has_a_keyspace() {
    let older = released_binary("ANNULUS_EARLIER_BIN");
    let (current, folder) = (PathBuf::from(annulus().get_program()), tempfile::tempdir().unwrap());
    let store = Store::of_release(&current, 3).await;
    let address = store.addresses(&[0]).remove(0);
    let backup = |program: &Path, arguments: &str, succeeds: bool, expected: &str| {
        let mut command = Command::new(program);
        command.env_clear().env("ANNULUS_ENDPOINT", &address).current_dir(folder.path());
        let output = command.arg("backup").args(arguments.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == succeeds && text.contains(expected), "{arguments}: {text}");
    };
    store.until_format_level(SUPPORTED).await;
    backup(&current, "create backups --name first", true, "0 keys");
    backup(&older, "create backups --name second", true, "0 keys");
    backup(&older, "verify backups", true, "no damage");
    Etcd::at(&address).until_served("kv/put", serde_json::json!({"key": Etcd::encode("key")})).await;
    backup(&older, "create backups --name third", false, "would omit");
    backup(&older, "create archive --continuous", false, "would omit");
    backup(&current, "create backups --name third", true, "including those of 1 keyspace");
    backup(&older, "restore backups", false, "use a newer release");
}

#[tokio::test]
async fn an_archive_reports_its_backup_to_older_members_and_its_points_to_newer_ones() {
    let mut store = Store::of_release(&released_binary("ANNULUS_LAST_BIN"), 3).await;
    settled_format(&store).await;

    let reported = async |store: &Store, index, field: &str| {
        let address = store.addresses(&[index]).remove(0);
        let read = async || Http::default().get(&address, "/v1/overview").await.ok()?.json().get(field).cloned();
        until(field, WAIT_LIMIT, read).await
    };
    let archiver = ChildGuard(shell(&store).start("backup create archive --continuous --interval 200ms"));
    let backup = reported(&store, 0, "last_backup").await;
    assert!(backup["id"].as_str().unwrap().starts_with("continuous-"), "{backup}");
    drop(archiver);

    // The newer member passes the reports to the older ones.
    assert!(store.end(1).await.success());
    store.set_program(1, None);
    store.start(1);
    store.until_ready(1).await;
    assert_eq!(reported(&store, 1, "last_backup").await, backup);
    let client = annulus_client::Client::builder(store.addresses(&[1])).build().unwrap();
    let admin = client.admin().await.unwrap().preferring(&store.spec(1).admin_address);
    let later_ms = backup["finished_ms"].as_u64().unwrap() + 1;
    admin.report_archive("later", later_ms, later_ms).await.unwrap();
    assert!(store.end(1).await.success());
    until("an older member has the backup", WAIT_LIMIT, async || {
        (reported(&store, 0, "last_backup").await["id"] == "later").then_some(())
    })
    .await;
    store.start(1);
    assert_eq!(reported(&store, 1, "last_point").await["time_ms"], later_ms);
}
