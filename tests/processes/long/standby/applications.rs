//! Applications that follow a switchover. Their only endpoint is a proxy that acts like a Service of Kubernetes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ::http::{Method, Request};
use annulus_client::{Builder, Client, Error, PutOptions, watch::Kind};
use annulus_harness::{Dev, Etcd, Events, Http, Sidecar, alone, free_ports, print_note, until};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use super::scene::{Archive, FOLDER, until_followed};
use crate::backups::scene::{WAIT_LIMIT, client, store};
use crate::etcd_watches::clients::{Lines, connect};

/// It outlasts a switchover on a busy machine.
const LOCK_TTL: Duration = Duration::from_secs(24);
const MAX_CONNECTIONS: usize = 10_000;
const MAX_WRITES: u64 = 10_000;

/// Forwards each new connection to the current target. Open connections stay with theirs.
struct Service {
    address: String,
    target: Arc<Mutex<String>>,
    connections: Arc<AtomicU64>,
    _accepting: JoinSet<()>,
}

impl Service {
    async fn of(dev: &Dev) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, target) = (listener.local_addr().unwrap().to_string(), Arc::new(Mutex::new(dev.address(0))));
        let connections = Arc::<AtomicU64>::default();
        let (current, count) = (Arc::clone(&target), Arc::clone(&connections));
        let accepting = async move {
            let mut open = JoinSet::new();
            for _ in 0..MAX_CONNECTIONS {
                let (mut near, _) = listener.accept().await.unwrap();
                let target = current.lock().unwrap().clone();
                count.fetch_add(1, Relaxed);
                open.spawn(async move {
                    let mut far = TcpStream::connect(target).await?;
                    near.set_nodelay(true).and(far.set_nodelay(true))?;
                    copy_bidirectional(&mut near, &mut far).await
                });
            }
        };
        Self { address, target, connections, _accepting: JoinSet::from_iter([accepting]) }
    }

    fn select(&self, dev: &Dev) {
        *self.target.lock().unwrap() = dev.address(0);
    }

    fn client(&self) -> Builder {
        Client::builder([&self.address]).deadline(WAIT_LIMIT).max_attempts(1000)
    }

    /// Starts a sidecar, and returns it with the address of its etcd port.
    async fn sidecar(&self) -> (Sidecar, String) {
        let etcd = format!("127.0.0.1:{}", free_ports(&[0]));
        let environment = vec![
            ("ANNULUS_SIDECAR_KEYSPACE", PathBuf::from("default")),
            ("ANNULUS_SIDECAR_ETCD_LISTEN", PathBuf::from(&etcd)),
        ];
        (Sidecar::with(vec![self.address.clone()], "pod", environment).await, etcd)
    }
}

/// An application that writes all the time.
struct Writer {
    name: &'static str,
    progress: Arc<Mutex<Progress>>,
    _writing: JoinSet<()>,
}

/// What an application does with the rejections of a store that is no longer the primary.
#[derive(Clone, Copy, PartialEq)]
enum Caller {
    Retries,
    /// Its library retries them.
    ExpectsNoError,
}

#[derive(Default)]
struct Progress {
    writes: u64,
    longest_gap: Duration,
    errors: Vec<String>,
}

