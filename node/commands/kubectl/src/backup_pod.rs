//! Builds the temporary pod that reads backups. Pure.
//!
//! It reaches the storage as the operator's Jobs do, in `operator/src/backups/job.rs`. Unlike them, it has no access to a
//! store, and can't write to a volume with backups.

use std::time::Duration;

use annulus_crds::backup::ENCRYPTION_KEY;
use annulus_crds::security::CA_KEY;
use annulus_crds::{inject, labels};
use serde_json::{Value, json};

use crate::backup::text;

pub(crate) const CONTAINER: &str = "backup";
pub(crate) const PROGRAM: &str = "/annulus";
const VOLUME_PATH: &str = "/backups";
const KEY_PATH: &str = "/etc/annulus/encryption";
const CA_PATH: &str = "/etc/annulus/storage-ca";
/// Variables that `annulus backup` prefers to the region that EKS adds to a pod, and their keys in the Secret.
const REGIONS: [(&str, &str); 2] =
    [("ANNULUS_BACKUP_REGION", "AWS_REGION"), ("ANNULUS_BACKUP_DEFAULT_REGION", "AWS_DEFAULT_REGION")];

/// Returns the arguments of `annulus backup` that name a destination in the pod.
pub(crate) fn storage_arguments(destination: &Value) -> (String, Option<String>) {
    let url = match destination.get("volume") {
        Some(volume) => format!("{VOLUME_PATH}/{}", volume["path"].as_str().unwrap_or("annulus")),
        None => text(destination, "/url").to_owned(),
    };
    (url, destination.get("encryptionSecret").map(|_| format!("--key-file={KEY_PATH}/{ENCRYPTION_KEY}")))
}

/// Returns the pod for the destination of a StorageBackup or a schedule, which also owns the pod.
///
/// `store` has the fields `image`, `imagePullPolicy` and `podTemplate` of a StorageCluster's spec.
pub(crate) fn manifest(source: &Value, store: &Value, timeout: Duration) -> Value {
    let (destination, template) = (&source["spec"]["destination"], &store["podTemplate"]);
    let volumes = volumes(destination);
    let mounts = volumes
        .iter()
        .map(|(path, volume)| json!({"name": volume["name"], "mountPath": path, "readOnly": *path != "/tmp"}));
    let requests = json!({"requests": {"cpu": "50m", "memory": "64Mi"}});
    let container = json!({
        "name": CONTAINER, "image": store["image"], "imagePullPolicy": store["imagePullPolicy"],
        "command": [PROGRAM, "backup", "wait"],
        "envFrom": destination.get("credentialsSecret").map(|name| json!([{"secretRef": {"name": name}}])),
        "env": environment(destination),
        "resources": destination.get("resources").unwrap_or(&requests),
        "volumeMounts": Vec::from_iter(mounts),
        "securityContext": {
            "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]},
        },
    });
    // The image has the user of the operator's Jobs, unless the platform assigns one.
    let mut security = destination["securityContext"].clone();
    (security["runAsNonRoot"], security["seccompProfile"]) = (json!(true), json!({"type": "RuntimeDefault"}));
    let pull_secrets = template["imagePullSecrets"].as_array().into_iter().flatten().map(|name| json!({"name": name}));
    let spec = json!({
        "restartPolicy": "Never",
        // This ends the pod if the plugin is killed.
        "activeDeadlineSeconds": timeout.as_secs().clamp(1, i32::MAX as u64),
        "terminationGracePeriodSeconds": 1,
        "serviceAccountName": destination["serviceAccountName"],
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "securityContext": security,
        "containers": [container],
        "volumes": Vec::from_iter(volumes.iter().map(|(_, volume)| volume)),
        "imagePullSecrets": Vec::from_iter(pull_secrets),
        "nodeSelector": template["nodeSelector"],
        "tolerations": template["tolerations"],
    });
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata(source), "spec": spec})
}

fn metadata(source: &Value) -> Value {
    let (destination, name) = (&source["spec"]["destination"], text(source, "/metadata/name"));
    let (mut pod_labels, mut annotations) = (destination["podLabels"].clone(), destination["podAnnotations"].clone());
    // NetworkPolicies select the pods that may reach the storage by this label.
    pod_labels[labels::NAME] = json!("annulus-backup");
    pod_labels[labels::MANAGED_BY] = json!(crate::connect::MANAGER);
    annotations[inject::INJECT] = json!(inject::NEVER);
    let owner = json!({"apiVersion": source["apiVersion"], "kind": source["kind"], "name": name, "uid": source["metadata"]["uid"]});
    json!({
        "generateName": format!("{:.40}-read-", name.replace('.', "-")),
        "labels": pod_labels, "annotations": annotations, "ownerReferences": [owner],
    })
}

/// Returns the variables that replace those of the Secret.
fn environment(destination: &Value) -> Vec<Value> {
    let given = destination["env"].as_array().map_or(&[][..], Vec::as_slice);
    let is_given = |name: &str| given.iter().any(|variable| variable["name"] == name);
    let mut variables = Vec::new();
    if let Some(secret) = destination.get("credentialsSecret").filter(|_| !REGIONS.iter().any(|(_, key)| is_given(key)))
    {
        let reference = |key| json!({"secretKeyRef": {"name": secret, "key": key, "optional": true}});
        variables.extend(REGIONS.map(|(name, key)| json!({"name": name, "valueFrom": reference(key)})));
    }
    if destination.get("caBundle").is_some() && !is_given("SSL_CERT_FILE") {
        variables.push(json!({"name": "SSL_CERT_FILE", "value": format!("{CA_PATH}/{CA_KEY}")}));
    }
    variables.extend_from_slice(given);
    variables
}

/// Returns the volumes, each with its path.
fn volumes(destination: &Value) -> Vec<(&'static str, Value)> {
    let mut volumes = vec![("/tmp", json!({"name": "sorting", "emptyDir": {}}))];
    if let Some(volume) = destination.get("volume") {
        let claim = json!({"claimName": volume["claimName"]});
        volumes.push((VOLUME_PATH, json!({"name": "backups", "persistentVolumeClaim": claim})));
    }
    if let Some(name) = destination.get("encryptionSecret") {
        let items = json!([{"key": ENCRYPTION_KEY, "path": ENCRYPTION_KEY}]);
        volumes.push((KEY_PATH, json!({"name": "encryption", "secret": {"secretName": name, "items": items}})));
    }
    if let Some(bundle) = destination.get("caBundle") {
        let items = json!([{"key": bundle["key"].as_str().unwrap_or(CA_KEY), "path": CA_KEY}]);
        let source = match bundle.get("secret") {
            Some(name) => json!({"secret": {"name": name, "items": items}}),
            None => json!({"configMap": {"name": bundle["configMap"], "items": items}}),
        };
        volumes.push((CA_PATH, json!({"name": "storage-ca", "projected": {"sources": [source]}})));
    }
    volumes
}
