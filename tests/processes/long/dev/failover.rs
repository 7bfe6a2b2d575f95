//! Measures how long writes are unavailable after a member is killed.
//!
//! The target on an idle machine is a median of 1 s and a 99th percentile of 2 s. The asserted bound is higher, so that
//! a busy machine does not fail the test.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_client::{Client, MemberId, Ring};
use annulus_harness::{Dev, Http, alone, print_note, until};
use futures_util::future::join_all;
use tokio::time::sleep;

/// Maximum time without writes.
const BOUND: Duration = Duration::from_secs(10);
/// Time limit for the store to recover fully from a kill.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

const RETRY_PAUSE: Duration = Duration::from_millis(10);

#[tokio::test]
async fn writes_resume_soon_after_a_leader_is_killed() {
    let _turn = alone().await;
    let kills = std::env::var("ANNULUS_KILLS").map_or(3, |text| text.parse().expect("ANNULUS_KILLS is a number"));
    let mut dev = Dev::ready().await;
    let keys = keys_of_all_partitions(settled_ring(&dev).await.as_ref());
    let (mut gaps, mut led) = (Vec::new(), Vec::new());
    for number in 0..kills {
        let ring = settled_ring(&dev).await;
        let leader = ring.assignments()[number * 37 % keys.len()].leader.expect("a settled ring has leaders");
        let lost: Vec<String> =
            keys.iter().filter(|key| ring.assignment_of(key.as_bytes()).leader == Some(leader)).cloned().collect();
        led.push(lost.len());
        gaps.push(measure(&mut dev, leader, lost).await);
    }
    gaps.sort_unstable();
    let at = |part: f64| gaps[((gaps.len() as f64 * part).ceil() as usize).clamp(1, gaps.len()) - 1];
    print_note(format!(
        "failover of all partitions that a killed member led, {kills} kills of {} to {} partitions: median {:.3?}, \
         p90 {:.3?}, p99 {:.3?}, longest {:.3?}",
        led.iter().min().expect("there was a kill"),
        led.iter().max().expect("there was a kill"),
        at(0.5),
        at(0.9),
        at(0.99),
        at(1.0)
    ));
    assert!(at(1.0) <= BOUND);
}

/// Kills a leader. Returns the time until all its keys can be written through the other members.
async fn measure(dev: &mut Dev, leader: MemberId, keys: Vec<String>) -> Duration {
    let leader = leader.to_string();
    let members = dev.members();
    let index = members.iter().position(|member| member.id == leader).expect("the leader is a member");
    let others: Vec<String> =
        members.iter().filter(|member| member.id != leader).map(|member| member.client_address.clone()).collect();
    let http = Http::default();
    // Connect first, so that connection setup is not measured.
    for address in &others {
        until("a member responds", WAIT_LIMIT, async || http.get(address, "/healthz").await.ok()).await;
    }
    let killed = dev.kill(index);
    let began = Instant::now();
    let write = async |(number, key): (usize, String)| {
        let address = &others[number % others.len()];
        let mut errors = Vec::new();
        loop {
            let response = match http.put(address, &key, "value").await {
                Ok(response) if matches!(response.status, 201 | 204) => return,
                Ok(response) => response.text(),
                Err(failure) => failure.to_string(),
            };
            errors.push(format!("{:.3?}: {response}", began.elapsed()));
            if began.elapsed() > BOUND {
                let views = join_all(members.iter().map(|member| view(&http, &member.client_address, &key))).await;
                panic!("{key} can't be written through {address}: {errors:#?}\nits partition: {views:#?}");
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    join_all(keys.into_iter().enumerate().map(write)).await;
    let gap = began.elapsed();
    dev.until_restarted(index, killed).await;
    gap
}

/// Describes a member's view of a key's partition, for failure messages.
async fn view(http: &Http, address: &str, key: &str) -> String {
    let client = Client::builder([address]).build().expect("the address is valid");
    let seen = client
        .ring()
        .await
        .map(|ring| format!("{:?} {:?}", ring.partition_of(key.as_bytes()), ring.assignment_of(key.as_bytes())));
    let ready = http.get(address, "/readyz").await.map(|response| response.text());
    format!("{address}: {seen:?}, {ready:?}")
}

/// Waits until all members are ready and leadership is balanced, and returns the ring.
async fn settled_ring(dev: &Dev) -> Arc<Ring> {
    let http = Http::default();
    until("every member leads its share", WAIT_LIMIT, async || {
        for address in dev.addresses() {
            if !http.ready(&address).await {
                return None;
            }
        }
        let client = Client::builder([dev.address(0)]).build().expect("the address is valid");
        let ring = client.ring().await.ok()?;
        let partitions = ring.assignments().len();
        let leads = |id| ring.assignments().iter().filter(|assignment| assignment.leader == Some(id)).count();
        let counts: Vec<usize> = ring.members.iter().map(|member| leads(member.id)).collect();
        let balanced = counts.iter().all(|count| *count >= partitions / 4);
        (balanced && counts.iter().sum::<usize>() == partitions).then_some(ring)
    })
    .await
}

/// A key in each partition.
fn keys_of_all_partitions(ring: &Ring) -> Vec<String> {
    let mut keys = vec![None; ring.assignments().len()];
    for number in 0.. {
        let key = format!("failover/{number}");
        keys[ring.partition_of(key.as_bytes()).0 as usize].get_or_insert(key);
        if keys.iter().all(Option::is_some) {
            break;
        }
    }
    keys.into_iter().flatten().collect()
}
