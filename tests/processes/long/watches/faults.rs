//! Watches receive every write exactly once while members fail, join and leave.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use annulus_client::Client;
use annulus_client::watch::Kind;
use annulus_harness::{Events, Sidecar, Store, alone, print_note, until};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::client;

const WAIT_LIMIT: Duration = Duration::from_secs(60);
const KEYS: u64 = 64;
const WRITERS: usize = 4;

/// Writes, as key and version.
type Writes = Arc<Mutex<BTreeSet<(String, u64)>>>;

/// Writers, a watch of the library, and a watch through a sidecar whose connection is never opened again.
struct Workload {
    acknowledged: Writes,
    received: [Writes; 2],
    tasks: JoinSet<()>,
    _sidecar: Sidecar,
}

fn record(received: &Writes, key: &str, version: u64) {
    let mut received = received.lock().unwrap();
    let later = received.range((key.to_owned(), version)..=(key.to_owned(), u64::MAX)).next().cloned();
    assert_eq!(later, None, "version {version} is repeated or out of order");
    received.insert((key.to_owned(), version));
}

async fn write(client: Client, first: u64, acknowledged: Writes) {
    // The rate is limited, so that the histories cover every outage.
    let mut rate = interval(Duration::from_millis(20));
    rate.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for key in (first..KEYS).step_by(WRITERS).cycle().map(|number| format!("k/{number}")) {
        if let Ok(written) = client.put(&key, "value").await {
            acknowledged.lock().unwrap().insert((key, written.version.0));
        }
        rate.tick().await;
    }
}

impl Workload {
    async fn start(store: &Store) -> Self {
        let (client, sidecar) = (client(store, &[0, 1, 2]), Sidecar::of(store.addresses(&[0, 1, 2]), "pod").await);
        let (acknowledged, received, mut tasks) = (Writes::default(), <[Writes; 2]>::default(), JoinSet::new());
        let [direct, forwarded] = received.clone();
        let mut watch = client.watch().prefix("k/").start().await.unwrap();
        tasks.spawn(async move {
            loop {
                match watch.next().await.unwrap().kind {
                    Kind::Put(entry) => record(&direct, std::str::from_utf8(&entry.key).unwrap(), entry.version.0),
                    kind => assert_eq!(kind, Kind::Progress),
                }
            }
        });
        let mut events = Events::open(&sidecar.address(), "prefix=k/", None).await;
        tasks.spawn(async move {
            loop {
                let event = events.change().await;
                record(&forwarded, event.text("key"), event.data["version"].as_u64().unwrap());
            }
        });
        // A short deadline, so that a frozen leader does not block a writer for long.
        let client = Client::builder(store.addresses(&[0, 1, 2])).deadline(Duration::from_secs(2)).build().unwrap();
        for first in 0..WRITERS as u64 {
            tasks.spawn(write(client.clone(), first, Arc::clone(&acknowledged)));
        }
        Self { acknowledged, received, tasks, _sidecar: sidecar }
    }

    /// Waits for more writes, and until both watches have received all writes so far.
    async fn check(&mut self) {
        let enough = self.acknowledged.lock().unwrap().len() + 2 * KEYS as usize;
        let written = async || Some(self.acknowledged.lock().unwrap().clone()).filter(|all| all.len() >= enough);
        let written = until("the writers continue", WAIT_LIMIT, written).await;
        until("the watches have every write", WAIT_LIMIT, async || {
            assert!(self.tasks.try_join_next().is_none(), "a watch has failed");
            self.received.iter().all(|received| written.is_subset(&received.lock().unwrap())).then_some(())
        })
        .await;
    }

    /// Returns the time until both watches have the event of a write that began after this call.
    async fn time_to_next_event(&self) -> Duration {
        let (started, counts) = (Instant::now(), || self.received.each_ref().map(|all| all.lock().unwrap().len()));
        // Each writer can have one write in flight.
        let acknowledged = self.acknowledged.lock().unwrap().len();
        let earlier = counts().into_iter().fold(acknowledged, usize::max) + WRITERS;
        let have_more = async || counts().iter().all(|count| *count > earlier).then_some(());
        until("the watches continue", WAIT_LIMIT, have_more).await;
        started.elapsed()
    }
}

#[tokio::test]
async fn watches_continue_while_members_are_killed_and_frozen() {
    let _turn = alone().await;
    let mut store = Store::of(3).await;
    let mut workload = Workload::start(&store).await;
    workload.check().await;
    let mut longest = Duration::ZERO;
    for index in 0..3 {
        store.kill(index);
        longest = longest.max(workload.time_to_next_event().await);
        workload.check().await;
        store.start(index);
        store.until_ready(index).await;
    }
    print_note(format!("three members killed in turn: the next event arrived after at most {longest:.2?}"));
    for index in 0..3 {
        store.until_balanced(&[0, 1, 2]).await;
        store.set_paused(index, true);
        workload.check().await;
        store.set_paused(index, false);
    }
    workload.check().await;
}

#[tokio::test]
async fn watches_continue_while_their_members_are_replaced() {
    let mut store = Store::of(3).await;
    let mut workload = Workload::start(&store).await;
    for name in ["node-4", "node-5", "node-6"] {
        store.add_node(name, "").await;
    }
    for members in [&[0, 1, 2, 3, 4, 5][..], &[3, 4, 5]] {
        let epoch = store.put(members).await;
        store.until_settled(epoch).await;
        workload.check().await;
    }
    for index in 0..3 {
        store.kill(index);
    }
    workload.check().await;
}

#[tokio::test]
async fn a_watch_keeps_its_id_and_reports_no_progress_without_a_majority() {
    let mut store = Store::of(3).await;
    let address = store.addresses(&[0]).remove(0);
    let mut events = Events::open(&address, "progress=1s", None).await;
    let sidecar = Sidecar::of(vec![address.clone()], "pod").await;
    let mut forwarded = Events::open(&sidecar.address(), "", None).await;
    store.kill(1);
    store.kill(2);
    let error = events.change().await;
    assert!(error.name == "error" && error.text("type").ends_with("no-leader"), "{error:?}");
    // A client that follows the HTML standard keeps only the id of the last block.
    let resumed = [
        Events::open(&address, "progress=1s", Some(&error.id)).await,
        Events::open(&address, &format!("from={}", error.id), None).await,
    ];
    for mut events in resumed {
        let again = events.next().await;
        assert_eq!((&*again.name, &again.id), ("error", &error.id));
    }
    sidecar.terminate();
    let stopped = forwarded.change().await;
    assert!(stopped.name == "error" && !stopped.id.is_empty(), "{stopped:?}");
}
