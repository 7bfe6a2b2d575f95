//! Decides whether a pod may have the StorageKeyspace that it names. Pure.

use annulus_crds::inject::{INJECT, KEYSPACE};
use annulus_crds::security::split_reference;
use serde_json::Value;

use super::pod::Pod;
use super::request::{Refusal, Requested, Store, quoted};

/// Returns the store of a keyspace. `spec` is that of the resource, and `other` is what the pod requests without it.
pub(super) fn store(namespace: &str, pod: &Pod, name: &str, spec: &Value, other: &Requested) -> Result<Store, Refusal> {
    let reference = spec["cluster"].as_str().unwrap_or_default();
    let (cluster, cluster_namespace) = split_reference(reference, namespace);
    let store = Store { name: cluster.to_owned(), namespace: cluster_namespace.to_owned() };
    if matches!(other, Requested::Cluster(other) if *other != store) {
        return Err(Refusal(format!(
            "StorageKeyspace {name} is in the StorageCluster {reference}, but {INJECT} of the pod or its namespace names another one. A \
             sidecar serves one store: set the pod's annotation {INJECT} to {reference}, or use the keyspace's Secret"
        )));
    }
    let account =
        pod.spec.as_ref().map(|spec| &*spec.service_account).filter(|name| !name.is_empty()).unwrap_or("default");
    if spec["serviceAccounts"].as_array().is_some_and(|allowed| !allowed.iter().any(|it| it == account)) {
        return Err(Refusal(format!(
            "the pod's ServiceAccount {} is not in spec.serviceAccounts of StorageKeyspace {name}",
            quoted(account)
        )));
    }
    Ok(store)
}

/// Explains that the resource does not exist.
pub(super) fn missing(namespace: &str, name: &str) -> String {
    format!(
        "{KEYSPACE} names the StorageKeyspace {name}, which does not exist in namespace {namespace} (kubectl get storagekeyspaces \
         --namespace {namespace})"
    )
}
