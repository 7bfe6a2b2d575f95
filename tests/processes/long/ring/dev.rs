//! `annulus dev` scales an existing store when it is restarted with different options.

use std::fs;
use std::time::Duration;

use annulus_client::admin::Plan;
use annulus_harness::{Dev, Http, Load, annulus, until};
use serde_json::Value;

/// Time limit for all moves to finish.
const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// Time limit for shutdown after Ctrl-C.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Waits until the store has exactly `members` members and all moves have finished.
async fn until_settled(dev: &Dev, members: usize) -> Plan {
    let (http, admin) = (Http::default(), format!("127.0.0.1:{}", dev.client_port() + 100));
    until("the ring settles with the expected members", WAIT_LIMIT, async || {
        let response = http.get(&admin, "/admin/v1/plan").await.ok().filter(|response| response.status == 200)?;
        let plan: Plan = serde_json::from_slice(&response.body).expect("a plan can be read");
        (plan.settled && plan.members.len() == members && dev.members().len() == members).then_some(plan)
    })
    .await
}

async fn restart(dev: &mut Dev, members: u16) {
    assert!(dev.interrupt(STOP_TIMEOUT).await.success(), "{}", dev.output());
    dev.set_members(members);
    dev.start();
}

#[tokio::test]
async fn a_store_grows_and_shrinks_from_one_start_to_the_next() {
    let mut dev = Dev::ready().await;
    let load = Load::begin(&dev);
    load.until_progress(100).await;
    restart(&mut dev, 5).await;
    until_settled(&dev, 5).await;
    dev.until_ready().await;
    load.until_progress(100).await;
    let four = dev.members().swap_remove(3);
    until("dev reports that the ring has settled", WAIT_LIMIT, async || {
        dev.output().contains("The ring has settled").then_some(())
    })
    .await;

    restart(&mut dev, 3).await;
    until_settled(&dev, 3).await;
    load.until_progress(100).await;
    let left = dev.data().join("node-4").join(format!("left-{}", four.id));
    assert!(left.join("identity").exists(), "the old volume is kept");
    assert!(!four.data.exists());
    // Growing again must not reuse the old volume.
    restart(&mut dev, 4).await;
    until_settled(&dev, 4).await;
    assert_ne!(dev.members()[3].id, four.id);
    load.until_progress(100).await;
    assert_eq!(load.end().await.violations(), []);
}

