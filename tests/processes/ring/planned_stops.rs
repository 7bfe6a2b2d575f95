//! Restarts members one at a time, as in an upgrade.
//!
//! On an idle machine, a key should be unavailable for at most 300 ms. The asserted bound is higher, so that a busy
//! machine does not fail the test.

use std::time::Duration;

use annulus_harness::{Load, Store, alone, print_note};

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
