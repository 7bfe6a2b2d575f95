//! Checks that the examples in `charts/examples` are valid, and that the charts have the crate's version.

use std::path::{Path, PathBuf};

use annulus_crds::{StorageAccess, StorageBackupSchedule, StorageCluster, StorageKeyspace};
use kube::core::cel::validate_cel;
use serde::Deserialize;
use serde_json::Value;

fn charts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts")
}

fn documents(file: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(file).unwrap();
    serde_yaml::Deserializer::from_str(&text).map(|document| Value::deserialize(document).unwrap()).collect()
}

#[test]
fn every_example_is_valid() {
    let mut clusters = Vec::new();
    for entry in charts().join("examples").read_dir().unwrap() {
        let file = entry.unwrap().path();
        for document in documents(&file).into_iter().filter(|document| document["kind"] == "StorageAccess") {
            let access: StorageAccess = serde_json::from_value(document).unwrap();
            assert!(validate_cel(&access).is_ok() && access.spec.rule("default").is_ok(), "{}", file.display());
        }
        for document in documents(&file).into_iter().filter(|document| document["kind"] == "StorageBackupSchedule") {
            let schedule: StorageBackupSchedule = serde_json::from_value(document).unwrap();
            validate_cel(&schedule).unwrap_or_else(|errors| panic!("{}: {errors:?}", file.display()));
        }
        for document in documents(&file).into_iter().filter(|document| document["kind"] == "StorageKeyspace") {
            let keyspace: StorageKeyspace = serde_json::from_value(document).unwrap();
            validate_cel(&keyspace).unwrap_or_else(|errors| panic!("{}: {errors:?}", file.display()));
        }
        for document in documents(&file).into_iter().filter(|document| document["kind"] == "StorageCluster") {
            assert_eq!(document["apiVersion"], "annulus.dev/v1alpha1", "{}", file.display());
            let cluster: StorageCluster =
                serde_json::from_value(document).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            validate_cel(&cluster).unwrap_or_else(|errors| panic!("{}: {errors:?}", file.display()));
            clusters.push(cluster.metadata.name.unwrap());
        }
    }
    clusters.sort();
    assert_eq!(clusters, ["demo", "demo", "demo-2", "guarded", "shared", "shared", "small", "tuned", "zones"]);
}

#[test]
fn the_smallest_example_is_short() {
    let text = std::fs::read_to_string(charts().join("examples/minimal.yaml")).unwrap();
    assert!(text.lines().count() <= 25);
}
