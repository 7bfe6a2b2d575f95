//! Applications count under a lock while their containers, sidecars and nodes fail and the store is scaled. Counting
//! must continue, and no number may be counted twice.

use std::time::{Duration, Instant};

use annulus_harness::{print_note, skip};
use serde_json::json;

use crate::application::{Application, COUNT, SIDECAR, TTL};
use crate::cluster::{Cluster, WAIT_LIMIT};
use crate::kubernetes::schedulable_nodes;
use crate::nodes::{Fault, Nodes, PROGRAM};
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// Target time from the exit of a deleted pod's application until its lock has a new holder.
const RELEASE_TARGET: Duration = Duration::from_secs(1);
/// Target time from lease expiry on a lost node until the lock has a new holder.
const LOSS_TARGET: Duration = Duration::from_secs(2);
/// Asserted bound for a release. It is shorter than the lease, so that expiry can't pass the test.
const RELEASE_BOUND: Duration = Duration::from_secs(7);
/// Extra time that assertions allow for slow machines.
const BOUND: Duration = Duration::from_secs(20);
/// Time limit for moves.
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test]
async fn applications_count_under_a_lock_that_ends_with_their_pod() {
    let Some(scenario) = Scenario::begin("sidecars").await else { return };
    let store = scenario.cluster("demo");
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    let app = Application::deploy(&store, "app", 3).await;

    delete_the_leader(&app).await;
    scale_the_store(&app).await;
    inject_node_faults(&app).await;
    app.verify().await;
    delete_the_store(&app).await;
    scenario.end().await;
}

/// The sidecar stops after the application and releases the lock.
async fn delete_the_leader(app: &Application<'_>) {
    let leader = app.leader().await;
    let (_, token) = app.holder_now().await;
    let args = ["delete", "pod", &leader.name, "--wait=false", "--namespace", &app.store.scenario.namespace];
    app.store.scenario.kubernetes.kubectl(&args, "").await;
    let began = Instant::now();
    // A new holder before the lease expires proves that the lock was released.
    let (next, _) = app.until_new_holder(token, RELEASE_BOUND).await;
    let took = began.elapsed();
    app.store.scenario.log_elapsed(&format!("the leader's pod was deleted, and {next} holds the lock"), began);
    assert_ne!(next, leader.name);
    if took > RELEASE_TARGET {
        print_note(format!("the target of {RELEASE_TARGET:?} was missed"));
    }
    app.until_progress(10, WAIT_LIMIT).await;
    app.until_ready(3).await;
}

async fn scale_the_store(app: &Application<'_>) {
    let before = app.holder_now().await;
    for members in [5, 3] {
        let began = Instant::now();
        app.store.scale(members).await;
        app.store.until_settled(members as usize, MOVE_TIMEOUT).await;
        app.until_progress(10, WAIT_LIMIT).await;
        app.store.scenario.log_elapsed(&format!("the store was scaled to {members} under its applications"), began);
    }
    assert_eq!(app.holder_now().await, before, "scaling must not change the lock holder");
    app.verify().await;
}

/// Runs the faults that need access to the nodes.
async fn inject_node_faults(app: &Application<'_>) {
    let list = app.store.scenario.kubernetes.get("/api/v1/nodes").await.expect("nodes are listed");
    let count = schedulable_nodes(&list).len();
    let Some(mut nodes) = Nodes::of(&list).filter(|_| count >= 3) else {
        return skip(format!(
            "can't inject faults into {count} nodes: this needs three kind nodes, or three nodes and {PROGRAM}"
        ));
    };
    crash_the_sidecar(app, &nodes).await;
    crash_the_application(app, &nodes).await;
    if nodes.are_containers() {
        let leader = off_the_safe_node(app).await;
        let lost = nodes.without_name_servers(&list).await;
        // After a failure, this is dropped first, and thaws the node.
        let mut frozen = Nodes::of(&list).expect("the nodes are containers");
        lose_the_node(app, &mut frozen, &leader.node, Fault::Freeze, "froze without name servers").await;
        drop(lost);
        until_recovered(app).await;
    }
    for (fault, what) in [(Fault::Freeze, "froze for longer than the lease"), (Fault::Kill, "lost its power")] {
        let leader = off_the_safe_node(app).await;
        lose_the_node(app, &mut nodes, &leader.node, fault, what).await;
        until_recovered(app).await;
    }
}