impl Writer {
    fn start<F>(name: &'static str, caller: Caller, write: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), String>> + Send,
    {
        let progress = Arc::<Mutex<Progress>>::default();
        let shared = Arc::clone(&progress);
        let writing = async move {
            let (mut pace, mut last) = (interval(Duration::from_millis(50)), Instant::now());
            for _ in 0..MAX_WRITES {
                pace.tick().await;
                let result = write().await;
                let progress = &mut *shared.lock().unwrap();
                match result {
                    Ok(()) => {
                        progress.writes += 1;
                        progress.longest_gap = progress.longest_gap.max(last.elapsed());
                        last = Instant::now();
                    }
                    Err(error) if caller == Caller::Retries && error.contains("no longer the primary") => {}
                    Err(error) => progress.errors.push(error),
                }
            }
        };
        Self { name, progress, _writing: JoinSet::from_iter([writing]) }
    }

    fn of_client(name: &'static str, client: Client) -> Self {
        Self::start(name, Caller::ExpectsNoError, move || {
            let client = client.clone();
            async move { client.put(name, "").await.map(drop).map_err(|error| error.to_string()) }
        })
    }

    fn of_etcd(name: &'static str, address: &str) -> Self {
        let etcd = Etcd::at(address);
        Self::start(name, Caller::Retries, move || {
            let etcd = etcd.clone();
            async move { etcd.put(name, "").await.map(drop) }
        })
    }

    /// Waits for new writes, and returns the longest time without one since the last call.
    async fn until_progress(&self) -> Duration {
        let before = self.progress.lock().unwrap().writes;
        until(&format!("{} writes", self.name), WAIT_LIMIT, async || {
            let progress = &mut *self.progress.lock().unwrap();
            assert!(progress.errors.is_empty(), "{}: {:?}", self.name, progress.errors);
            (progress.writes >= before + 2).then(|| std::mem::take(&mut progress.longest_gap))
        })
        .await
    }
}

/// Acquires a lock for the pod, and returns its token.
async fn hold(sidecar: &Sidecar, name: &str) -> u64 {
    let (path, body) =
        (format!("/v1/locks/{name}"), json!({"ttl_ms": LOCK_TTL.as_millis(), "reentrant": true}).to_string());
    let response = Http::default().send(Method::POST, &sidecar.address(), &path, &[], body).await.unwrap();
    response.json()["token"].as_u64().unwrap_or_else(|| panic!("{}", response.text()))
}

async fn fenced_put(address: String, lock: &'static str) -> Result<(), String> {
    let response = Http::default().send(Method::PUT, &address, "/v1/kv/fenced", &[("annulus-lock", lock)], "").await;
    let response = response.map_err(|failure| failure.to_string())?;
    if response.status < 300 { Ok(()) } else { Err(response.text()) }
}

/// Starts a watch of the etcd API, and waits until it is created.
async fn watch_row(address: &str) -> Lines {
    let request = json!({"create_request": {"key": Etcd::encode("row")}});
    let mut lines = Lines::over(connect(address).await, None, "watch", request).await;
    assert_eq!(lines.next().await.unwrap()["created"], true);
    lines
}

async fn until_state_names(sidecar: &Sidecar, dev: &Dev) {
    let cluster = client(dev).ring().await.unwrap().cluster.to_string();
    let names_store = async || std::fs::read_to_string(sidecar.state()).ok()?.contains(&cluster).then_some(());
    until("the state file names the new store", WAIT_LIMIT, names_store).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn applications_follow_a_switchover_and_the_way_back() {
    let _turn = alone().await;
    let (archive, mut stores) = (Archive::new(FOLDER), [store(3, 4).await, store(1, 2).await]);
    let service = Service::of(&stores[0]).await;
    let ((sidecar, etcd), (idle, _)) = (service.sidecar().await, service.sidecar().await);
    // The Rust client asks this sidecar only for the ring, and then connects to the members.
    let (unused, _) = service.sidecar().await;
    let tokens = [hold(&sidecar, "job").await, hold(&idle, "idle").await];
    let (rust, following) =
        (service.client().build().unwrap(), service.client().follow_replaced_store(true).build().unwrap());
    let lock = following.lock("guard").ttl(LOCK_TTL).acquire().await.unwrap();
    let mut changes = service.client().build().unwrap().watch().prefix("seen/").start().await.unwrap();
    let (mut events, address) = (Events::open(&sidecar.address(), "prefix=seen/", None).await, sidecar.address());
    let writers = [
        Writer::of_client("the Rust client", rust),
        Writer::of_client("a Rust client of a sidecar", Client::builder([unused.address()]).build().unwrap()),
        Writer::start("the sidecar", Caller::Retries, move || fenced_put(address.clone(), "job")),
        Writer::of_etcd("an etcd client", &service.address),
        Writer::of_etcd("the sidecar's etcd port", &etcd),
    ];
    let mut archivers = vec![archive.archiver(&stores[0], "")];
    for round in 0..2 {
        let follower = archive.follower(&stores[1], "");
        follower.until_logged("following the archive").await;
        archivers.extend((round == 0).then(|| archive.archiver(&stores[1], "")));
        let mut rows = watch_row(&etcd).await;
        for writer in &writers {
            writer.until_progress().await;
        }
        let (began, connections) = (Instant::now(), service.connections.load(Relaxed));
        archive.switch_over(&stores[0], &stores[1]);
        stores.swap(0, 1);
        // On the way back, the Service changes only after the applications have reached the old store through it again.
        let retried = service.connections.load(Relaxed) + 16 * round;
        until("they reconnect", WAIT_LIMIT, async || (service.connections.load(Relaxed) >= retried).then_some(()))
            .await;
        service.select(&stores[0]);
        let took = began.elapsed();
        for writer in &writers {
            let gap = writer.until_progress().await;
            print_note(format!("a switchover of {took:.1?}: no write of {} for {gap:.1?}", writer.name));
        }
        // The clients and ports together connect at most 36 times per second.
        let connections = service.connections.load(Relaxed) - connections;
        assert!(connections <= 36 * (began.elapsed().as_secs() + 1), "{connections} connections");

        assert!(Etcd::number(&rows.next().await.unwrap()["compact_revision"]) > 0);
        assert_eq!(events.reset().await.0, "other-store");
        let is_reset = async { while !matches!(changes.next().await.unwrap().kind, Kind::Reset { .. }) {} };
        timeout(WAIT_LIMIT, is_reset).await.unwrap();
        // This sidecar sends only renewals.
        until_state_names(&idle, &stores[0]).await;
        assert_eq!([hold(&sidecar, "job").await, hold(&idle, "idle").await], tokens);
        following
            .put_with("guarded", "", &PutOptions { fence: Some(lock.fence()), ..PutOptions::default() })
            .await
            .unwrap();
        let is_renewed = async || (Instant::now() + lock.valid_for() > began + took + LOCK_TTL).then_some(());
        until("the new store renews the lock", WAIT_LIMIT, is_renewed).await;
    }
    lock.release().await.unwrap();
    let old = client(&stores[1]).ring().await.unwrap().cluster.to_string();
    let headers = [("annulus-cluster", &*old)];
    let for_old_store = Http::default().send(Method::PUT, &sidecar.address(), "/v1/kv/old", &headers, "").await;
    assert_eq!(for_old_store.unwrap().status, 421);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_store_sends_its_last_writes_and_ends_connections() {
    let (archive, primary) = (Archive::new(FOLDER), store(3, 4).await);
    let (address, keys, etcd) = (primary.address(1), client(&primary), Etcd::at(&primary.address(0)));
    let (mut rows, mut events) = (watch_row(&address).await, Events::open(&address, "prefix=&values=true", None).await);
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(connect(&address).await)).await.unwrap();
    let mut connection = JoinSet::from_iter([connection]);
    let archiver = archive.archiver(&primary, "");
    archiver.until_logged("archiving the changes").await;
    // The watches are read only after the hand-over, and these events don't fit into their sockets.
    let large = "x".repeat(256 << 10);
    for _ in 0..48 {
        keys.put("large", large.clone()).await.unwrap();
        etcd.put("row", &large).await.unwrap();
    }
    let is_closed = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn({
        let is_closed = Arc::clone(&is_closed);
        async move {
            let (http, mut last) = (Http::default(), (Vec::new(), 0));
            for number in (0..MAX_WRITES).take_while(|_| !is_closed.load(Relaxed)) {
                let key = format!("key-{number}");
                last.0.extend((http.put(&address, &key, "").await.unwrap().status < 300).then_some(key));
                last.1 = etcd.put("row", "").await.unwrap_or(last.1);
            }
            last
        }
    });
    until("the writes have begun", WAIT_LIMIT, async || keys.get("key-3").await.unwrap()).await;
    archive.check(&primary, "standby hand-over", "--yes", 0, "has all writes");
    is_closed.store(true, Relaxed);
    let (mut unseen, revision) = writing.await.unwrap();
    let end = loop {
        match events.change().await {
            event if event.name == "put" => unseen.retain(|key| key != event.text("key")),
            event => break event,
        }
    };
    assert!(end.text("type").ends_with("not-primary") && unseen.is_empty(), "{end:?}, without {unseen:?}");
    let (last_id, mut seen) = (end.id, 0);
    let end = loop {
        match rows.next().await {
            Ok(line) => seen = Etcd::number(&line["events"].as_array().unwrap().last().unwrap()["kv"]["mod_revision"]),
            Err(end) => break end,
        }
    };
    assert!(end.contains("no longer the primary") && seen == revision, "{end}, after {seen} of {revision}");

    // The stream of an etcd watch fails after its response has started.
    let watch = Full::<Bytes>::from(json!({"create_request": {"key": Etcd::encode("row")}}).to_string());
    let response = sender.send_request(Request::post("http://test/v3/watch").body(watch).unwrap()).await.unwrap();
    let body = timeout(WAIT_LIMIT, response.collect()).await.unwrap().unwrap().to_bytes();
    assert!(String::from_utf8_lossy(&body).contains("no longer the primary"));
    timeout(WAIT_LIMIT, connection.join_next()).await.expect("the member ends the connection");
    let (http, address) = (Http::default(), primary.address(0));
    assert_eq!(http.put(&address, "new", "").await.unwrap().status, 503);
    let closes = async || http.put(&address, "old", "").await.unwrap().headers.contains_key("connection").then_some(());
    until("the member closes the connection", WAIT_LIMIT, closes).await;

    archive.check(&primary, "standby hand-over", "--cancel", 0, "accepts writes again");
    keys.put("after-the-cancellation", "").await.unwrap();
    let resumes = async || {
        let accepts = [("accept", "text/event-stream"), ("last-event-id", &*last_id)];
        Some(Events::open_with(&address, "prefix=&values=true", &accepts).await.change().await)
            .filter(|event| event.name != "error")
    };
    assert_eq!(until("the watch continues", WAIT_LIMIT, resumes).await.text("key"), "after-the-cancellation");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_forced_promotion_locks_are_lost_and_unknown_writes_are_not_repeated() {
    let (archive, primary, standby) = (Archive::new(FOLDER), store(1, 2).await, store(1, 2).await);
    let service = Service::of(&primary).await;
    let ((sidecar, _), rust) = (service.sidecar().await, service.client().idempotent_writes(true).build().unwrap());
    rust.put("before", "").await.unwrap();
    let services = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    until_followed(&primary, &standby).await;
    hold(&sidecar, "job").await;
    archive.check(&standby, "standby promote", "--yes", 0, "are lost");
    services.0.until_logged("was promoted without the writes of this store").await;
    service.select(&standby);
    assert!(Http::default().put(&sidecar.address(), "after", "").await.unwrap().status < 300);
    until("the sidecar reports the loss", WAIT_LIMIT, async || sidecar.log().contains("lost a lock").then_some(()))
        .await;
    assert!(fenced_put(sidecar.address(), "job").await.unwrap_err().contains("lock-lost"));

    primary.pause(0);
    let unknown = rust.put("unknown", "").await;
    primary.resume(0);
    assert!(matches!(unknown, Err(Error::OutcomeUnknown { .. })), "{unknown:?}");
    assert!(rust.get("after").await.unwrap().is_some() && rust.get("unknown").await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_serves_an_unrelated_store_only_after_a_restart() {
    let (mut old, new) = (store(1, 2).await, store(1, 2).await);
    let (service, http) = (Service::of(&old).await, Http::default());
    let (mut sidecar, _) = service.sidecar().await;
    hold(&sidecar, "job").await;
    old.kill_everything();
    service.select(&new);
    assert!(!http.put(&sidecar.address(), "first", "").await.is_ok_and(|response| response.status < 300));
    assert!(!sidecar.until_exited().await.success());
    sidecar.start();
    sidecar.until_healthy().await;
    assert!(http.put(&sidecar.address(), "second", "").await.unwrap().status < 300);
    assert!(fenced_put(sidecar.address(), "job").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_with_tls_follow_a_switchover_also_through_a_sidecar() {
    let (archive, primary, mut standby) = (Archive::new(FOLDER), Dev::ready_with_tls().await, Dev::new().await);
    // The stores share their CA and their token.
    let folder = standby.data().join("tls");
    std::fs::create_dir_all(&folder).unwrap();
    for file in std::fs::read_dir(primary.data().join("tls")).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), folder.join(file.file_name())).unwrap();
    }
    standby.set_tls(true);
    standby.start();
    standby.until_ready().await;
    let service = Service::of(&primary).await;
    let endpoints = vec![format!("https://{}", service.address)];
    let sidecar = Sidecar::with_credentials(endpoints.clone(), "pod", &primary.credentials()).await;
    let writers = [
        Writer::of_client("a direct client", primary.credentials().builder(&endpoints).build().unwrap()),
        Writer::of_client("a relayed client", Client::builder([sidecar.address()]).build().unwrap()),
    ];
    let services = (archive.archiver(&primary, ""), archive.follower(&standby, ""));
    services.1.until_logged("following the archive").await;
    for writer in &writers {
        writer.until_progress().await;
    }
    archive.switch_over(&primary, &standby);
    service.select(&standby);
    for writer in &writers {
        writer.until_progress().await;
    }
}
