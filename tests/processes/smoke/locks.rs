//! Locks and fences while a member is killed: see [`Contest`].

use annulus_harness::{Contest, Dev};

#[tokio::test]
async fn a_lock_stays_exclusive_when_a_member_is_killed() {
    let mut dev = Dev::ready().await;
    let contest = Contest::begin(dev.addresses());
    contest.until_progress(30).await;
    let killed = dev.kill(0);
    dev.until_restarted(0, killed).await;
    contest.until_progress(30).await;
    let (granted, _) = contest.end().await;
    assert!(granted >= 60, "{granted} grants");
}
