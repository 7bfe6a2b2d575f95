//! Transactions across partitions while a member is killed: see [`Bank`].

use annulus_harness::{Bank, Dev};

#[tokio::test]
async fn the_total_balance_survives_a_killed_member() {
    let mut dev = Dev::ready().await;
    let bank = Bank::open(dev.addresses()).await;
    bank.until_progress(30).await;
    let killed = dev.kill(1);
    dev.until_restarted(1, killed).await;
    bank.until_progress(30).await;
    let (transfers, _) = bank.close().await;
    assert!(transfers >= 60, "{transfers} transfers");
}
