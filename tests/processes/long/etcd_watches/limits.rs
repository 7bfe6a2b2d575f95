//! Slow clients, large revisions, and the memory of many watches.

use std::fmt::Display;

use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_etcd::messages::{DELETE, WatchCreateRequest};
use annulus_harness::{Dev, Etcd, Http, Store, print_note};
use annulus_tls::{Connector, Options, Pem};
use futures_util::future::join_all;
use serde_json::json;

use super::clients::{Lines, Watches, all_keys, connect, one_key, until_metric};
use crate::keyspaces::scene::{etcd, put};

async fn store_with_small_caches() -> Store {
    let store = Store::with(&[""], &[("ANNULUS_CACHE_BYTES", "1MiB"), ("ANNULUS_OVERLAY_MAX_BYTES", "1MiB")]).await;
    store.until_format_level(KEYSPACE_LEVEL).await;
    store
}

fn memory_kib(store: &Store) -> u64 {
    status_kib(store.pid(0), "RssAnon:")
}

fn status_kib(pid: impl Display, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB")?.parse().ok()).unwrap()
}

#[tokio::test]
async fn a_slow_client_loses_nothing_and_delays_no_other() {
    let store = store_with_small_caches().await;
    let (mut slow, mut fast) =
        (Watches::open(&store, 0, all_keys(0)).await, Watches::open(&store, 0, all_keys(0)).await);
    // Together, the values are larger than the feed and all buffers.
    let (writer, value, mut last) = (etcd(&store, 0), "x".repeat(1 << 20), 0);
    for _ in 0..32 {
        last = put(&writer, "large", &value).await;
        fast.expect_revisions(last, last).await;
    }
    assert!(store.metric(0, "annulus_watch_events_total").await.unwrap() < 40.0, "events are queued for the client");
    slow.request_progress().await;
    slow.expect_revisions(2, last).await;
    assert_eq!(slow.next().await.unwrap().watch_id, -1);
}

#[tokio::test]
async fn a_large_revision_is_streamed_as_one_response_or_as_fragments() {
    const KEYS: usize = 1600;
    let store = store_with_small_caches().await;
    let (writer, value) = (etcd(&store, 0), "x".repeat(20_000));
    let (keys, encoded) = (Vec::from_iter((0..KEYS).map(|number| format!("{number:04}"))), Etcd::encode(&value));
    for keys in keys.chunks(50) {
        let puts = keys.iter().map(|key| json!({"request_put": {"key": Etcd::encode(key), "value": encoded}}));
        writer.until_served("kv/txn", json!({"success": Vec::from_iter(puts)})).await;
    }
    let create = |fragment| WatchCreateRequest { prev_kv: true, fragment, ..all_keys(0) };
    let mut unread = join_all((0..8).map(|_| Watches::open(&store, 0, create(false)))).await;
    let mut fragmented = Watches::open(&store, 0, create(true)).await;
    let request = json!({"create_request": {"key": "AA==", "range_end": "AA==", "prev_kv": true}});
    let mut lines = Lines::open(&store, 0, "watch", request).await;
    lines.next().await.unwrap();
    let before_kib = memory_kib(&store);
    writer.until_served("kv/deleterange", json!({"key": "AA==", "range_end": "AA=="})).await;
    let after = put(&writer, "after", "").await;

    let mut events = Vec::new();
    while events.len() < KEYS {
        let response = fragmented.next().await.unwrap();
        assert!((1..100).contains(&response.events.len()));
        events.extend(response.events);
        assert_eq!(response.fragment, events.len() < KEYS);
    }
    let added_mib = memory_kib(&store).saturating_sub(before_kib) / 1024;
    print_note(format!("9 unread responses of 32 MB: {added_mib} MiB"));
    assert!(added_mib < 64, "{added_mib} MiB");
    for (event, key) in events.iter().zip(&keys) {
        let (item, previous) = (event.kv.as_ref().unwrap(), event.prev_kv.as_ref().unwrap());
        assert!(event.kind == DELETE && item.key == key && previous.value == value);
    }
    assert!(unread[0].next().await.unwrap().events == events);
    unread[0].expect_revisions(after, after).await;
    for count in [KEYS, 1] {
        assert_eq!(lines.next().await.unwrap()["events"].as_array().unwrap().len(), count);
    }
}

