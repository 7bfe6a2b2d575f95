//! Slow readers, too many watches, and the memory of many watches.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annulus_harness::{Events, Http, Sidecar, Store, alone, print_note, problem, until};
use bytes::Bytes;
use futures_util::StreamExt;
use http::Request;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::client;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

async fn connect(address: &str) -> SendRequest<Empty<Bytes>> {
    let stream = TcpStream::connect(address).await.unwrap();
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Starts a watch over HTTP/2. An error is the problem in the response.
async fn watch(sender: &mut SendRequest<Empty<Bytes>>, query: &str) -> Result<Events, Value> {
    let request = Request::get(format!("http://test/v1/watch?{query}")).body(Empty::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    match response.status().as_u16() {
        200 => Ok(Events::new(response.into_body())),
        _ => Err(serde_json::from_slice(&response.collect().await.unwrap().to_bytes()).unwrap()),
    }
}

async fn until_open(store: &Store, count: u32) {
    let has_count = async || (store.metric(0, "annulus_watches_open").await? == f64::from(count)).then_some(());
    until(&format!("{count} watches are open"), WAIT_LIMIT, has_count).await;
}

#[tokio::test]
async fn a_slow_reader_gets_a_reset_and_delays_no_other_watch() {
    let store = Store::of(1).await;
    let (client, address) = (client(&store, &[0]), store.addresses(&[0]).remove(0));
    client.put("deleted", "1").await.unwrap();
    let mut slow = watch(&mut connect(&address).await, "values=true").await.unwrap();
    let mut fast = Events::open(&address, "", None).await;
    // Together, the values are larger than the history and all buffers.
    let value = Bytes::from(vec![b'x'; 1 << 20]);
    for turn in 0..64 {
        if turn == 16 {
            client.delete("deleted").await.unwrap();
            assert_eq!(fast.change().await.name, "delete");
        }
        let version = client.put("large", value.clone()).await.unwrap().version.0;
        assert_eq!(fast.change().await.data["version"], version);
    }
    let mut puts = 0;
    while slow.change().await.name == "put" {
        puts += 1;
    }
    assert!(puts < 16, "{puts} events were kept for the slow reader");
    assert_eq!((slow.next().await.text("key"), &*slow.next().await.name), ("large", "progress"));
    assert_eq!(store.metric(0, "annulus_watch_resets_total").await, Some(1.0));
}

#[tokio::test]
async fn every_stream_can_be_a_watch_and_sidecars_limit_their_watches() {
    let store = Store::of(1).await;
    let address = store.addresses(&[0]).remove(0);
    let (mut sender, mut watches) = (connect(&address).await, Vec::new());
    // The connection advertises this number of streams.
    for _ in 0..annulus_http::server::MAX_STREAMS {
        watches.push(watch(&mut sender, "key=a").await.unwrap());
    }
    watches.clear();
    until_open(&store, 0).await;
    watch(&mut sender, "key=a").await.unwrap();

    let sidecar = Sidecar::of(vec![address], "pod").await;
    for _ in 0..256 {
        watches.push(Events::open(&sidecar.address(), "key=a", None).await);
    }
    let rejected = Http::default().get(&sidecar.address(), "/v1/watch").await.unwrap();
    assert!(problem(&rejected) == "too-many-watches" && rejected.json()["limit"] == 256, "{}", rejected.text());
    let event = Events::open_with(&sidecar.address(), "", &[("accept", "text/event-stream")]).await.next().await;
    assert!(event.name == "error" && event.text("type").ends_with("too-many-watches"), "{event:?}");
    assert_eq!(Http::default().put(&sidecar.address(), "a", "1").await.unwrap().status, 201);
    for watch in &mut watches {
        assert_eq!(watch.change().await.text("key"), "a");
    }
    watches.clear();
    until_open(&store, 0).await;
}

#[tokio::test]
async fn a_reader_that_pauses_for_longer_than_the_write_timeout_stays_connected() {
    const KEYS: usize = 1500;
    let store = Store::of(1).await;
    let (client, address) = (client(&store, &[0]), store.addresses(&[0]).remove(0));
    // Together, the values are larger than all buffers.
    let put = async |number| assert!(client.put(format!("{number}"), vec![b'x'; 8000]).await.unwrap().created);
    futures_util::stream::iter(0..KEYS).for_each_concurrent(16, put).await;
    let (sidecar, query) = (Sidecar::of(vec![address.clone()], "pod").await, "current=true&values=true");
    let watches = [
        Events::open(&address, query, None).await,
        watch(&mut connect(&address).await, query).await.unwrap(),
        Events::open(&sidecar.address(), query, None).await,
        watch(&mut connect(&sidecar.address()).await, query).await.unwrap(),
    ];
    // The pause is the subject of this test.
    let end = Instant::now() + Duration::from_secs(36);
    until("the write timeout has passed", WAIT_LIMIT, async || {
        assert_eq!(store.metric(0, "annulus_watches_open").await, Some(4.0));
        (Instant::now() > end).then_some(())
    })
    .await;
    for mut events in watches {
        assert_eq!(events.reset().await.1.len(), KEYS);
    }
    assert_eq!(store.metric(0, "annulus_watch_resets_total").await, Some(4.0));
}

/// Anonymous memory in MiB, and the number of file descriptors.
fn usage(store: &Store) -> (u64, usize) {
    let folder = format!("/proc/{}", store.pid(0));
    let status = std::fs::read_to_string(format!("{folder}/status")).unwrap();
    let kib =
        status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    (kib.unwrap() / 1024, std::fs::read_dir(format!("{folder}/fd")).unwrap().count())
}

#[tokio::test]
async fn an_idle_watch_needs_less_than_ten_kilobytes() {
    const WATCHES: u32 = 2000;
    /// For the feed, and for the rounding of the allocator.
    const FIXED_MIB: u64 = 4;
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    for is_http2 in [false, true] {
        let store = Store::of(1).await;
        let address = store.addresses(&[0]).remove(0);
        Events::open(&address, "", None).await.next().await;
        let (before_mib, _) = usage(&store);
        let (mut sender, mut watches) = (connect(&address).await, Vec::new());
        for number in 0..WATCHES {
            let query = format!("key={number}");
            if number % 200 == 0 {
                sender = connect(&address).await;
            }
            let mut events = if is_http2 {
                watch(&mut sender, &query).await.unwrap()
            } else {
                Events::open(&address, &query, None).await
            };
            events.next().await;
            watches.push(events);
        }
        let added_mib = usage(&store).0.saturating_sub(before_mib);
        print_note(format!("{WATCHES} idle watches, HTTP/2 {is_http2}: {added_mib} MiB"));
        assert!(added_mib <= FIXED_MIB + u64::from(WATCHES) * 10_000 / (1 << 20), "{added_mib} MiB");
    }
}

/// `ANNULUS_WATCH_SECONDS=600` runs it for ten minutes.
#[tokio::test]
async fn a_thousand_watches_use_constant_memory() {
    let _turn = alone().await;
    let seconds = std::env::var("ANNULUS_WATCH_SECONDS").map_or(10, |text| text.parse().unwrap());
    let store = Store::with(&[""], &[("ANNULUS_CACHE_BYTES", "1MiB"), ("ANNULUS_OVERLAY_MAX_BYTES", "1MiB")]).await;
    let (client, address) = (client(&store, &[0]), store.addresses(&[0]).remove(0));
    // Fills the history and the logs, which otherwise grow for minutes.
    for turn in 0..1024 {
        client.put(format!("fill/{}", turn % 128), vec![0; 64 * 1024]).await.unwrap();
    }
    let (received, mut tasks) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for _ in 0..10 {
        let mut sender = connect(&address).await;
        for prefix in 0..100 {
            let (mut events, received) =
                (watch(&mut sender, &format!("prefix={prefix}/")).await.unwrap(), Arc::clone(&received));
            tasks.spawn(async move {
                loop {
                    let event = events.change().await;
                    assert_eq!(event.name, "put", "{event:?}");
                    received.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    }
    let (mut writes, mut samples) = (0, Vec::new());
    for share in [1, 4] {
        let end = Instant::now() + Duration::from_secs(seconds) * share / 5;
        while Instant::now() < end {
            client.put(format!("{}/key", writes % 100), vec![0; 256]).await.unwrap();
            writes += 1;
            if writes % 10 == 0 {
                // Watches that come and go must leave nothing behind.
                Events::open(&address, &format!("prefix=short/{writes}"), None).await.next().await;
            }
        }
        let has_all = async || {
            assert!(tasks.try_join_next().is_none(), "a watch has failed");
            (received.load(Ordering::Relaxed) == 10 * writes).then_some(())
        };
        until("every watch has every write", WAIT_LIMIT, has_all).await;
        until_open(&store, 1000).await;
        samples.push(usage(&store));
    }
    let [(first_mib, first_files), (last_mib, last_files)] = samples[..] else { unreachable!("there are two samples") };
    print_note(format!(
        "1,000 watches, {writes} writes in {seconds} s: from {first_mib} to {last_mib} MiB, and from {first_files} to {last_files} descriptors"
    ));
    assert!(last_mib <= first_mib + 24 && last_files <= first_files + 4, "{samples:?}");
    tasks.shutdown().await;
    until_open(&store, 0).await;
}
