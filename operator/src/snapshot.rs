//! Builds the operator's caches from lists of objects, without watches. A simulation uses this to choose how stale the
//! caches are.

use std::sync::Arc;

use annulus_crds::{inject, labels};
use k8s_openapi::api::core::v1::Pod;
use kube::api::PartialObjectMeta;
use kube::runtime::{reflector, watcher};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::caches::{Cache, Caches, MissingSidecars};
use crate::inject::sidecars;
use crate::troubles::Troubles;

/// Lists the objects of a resource, such as `pods`, in one namespace or in all.
pub type List<'a> = &'a dyn Fn(&str, Option<&str>) -> Vec<Arc<Value>>;

/// Returns complete caches for a namespace. They never change.
///
/// # Panics
///
/// If an object does not match the type of its resource.
pub fn caches(namespace: &str, list: List<'_>) -> Caches {
    let namespace = Some(namespace);
    let pods: Vec<Pod> = typed(list, namespace).collect();
    let marked = pods.iter().filter(|pod| pod.labels().contains_key(inject::SIDECAR));
    let marks = marked.map(|pod| {
        let mut pod = PartialObjectMeta { metadata: pod.metadata.clone(), ..PartialObjectMeta::default() };
        sidecars::shorten(&mut pod);
        pod
    });
    Caches {
        clusters: cache(typed(list, namespace)),
        accesses: cache(typed(list, None)),
        access_troubles: Troubles::default(),
        backups: cache(typed(list, namespace)),
        schedules: cache(typed(list, namespace)),
        config_maps: cache(typed(list, None).filter(is_managed)),
        service_accounts: cache(typed(list, namespace).filter(is_managed)),
        sidecars: cache(marks),
        missing_sidecars: MissingSidecars::default(),
        pods: cache(pods.into_iter().filter(is_managed)),
        volumes: cache(typed(list, namespace).filter(is_managed)),
        services: cache(typed(list, namespace).filter(is_managed)),
        budgets: cache(typed(list, namespace).filter(is_managed)),
        policies: cache(typed(list, namespace)),
        nodes: cache(typed(list, None)),
        classes: cache(typed(list, None)),
    }
}

fn typed<K>(list: List<'_>, namespace: Option<&str>) -> impl Iterator<Item = K>
where
    K: Resource<DynamicType = ()> + DeserializeOwned,
{
    let objects = list(&K::plural(&()), namespace).into_iter();
    objects.map(|object| K::deserialize(&*object).unwrap_or_else(|error| panic!("{error}: {object}")))
}

fn cache<K>(objects: impl Iterator<Item = K>) -> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static,
{
    let (reader, mut writer) = reflector::store();
    writer.apply_watcher_event(&watcher::Event::Init);
    for object in objects {
        writer.apply_watcher_event(&watcher::Event::InitApply(object));
    }
    writer.apply_watcher_event(&watcher::Event::InitDone);
    Cache::new(vec![reader])
}

fn is_managed<K: Resource>(object: &K) -> bool {
    object.labels().get(labels::MANAGED_BY).is_some_and(|by| by == labels::MANAGER)
}
