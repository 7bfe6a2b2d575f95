//! Members that run on a copy of a volume.

use std::fs;
use std::path::Path;
use std::process::Command;

use annulus_harness::{Http, Store, until};

use super::scene::{WAIT_LIMIT, command, finish, integrity, until_whole};

const ALL: [usize; 3] = [0, 1, 2];
const KEYS: usize = 24;

fn copy_volume(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

async fn write(store: &Store, index: usize, prefix: &str, value: &'static str) {
    let (http, address) = (Http::default(), &store.spec(index).client_address);
    for key in (0..KEYS).map(|number| format!("{prefix}-{number}")) {
        let put = async || http.put(address, &key, value).await.ok().filter(|response| response.status < 300);
        until("a key is written", WAIT_LIMIT, put).await;
    }
}

/// Reads the keys `key-N` from the replicas of one node.
async fn local_values(store: &Store, index: usize) -> Vec<String> {
    let (http, address, mut values) = (Http::default(), &store.spec(index).client_address, Vec::new());
    for path in (0..KEYS).map(|number| format!("/v1/kv/key-{number}?consistency=stale")) {
        let get = async || http.get(address, &path).await.ok().filter(|response| response.status == 200);
        values.push(String::from_utf8_lossy(&until("a key is read", WAIT_LIMIT, get).await.body).into_owned());
    }
    values
}

/// Runs `annulus status` until it has this exit code, and returns its output.
async fn until_status(store: &Store, code: i32) -> String {
    until("the status has the expected exit code", WAIT_LIMIT, async || {
        let (exit, text) = finish(command(store, &[2], Path::new("."), "status")).await;
        (exit == Some(code)).then_some(text)
    })
    .await
}

#[tokio::test]
async fn the_writes_that_an_old_volume_has_lost_are_reported_and_kept() {
    let (mut store, snapshot) = (Store::with_partitions(3, 4).await, tempfile::tempdir().unwrap());
    write(&store, 0, "key", "old").await;
    until_whole(&mut store, &ALL).await;
    store.end(2).await;
    store.end(0).await;
    copy_volume(store.data(0), snapshot.path());
    store.start(0);
    write(&store, 1, "key", "lost").await;
    // The WAL learns that an entry is committed only with the next one.
    write(&store, 1, "next", "x").await;
    store.kill(0);
    store.kill(1);
    copy_volume(snapshot.path(), store.data(0));
    store.start(0);
    store.start(2);
    write(&store, 2, "later", "x").await;

    store.start(1);
    let folder = until("the volume is set aside", WAIT_LIMIT, async || {
        integrity(&store, 1).await?["lost_writes"]["folder"].as_str().map(str::to_owned)
    })
    .await;
    until_whole(&mut store, &ALL).await;
    for index in ALL {
        assert_eq!(local_values(&store, index).await, ["old"; KEYS]);
    }
    let (text, marker) = (until_status(&store, 6).await, format!("{folder}/lost-writes"));
    assert!(text.contains("acknowledged writes were lost") && text.contains(&marker), "{text}");
    fs::remove_file(marker).unwrap();
    until_status(&store, 0).await;

    // The steps of docs/damage.md that read the lost writes.
    ALL.into_iter().for_each(|index| store.kill(index));
    copy_volume(Path::new(&folder), snapshot.path());
    fs::remove_file(snapshot.path().join("damaged")).unwrap();
    copy_volume(snapshot.path(), store.data(1));
    store.start(1);
    assert_eq!(local_values(&store, 1).await, ["lost"; KEYS]);
}

#[tokio::test]
async fn a_clone_is_reported_and_gets_no_link_but_a_moved_member_does() {
    let mut store = Store::with_partitions(3, 4).await;
    let clone = store.add_node("node-1", "").await;
    store.kill(clone);
    store.end(0).await;
    copy_volume(store.data(0), store.data(clone));
    store.start(0);
    until_whole(&mut store, &ALL).await;
    store.start(clone);
    store.until_logged(clone, "this process is a clone").await;
    let ready = Http::default().get(&store.spec(clone).client_address, "/readyz").await.unwrap();
    assert!(ready.status == 503 && ready.text().contains("is a clone"), "{}", ready.text());
    store.until_logged(2, "stop the clone").await;
    let (text, address) = (until_status(&store, 0).await, store.spec(clone).peer_address.clone());
    assert!(text.contains(&format!("A clone of node-1 runs with the peer address {address}")), "{text}");

    // The new process of node-2 has never seen the original.
    store.kill(0);
    store.kill(1);
    store.start(1);
    until("node-2 rejects the clone", WAIT_LIMIT, async || integrity(&store, 1).await?.get("clones").map(drop)).await;
    write(&store, 1, "key", "x").await;
    store.change_ports(0);
    store.start(0);
    store.until_ready(0).await;
    for log in [store.log(1), store.log(2)] {
        assert!(!log.lines().any(|line| line.contains("link up") && line.contains(&address)), "{log}");
    }
    store.kill(clone);
    until("the report ends", WAIT_LIMIT, async || integrity(&store, 2).await.filter(|it| it["clones"].is_null())).await;
}

#[tokio::test]
async fn a_member_can_move_while_its_old_connections_are_open() {
    let mut store = Store::with_partitions(3, 4).await;
    let moved = store.add_node("node-1", "").await;
    store.kill(moved);
    until_whole(&mut store, &ALL).await;
    store.set_paused(0, true);
    copy_volume(store.data(0), store.data(moved));
    store.start(moved);
    store.until_ready(moved).await;
    write(&store, moved, "key", "x").await;
    assert!([1, 2, moved].iter().all(|index| !store.log(*index).contains("two processes")));
}
