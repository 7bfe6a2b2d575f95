//! A bank under faults: see [`Bank`].

use std::time::Duration;

use ::http::Method;
use annulus_harness::{Bank, Dev, Http, alone, print_note};

/// Maximum time for which a transaction may hold keys after its coordinator is killed.
const FREE_WITHIN: Duration = Duration::from_secs(2);

async fn finish(what: &str, bank: Bank) {
    let (transfers, audits) = bank.close().await;
    print_note(format!("{what}: {transfers} transfers and {audits} audits, all accounted for"));
}

#[tokio::test]
async fn balances_stay_correct_when_all_processes_are_killed() {
    let mut dev = Dev::ready().await;
    let bank = Bank::open(dev.addresses()).await;
    for _ in 0..2 {
        bank.until_progress(100).await;
        dev.kill_everything();
        dev.start();
        dev.until_ready().await;
    }
    bank.until_progress(50).await;
    finish("everything killed twice", bank).await;
}

/// The killed member leads no partition, so only the transactions that it coordinated can block keys.
#[tokio::test]
async fn keys_held_by_a_killed_coordinator_are_released_quickly() {
    let _turn = alone().await;
    let mut dev = Dev::ready().await;
    let members = dev.members();
    let http = Http::default();
    let evict = http.send(Method::POST, &members[2].admin_address, "/admin/v1/leaders/evict?for=60s", &[], "").await;
    assert_eq!(evict.expect("a response").status, 200);
    let bank = Bank::open(dev.addresses()).await;
    bank.until_progress(100).await;
    bank.take_longest_gap();
    let killed = dev.kill(2);
    bank.until_progress(100).await;
    let gap = bank.take_longest_gap();
    print_note(format!("a coordinator was killed: the accounts could not be read for {gap:.2?} at most"));
    assert!(gap <= FREE_WITHIN, "{gap:?}");
    dev.until_restarted(2, killed).await;
    finish("a coordinator killed", bank).await;
}
