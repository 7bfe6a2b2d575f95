//! A frozen member costs a client seconds, however long its timeout is.

use std::time::{Duration, Instant};

use annulus_client::{Client, Error};
use annulus_harness::{Shell, Store, alone};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Less than the quarter of the timeout that an attempt may use.
const LIMIT: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn calls_leave_a_leader_that_has_just_frozen() {
    let _turn = alone().await;
    let (store, folder) = (Store::with_partitions(3, 1).await, tempfile::tempdir().unwrap());
    store.until_balanced(&[0, 1, 2]).await;
    let builder = Client::builder(store.addresses(&[0, 1, 2])).deadline(TIMEOUT);
    let (plain, client) = (builder.clone().build().unwrap(), builder.idempotent_writes(true).build().unwrap());
    for client in [&plain, &client] {
        client.put("a", "0").await.unwrap();
    }
    let leader = store.index_of(&client.fresh_ring().await.unwrap().assignments()[0].leader.unwrap().to_string());
    let endpoint = store.addresses(&[(leader + 1) % 3]).remove(0);

    store.set_paused(leader, true);
    let started = Instant::now();
    let command = tokio::task::spawn_blocking(move || {
        Shell { folder: folder.path(), endpoint, credentials: Default::default() }.run("put b 1 --timeout 2m", 0)
    });
    let (put, get, txn, lock, unnamed) = tokio::join!(
        client.put("a", "1"),
        client.get("a"),
        client.txn().increment("n", 1).send(),
        client.lock("free").wait(TIMEOUT).acquire(),
        plain.put("c", "1"),
    );
    command.await.unwrap();
    assert!(started.elapsed() < LIMIT, "{:?}", started.elapsed());
    assert!(put.is_ok() && get.is_ok() && txn.is_ok() && lock.is_ok(), "{put:?} {get:?} {txn:?} {lock:?}");
    assert!(matches!(unnamed, Err(Error::OutcomeUnknown { .. })), "a retry could apply it twice: {unnamed:?}");

    // Listings use all members in turn.
    let started = Instant::now();
    for _ in 0..30 {
        client.pages(Default::default()).next().await.unwrap();
    }
    assert!(started.elapsed() < Duration::from_secs(2), "the client avoids the member: {:?}", started.elapsed());
}
