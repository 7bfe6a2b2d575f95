//! The ConfigMaps with a store's CA bundle, in its namespace and in those of `spec.access.namespaces`.

use std::collections::{BTreeMap, BTreeSet};

use annulus_crds::security::{CA_KEY, ca_config_map};
use futures_util::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;

use super::blocker::Blocker;
use super::objects::{CONCURRENCY, Objects, failed};
use crate::kubernetes::caches::Cache;

/// Writes the bundle to all namespaces, and deletes it from those that are no longer listed. A failure affects only its namespace.
pub(super) async fn publish(objects: &Objects<'_>, cache: &Cache<ConfigMap>, bundle: &str) -> Vec<Blocker> {
    let publish_in = async |namespace: String| {
        let name = ca_config_map(objects.name, objects.namespace, &namespace);
        if !objects.resource.spec.admits_namespace(objects.namespace, &namespace) {
            let deleted = objects.delete::<ConfigMap>(&namespace, &name).await;
            return deleted.map_err(|error| failed::<ConfigMap>("deleted", &namespace, &name, &error));
        }
        let data = Some(BTreeMap::from([(CA_KEY.to_owned(), bundle.to_owned())]));
        objects
            .ensure(cache, ConfigMap { metadata: objects.metadata(&namespace, &name), data, ..ConfigMap::default() })
            .await
    };
    let writes = stream::iter(namespaces(objects, cache)).map(publish_in);
    let results: Vec<_> = writes.buffered(CONCURRENCY).collect().await;
    results.into_iter().filter_map(Result::err).collect()
}

/// The namespaces that have the bundle, or should have it.
pub(super) fn namespaces(objects: &Objects<'_>, cache: &Cache<ConfigMap>) -> BTreeSet<String> {
    let is_bundle = |map: &ConfigMap, namespace: &str| {
        objects.owns(map) && map.name_any() == ca_config_map(objects.name, objects.namespace, namespace)
    };
    let existing =
        cache.state().into_iter().filter_map(|map| map.namespace().filter(|namespace| is_bundle(&map, namespace)));
    existing
        .chain(objects.resource.spec.access.namespaces.iter().cloned())
        .chain([objects.namespace.to_owned()])
        .collect()
}
