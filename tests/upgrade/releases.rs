//! Updates a store from the last release, and back, under load.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use annulus_core::map::level::SUPPORTED;
use annulus_harness::{Credentials, Etcd, Events, Http, Load, Shell, Store, annulus, print_note, until};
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

/// Builds the `annulus` binary of the last release, unless it exists.
fn released_binary() -> PathBuf {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/upgrade/released");
    let output = Command::new(script).arg("build").stderr(Stdio::inherit()).output().expect("the script starts");
    assert!(output.status.success(), "the last release can't be built");
    Path::new(String::from_utf8(output.stdout).expect("the path is text").trim_end()).join("annulus")
}

/// An upgrade can be reverted until the format level rises.
#[tokio::test]
async fn a_store_of_the_last_release_is_upgraded_and_reverted() {
    let older = released_binary();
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