/// Runs a command against the store, and returns its output.
async fn run(dev: &Dev, arguments: &'static str) -> String {
    let endpoint = dev.address(0);
    let run = move || annulus().env("ANNULUS_ENDPOINT", endpoint).args(arguments.split_whitespace()).output();
    // Run on another thread, so that the load continues.
    let output =
        tokio::task::spawn_blocking(run).await.expect("the task does not panic").expect("the command line runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "annulus {arguments}: {text}");
    text
}

#[tokio::test]
async fn a_store_scales_from_one_replica_to_three_and_back() {
    let mut dev = Dev::new().await;
    dev.set_members(1);
    dev.start();
    dev.until_ready().await;
    let load = Load::begin(&dev);
    load.until_progress(50).await;
    restart(&mut dev, 3).await;
    until_settled(&dev, 3).await;
    dev.until_ready().await;
    assert!(run(&dev, "status").await.contains("`annulus members replicas 3` adds replicas"));
    run(&dev, "members replicas 3 --wait").await;
    assert!(!run(&dev, "status").await.contains("annulus members replicas"));
    let ring = Http::default().get(&dev.address(0), "/v1/ring").await.expect("a response").json();
    let assignments = ring["assignments"].as_array().expect("a ring");
    assert!(assignments.iter().all(|assignment| assignment["replicas"].as_array().is_some_and(|held| held.len() == 3)));
    load.until_progress(50).await;

    // Three replicas need three members.
    assert!(dev.interrupt(STOP_TIMEOUT).await.success());
    dev.set_members(1);
    let (ended, output) = dev.start_another().await;
    assert!(!ended.success() && output.contains("annulus members replicas 1"), "{output}");
    dev.set_members(3);
    dev.start();
    dev.until_ready().await;
    run(&dev, "members replicas 1 --wait").await;
    restart(&mut dev, 1).await;
    until_settled(&dev, 1).await;
    load.until_progress(50).await;
    assert_eq!(load.end().await.violations(), []);
}

#[tokio::test]
async fn zones_can_be_added_on_restart() {
    let mut dev = Dev::ready().await;
    dev.set_zones(&["a", "b", "c"]);
    restart(&mut dev, 4).await;
    let plan = until_settled(&dev, 4).await;
    let mut zones: Vec<(String, String)> = plan.members.into_iter().map(|member| (member.name, member.zone)).collect();
    zones.sort();
    let expected = [("node-1", "a"), ("node-2", "b"), ("node-3", "c"), ("node-4", "a")];
    assert_eq!(zones, expected.map(|(name, zone)| (name.to_owned(), zone.to_owned())));
    let ring = Http::default().get(&dev.address(0), "/v1/ring").await.expect("a response").json();
    let ids: Vec<String> = dev.members().into_iter().map(|member| member.id).collect();
    for assignment in ring["assignments"].as_array().expect("a ring") {
        let held = |index: usize| {
            assignment["replicas"].as_array().is_some_and(|held| held.contains(&Value::from(&*ids[index])))
        };
        assert!(held(1) && held(2) && held(0) != held(3), "a replica in each zone: {assignment}");
    }
}

#[tokio::test]
async fn an_interrupted_scale_up_resumes_after_a_restart() {
    let mut dev = Dev::ready().await;
    let load = Load::begin(&dev);
    load.until_progress(200).await;
    restart(&mut dev, 5).await;
    let (http, admin) = (Http::default(), format!("127.0.0.1:{}", dev.client_port() + 100));
    until("moves are under way", WAIT_LIMIT, async || {
        let plan = http.get(&admin, "/admin/v1/plan").await.ok().filter(|response| response.status == 200)?.json();
        (plan["moves_under_way"].as_u64() > Some(0)).then_some(())
    })
    .await;
    restart(&mut dev, 5).await;
    until_settled(&dev, 5).await;
    dev.until_ready().await;
    load.until_progress(100).await;
    assert_eq!(load.end().await.violations(), []);
}

#[tokio::test]
async fn a_member_whose_data_was_deleted_rejoins_with_a_new_id() {
    let mut dev = Dev::ready().await;
    let load = Load::begin(&dev);
    load.until_progress(100).await;
    let old = dev.members().swap_remove(1);
    assert!(dev.interrupt(STOP_TIMEOUT).await.success());
    fs::remove_dir_all(&old.data).expect("delete the directory");
    dev.start();
    // The new member is ready only after its moves, which take longer than a start.
    let has_settled = async || dev.output().contains("The ring has settled").then_some(());
    until("dev reports that the ring has settled", WAIT_LIMIT, has_settled).await;
    dev.until_ready().await;
    let plan = until_settled(&dev, 3).await;
    let new = dev.members().swap_remove(1);
    assert!(new.id != old.id && plan.members.iter().any(|member| member.id.to_string() == new.id));
    load.until_progress(100).await;
    assert_eq!(load.end().await.violations(), []);
}

#[tokio::test]
async fn the_store_starts_although_a_volume_is_damaged() {
    let mut dev = Dev::ready().await;
    let old = dev.members().swap_remove(1);
    assert!(dev.interrupt(STOP_TIMEOUT).await.success());
    fs::write(old.data.join("lane-0/state.redb"), [0; 8192]).expect("overwrite the file");
    dev.start();
    let has_settled = async || dev.output().contains("The ring has settled").then_some(());
    until("dev reports that the ring has settled", WAIT_LIMIT, has_settled).await;
    dev.until_ready().await;
    assert!(dev.output().contains("its volume is damaged") && old.data.join("quarantine-1").exists());
    assert_ne!(dev.members()[1].id, old.id);
}
