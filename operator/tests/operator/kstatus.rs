//! Records resources in typical states. The step `kstatus` of `cargo xtest` passes them to the library that Flux uses.

use annulus_crds::{StorageBackup, StorageBackupSchedule};
use serde_json::{Value, json};

use crate::backup_jobs::destination;
use crate::backups::{change_schedule, with_schedule};
use crate::nodes::NAMESPACE;
use crate::scene::Scene;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/kubernetes/kstatus/cases.jsonl");

/// Returns a line with the fields that kstatus reads.
fn case(name: &str, expected: &str, resource: &Value) -> String {
    let status = &resource["status"];
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let conditions = conditions.filter(|it| ["Ready", "Reconciling", "Stalled"].iter().any(|kind| it["type"] == *kind));
    let conditions = Vec::from_iter(conditions.map(|it| json!({"status": it["status"], "type": it["type"]})));
    let mut resource = json!({
        "apiVersion": resource["apiVersion"], "kind": resource["kind"],
        "metadata": {"generation": resource["metadata"]["generation"]},
        "status": {"conditions": conditions, "observedGeneration": status["observedGeneration"]},
    });
    resource.sort_all_objects();
    format!("{{\"name\":{name:?},\"expected\":{expected:?},\"resource\":{resource}}}\n")
}

fn new_resources() -> String {
    let lines = annulus_crds::manifests().into_iter().map(|(_, yaml)| {
        let spec = serde_yaml::from_str::<Value>(&yaml).unwrap()["spec"].take();
        let status = &spec["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"]["default"];
        let resource = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": spec["names"]["kind"], "metadata": {"generation": 1}, "status": status,
        });
        case("new", "InProgress", &resource)
    });
    lines.collect()
}

#[tokio::test]
async fn the_recorded_cases_are_current() {
    let mut cases = new_resources();
    let mut scene = Scene::with_security(json!({"restore": {"source": destination()}}));
    scene.job("restore").await;
    cases += &case("restoring", "InProgress", &json!(scene.resource()));
    scene.end_job("restore", Some("access denied")).await;
    cases += &case("restore failed", "Failed", &json!(scene.resource()));
    scene.end_job("restore", None).await;
    scene.until_secure().await;
    cases += &case("restored", "Current", &json!(scene.resource()));
    for (name, error, expected) in [("complete", None, "Current"), ("failed", Some("access denied"), "Failed")] {
        let backup = |scene: &Scene| json!(scene.cluster.get::<StorageBackup>(NAMESPACE, name));
        scene.create_backup(name, &destination(), "Retain");
        scene.job("backup").await;
        cases += &case("running", "InProgress", &backup(&scene));
        scene.end_job("backup", error).await;
        cases += &case(name, expected, &backup(&scene));
    }
    scene.change(json!({"paused": true}));
    scene.skip(0).await;
    cases += &case("paused", "Current", &json!(scene.resource()));
    scene.change(json!({"paused": false}));
    scene.hibernate().await;
    cases += &case("hibernated", "Current", &json!(scene.resource()));
    scene.change(json!({"hibernate": false}));
    scene.until_phase("Waking").await;
    cases += &case("waking", "InProgress", &json!(scene.resource()));

    let mut scene = with_schedule(json!({"immediate": false})).await;
    for (name, changes, expected) in [
        ("scheduled", json!({}), "Current"),
        ("suspended", json!({"suspend": true}), "Current"),
        ("invalid", json!({"suspend": false, "timeZone": "Moon"}), "Failed"),
    ] {
        change_schedule(&scene, &changes);
        scene.skip(0).await;
        cases += &case(name, expected, &json!(scene.cluster.get::<StorageBackupSchedule>(NAMESPACE, "hourly")));
    }
    if std::env::var_os("ANNULUS_REWRITE").is_some() {
        std::fs::write(CASES, &cases).unwrap();
    }
    assert_eq!(cases, std::fs::read_to_string(CASES).unwrap(), "ANNULUS_REWRITE=1 records the cases");
}
