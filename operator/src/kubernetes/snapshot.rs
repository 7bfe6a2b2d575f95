//! Builds the operator's caches from lists of objects, without watches. A simulation uses this to choose how stale the
//! caches are.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_crds::{inject, labels};
use k8s_openapi::api::core::v1::Pod;
use kube::api::PartialObjectMeta;
use kube::runtime::{reflector, watcher};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::caches::{Cache, Caches, MissingSidecars};
use super::sidecars;
use super::troubles::Troubles;

type Objects = Vec<Arc<Value>>;
/// Lists the objects of a resource, such as `pods`, in one namespace or in all.
pub type List<'a> = &'a dyn Fn(&str, Option<&str>) -> Objects;

/// The last cache of each type, with the list that it was built from. Parsing is slow, and most lists rarely change.
#[derive(Default)]
pub struct Snapshots(BTreeMap<TypeId, (Objects, Box<dyn Any + Send + Sync>)>);

impl Snapshots {
    /// Returns complete caches for a namespace. They never change.
    ///
    /// # Panics
    ///
    /// If an object does not match the type of its resource.
    pub fn take(&mut self, namespace: &str, list: List<'_>) -> Caches {
        let namespace = Some(namespace);
        Caches {
            clusters: self.cached(list, namespace, Some),
            accesses: self.cached(list, None, Some),
            access_troubles: Troubles::default(),
            backups: self.cached(list, namespace, Some),
            schedules: self.cached(list, namespace, Some),
            keyspaces: self.cached(list, None, Some),
            keyspace_troubles: Troubles::default(),
            config_maps: self.cached(list, None, if_managed),
            service_accounts: self.cached(list, namespace, if_managed),
            sidecars: self.cached(list, namespace, if_injected),
            missing_sidecars: MissingSidecars::default(),
            pods: self.cached(list, namespace, if_managed),
            volumes: self.cached(list, namespace, if_managed),
            services: self.cached(list, namespace, if_managed),
            budgets: self.cached(list, namespace, if_managed),
            policies: self.cached(list, namespace, Some),
            nodes: self.cached(list, None, Some),
            classes: self.cached(list, None, Some),
        }
    }

    fn cached<K>(&mut self, list: List<'_>, namespace: Option<&str>, select: fn(K) -> Option<K>) -> Cache<K>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned + Clone + Send + Sync + 'static,
    {
        let objects = list(&K::plural(&()), namespace);
        if let Some((before, last)) = self.0.get(&TypeId::of::<K>())
            && before.iter().map(Arc::as_ptr).eq(objects.iter().map(Arc::as_ptr))
            && let Some(last) = last.downcast_ref::<Cache<K>>()
        {
            return last.clone();
        }
        let parse = |object: &Arc<Value>| K::deserialize(&**object).unwrap_or_else(|error| panic!("{error}: {object}"));
        let built = cache(objects.iter().map(parse).filter_map(select));
        self.0.insert(TypeId::of::<K>(), (objects, Box::new(built.clone())));
        built
    }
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

fn if_managed<K: Resource>(object: K) -> Option<K> {
    object.labels().get(labels::MANAGED_BY).is_some_and(|by| by == labels::MANAGER).then_some(object)
}

fn if_injected(mut pod: PartialObjectMeta<Pod>) -> Option<PartialObjectMeta<Pod>> {
    sidecars::shorten(&mut pod);
    pod.labels().contains_key(inject::SIDECAR).then_some(pod)
}
