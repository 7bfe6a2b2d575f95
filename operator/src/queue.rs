//! Work queue for clusters.
//!
//! A round starts after a change, after the delay that the previous round returned, or with exponential backoff after a
//! failure. Clusters run concurrently, but each has at most one round at a time.
//!
//! # Why not kube's `Controller`
//!
//! It has no backoff per object, and it maps all watches onto the watch of one resource. Here every watch fills a cache
//! that rounds read, so a settled cluster puts almost no load on the API server. Reconsider this if `Controller` gains
//! backoff per object.

use std::collections::HashMap;
use std::future::Future;
use std::time::Duration;

use annulus_crds::StorageCluster;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kube::ResourceExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// Identifies a StorageCluster, which does not have to exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    pub namespace: String,
    pub name: String,
}

impl Key {
    /// Returns the key of the cluster `name` in `namespace`.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    pub(crate) fn of(cluster: &StorageCluster) -> Self {
        Self::new(cluster.namespace().unwrap_or_default(), cluster.name_any())
    }
}

/// Maximum number of concurrent rounds.
const CONCURRENCY: usize = 16;
/// Changes within this time cause one round.
const DEBOUNCE: Duration = Duration::from_millis(50);
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Result of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Success. The next round is due after this delay.
    Again(Duration),
    /// Retry with backoff.
    Failed,
    /// The cluster was deleted.
    Gone,
}

#[derive(Debug, Default)]
struct Entry {
    due: Option<Instant>,
    is_running: bool,
    failures: u32,
}

/// Runs `work` for each cluster that is due, until `changed` is closed.
pub async fn run<F: Future<Output = Outcome>>(mut changed: mpsc::Receiver<Key>, work: impl Fn(Key) -> F) {
    let mut entries: HashMap<Key, Entry> = HashMap::new();
    let mut running = FuturesUnordered::new();
    loop {
        let now = Instant::now();
        for (key, entry) in &mut entries {
            if running.len() < CONCURRENCY && !entry.is_running && entry.due.is_some_and(|due| due <= now) {
                (entry.is_running, entry.due) = (true, None);
                let (key, round) = (key.clone(), work(key.clone()));
                running.push(async move { (key, round.await) });
            }
        }
        let has_room = running.len() < CONCURRENCY;
        let waiting = entries.values().filter(|entry| !entry.is_running && has_room).filter_map(|entry| entry.due);
        let next = waiting.min().unwrap_or_else(|| now + MAX_BACKOFF);
        tokio::select! {
            key = changed.recv() => {
                let Some(key) = key else { return };
                let entry = entries.entry(key).or_default();
                let soon = Instant::now() + DEBOUNCE;
                entry.due = Some(entry.due.map_or(soon, |due| due.min(soon)));
            }
            Some((key, outcome)) = running.next() => reschedule(&mut entries, key, outcome),
            () = sleep_until(next) => {}
        }
    }
}

fn reschedule(entries: &mut HashMap<Key, Entry>, key: Key, outcome: Outcome) {
    let Some(entry) = entries.get_mut(&key) else { return };
    entry.is_running = false;
    let again = match outcome {
        Outcome::Again(again) => {
            entry.failures = 0;
            again
        }
        Outcome::Failed => {
            entry.failures = entry.failures.saturating_add(1);
            MIN_BACKOFF.saturating_mul(1 << entry.failures.min(10).saturating_sub(1)).min(MAX_BACKOFF)
        }
        Outcome::Gone => {
            if entry.due.is_none() {
                entries.remove(&key);
            }
            return;
        }
    };
    // A change during the round brings the next one forward, except after a failure: a failing round must not cancel
    // its backoff with its own writes.
    let at = Instant::now() + again;
    entry.due = Some(entry.due.filter(|_| outcome != Outcome::Failed).map_or(at, |due| due.min(at)));
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    fn key(name: &str) -> Key {
        Key::new("default", name)
    }

    #[tokio::test(start_paused = true)]
    async fn failing_cluster_backs_off_without_delaying_others() {
        let (sender, receiver) = mpsc::channel(8);
        let (began, rounds) = (Instant::now(), Mutex::new(Vec::new()));
        sender.send(key("bad")).await.unwrap();
        sender.send(key("good")).await.unwrap();
        let work = |key: Key| {
            rounds.lock().unwrap().push((key.name.clone(), began.elapsed().as_millis()));
            async move { if key.name == "bad" { Outcome::Failed } else { Outcome::Again(Duration::from_secs(5)) } }
        };
        let stop = async {
            tokio::time::sleep(Duration::from_secs(11)).await;
            drop(sender);
        };
        tokio::join!(run(receiver, work), stop);
        let of = |name: &str| -> Vec<u128> {
            rounds.lock().unwrap().iter().filter(|(it, _)| it == name).map(|(_, at)| at / 100 * 100).collect()
        };
        assert_eq!(of("bad"), [0, 500, 1500, 3500, 7500]);
        assert_eq!(of("good"), [0, 5000, 10000]);
    }

    #[tokio::test(start_paused = true)]
    async fn change_during_a_round_triggers_another_round() {
        let (sender, receiver) = mpsc::channel(8);
        let rounds = Mutex::new(0);
        sender.send(key("a")).await.unwrap();
        let work = |_| {
            *rounds.lock().unwrap() += 1;
            async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Outcome::Again(Duration::from_secs(3600))
            }
        };
        let change = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            sender.send(key("a")).await.unwrap();
            tokio::time::sleep(Duration::from_secs(10)).await;
            drop(sender);
        };
        tokio::join!(run(receiver, work), change);
        assert_eq!(*rounds.lock().unwrap(), 2);
    }
}
