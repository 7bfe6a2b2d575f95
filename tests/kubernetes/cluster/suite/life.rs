//! The lifecycle of a store under load. Clients must not be disrupted by any step.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use annulus_harness::print_note;
use serde_json::{Value, json};

use crate::caller::Caller;
use crate::cluster::{Cluster, IMAGE, OTHER_IMAGE, WAIT_LIMIT, condition, list, number, text};
use crate::kubernetes::{SYSTEM, schedulable_nodes};
use crate::load::Load;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// Target time for creating a store with three members. The test asserts [`CREATE_BOUND`], to allow for slow machines.
const CREATE_TARGET: Duration = Duration::from_secs(15);
const CREATE_BOUND: Duration = Duration::from_secs(60);
/// With `maxMoveRate`, this much data makes a scale-down slow enough that the test can revert it on a busy machine.
const KEYS: usize = 25_000;
/// Time limit for moves, including pod starts and stops.
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);
/// Time limit for the other members to reach a ready pod. It is shorter than the time for which DNS caches the old address.
const LINK_TIMEOUT: Duration = Duration::from_secs(10);
/// A change counts as in progress while at least this number of moves remain.
const MIN_MOVES_LEFT: i64 = 4;

#[tokio::test]
async fn a_store_is_scaled_rolled_and_repaired_under_load() {
    let Some(scenario) = Scenario::begin("life").await else { return };
    let demo = scenario.cluster("demo");
    create(&demo).await;
    let load = Load::begin(&demo, KEYS).await;
    restart_a_pod(&demo, &load).await;
    grow(&demo, &load).await;
    revert_scale_down(&demo, &load).await;
    shrink_while_the_operator_is_killed(&demo, &load).await;
    roll(&demo, &load).await;
    roll_to_a_missing_image(&demo, &load).await;
    lose_a_volume(&demo, &load).await;
    load.end().await;
    scenario.end().await;
}

async fn create(demo: &Cluster<'_>) {
    let began = Instant::now();
    // Slow moves down, so that the test can interrupt them.
    demo.create(3, &json!({"settings": {"maxMoveRate": "1MiB"}})).await;
    let resource = demo.until("it is available", WAIT_LIMIT, |it| condition(it, "Available").0 == "True").await;
    let took = began.elapsed();
    demo.scenario.log_elapsed("three members are available (target: 15 s)", began);
    assert!(took <= CREATE_BOUND, "it took {took:?}");
    if took > CREATE_TARGET {
        print_note(format!("the target of {CREATE_TARGET:?} was missed"));
    }
    demo.until_settled(3, WAIT_LIMIT).await;
    let zones = |values: &[Value], pointer: &str| {
        let zones = values.iter().map(|it| text(it, pointer).to_owned());
        zones.filter(|zone| !zone.is_empty()).collect::<BTreeSet<_>>()
    };
    let nodes = demo.scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let available = zones(&schedulable_nodes(&nodes), "/metadata/labels/topology.kubernetes.io~1zone");
    let used = zones(list(&resource, "/status/members"), "/zone");
    print_note(format!("zones: {used:?} of {available:?}"));
    assert_eq!(used.len(), available.len().min(3), "members must use as many zones as possible");
}

/// A pod that is created again has another address. The cluster's DNS returns the old one for up to 30 s, but the other members reach the new
/// one at once.
async fn restart_a_pod(demo: &Cluster<'_>, load: &Load<'_>) {
    let before = demo.pods_now().await;
    let (old, others) = before.split_first().expect("the store has members");
    demo.scenario.kubernetes.kubectl(&["delete", "pod", &old.name, "--namespace", &demo.scenario.namespace], "").await;
    until("the pod is ready again", WAIT_LIMIT, async || {
        let pods = demo.pods().await?;
        let is_ready = pods.iter().any(|pod| pod.name == old.name && pod.uid != old.uid && pod.is_ready);
        ensure(is_ready, || format!("{pods:#?}"))
    })
    .await;
    let ready = Instant::now();
    until("the other members reach it", LINK_TIMEOUT, async || {
        for pod in others {
            let member = Caller::plain(&demo.scenario.kubernetes, &demo.scenario.namespace, &pod.name);
            let metrics = member.try_send("GET /metrics", "").await?.text();
            let links: Vec<&str> = metrics.lines().filter(|line| line.starts_with("annulus_link_up{")).collect();
            ensure(links.len() == 2 && links.iter().all(|link| link.ends_with(" 1")), || {
                format!("{}: {links:?}", pod.name)
            })?;
        }
        Ok(())
    })
    .await;
    demo.scenario.log_elapsed("the other members reach a pod that was created again", ready);
    load.assert_undisturbed("a pod was created again").await;
}

async fn grow(demo: &Cluster<'_>, load: &Load<'_>) {
    let began = Instant::now();
    demo.scale(5).await;
    demo.until_settled(5, MOVE_TIMEOUT).await;
    demo.scenario.log_elapsed("scaled from 3 to 5", began);
    load.assert_undisturbed("scaled from 3 to 5").await;
}

/// Waits until the store is in the middle of a change.
async fn until_moving(demo: &Cluster<'_>, members: i64) -> Value {
    demo.until("it is in the middle of its moves", MOVE_TIMEOUT, |resource| {
        let is_observed = number(resource, "/status/observedGeneration") == number(resource, "/metadata/generation");
        let moves_left = number(resource, "/status/plan/movesLeft");
        is_observed && moves_left >= MIN_MOVES_LEFT && number(resource, "/spec/replicas") == members
    })
    .await
}