/// A restarted sidecar keeps its locks.
async fn crash_the_sidecar(app: &Application<'_>, nodes: &Nodes) {
    let leader = app.leader().await;
    let (_, token) = app.holder_now().await;
    nodes.crash(&leader.node, &leader.uid, "annulus sidecar").await;
    until("the sidecar was started again", WAIT_LIMIT, async || {
        let replicas = app.replicas().await?;
        let now = replicas.iter().find(|replica| replica.name == leader.name);
        let has_restarted = now.is_some_and(|now| now.sidecar_restarts > leader.sidecar_restarts && now.is_ready);
        ensure(has_restarted, || format!("{SIDECAR} of {replicas:#?}"))
    })
    .await;
    app.until_progress(10, WAIT_LIMIT).await;
    let (owner, now) = app.holder_now().await;
    print_note(format!(
        "{}: the leader's sidecar was killed; {owner} holds {COUNT} with token {now}, previously {token}",
        app.store.scenario.namespace
    ));
    assert_eq!((owner, now), (leader.name, token), "the lock was kept");
    app.verify().await;
}

/// The lock belongs to the pod, so a restarted application still holds it with the same token.
async fn crash_the_application(app: &Application<'_>, nodes: &Nodes) {
    let (leader, before) = (app.leader().await, app.holder_now().await);
    nodes.crash(&leader.node, &leader.uid, "annulus-load --count").await;
    until("the application was started again", WAIT_LIMIT, async || {
        let replicas = app.replicas().await?;
        let now = replicas.iter().find(|replica| replica.name == leader.name);
        let has_restarted = now.is_some_and(|now| now.restarts > leader.restarts && now.is_ready);
        ensure(has_restarted, || format!("{replicas:#?}"))
    })
    .await;
    app.until_progress(10, WAIT_LIMIT).await;
    assert_eq!(app.holder_now().await, before);
    app.verify().await;
}

/// The lease expires and another pod gets the lock. The node then returns.
async fn lose_the_node(app: &Application<'_>, nodes: &mut Nodes, node: &str, fault: Fault, what: &str) {
    let scenario = app.store.scenario;
    let (_, token) = app.holder_now().await;
    let began = Instant::now();
    nodes.act(fault, node).await;
    let (next, _) = app.until_new_holder(token, TTL + LOSS_TARGET + BOUND).await;
    let took = began.elapsed();
    scenario.log_elapsed(&format!("the leader's node {what}, and {next} holds the lock"), began);
    if took > TTL + LOSS_TARGET {
        print_note(format!("the target of {:?} was missed", TTL + LOSS_TARGET));
    }
    app.until_progress(10, WAIT_LIMIT).await;
    nodes.act(fault.opposite(), node).await;
}

/// The writes of the old holder must be rejected.
async fn until_recovered(app: &Application<'_>) {
    app.store.until_settled(3, MOVE_TIMEOUT).await;
    app.until_ready(3).await;
    app.until_progress(10, WAIT_LIMIT).await;
    app.verify().await;
}

/// Returns a leader that is not on the safe node. Deletes leaders until there is one.
async fn off_the_safe_node(app: &Application<'_>) -> crate::application::Replica {
    let kubernetes = &app.store.scenario.kubernetes;
    for _ in 0..10 {
        let leader = app.leader().await;
        if leader.node != kubernetes.safe_node() {
            return leader;
        }
        let (_, token) = app.holder_now().await;
        kubernetes
            .kubectl(&["delete", "pod", &leader.name, "--namespace", &app.store.scenario.namespace, "--wait=false"], "")
            .await;
        app.until_new_holder(token, TTL + BOUND).await;
        app.until_ready(3).await;
    }
    panic!("the leader is always on {}", kubernetes.safe_node());
}

/// Applications get errors instead of hanging, and keep retrying.
async fn delete_the_store(app: &Application<'_>) {
    let began = Instant::now();
    let scenario = app.store.scenario;
    app.store.delete().await;
    let replicas = until("replicas are listed", WAIT_LIMIT, async || app.replicas().await).await;
    let log_of = async |name: &str| {
        let args = ["logs", name, "--container", "app", "--tail", "5", "--namespace", &scenario.namespace];
        scenario.kubernetes.try_kubectl(&args, "").await.map_err(|failed| failed.to_string())
    };
    for replica in &replicas {
        until("each application gets 503 or 504", WAIT_LIMIT, async || {
            let log = log_of(&replica.name).await?;
            ensure(log.contains("\"status\":503") || log.contains("\"status\":504"), || log.clone())
        })
        .await;
    }
    scenario.log_elapsed("the store was deleted, and its applications got errors", began);
    scenario.kubernetes.kubectl(&["delete", "deployment", "app", "--namespace", &scenario.namespace], "").await;
}

/// Waits until the cluster's status reports `total` sidecars.
pub(crate) async fn until_counted(store: &Cluster<'_>, total: i64) {
    store
        .until("its sidecars are counted", WAIT_LIMIT, |it| {
            it.pointer("/status/sidecars/total").and_then(serde_json::Value::as_i64).unwrap_or_default() == total
        })
        .await;
}
