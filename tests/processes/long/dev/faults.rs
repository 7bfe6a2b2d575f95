//! Kills and pauses members under load. Each test then checks the history: no acknowledged write is lost, no read is
//! stale, and all members return the same data.

use std::time::{Duration, Instant};

use annulus_client::{Client, MemberId};
use annulus_harness::{Dev, History, Http, Load, alone, print_note, until};

/// Time limit for electing a new leader.
const WAIT_LIMIT: Duration = Duration::from_secs(30);
/// Six times the maximum leader lease.
const PAUSE: Duration = Duration::from_secs(3);

fn assert_linearizable(what: &str, history: &History) {
    assert_eq!(history.violations(), []);
    let (acknowledged, unknown) = history.counts();
    print_note(format!(
        "{what}: {acknowledged} writes acknowledged, {unknown} with unknown outcome, all accounted for"
    ));
}

#[tokio::test]
async fn killing_members_loses_no_acknowledged_write() {
    let mut dev = Dev::ready().await;
    let load = Load::begin(&dev);
    load.until_progress(200).await;
    for index in 0..3 {
        let killed = dev.kill(index);
        load.until_progress(100).await;
        dev.until_restarted(index, killed).await;
        load.until_progress(100).await;
    }
    assert_linearizable("three members killed in turn", &load.end().await);
    assert!(dev.output().contains("node-1 (pid "), "dev must report the exit: {}", dev.output());
}

#[tokio::test]
async fn killing_all_processes_loses_no_acknowledged_write() {
    let mut dev = Dev::ready().await;
    let load = Load::begin(&dev);
    for _ in 0..2 {
        load.until_progress(300).await;
        dev.kill_everything();
        dev.start();
        dev.until_ready().await;
    }
    load.until_progress(100).await;
    assert_linearizable("everything killed twice", &load.end().await);
}

/// When the member resumes, it still considers itself the leader, and reads are already waiting in its sockets.
#[tokio::test]
async fn a_resumed_leader_serves_no_stale_reads() {
    let mut dev = Dev::ready().await;
    let mut load = Load::begin(&dev);
    load.until_progress(200).await;
    let (index, led) = leader_of_most(&dev).await;
    let member = dev.members().swap_remove(index);
    let id = member.id.parse().expect("dev.json has member ids");

    let stopped_at = Instant::now();
    dev.pause(index);
    let other = dev.address((index + 1) % 3);
    until("other members take over leadership", WAIT_LIMIT, async || {
        (led_by(&other, id).await == Some(0)).then_some(())
    })
    .await;
    load.until_progress(200).await;
    until("the pause is over", WAIT_LIMIT, async || (stopped_at.elapsed() >= PAUSE).then_some(())).await;
    let http = Http::default();
    for key in Load::hot_keys().iter().cycle().take(64) {
        load.spawn_read(&http, &member.client_address, key);
    }
    // Once later puts have completed, all these reads have been sent.
    load.until_progress(20).await;
    dev.resume(index);
    load.until_progress(200).await;
    dev.until_ready().await;
    assert_linearizable(&format!("a leader of {led} hot keys stopped for {PAUSE:?}"), &load.end().await);
}

/// The connections of a paused member stay open, but it sends nothing.
#[tokio::test]
async fn all_members_route_around_a_hung_member() {
    let _turn = alone().await;
    let mut dev = Dev::new().await;
    dev.set_members(5);
    dev.start();
    dev.until_ready().await;
    let http = Http::default();
    let keys: Vec<String> = (0..64).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        let put = http.put(&dev.address(0), key, "value").await.expect("a response");
        assert_eq!(put.status, 201, "{}", put.text());
    }
    dev.pause(4);
    let began = Instant::now();
    for index in 0..4 {
        for key in &keys {
            let path = format!("/v1/kv/{key}?timeout=1s");
            until("every key is read through every member", WAIT_LIMIT, async || {
                let got = http.get(&dev.address(index), &path).await.ok()?;
                (got.status == 200).then_some(())
            })
            .await;
        }
    }
    let took = began.elapsed();
    print_note(format!(
        "with one of five members stopped all keys were read through each of the others within {took:.1?}"
    ));
    assert!(took < WAIT_LIMIT, "{took:?}");
    dev.resume(4);
    dev.until_ready().await;
}

/// Returns the index of the member that leads the most hot keys, and the number of those keys.
async fn leader_of_most(dev: &Dev) -> (usize, usize) {
    let mut leaders = Vec::new();
    for (index, member) in dev.members().iter().enumerate() {
        let id = member.id.parse().expect("dev.json has member ids");
        let led = until("hot keys have leaders", WAIT_LIMIT, async || led_by(&member.client_address, id).await).await;
        leaders.push((led, index));
    }
    let (led, index) = leaders.into_iter().max().expect("there are members");
    assert!(led > 0, "no member leads {:?}", Load::hot_keys());
    (index, led)
}

/// Counts the hot keys that `leader` leads, according to the member at `address`. Returns `None` if a leader is
/// unknown.
async fn led_by(address: &str, leader: MemberId) -> Option<usize> {
    let client = Client::builder([address]).build().expect("the address is valid");
    let ring = client.ring().await.ok()?;
    let leaders = Load::hot_keys().into_iter().map(|key| ring.assignment_of(key.as_bytes()).leader);
    let leaders = leaders.collect::<Option<Vec<_>>>()?;
    Some(leaders.into_iter().filter(|id| *id == leader).count())
}