/// Reverts a scale-down halfway. The leaving members stay, and no new pods are created.
async fn revert_scale_down(demo: &Cluster<'_>, load: &Load<'_>) {
    let (pods, began) = (demo.pods_now().await, Instant::now());
    demo.scale(3).await;
    let resource = until_moving(demo, 3).await;
    print_note(format!("reverted with {} moves left", number(&resource, "/status/plan/movesLeft")));
    demo.scale(5).await;
    demo.until_settled(5, MOVE_TIMEOUT).await;
    demo.scenario.log_elapsed("a scale-down was reverted", began);
    assert_eq!(demo.pods_now().await, pods, "the pods must be unchanged");
    load.assert_undisturbed("a scale-down was reverted").await;
}

/// The next operator must finish the scale-down.
async fn shrink_while_the_operator_is_killed(demo: &Cluster<'_>, load: &Load<'_>) {
    let began = Instant::now();
    demo.scale(3).await;
    until_moving(demo, 3).await;
    let selector = ["--selector", "app.kubernetes.io/name=annulus-operator", "--namespace", SYSTEM];
    let args: Vec<&str> = ["delete", "pod", "--grace-period=0", "--force"].into_iter().chain(selector).collect();
    demo.scenario.kubernetes.kubectl(&args, "").await;
    demo.until_settled(3, MOVE_TIMEOUT).await;
    demo.scenario.log_elapsed("scaled from 5 to 3 while the operator was killed", began);
    let names = demo.names().await;
    assert_eq!(names.len(), 3);
    let what = "the volumes of removed members are deleted";
    until(what, WAIT_LIMIT, async || {
        let volumes = demo.volumes().await?;
        ensure(volumes == names, || format!("volumes {volumes:?}, members {names:?}"))
    })
    .await;
    load.assert_undisturbed("scaled from 5 to 3 while the operator was killed").await;
}

async fn roll(demo: &Cluster<'_>, load: &Load<'_>) {
    let (before, began) = (demo.pods_now().await, Instant::now());
    demo.change(&json!({"image": OTHER_IMAGE})).await;
    let mut most_missing = 0;
    until("every pod runs the other image", MOVE_TIMEOUT, async || {
        let pods = demo.pods().await?;
        most_missing = most_missing.max(3_usize.saturating_sub(pods.iter().filter(|pod| pod.is_ready).count()));
        let is_done = pods.len() == 3 && pods.iter().all(|pod| pod.image == OTHER_IMAGE);
        ensure(is_done, || format!("{pods:#?}"))
    })
    .await;
    demo.until_settled(3, MOVE_TIMEOUT).await;
    demo.scenario.log_elapsed("all members were rolled", began);
    assert!(most_missing <= 1, "{most_missing} members were missing at once");
    let after = demo.pods_now().await;
    assert!(before.iter().zip(&after).all(|(old, new)| old.name == new.name && old.uid != new.uid), "{after:#?}");
    load.assert_undisturbed("all members were rolled").await;
}

/// The rollout stops at the first member and reports the remedy. A valid image repairs it.
async fn roll_to_a_missing_image(demo: &Cluster<'_>, load: &Load<'_>) {
    let began = Instant::now();
    demo.change(&json!({"image": "annulus/node:there-is-none"})).await;
    let resource = demo
        .until("the missing image is reported", MOVE_TIMEOUT, |it| {
            condition(it, "Degraded").2.contains("correct spec.image")
        })
        .await;
    let pods = demo.pods_now().await;
    let stuck: Vec<&str> = pods.iter().filter(|pod| !pod.is_ready).map(|pod| pod.name.as_str()).collect();
    assert_eq!(stuck.len(), 1, "the rollout must stop at the first member: {pods:#?}");
    let message = condition(&resource, "Degraded").2;
    assert!(message.contains(stuck[0]), "{message} names {stuck:?}");
    assert_eq!(condition(&resource, "Available").0, "True");
    demo.change(&json!({"image": IMAGE})).await;
    demo.until_settled(3, MOVE_TIMEOUT).await;
    demo.scenario.log_elapsed("a stuck rollout was repaired", began);
    load.assert_undisturbed("a stuck rollout was repaired").await;
}

/// A member whose volume is deleted gets replaced.
async fn lose_a_volume(demo: &Cluster<'_>, load: &Load<'_>) {
    let began = Instant::now();
    let before = demo.names().await;
    let victim = before.first().expect("the store has members");
    let args = ["delete", "persistentvolumeclaim", victim, "--wait=false", "--namespace", &demo.scenario.namespace];
    demo.scenario.kubernetes.kubectl(&args, "").await;
    until("the member is replaced", MOVE_TIMEOUT, async || {
        let names: BTreeSet<String> = demo.pods().await?.into_iter().map(|pod| pod.name).collect();
        ensure(names.len() == 3 && !names.contains(victim), || format!("{names:?} without {victim}"))
    })
    .await;
    demo.until_settled(3, MOVE_TIMEOUT).await;
    demo.scenario.log_elapsed("a member that had lost its volume was replaced", began);
    let after = demo.names().await;
    assert_eq!(before.intersection(&after).count(), 2, "the others stay: {before:?}, {after:?}");
    load.assert_undisturbed("a member that had lost its volume was replaced").await;
}
