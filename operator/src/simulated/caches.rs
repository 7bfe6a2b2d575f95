//! Builds the operator's caches without running watches.

use annulus_crds::{inject, labels};
use k8s_openapi::api::core::v1::Pod;
use kube::api::PartialObjectMeta;
use kube::runtime::{reflector, watcher};
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Cluster;
use crate::caches::{Cache, Caches};
use crate::inject::missing::MissingSidecars;
use crate::inject::sidecars;
use crate::watches::Troubles;

impl Cluster {
    /// Returns up-to-date caches for a namespace.
    pub fn caches(&self, namespace: &str) -> Caches {
        let namespace = Some(namespace);
        let pods = self.list::<Pod>(namespace);
        let marked = pods.iter().filter(|pod| pod.labels().contains_key(inject::SIDECAR));
        let marks = marked.map(|pod| {
            let mut pod = PartialObjectMeta { metadata: pod.metadata.clone(), ..PartialObjectMeta::default() };
            sidecars::shorten(&mut pod);
            pod
        });
        Caches {
            clusters: self.cached(namespace, |_| true),
            accesses: self.cached(None, |_| true),
            access_troubles: Troubles::default(),
            backups: self.cached(namespace, |_| true),
            schedules: self.cached(namespace, |_| true),
            config_maps: self.cached(None, is_managed),
            service_accounts: self.cached(namespace, is_managed),
            sidecars: cache(marks),
            missing_sidecars: MissingSidecars::default(),
            pods: cache(pods.iter().filter(|pod| is_managed(*pod)).cloned()),
            volumes: self.cached(namespace, is_managed),
            services: self.cached(namespace, is_managed),
            budgets: self.cached(namespace, is_managed),
            policies: self.cached(namespace, |_| true),
            nodes: self.cached(None, |_| true),
            classes: self.cached(None, |_| true),
        }
    }

    fn cached<K>(&self, namespace: Option<&str>, wanted: impl Fn(&K) -> bool) -> Cache<K>
    where
        K: Resource<DynamicType = ()> + Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        cache(self.list::<K>(namespace).into_iter().filter(wanted))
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

fn is_managed<K: Resource>(object: &K) -> bool {
    object.labels().get(labels::MANAGED_BY).is_some_and(|by| by == labels::MANAGER)
}
