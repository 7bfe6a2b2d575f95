//! The data of `annulus dev` outlives its members, `dev` itself and its ports.

use std::time::Duration;

use annulus_harness::{Dev, until};
use rustix::process::Signal;
use serde_json::Value;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

async fn terminate(dev: &mut Dev) {
    assert_eq!(dev.stop(Signal::TERM, WAIT_LIMIT).await.code(), Some(0), "{}", dev.output());
}

/// Starts the store again, and checks that it still has the key `k`.
async fn start_with_data(dev: &mut Dev) {
    dev.start();
    dev.until_ready().await;
    assert_eq!(dev.shell().run("get k", 0).0, "v");
}

#[tokio::test]
async fn data_survives_a_killed_member_and_a_restart() {
    let mut dev = Dev::ready().await;
    dev.shell().run("put k v", 0);
    let before = dev.members();
    let killed = dev.kill(1);
    dev.until_restarted(1, killed).await;
    let after = dev.members();
    assert_eq!((after[0].pid, after[2].pid), (before[0].pid, before[2].pid));
    assert_eq!(dev.shell().run("get k", 0).0, "v");

    assert_eq!(dev.interrupt(WAIT_LIMIT).await.code(), Some(0));
    assert!(!dev.data().join("dev.json").exists());
    start_with_data(&mut dev).await;
    terminate(&mut dev).await;
}

#[tokio::test]
async fn members_exit_when_dev_is_killed_and_the_store_restarts() {
    let mut dev = Dev::new().await;
    dev.set_members(1);
    dev.start();
    dev.until_ready().await;
    dev.shell().run("put k v", 0);
    dev.kill_dev();
    start_with_data(&mut dev).await;
    terminate(&mut dev).await;
}

/// Returns the sorted client addresses from `annulus ring`.
fn addresses_in_the_ring(dev: &Dev) -> Vec<String> {
    let ring: Value = serde_json::from_str(&dev.shell().run("ring -o json", 0).0).unwrap();
    let members = ring["members"].as_array().unwrap().iter();
    let mut addresses: Vec<_> = members.map(|member| member["client_address"].as_str().unwrap().to_owned()).collect();
    addresses.sort();
    addresses
}

/// First each member takes the next member's old port. Then all move to unused ports.
#[tokio::test]
async fn a_store_with_data_moves_to_other_ports() {
    let mut dev = Dev::ready().await;
    dev.shell().run("put k v", 0);
    terminate(&mut dev).await;
    for port in [Some(dev.client_port() + 1), None] {
        dev.set_client_port(port);
        start_with_data(&mut dev).await;
        dev.shell().run("put moved x", 0);
        let has_moved = async || (addresses_in_the_ring(&dev) == dev.addresses()).then_some(());
        until("the ring has the new addresses", WAIT_LIMIT, has_moved).await;
        terminate(&mut dev).await;
    }
}

#[tokio::test]
async fn no_restart_leaves_a_killed_member_stopped() {
    let mut dev = Dev::new().await;
    dev.set_no_restart();
    dev.start();
    dev.until_ready().await;
    dev.kill(2);
    until("dev.json has no pid for the member", WAIT_LIMIT, async || dev.members()[2].pid.is_none().then_some(()))
        .await;
    dev.shell().run("put k v", 0);
    terminate(&mut dev).await;
}

#[tokio::test]
async fn startup_errors_name_their_cause() {
    async fn assert_rejected(dev: &Dev, cause: &str) {
        let (status, output) = dev.start_another().await;
        assert!(status.code() == Some(1) && output.contains(cause), "{status}: {output}");
    }
    let (mut dev, mut other) = (Dev::new().await, Dev::new().await);
    dev.set_members(1);
    dev.start();
    dev.until_ready().await;
    assert_rejected(&dev, &format!("another `annulus dev` (process {})", dev.pid())).await;
    other.set_members(1);
    other.set_client_port(Some(dev.client_port()));
    assert_rejected(&other, &format!("{}, the client port of node-1", dev.address(0))).await;
    let volume = dev.members().remove(0).data;
    terminate(&mut dev).await;

    // Another volume in the member's place.
    std::fs::remove_dir_all(&volume).unwrap();
    assert_rejected(&dev, "but this store was created with member").await;
    // A volume that can't be used.
    std::fs::remove_dir_all(&volume).unwrap();
    std::fs::write(&volume, "not a folder").unwrap();
    assert_rejected(&dev, "node-1 can't be started").await;
}
