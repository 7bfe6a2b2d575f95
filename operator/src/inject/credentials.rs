//! The CA bundle and the ServiceAccount token of a sidecar. The kubelet keeps both files current.
//!
//! They depend only on the name of the store, so a pod can be admitted before the store has a CA or an id. The kubelet starts such a pod
//! when the operator has published the bundle.

use annulus_crds::inject::CREDENTIALS;
use annulus_crds::security::{CA_KEY, audience, ca_config_map};
use serde_json::{Value, json};

use super::request::Store;

const FOLDER: &str = "/run/annulus-credentials";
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

/// Mounts the volume in the sidecar's container, and adds the flags for its files.
pub(super) fn mount(sidecar: &mut Value) {
    let mut append = |field: &str, value| sidecar[field].as_array_mut().expect("the sidecar has this list").push(value);
    append("volumeMounts", json!({"name": CREDENTIALS, "mountPath": FOLDER, "readOnly": true}));
    for (flag, file) in [("--ca", CA_KEY), ("--token-file", TOKEN_FILE)] {
        append("args", json!(flag));
        append("args", json!(format!("{FOLDER}/{file}")));
    }
}
