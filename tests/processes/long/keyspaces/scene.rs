//! The steps that the tests of keyspaces share.

use std::time::Duration;

use annulus_core::partition::keyspace::KEYSPACE_LEVEL;
use annulus_harness::{Credentials, Etcd, Http, Shell, Store, until};
use serde_json::Value;

pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Starts an open store with few partitions, and waits until its leaders no longer move.
pub(crate) async fn open_store(members: usize) -> Store {
    let store = Store::with_partitions(members, 8).await;
    store.until_format_level(KEYSPACE_LEVEL).await;
    store.until_balanced(&Vec::from_iter(0..members)).await;
    store
}

pub(crate) fn shell(store: &Store, index: usize) -> Shell<'_> {
    let (endpoint, folder) = (store.spec(index).client_address.clone(), store.data(index).parent().unwrap());
    Shell { endpoint, folder, credentials: Credentials::default() }
}

pub(crate) fn etcd(store: &Store, index: usize) -> Etcd {
    Etcd::at(&store.spec(index).client_address)
}

/// Runs a command that must succeed, and parses its output.
pub(crate) fn json_of(shell: &Shell<'_>, arguments: &str) -> Value {
    serde_json::from_str(&shell.run(&format!("{arguments} -o json"), 0).0).unwrap()
}

/// Repeats a put until it succeeds, and returns its revision.
pub(crate) async fn put(etcd: &Etcd, key: &str, value: &str) -> u64 {
    until("a put succeeds", WAIT_LIMIT, async || etcd.put(key, value).await.ok()).await
}

/// Returns a metric of the keyspace `default`, if this member reports it.
pub(super) async fn metric(store: &Store, index: usize, name: &str) -> Option<u64> {
    let metrics = Http::default().get(&store.spec(index).admin_address, "/metrics").await.ok()?.text();
    let series = format!(r#"annulus_keyspace_{name}{{keyspace="default"}} "#);
    metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

#[track_caller]
pub(crate) fn assert_rejected(result: Result<impl std::fmt::Debug, String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected), "{error}");
}
