//! Updates the charts, the operator and a store from the last release, under load.
//!
//! `.ci/kubernetes` loads that release's images with the tag `released`, and sets `ANNULUS_RELEASED_CHARTS` to the folder of its charts.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use annulus_core::map::level::SUPPORTED;
use annulus_harness::skip;
use serde_json::json;

use crate::cluster::{Cluster, IMAGE, WAIT_LIMIT, number};
use crate::load::Load;
use crate::reports::plugin;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// Time limit for a membership change.
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);
const RELEASED_OPERATOR: &[&str] = &["--set", "image.tag=released"];

#[tokio::test]
async fn a_store_and_its_operator_are_upgraded_under_load() {
    let Some(charts) = std::env::var_os("ANNULUS_RELEASED_CHARTS").map(PathBuf::from) else {
        return skip("the upgrade needs the images and charts of the last release; run `.ci/kubernetes releases`");
    };
    let Some(scenario) = Scenario::begin("releases").await else { return };
    scenario.kubernetes.install_from(&charts, RELEASED_OPERATOR).await;
    let demo = scenario.cluster("demo");
    demo.create(3, &json!({"image": "annulus/node:released", "security": null})).await;
    demo.until_settled(3, WAIT_LIMIT).await;
    demo.until_secured().await;
    let load = Load::begin(&demo, 1000).await;

    // Upgrade the operator first, as documented. It must be able to scale a store of the older release.
    let before = demo.pods().await.expect("the pods are listed");
    scenario.kubernetes.install(&[]).await;
    scale(&demo, &load, 4, "a newer operator added a member").await;
    let after = demo.pods().await.expect("the pods are listed");
    for pod in before {
        let is_unchanged = after.iter().any(|now| now.uid == pod.uid && now.restarts == pod.restarts);
        assert!(is_unchanged, "the upgrade of the operator has restarted {}", pod.name);
    }

    let status = plugin(&demo, &["status"]).await;
    assert!(status.contains("4 of 4 members are ready") && !status.contains("not checked"), "{status}");

    let began = Instant::now();
    demo.change(&json!({"image": IMAGE})).await;
    until("all pods run this release", MOVE_TIMEOUT, async || {
        let pods = demo.pods().await?;
        ensure(pods.len() == 4 && pods.iter().all(|pod| pod.image == IMAGE), || format!("{pods:#?}"))
    })
    .await;
    demo.until_settled(4, MOVE_TIMEOUT).await;
    demo.until("its format level rises", WAIT_LIMIT, |resource| {
        number(resource, "/status/formatLevel") == i64::from(SUPPORTED)
    })
    .await;
    scenario.log_elapsed("all members were updated", began);
    load.assert_undisturbed("all members were updated").await;
    assert_eq!(demo.until_secured().await["status"]["security"]["clients"], "Open", "an existing store stays open");

    // An operator that was reverted can change the members of the updated store.
    scenario.kubernetes.install_operator(&charts, RELEASED_OPERATOR).await;
    scale(&demo, &load, 3, "an older operator removed a member").await;
    scenario.kubernetes.install(&[]).await;
    demo.until_settled(3, MOVE_TIMEOUT).await;
    assert_eq!(demo.until_secured().await["status"]["security"]["tlsMembers"], "Required");
    load.assert_no_failures("the operator was upgraded again").await;
    load.end().await;
    scenario.end().await;
}

async fn scale(demo: &Cluster<'_>, load: &Load<'_>, members: u32, what: &str) {
    let began = Instant::now();
    demo.scale(members).await;
    demo.until_settled(members as usize, MOVE_TIMEOUT).await;
    demo.scenario.log_elapsed(what, began);
    load.assert_undisturbed(what).await;
}