#[tokio::test]
async fn streams_take_turns_when_their_events_exceed_the_memory_budget() {
    let store = store_with_small_caches().await;
    let (writer, value) = (etcd(&store, 0), "x".repeat(1_500_000));
    put(&writer, "large", &value).await;
    let create = || WatchCreateRequest { prev_kv: true, ..all_keys(0) };
    // The largest budget is 64 MiB.
    let watches = join_all((0..40).map(|_| Watches::open(&store, 0, create()))).await;
    let revision = put(&writer, "large", &value).await;
    join_all(watches.into_iter().map(async |mut watch| watch.expect_revisions(revision, revision).await)).await;
}

#[tokio::test]
async fn idle_watches_are_small_and_leave_with_their_stream() {
    const WATCHES: u32 = 2500;
    let store = store_with_small_caches().await;
    let mut watches = Watches::open(&store, 0, one_key("0")).await;
    let before_kib = memory_kib(&store);
    for number in 1..WATCHES {
        assert_eq!(watches.create(one_key(&number.to_string())).await.watch_id, i64::from(number));
    }
    let added_kib = memory_kib(&store).saturating_sub(before_kib);
    print_note(format!("{WATCHES} idle watches in one stream: {added_kib} KiB"));
    assert!(added_kib < 4096 + u64::from(WATCHES), "{added_kib} KiB");
    put(&etcd(&store, 0), "1234", "").await;
    assert_eq!(watches.next().await.unwrap().watch_id, 1234);
    until_metric(&store, "annulus_watches_open", WATCHES).await;
    drop(watches);
    until_metric(&store, "annulus_watches_open", 0).await;
}

#[tokio::test]
async fn fifty_idle_keyspaces_with_watches_need_little_memory() {
    const KEYSPACES: usize = 50;
    const WATCHES: usize = 50;
    let dev = Dev::ready_with_tls().await;
    let (admin, members) = (dev.shell(), dev.members());
    let total_mib = |field| members.iter().map(|member| status_kib(member.pid.unwrap(), field)).sum::<u64>() / 1024;
    let rule = |number| {
        let allow = json!([{"keyspace": format!("team-{number}"), "can": ["read", "write"]}]);
        let spec = json!({"subjects": [{"user": format!("team-{number}")}], "allow": allow});
        json!({"metadata": {"name": format!("team-{number}")}, "spec": spec}).to_string()
    };
    admin.write("rules.yaml", &Vec::from_iter((0..KEYSPACES).map(rule)).join("\n---\n"));
    admin.run("access apply -f rules.yaml", 0);
    let tls = Connector::new(Options { ca: dev.credentials().ca.map(Pem::File), ..Options::default() }).unwrap();
    let (before_mib, mut teams) = (total_mib("RssAnon:"), Vec::new());
    for number in 0..KEYSPACES {
        let (name, address) = (format!("team-{number}"), dev.address(number % members.len()));
        admin.run(&format!("keyspaces create {name}"), 0);
        let credentials = admin.add_user(&name).credentials;
        let token = std::fs::read_to_string(admin.folder.join(format!("{name}.token"))).unwrap();
        let socket = tls.connect("127.0.0.1", connect(&address).await).await.unwrap();
        let mut watches = Watches::over(socket, "token", token.trim(), one_key("0")).await;
        for key in 1..WATCHES {
            assert!(!watches.create(one_key(&key.to_string())).await.canceled);
        }
        teams.push((Etcd::with(Http::with_credentials(credentials), &address), watches));
    }
    for (number, (etcd, _)) in teams.iter().enumerate() {
        put(etcd, &number.to_string(), "").await;
    }
    for (number, (_, watches)) in (0..).zip(&mut teams) {
        assert_eq!(watches.next().await.unwrap().watch_id, number, "each team has only its own events");
    }
    let added_mib = total_mib("RssAnon:").saturating_sub(before_mib);
    let resident_mib = total_mib("VmRSS:");
    print_note(format!(
        "{KEYSPACES} keyspaces with {WATCHES} watches: {added_mib} MiB more, {resident_mib} MiB in three members"
    ));
    assert!(added_mib < 2 * KEYSPACES as u64, "{added_mib} MiB");
}
