//! A store moves to smaller volumes of another storage class without a failed request. It then hibernates, and returns with its data.
//!
//! kind has one provisioner, so the other class is a copy of the default class.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::broken::create_class;
use crate::cluster::{Cluster, WAIT_LIMIT, condition, list, text};
use crate::load::Load;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const CLASS: &str = "annulus-e2e-other";
const KEYS: usize = 2000;
/// Time limit for replacing all three members.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(300);

#[tokio::test]
async fn a_store_changes_its_storage_class_under_load_and_hibernates() {
    let Some(scenario) = Scenario::begin("migration").await else { return };
    let remove = ["delete", "storageclass", CLASS, "--ignore-not-found"];
    scenario.kubernetes.kubectl(&remove, "").await;
    let demo = scenario.cluster("demo");
    demo.create(3, &json!({"storage": {"size": "4Gi"}})).await;
    demo.until_settled(3, WAIT_LIMIT).await;
    demo.put("greeting", "hello").await;
    let load = Load::begin(&demo, KEYS).await;
    migrate(&demo).await;
    load.assert_no_failures("the storage class was changed").await;
    load.end().await;
    hibernate(&demo).await;
    assert_eq!(demo.value("greeting").await.as_deref(), Some("hello"));
    // The provisioner needs the class to delete its volumes.
    let kubernetes = &scenario.kubernetes;
    demo.delete().await;
    until("the volumes are deleted", WAIT_LIMIT, async || {
        let volumes = kubernetes.get("/api/v1/persistentvolumes").await?;
        let is_left = list(&volumes, "/items").iter().any(|volume| {
            text(volume, "/spec/storageClassName") == CLASS
                && text(volume, "/spec/persistentVolumeReclaimPolicy") == "Delete"
        });
        ensure(!is_left, || format!("a volume of class {CLASS} remains"))
    })
    .await;
    kubernetes.kubectl(&remove, "").await;
    scenario.end().await;
}

async fn migrate(demo: &Cluster<'_>) {
    let (scenario, before) = (demo.scenario, demo.names().await);
    demo.change(&json!({"storage": {"storageClassName": CLASS, "size": "2Gi"}})).await;
    demo.until("it reports the missing class", WAIT_LIMIT, |it| text(it, "/status/plan/gate") == "VolumeNotBound")
        .await;
    assert_eq!(demo.names().await, before, "no pod waits for a class that does not exist");

    let began = Instant::now();
    create_class(scenario, CLASS).await;
    demo.until_settled(3, MIGRATION_TIMEOUT).await;
    scenario.log_elapsed("three members have moved to new volumes", began);
    let now = demo.names().await;
    assert!(now.is_disjoint(&before), "{now:?}");
    until("only the new claims remain", WAIT_LIMIT, async || {
        let claims = demo.volumes().await?;
        ensure(claims == now, || format!("{claims:?}"))?;
        for name in &claims {
            let claim = scenario.get(&format!("persistentvolumeclaims/{name}")).await?;
            let found = [text(&claim, "/spec/storageClassName"), text(&claim, "/spec/resources/requests/storage")];
            assert_eq!(found, [CLASS, "2Gi"], "{name}");
        }
        Ok(())
    })
    .await;
}

async fn hibernate(demo: &Cluster<'_>) {
    let (before, began) = (demo.names().await, Instant::now());
    demo.change(&json!({"hibernate": true})).await;
    let resource = demo.until("it is hibernated", WAIT_LIMIT, |it| text(it, "/status/phase") == "Hibernated").await;
    demo.scenario.log_elapsed("all pods have stopped", began);
    assert_eq!([condition(&resource, "Ready").0, condition(&resource, "Available").1], ["True", "Hibernated"]);
    assert_eq!(demo.pods_now().await, []);

    let began = Instant::now();
    demo.change(&json!({"hibernate": false})).await;
    demo.until_settled(3, WAIT_LIMIT).await;
    demo.scenario.log_elapsed("the store has returned", began);
    assert_eq!(demo.names().await, before, "no member is replaced");
}
