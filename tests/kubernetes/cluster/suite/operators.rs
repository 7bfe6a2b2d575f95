//! Members keep running while the operator is upgraded, scaled, killed, uninstalled and reinstalled.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::caller::Caller;
use crate::cluster::{Cluster, IMAGE, Pod, WAIT_LIMIT, list, number, text};
use crate::kubernetes::SYSTEM;
use crate::reports::plugin;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// The operator's Lease.
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/annulus-system/leases/annulus-operator";
const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/storageclusters.annulus.dev";
/// Time limit for moves, including the wait of a new operator for the lease.
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test]
async fn members_keep_running_through_operator_changes() {
    let Some(scenario) = Scenario::begin("operators").await else { return };
    let store = scenario.cluster("steady");
    // Without spec.image, members use the operator's default image. An operator upgrade must not change it.
    store.create(3, &json!({"image": null})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    store.put("key", "value").await;

    upgrade(&store).await;
    kill_the_leader_of_two(&store).await;
    refuse_an_older_operator(&store).await;
    drain_with_the_plugin(&store).await;
    uninstall(&store).await;
    scenario.end().await;
}

async fn operators(store: &Cluster<'_>) -> Result<Vec<String>, String> {
    let selector = "app.kubernetes.io%2Fname%3Dannulus-operator";
    let path = format!("/api/v1/namespaces/{SYSTEM}/pods?labelSelector={selector}");
    let found = store.scenario.kubernetes.get(&path).await?;
    let running = list(&found, "/items").iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    Ok(running.map(|pod| text(pod, "/metadata/name").to_owned()).collect())
}

/// Returns the holder of the lease, which must be a running pod.
async fn leader(store: &Cluster<'_>) -> Result<String, String> {
    let lease = store.scenario.kubernetes.get(LEASE).await?;
    let holder = text(&lease, "/spec/holderIdentity").to_owned();
    let operators = operators(store).await?;
    ensure(operators.contains(&holder), || format!("the lease is held by {holder:?}, and there are {operators:?}"))?;
    Ok(holder)
}

/// Makes a spec change without immediate effect, and waits until an operator has observed it.
async fn until_reconciled(store: &Cluster<'_>, when_scaled: &str, members: usize) {
    store.change(&json!({"volumeRetention": {"whenScaled": when_scaled}})).await;
    store.until_settled(members, MOVE_TIMEOUT).await;
}

fn assert_same_pods(pods: &[Pod], before: &[Pod], what: &str) {
    assert_eq!(pods, before, "{what}: member pods must not be replaced or restarted");
}

/// Upgrades both charts, with two operator pods and a different default member image.
async fn upgrade(store: &Cluster<'_>) {
    let (pods, began) = (store.pods_now().await, Instant::now());
    let changes = ["--set", "replicas=2", "--set", "nodeImage.tag=dev2", "--set", "podAnnotations.upgraded=yes"];
    store.scenario.kubernetes.install(&changes).await;
    until("the lease is held by one of two", WAIT_LIMIT, async || {
        let operators = operators(store).await?;
        ensure(operators.len() == 2, || format!("{operators:?}"))?;
        leader(store).await
    })
    .await;
    until_reconciled(store, "Retain", 3).await;
    assert_same_pods(&store.pods_now().await, &pods, "an upgrade of the charts");
    store.scenario.log_elapsed("the charts were upgraded", began);
}

/// The inactive operator must finish the change in progress.
async fn kill_the_leader_of_two(store: &Cluster<'_>) {
    let began = Instant::now();
    let (pods, first) =
        (store.pods_now().await, until("an operator holds the lease", WAIT_LIMIT, async || leader(store).await).await);
    until_reconciled(store, "Delete", 3).await;
    store.scale(5).await;
    store.until("it grows", WAIT_LIMIT, |it| number(it, "/status/replicas") == 5).await;
    let args = ["delete", "pod", &first, "--grace-period=0", "--force", "--namespace", SYSTEM];
    store.scenario.kubernetes.kubectl(&args, "").await;
    until("another operator holds the lease", WAIT_LIMIT, async || {
        let now = leader(store).await?;
        ensure(now != first, || format!("{now} still leads"))
    })
    .await;
    store.until_settled(5, MOVE_TIMEOUT).await;
    let now = store.pods_now().await;
    assert!(pods.iter().all(|pod| now.contains(pod)), "existing pods must be unchanged: {now:#?}");
    assert!(now.iter().all(|pod| pod.image == IMAGE), "new members must use the same image: {now:#?}");
    store.scenario.log_elapsed("the leader of two operators was killed in the middle of a change", began);
}

/// The store rejects changes with an old fence once it has seen a newer operator.
async fn refuse_an_older_operator(store: &Cluster<'_>) {
    let pods = store.pods_now().await;
    let member = pods[0].name.clone();
    let resource = store.resource().await.expect("the resource can be read");
    let members = list(&resource, "/status/members");
    let id = members.iter().find(|it| text(it, "/name") == member).map(|it| text(it, "/id")).unwrap_or_default();
    let older = Caller::admin(store).await.with_header("annulus-operator-fence", "1");
    until("an older operator's change is refused", WAIT_LIMIT, async || {
        let response = older.try_send(&format!("POST /admin/v1/members/{id}/drain"), "").await?;
        let problem: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        assert!(response.status >= 400, "the change was accepted: {}", response.text());
        ensure(response.status == 409 && text(&problem, "/type").ends_with("stale-fence"), || response.text())
    })
    .await;
}

async fn drain_with_the_plugin(store: &Cluster<'_>) {
    let member = store.pods_now().await.remove(0).name;
    for (verb, result) in [("drain", "drained after"), ("undrain", "all replicas have moved")] {
        let output = plugin(store, &[verb, &member, "--wait", "--timeout", "3m", "--cluster"]).await;
        assert!(output.contains(result), "{output}");
    }
    store.until_settled(5, MOVE_TIMEOUT).await;
}

/// Uninstalling leaves the store running, and a new operator adopts it without changes.
async fn uninstall(store: &Cluster<'_>) {
    let (kubernetes, began) = (&store.scenario.kubernetes, Instant::now());
    let pods = store.pods_now().await;
    kubernetes.helm(&["uninstall", "annulus-operator", "--wait"]).await;
    kubernetes.helm(&["uninstall", "annulus-crds", "--wait"]).await;
    let crd = kubernetes.get(CRD).await.expect("the custom resource is still known");
    assert!(crd["metadata"]["deletionTimestamp"].is_null(), "the CRD must not be deleted");
    let resource = store.resource().await.expect("the cluster is still there");
    assert!(resource["metadata"]["deletionTimestamp"].is_null(), "the cluster must not be deleted");
    assert_same_pods(&store.pods_now().await, &pods, "an uninstallation");
    assert_eq!(store.value("key").await.as_deref(), Some("value"), "the store must keep serving");
    kubernetes.install(&[]).await;
    until_reconciled(store, "Retain", 5).await;
    assert_same_pods(&store.pods_now().await, &pods, "another installation");
    store.scenario.log_elapsed("the charts were uninstalled and installed again", began);
}
