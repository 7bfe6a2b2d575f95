//! Updates a store and the operator from an older release, under load.
//!
//! `ANNULUS_OLDER_TAG` is the tag of the older release's images, `annulus/node` and `annulus/operator`. Without it, this test reports a skip.

use std::time::{Duration, Instant};

use annulus_core::map::level::SUPPORTED;
use annulus_harness::print_note;
use serde_json::json;

use crate::cluster::{Cluster, IMAGE, WAIT_LIMIT, number};
use crate::load::Load;
use crate::reports::plugin;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// Time limit for a membership change.
const MOVE_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test]
async fn a_store_and_its_operator_are_upgraded_under_load() {
    let Ok(older) = std::env::var("ANNULUS_OLDER_TAG") else {
        return print_note("skipped: the upgrade from an older release, because ANNULUS_OLDER_TAG is not set");
    };
    let Some(scenario) = Scenario::begin("releases").await else { return };
    let older_operator = format!("image.tag={older}");
    scenario.kubernetes.install(&["--set", &older_operator]).await;
    let demo = scenario.cluster("demo");
    demo.create(3, &json!({"image": format!("annulus/node:{older}")})).await;
    demo.until_settled(3, WAIT_LIMIT).await;
    let load = Load::begin(&demo, 1000).await;

    // Upgrade the operator first, as documented. It must be able to scale a store of the older release.
    scenario.kubernetes.install(&[]).await;
    scale(&demo, &load, 4, "a newer operator added a member").await;

    let status = plugin(&demo, &["status"]).await;
    assert!(status.contains("4 of 4 members are ready") && !status.contains("not checked"), "{status}");

    // An older operator has no certificate, so it can return only before the last step of mutual TLS.
    let began = Instant::now();
    demo.change(&json!({"image": IMAGE, "tls": {"members": "Accept"}})).await;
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

    // An operator that was reverted can change the members of the updated store. It does not know `spec.tls`.
    scenario.kubernetes.stop_operator().await;
    demo.change(&json!({"tls": null})).await;
    scenario.kubernetes.install(&["--set", &older_operator]).await;
    scale(&demo, &load, 3, "an older operator removed a member").await;
    scenario.kubernetes.install(&[]).await;
    demo.until_settled(3, MOVE_TIMEOUT).await;
    assert_eq!(demo.until_secured().await["status"]["security"]["tlsMembers"], "Required");
    load.assert_no_failures("the members switched to mutual TLS").await;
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
