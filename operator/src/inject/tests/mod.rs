//! Tests of sidecar injection, and their shared helpers.

mod certificates;
mod credentials;
mod keeper;
mod keyspaces;
mod pods;
mod properties;
mod server;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::patch::{Found, Outcome, decide};
use super::pod::Pod;
use super::request::{Missing, Requested, Rules, Store, by_default, requested};

pub(super) const NAMESPACE: &str = "shop";

pub(super) fn rules() -> Rules {
    Rules {
        image: "registry.example:5000/annulus/node:0.4.0".to_owned(),
        pull_policy: Some("IfNotPresent".to_owned()),
        version: "0.4.0".to_owned(),
        allows_image: false,
        omits_user: false,
        cpu_limit: None,
        missing: Missing::Refuse,
        namespaces: BTreeSet::new(),
        own_namespace: "annulus-system".to_owned(),
    }
}

/// A pod with this annotation, and a container of these fields.
pub(super) fn pod(annotations: Value, container: Value) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "web-1", "annotations": annotations},
        "spec": {"containers": [{"name": "web", "image": "web:1"}]},
    });
    for (key, value) in container.as_object().unwrap() {
        pod["spec"]["containers"][0][key] = value.clone();
    }
    pod
}

pub(super) fn read(pod: &Value) -> Pod {
    serde_json::from_value(pod.clone()).unwrap()
}

/// Returns the decision for a pod in a namespace with this label.
pub(super) fn outcome(rules: &Rules, pod: &Pod, label: Option<&str>, found: Found) -> Outcome {
    let requested = match requested(rules, NAMESPACE, pod) {
        Ok(Requested::NamespacesDefault) => by_default(NAMESPACE, label),
        requested => requested,
    };
    match requested {
        Ok(Requested::Nothing(warning)) => Outcome::Untouched(warning),
        Ok(Requested::Cluster(cluster)) => decide(rules, NAMESPACE, pod, &cluster, found),
        Ok(Requested::Keyspace(_)) => {
            decide(rules, NAMESPACE, pod, &Store { name: "demo".to_owned(), namespace: "stores".to_owned() }, found)
        }
        Ok(Requested::NamespacesDefault) => panic!("the namespace default is already resolved"),
        Err(refusal) => Outcome::Refused(refusal),
    }
}

/// Applies the patch, as the API server would.
pub(super) fn patched(pod: &Value, outcome: &Outcome) -> Value {
    let Outcome::Patched(steps) = outcome else { panic!("{outcome:?}") };
    let mut patched = pod.clone();
    let steps: json_patch::Patch = serde_json::from_value(serde_json::to_value(steps).unwrap()).unwrap();
    json_patch::patch(&mut patched, &steps).unwrap_or_else(|error| panic!("{error}: {steps:?} on {pod}"));
    patched
}
