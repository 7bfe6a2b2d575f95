//! Pods that ask for a sidecar and run without one: they were created while no operator answered, or before their namespace had the
//! label. The API server can't select pods by annotation, so the operator that leads lists their metadata once per minute, in
//! namespaces with a StorageCluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use annulus_crds::inject;
use k8s_openapi::api::core::v1::{Namespace, Pod as KubePod};
use kube::api::{Api, ListParams, PartialObjectMeta};
use kube::{Client, ResourceExt};
use serde_json::json;
use tokio::time::sleep;

use super::Injection;
use super::pod::Pod;
use super::request::{Asked, Rules, asked, by_default};
use super::sidecars::RUNNING;
use crate::caches::Caches;
use crate::queue::Key;

const INTERVAL: Duration = Duration::from_secs(60);
/// Time for the watch of StorageClusters to fill its cache.
const FIRST_AFTER: Duration = Duration::from_secs(5);
/// Pods in one response.
const PAGE: u32 = 500;

/// The number of such pods of each cluster, as of the last check.
#[derive(Debug, Clone, Default)]
pub struct MissingSidecars(Arc<Mutex<BTreeMap<Key, u32>>>);

impl MissingSidecars {
    /// Those of one cluster.
    pub fn of(&self, namespace: &str, cluster: &str) -> u32 {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.get(&(namespace.to_owned(), cluster.to_owned())).copied().unwrap_or_default()
    }

    fn set(&self, namespace: &str, counts: BTreeMap<String, u32>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(other, _), _| other != namespace);
        all.extend(counts.into_iter().map(|(cluster, count)| ((namespace.to_owned(), cluster), count)));
    }
}

/// Counts them until the process ends.
pub async fn count(client: &Client, injection: Option<&Injection>, caches: &Caches) {
    let Some(injection) = injection else { return std::future::pending().await };
    sleep(FIRST_AFTER).await;
    loop {
        let clusters = caches.clusters.state();
        let namespaces: BTreeSet<String> = clusters.iter().filter_map(|cluster| cluster.namespace()).collect();
        for namespace in namespaces {
            match in_namespace(client, &injection.rules, &namespace).await {
                Ok(counts) => caches.missing_sidecars.set(&namespace, counts),
                Err(error) => tracing::warn!(%error, namespace, "pods without a sidecar can't be counted"),
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn in_namespace(client: &Client, rules: &Rules, namespace: &str) -> kube::Result<BTreeMap<String, u32>> {
    let label = Api::<Namespace>::all(client.clone()).get_metadata_opt(namespace).await?;
    let label = label.and_then(|namespace| namespace.labels().get(inject::INJECT).cloned());
    let api: Api<KubePod> = Api::namespaced(client.clone(), namespace);
    let mut parameters = ListParams::default().fields(RUNNING).limit(PAGE);
    let mut counts = BTreeMap::new();
    loop {
        let page = api.list_metadata(&parameters).await?;
        for cluster in page.items.iter().filter_map(|pod| lacks(rules, namespace, label.as_deref(), pod)) {
            *counts.entry(cluster).or_default() += 1;
        }
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => parameters = parameters.continue_token(&token),
            None => return Ok(counts),
        }
    }
}

/// The cluster whose sidecar a pod should have and does not have.
fn lacks(rules: &Rules, namespace: &str, label: Option<&str>, pod: &PartialObjectMeta<KubePod>) -> Option<String> {
    if pod.labels().contains_key(inject::SIDECAR) || pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let pod: Pod = serde_json::from_value(json!({"metadata": pod.metadata})).ok()?;
    let wanted = match asked(rules, namespace, &pod) {
        Ok(Asked::NamespacesDefault) => by_default(label),
        asked => asked,
    };
    match wanted {
        Ok(Asked::Cluster(cluster)) => Some(cluster),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inject::tests::{NAMESPACE, rules};

    #[test]
    fn a_pod_that_asks_for_a_sidecar_and_has_none_is_counted() {
        let missing = |metadata: serde_json::Value, label: Option<&str>| {
            lacks(&rules(), NAMESPACE, label, &serde_json::from_value(json!({"metadata": metadata})).unwrap())
        };
        let asks = json!({"annotations": {"annulus.dev/inject": "demo"}});
        assert_eq!(missing(asks.clone(), None).as_deref(), Some("demo"));
        assert_eq!(missing(json!({}), Some("demo")).as_deref(), Some("demo"));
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
