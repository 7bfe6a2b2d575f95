//! The files of a sidecar: the CA bundle, the ServiceAccount token, and the certificate for its metrics. The kubelet keeps them current.
//!
//! The bundle and the token depend only on the name of the store, so a pod can be admitted before the store has a CA or an id. The
//! kubelet starts such a pod when the operator has published the bundle.

use annulus_crds::inject::{CREDENTIALS, METRICS_TLS};
use annulus_crds::security::{CA_KEY, audience, ca_config_map};
use serde_json::{Value, json};

use super::request::Store;

const TOKEN_FILE: &str = "token";
/// The longest lifetime that members accept.
const TOKEN_LIFETIME_S: u32 = 3600;

pub(super) fn volume(store: &Store, pod_namespace: &str) -> Value {
    json!({"name": CREDENTIALS, "projected": {"sources": [
        {"configMap": {
            "name": ca_config_map(&store.name, &store.namespace, pod_namespace),
            "items": [{"key": CA_KEY, "path": CA_KEY}],
        }},
        {"serviceAccountToken": {
            "audience": audience(&store.name, &store.namespace), "expirationSeconds": TOKEN_LIFETIME_S, "path": TOKEN_FILE,
        }},
    ]}})
}

pub(super) fn mount(sidecar: &mut Value) {
    mount_files(sidecar, CREDENTIALS, [("--ca", CA_KEY), ("--token-file", TOKEN_FILE)]);
}

pub(super) fn metrics_volume(secret: &str) -> Value {
    json!({"name": METRICS_TLS, "secret": {"secretName": secret}})
}

pub(super) fn mount_metrics(sidecar: &mut Value) {
    mount_files(sidecar, METRICS_TLS, [("--metrics-tls-cert", "tls.crt"), ("--metrics-tls-key", "tls.key")]);
}

/// Mounts a volume in the sidecar's container, and adds the flags for its files.
fn mount_files(sidecar: &mut Value, volume: &str, flags: [(&str, &str); 2]) {
    let mut append = |field: &str, value| sidecar[field].as_array_mut().expect("the sidecar has this list").push(value);
    append("volumeMounts", json!({"name": volume, "mountPath": format!("/run/{volume}"), "readOnly": true}));
    for (flag, file) in flags {
        append("args", json!(flag));
        append("args", json!(format!("/run/{volume}/{file}")));
    }
}
