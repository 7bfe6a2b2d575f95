//! Counts pods that request a sidecar but run without one. They were created while the webhook was unavailable, or
//! before their namespace had the label.
//!
//! The API server cannot select pods by annotation, so the leader lists pod metadata once per minute. It checks
//! namespaces that have a StorageCluster or are listed in the `spec.access.namespaces` of one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_crds::{StorageCluster, inject};
use k8s_openapi::api::core::v1::{Namespace, Pod as KubePod};
use kube::api::{Api, ListParams, PartialObjectMeta};
use kube::runtime::reflector::ObjectRef;
use kube::{Client, ResourceExt};
use serde_json::json;
use tokio::time::sleep;

use super::Injection;
use super::pod::Pod;
use super::request::{Requested, Rules, by_default, requested};
use crate::custom_resources::keyspaces::store_of;
use crate::custom_resources::roles::names;
use crate::kubernetes::absence::Find;
use crate::kubernetes::caches::{Caches, Counts};
use crate::kubernetes::sidecars::RUNNING;
use crate::queue::Key;

const INTERVAL: Duration = Duration::from_secs(60);
/// Time for the watch of StorageClusters to fill its cache.
const FIRST_AFTER: Duration = Duration::from_secs(5);
/// Pods in one response.
const PAGE: u32 = 500;

/// Updates the counts periodically until the process exits.
pub async fn count(client: &Client, injection: Option<&Injection>, caches: &Caches) {
    let Some(injection) = injection else { return std::future::pending().await };
    sleep(FIRST_AFTER).await;
    loop {
        let usable = usable_clusters(&injection.rules, &caches.clusters.state());
        caches.missing_sidecars.lock().retain(|namespace, _| usable.contains_key(namespace));
        for (namespace, clusters) in usable {
            match in_namespace(client, &injection.rules, caches, &namespace).await {
                Ok(mut counts) => {
                    counts.retain(|cluster, _| clusters.contains(cluster));
                    caches.missing_sidecars.lock().insert(namespace, counts);
                }
                Err(error) => tracing::warn!(%error, namespace, "pods without a sidecar can't be counted"),
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Returns the clusters that the pods of each namespace may use.
fn usable_clusters(rules: &Rules, clusters: &[Arc<StorageCluster>]) -> BTreeMap<String, BTreeSet<Key>> {
    let mut usable = BTreeMap::<String, BTreeSet<Key>>::new();
    for cluster in clusters {
        let own = cluster.namespace().unwrap_or_default();
        for namespace in cluster.spec.access.namespaces.iter().chain([&own]).filter(|name| rules.watches(name)) {
            usable.entry(namespace.clone()).or_default().extend(names(cluster));
        }
    }
    usable
}

async fn in_namespace(client: &Client, rules: &Rules, caches: &Caches, namespace: &str) -> kube::Result<Counts> {
    let keyspace = |name: &str| store_of(&*caches.keyspaces.get(&ObjectRef::new(name).within(namespace))?);
    let label = Api::<Namespace>::all(client.clone()).find_metadata(namespace).await?;
    let label = label.and_then(|namespace| namespace.labels().get(inject::INJECT).cloned());
    let api: Api<KubePod> = Api::namespaced(client.clone(), namespace);
    let mut parameters = ListParams::default().fields(RUNNING).limit(PAGE);
    let mut counts = BTreeMap::new();
    loop {
        let page = api.list_metadata(&parameters).await?;
        for cluster in page.items.iter().filter_map(|pod| lacks(rules, namespace, label.as_deref(), pod, keyspace)) {
            *counts.entry(cluster).or_default() += 1;
        }
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => parameters = parameters.continue_token(&token),
            None => return Ok(counts),
        }
    }
}

/// Returns the requested cluster if the pod is missing its sidecar. `keyspace` returns the cluster of a StorageKeyspace.
fn lacks(
    rules: &Rules,
    namespace: &str,
    label: Option<&str>,
    pod: &PartialObjectMeta<KubePod>,
    keyspace: impl Fn(&str) -> Option<Key>,
) -> Option<Key> {
    if pod.labels().contains_key(inject::SIDECAR) || pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let pod: Pod = serde_json::from_value(json!({"metadata": pod.metadata})).ok()?;
    let wanted = match requested(rules, namespace, &pod) {
        Ok(Requested::NamespacesDefault) => by_default(namespace, label),
        requested => requested,
    };
    match wanted {
        Ok(Requested::Cluster(store)) => Some(Key::new(store.namespace, store.name)),
        Ok(Requested::Keyspace(name)) => keyspace(&name),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inject::tests::{NAMESPACE, rules};

    fn demo_of(namespace: &str) -> Option<Key> {
        Some(Key::new(namespace, "demo"))
    }

    #[test]
    fn listed_namespaces_are_searched_if_the_operator_watches_them() {
        let spec = json!({"access": {"namespaces": ["shop", "unwatched"]}});
        let cluster = json!({"metadata": {"name": "demo", "namespace": "stores"}, "spec": spec});
        let rules = Rules { namespaces: ["shop", "stores", "unlisted"].map(String::from).into(), ..rules() };
        let usable = usable_clusters(&rules, &[Arc::new(serde_json::from_value(cluster).unwrap())]);
        assert_eq!(usable.keys().collect::<Vec<_>>(), ["shop", "stores"]);
        assert_eq!(usable["shop"].first().cloned(), demo_of("stores"));
    }

    #[test]
    fn pod_without_its_requested_sidecar_is_counted() {
        let missing = |metadata: serde_json::Value, label: Option<&str>| {
            lacks(&rules(), NAMESPACE, label, &serde_json::from_value(json!({"metadata": metadata})).unwrap(), demo_of)
        };
        let annotated = json!({"annotations": {"annulus.dev/inject": "demo"}});
        assert_eq!(missing(annotated.clone(), None), demo_of(NAMESPACE));
        assert_eq!(missing(json!({}), Some("demo")), demo_of(NAMESPACE));
        assert_eq!(missing(json!({}), Some("demo.stores")), demo_of("stores"));
        assert_eq!(missing(json!({"annotations": {"annulus.dev/keyspace": "orders"}}), None), demo_of("orders"));
        for (metadata, label) in [
            (json!({}), None),
            (json!({"annotations": {"annulus.dev/inject": "false"}}), Some("demo")),
            (json!({"labels": {"annulus.dev/sidecar": "demo"}, "annotations": {"annulus.dev/inject": "demo"}}), None),
            (json!({"labels": {"app.kubernetes.io/managed-by": "annulus-operator"}}), Some("demo")),
            (json!({"annotations": {"annulus.dev/inject": "demo"}, "deletionTimestamp": "2026-01-02T03:04:05Z"}), None),
        ] {
            assert_eq!(missing(metadata.clone(), label), None, "{metadata}");
        }
    }
}
