//! Members with the memory limit of `charts/examples/small.yaml`, in control groups where the kernel kills a member that exceeds it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use annulus_harness::{Cgroup, Etcd, Http, Store, alone, print_note, skip, until};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const MEMBERS: usize = 3;
const MEMORY_BYTES: u64 = 256 << 20;
const PARTITIONS: u32 = 16;
const CLIENTS: usize = 64;
const KEYS_PER_CLIENT: usize = 2;
const VALUE_BYTES: usize = 1_000_000;
const SLOW_DISK_BYTES_PER_SECOND: u64 = 10 << 20;
/// Minimum duration of each phase, and the number of puts that must succeed in it.
const PHASE: Duration = Duration::from_secs(7);
const PUTS_PER_PHASE: usize = 10;
/// The slow member alternates between these two times.
const PAUSED: Duration = Duration::from_millis(1500);
const RUNNING: Duration = Duration::from_millis(400);
const BACKOFF: Duration = Duration::from_millis(50);
const WAIT_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn members_stay_within_their_memory_limit_under_large_puts() {
    let _turn = alone().await;
    let cgroups = match (0..MEMBERS).map(|_| Cgroup::with_memory(MEMORY_BYTES)).collect() {
        Ok(cgroups) => cgroups,
        Err(error) => {
            return skip(format!("the memory limit, because it needs control groups: {error}"));
        }
    };
    let mut store = Store::in_cgroups(cgroups, PARTITIONS, &[("ANNULUS_CACHE_BYTES", "4MiB")]).await;
    assert_eq!(store.metric(0, r#"annulus_memory_budget_bytes{purpose="process"}"#).await, Some(268_435_456.0));
    let (addresses, load) = (store.addresses(&[0, 1, 2]), Arc::new(Load::default()));
    let clients: Vec<_> =
        (0..CLIENTS).map(|client| tokio::spawn(put_values(client, addresses.clone(), Arc::clone(&load)))).collect();

    phase("normal", &store, &load, async || sleep(RUNNING).await).await;
    phase("slow follower", &store, &load, async || {
        store.set_paused(0, true);
        sleep(PAUSED).await;
        store.set_paused(0, false);
        sleep(RUNNING).await;
    })
    .await;
    for (name, slow) in [("one slow disk", 1..2), ("three slow disks", 0..MEMBERS)] {
        let limit = |rate| slow.clone().try_for_each(|index| store.cgroup(index).limit_writes(store.data(index), rate));
        if let Err(error) = limit(Some(SLOW_DISK_BYTES_PER_SECOND)) {
            skip(format!("the memory limit with {name}, because writes can't be limited: {error}"));
            continue;
        }
        phase(name, &store, &load, async || sleep(RUNNING).await).await;
        limit(None).expect("end the limit of the disk");
    }
    for index in 0..MEMBERS {
        store.kill(index);
    }
    for index in 0..MEMBERS {
        store.start(index);
    }
    phase("restart", &store, &load, async || sleep(RUNNING).await).await;

    load.is_stopped.store(true, Ordering::Relaxed);
    let mut keys = Vec::new();
    for client in clients {
        keys.extend(client.await.expect("a client does not panic"));
    }
    for (key, address) in keys.iter().zip(addresses.iter().cycle()) {
        key.check(address).await;
    }
    assert_no_kills("reading", &store);
}

#[tokio::test]
async fn a_range_of_a_keyspace_can_be_larger_than_the_memory_limit() {
    const KEYS: usize = 500;
    let _turn = alone().await;
    let cgroup = match Cgroup::with_memory(MEMORY_BYTES) {
        Ok(cgroup) => cgroup,
        Err(error) => return skip(format!("the large range, because it needs control groups: {error}")),
    };
    let store = Store::in_cgroups(vec![cgroup], PARTITIONS, &[("ANNULUS_CACHE_BYTES", "4MiB")]).await;
    let (address, value, http) =
        (&store.spec(0).client_address, Etcd::encode(&"x".repeat(VALUE_BYTES)), Http::default());
    for key in 0..KEYS {
        let body = format!(r#"{{"key":"{}","value":"{value}"}}"#, Etcd::encode(&key.to_string()));
        let put = async || http.send(http::Method::POST, address, "/v3/kv/put", &[], body.clone()).await.ok();
        until("a put succeeds", WAIT_LIMIT, async || put().await.filter(|response| response.status == 200)).await;
    }
    take_peak_mib(store.pid(0));

    let (mut stream, all) = (TcpStream::connect(address).await.unwrap(), r#"{"key":"AA==","range_end":"AA=="}"#);
    let head = format!("POST /v3/kv/range HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {}", all.len());
    stream.write_all(format!("{head}\r\n\r\n{all}").as_bytes()).await.unwrap();
    let mut status = [0; 12];
    timeout(WAIT_LIMIT, stream.read_exact(&mut status)).await.unwrap().unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    // A write to the last key neither waits for the reader, nor changes its response.
    Etcd::at(address).put("99", "").await.unwrap();
    let bytes = timeout(3 * WAIT_LIMIT, copy(&mut stream, &mut sink())).await.unwrap().unwrap();
    assert_eq!(store.cgroup(0).kills(), 0);
    assert_eq!(bytes / value.len() as u64, KEYS as u64);
    print_note(format!("a range of {bytes} bytes: peak resident memory {} MiB", take_peak_mib(store.pid(0))));
}

#[tokio::test]
async fn a_follower_catches_up_with_small_entries_that_copy_more_than_its_memory_limit() {
    const COPIES: u64 = 400;
    let _turn = alone().await;
    let cgroups = match (0..MEMBERS).map(|_| Cgroup::with_memory(MEMORY_BYTES)).collect() {
        Ok(cgroups) => cgroups,
        Err(error) => return skip(format!("the backlog, because it needs control groups: {error}")),
    };
    let mut store = Store::in_cgroups(cgroups, PARTITIONS, &[("ANNULUS_CACHE_BYTES", "4MiB")]).await;
    let [writer, _, follower] = [0, 1, 2].map(|index| Etcd::at(&store.spec(index).client_address));
    let key = Etcd::encode("large");
    writer.until_served("kv/put", json!({"key": key, "value": Etcd::encode(&"x".repeat(VALUE_BYTES))})).await;
    let local_version = async || {
        let response = follower.call("kv/range", json!({"key": key, "keys_only": true, "serializable": true})).await;
        Some(Etcd::number(&response.ok()?["kvs"][0]["version"]))
    };
    until("the follower has the key", WAIT_LIMIT, async || local_version().await.filter(|it| *it > 0)).await;
    store.kill(2);
    for _ in 0..COPIES {
        writer.until_served("kv/put", json!({"key": key, "ignore_value": true})).await;
    }
    store.start(2);
    until("the follower catches up", 2 * WAIT_LIMIT, async || {
        assert_no_kills("catching up", &store);
        local_version().await.filter(|version| *version > COPIES)
    })
    .await;
    let peak_mib = take_peak_mib(store.pid(2));
    print_note(format!("a backlog of {COPIES} MB: peak resident memory {peak_mib} MiB"));
    assert!(peak_mib < 160, "{peak_mib} MiB");
}

/// Repeats `step` until the phase has lasted long enough, and enough puts have succeeded.
async fn phase(name: &str, store: &Store, load: &Load, mut step: impl AsyncFnMut()) {
    let (started, before) = (Instant::now(), load.acknowledged.load(Ordering::Relaxed));
    let puts = || load.acknowledged.load(Ordering::Relaxed) - before;
    while started.elapsed() < PHASE || puts() < PUTS_PER_PHASE {
        assert!(started.elapsed() < WAIT_LIMIT, "{name}: only {} puts have succeeded in {WAIT_LIMIT:?}", puts());
        step().await;
        assert_no_kills(name, store);
    }
    let peaks: Vec<u64> = (0..MEMBERS).map(|index| take_peak_mib(store.pid(index))).collect();
    print_note(format!("{name}: {} puts in {:.1?}, peak resident memory {peaks:?} MiB", puts(), started.elapsed()));
}

fn assert_no_kills(phase: &str, store: &Store) {
    let kills: Vec<u64> = (0..MEMBERS).map(|index| store.cgroup(index).kills()).collect();
    assert_eq!(kills, [0; MEMBERS], "{phase}: the kernel has killed members at their memory limit");
}

/// Returns and resets the peak resident memory of a process.
fn take_peak_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("read the status of a member");
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    // Without the reset, the next peak includes this one.
    let _ = std::fs::write(format!("/proc/{pid}/clear_refs"), "5");
    kib.map(|kib: u64| kib / 1024).expect("the member is running")
}

/// The state that all clients share.
#[derive(Default)]
struct Load {
    acknowledged: AtomicUsize,
    is_stopped: AtomicBool,
}

/// A key that one client writes, with the numbers of its puts.
struct Key {
    name: String,
    last_acknowledged: Option<usize>,
    /// These puts can take effect at any later time.
    unknown: Vec<usize>,
}

/// Puts values until the load stops. The client uses all members in turn, so most puts are forwarded.
async fn put_values(client: usize, addresses: Vec<String>, load: Arc<Load>) -> Vec<Key> {
    let key = |key| Key { name: format!("large/{client}/{key}"), last_acknowledged: None, unknown: Vec::new() };
    let mut keys: Vec<Key> = (0..KEYS_PER_CLIENT).map(key).collect();
    let http = Http::default();
    for number in (client..).take_while(|_| !load.is_stopped.load(Ordering::Relaxed)) {
        let key = &mut keys[number % KEYS_PER_CLIENT];
        let response = http.put(&addresses[number % MEMBERS], &key.name, key.value(number)).await;
        match response.map(|response| response.status) {
            Ok(200..300) => {
                key.last_acknowledged = Some(number);
                load.acknowledged.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            // Nothing was changed.
            Ok(429) => {}
            _ => key.unknown.push(number),
        }
        sleep(BACKOFF).await;
    }
    keys
}

impl Key {
    fn value(&self, number: usize) -> Vec<u8> {
        let line = format!("{:<100}", format!("{} {number}", self.name));
        line.repeat(VALUE_BYTES / line.len()).into_bytes()
    }

    /// Checks that the key has its last acknowledged value, or that of a put with an unknown outcome.
    async fn check(&self, address: &str) {
        let (http, path) = (Http::default(), format!("/v1/kv/{}", self.name));
        let response = until("a large value is read", WAIT_LIMIT, async || {
            http.get(address, &path).await.ok().filter(|response| matches!(response.status, 200 | 404))
        });
        let response = response.await;
        let mut numbers = self.last_acknowledged.iter().chain(&self.unknown);
        let is_expected = match response.status {
            404 => self.last_acknowledged.is_none(),
            _ => numbers.any(|number| response.body == self.value(*number)),
        };
        let start = response.body[..response.body.len().min(40)].escape_ascii();
        assert!(
            is_expected,
            "{}: put {:?} was acknowledged, and the response is `{start}`",
            self.name, self.last_acknowledged
        );
    }
}
