//! Restarts members one at a time, as in an upgrade.
//!
//! On an idle machine, a key should be unavailable for at most 300 ms. The asserted bound is higher, so that a busy
//! machine does not fail the test.

use std::time::{Duration, Instant};

use annulus_harness::{Http, Load, Store, alone, print_note, until};

/// Maximum unavailability of a key.
const BOUND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_rolling_restart_does_not_disrupt_clients() {
    let _turn = alone().await;
    let mut store = Store::of(3).await;
    let all = [0, 1, 2];
    store.until_balanced(&all).await;
    let load = Load::watched(store.addresses(&all));
    load.until_progress(200).await;
    load.take_calls();
    for index in all {
        assert!(store.end(index).await.success());
        load.until_progress(100).await;
        store.start(index);
        store.until_ready(index).await;
        store.until_balanced(&all).await;
        load.until_progress(100).await;
        let calls = load.take_calls();
        let (name, failed, gap) = (&store.spec(index).name, calls.failed.len(), calls.longest_gap());
        print_note(format!(
            "{name} stopped and started: of {} calls {failed} failed at first; longest gap {gap:.0?}",
            calls.made
        ));
        assert_eq!(calls.failed_again, Vec::<String>::new());
        assert!(gap <= BOUND, "a key was unavailable for {gap:?}: {:?}", calls.gaps);
    }
    assert_eq!(load.end().await.violations(), []);
}

#[tokio::test]
async fn a_restart_of_all_members_gives_keys_no_time_back() {
    let _turn = alone().await;
    for members in [1, 3] {
        let mut store = Store::with_partitions(members, 8).await;
        let (http, address, limit) = (Http::default(), store.spec(0).client_address.clone(), Duration::from_secs(60));
        let began = Instant::now();
        for key in (0..16).map(|number| format!("session/{number}?ttl=1h")) {
            until("a key is written", limit, async || {
                http.put(&address, &key, "x").await.ok().filter(|it| it.status < 300)
            })
            .await;
        }
        let ages_ms = async || {
            let page = http.get(&address, "/v1/kv?prefix=session/").await.ok()?.json();
            Some(Vec::from_iter(
                page["items"].as_array()?.iter().map(|item| 3_600_000 - item["ttl_ms"].as_u64().unwrap()),
            ))
        };
        let are_old = |ages_ms: &Vec<u64>| ages_ms.len() == 16 && ages_ms.iter().all(|age_ms| *age_ms >= 6000);
        until("the keys are old", limit, async || ages_ms().await.filter(are_old)).await;
        for index in 0..members {
            assert!(store.end(index).await.success());
        }
        (0..members).for_each(|index| store.start(index));
        let after = until("the store serves again", limit, ages_ms).await;
        let possible = 5000..=began.elapsed().as_millis() + 10;
        assert!(
            after.len() == 16 && after.iter().all(|age_ms| possible.contains(&u128::from(*age_ms))),
            "{members} members: {after:?}"
        );
    }
}
