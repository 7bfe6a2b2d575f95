//! Watches that fill the caches and queue the clusters that have changed.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::{Arc, OnceLock};

use annulus_crds::security::split_reference;
use annulus_crds::{
    StorageAccess, StorageAccessSpec, StorageBackup, StorageBackupSchedule, StorageCluster, StorageKeyspace,
    annotations, inject, labels,
};
use futures_util::stream::{BoxStream, StreamExt};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{Api, PartialObjectMeta};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::caches::{Cache, Caches, MissingSidecars};
use super::sidecars;
use super::troubles::Troubles;
use crate::custom_resources::keyspaces::store_of;
use crate::custom_resources::roles::related;
use crate::queue::Key;

/// The queue of each kind of round. The watches send the stores that need such a round.
pub(crate) struct Queues {
    pub(crate) clusters: mpsc::Sender<Key>,
    pub(crate) security: mpsc::Sender<Key>,
    pub(crate) backups: mpsc::Sender<Key>,
    pub(crate) keyspaces: mpsc::Sender<Key>,
}

/// Starts all watches and returns their caches. Empty `namespaces` means all.
pub(crate) fn start(client: &Client, namespaces: &BTreeSet<String>, queues: &Queues, troubles: &Troubles) -> Caches {
    let stores = &Arc::default();
    let watch = Watch { client, namespaces, queues: std::slice::from_ref(&queues.clusters), troubles, stores };
    let all_queues = [&queues.clusters, &queues.security, &queues.backups, &queues.keyspaces].map(Clone::clone);
    let all = Watch { queues: &all_queues, ..watch };
    let keyspace_troubles = Troubles::default();
    let keyspace_queues = [queues.keyspaces.clone(), queues.security.clone()];
    let keyspaces = Watch { queues: &keyspace_queues, troubles: &keyspace_troubles, ..watch };
    let backups = Watch { queues: std::slice::from_ref(&queues.backups), troubles: &Troubles::default(), ..watch };
    let security = Watch { queues: std::slice::from_ref(&queues.security), ..watch };
    let access_troubles = Troubles::default();
    Caches {
        clusters: stores.get_or_init(|| all.clusters()).clone(),
        accesses: Watch { troubles: &access_troubles, ..security }.accesses(),
        access_troubles,
        backups: backups
            .of_store("storagebackups", |it: &StorageBackup| Some(Key::new(it.namespace()?, &it.spec.cluster))),
        schedules: backups.of_store("storagebackupschedules", |it: &StorageBackupSchedule| {
            Some(Key::new(it.namespace()?, &it.spec.cluster))
        }),
        keyspaces: keyspaces.of_store::<StorageKeyspace>("storagekeyspaces", store_of),
        keyspace_troubles: keyspace_troubles.clone(),
        config_maps: security.owned("configmaps"),
        service_accounts: security.owned("serviceaccounts"),
        pods: all.owned("pods"),
        volumes: watch.owned("persistentvolumeclaims"),
        services: watch.owned("services"),
        budgets: watch.owned("poddisruptionbudgets"),
        policies: watch.policies(),
        sidecars: watch.sidecars(),
        missing_sidecars: MissingSidecars::default(),
        nodes: watch.cluster_scoped("nodes", without_images),
        classes: watch.cluster_scoped("storageclasses", |_| {}),
    }
}

struct Watch<'a> {
    client: &'a Client,
    namespaces: &'a BTreeSet<String>,
    queues: &'a [mpsc::Sender<Key>],
    troubles: &'a Troubles,
    /// For the stores that share a name.
    stores: &'a Arc<OnceLock<Cache<StorageCluster>>>,
}

type Events<K> = BoxStream<'static, watcher::Result<watcher::Event<K>>>;

impl Watch<'_> {
    fn apis<K>(&self) -> Vec<Api<K>>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        if self.namespaces.is_empty() {
            return vec![Api::all(self.client.clone())];
        }
        self.namespaces.iter().map(|namespace| Api::namespaced(self.client.clone(), namespace)).collect()
    }

    /// Watches clusters. One that cannot be parsed is logged and skipped.
    fn clusters(&self) -> Cache<StorageCluster> {
        let apis = self.apis::<DeserializeGuard<StorageCluster>>();
        let stores = apis.into_iter().map(|api| {
            let events = watcher(api, watcher::Config::default()).default_backoff();
            let events = events.filter_map(|event| std::future::ready(event.map(readable).transpose())).boxed();
            self.spawn_reflector("storageclusters", events, |cluster: &StorageCluster| {
                cluster.namespace().map(|namespace| Key::new(namespace, cluster.name_any()))
            })
        });
        Cache::new(stores.collect())
    }

    /// Access rules. One that can't be read gets an empty spec, so that its previous version does not stay in effect.
    fn accesses(&self) -> Cache<StorageAccess> {
        let read = |guard: DeserializeGuard<StorageAccess>| {
            let empty = |metadata| StorageAccess { metadata, spec: StorageAccessSpec::default(), status: None };
            let mut access = guard.0.unwrap_or_else(|invalid| empty(invalid.metadata));
            // kubectl keeps a second copy of the spec there.
            access.metadata.annotations = None;
            Some(access)
        };
        let stores = self.apis::<DeserializeGuard<StorageAccess>>().into_iter().map(|api| {
            let events = watcher(api, watcher::Config::default()).default_backoff();
            let events =
                events.filter_map(move |event| std::future::ready(event.map(|it| convert(it, read)).transpose()));
            self.spawn_reflector("storageaccesses", events.boxed(), |access: &StorageAccess| {
                let (name, namespace) = split_reference(&access.spec.cluster, access.metadata.namespace.as_ref()?);
                Some(Key::new(namespace, name))
            })
        });
        Cache::new(stores.collect())
    }

    /// Watches resources that name a store. One that can't be parsed is logged and skipped.
    fn of_store<K>(&self, kind: &'static str, store: fn(&K) -> Option<Key>) -> Cache<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + DeserializeOwned
            + Send
            + Sync
            + 'static,
    {
        let stores = self.apis::<DeserializeGuard<K>>().into_iter().map(|api| {
            let events = watcher(api, watcher::Config::default()).default_backoff();
            let events = events.filter_map(|event| std::future::ready(event.map(readable).transpose())).boxed();
            self.spawn_reflector(kind, events, store)
        });
        Cache::new(stores.collect())
    }

    /// Network policies, also those of users: `clusters/observe/network.rs` needs their selectors.
    fn policies(&self) -> Cache<NetworkPolicy> {
        let shorten = |policy: &mut NetworkPolicy| {
            if cluster_of(policy).is_none()
                && let Some(spec) = &mut policy.spec
            {
                (spec.ingress, spec.egress, policy.metadata.annotations) = (None, None, None);
            }
        };
        let stores = self.apis::<NetworkPolicy>().into_iter().map(|api| {
            let events = watcher(api, watcher::Config::default()).default_backoff().modify(shorten);
            self.spawn_reflector("networkpolicies", events.boxed(), cluster_of)
        });
        Cache::new(stores.collect())
    }

    /// Watches objects that the operator has created.
    fn owned<K>(&self, kind: &'static str) -> Cache<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + DeserializeOwned
            + Send
            + Sync
            + 'static,
    {
        let config = watcher::Config::default().labels(&format!("{}={}", labels::MANAGED_BY, labels::MANAGER));
        let stores = self.apis::<K>().into_iter().map(|api| {
            let events = watcher(api, config.clone()).default_backoff().boxed();
            self.spawn_reflector(kind, events, cluster_of)
        });
        Cache::new(stores.collect())
    }

    /// Watches the metadata of running pods with a sidecar. Changes do not trigger a round.
    fn sidecars(&self) -> Cache<PartialObjectMeta<Pod>> {
        let config = watcher::Config::default().labels(inject::SIDECAR).fields(sidecars::RUNNING);
        let stores = self.apis::<PartialObjectMeta<Pod>>().into_iter().map(|api| {
            let events = watcher(api, config.clone()).default_backoff();
            let events = events.map(|event| event.map(|event| event.modify(sidecars::shorten))).boxed();
            self.spawn_reflector("pods with sidecars", events, |_| None)
        });
        Cache::new(stores.collect())
    }

    /// Watches cluster-scoped objects. Changes do not trigger a round.
    fn cluster_scoped<K>(&self, kind: &'static str, shorten: fn(&mut K)) -> Cache<K>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let api = Api::<K>::all(self.client.clone());
        let events = watcher(api, watcher::Config::default()).default_backoff();
        let events = events.map(move |event| event.map(|event| event.modify(shorten))).boxed();
        Cache::new(vec![self.spawn_reflector(kind, events, |_| None)])
    }

    fn spawn_reflector<K>(
        &self,
        kind: &'static str,
        events: Events<K>,
        key: impl Fn(&K) -> Option<Key> + Send + 'static,
    ) -> Store<K>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + 'static,
        K::DynamicType: Eq + Hash + Clone,
    {
        let (reader, mut writer) = reflector::store();
        let (cached, queues, troubles) = (reader.clone(), self.queues.to_vec(), self.troubles.clone());
        let stores = Arc::clone(self.stores);
        // Managed fields are about half of an object's size, and no reader of the caches needs them.
        let mut events = events.modify(|object| object.managed_fields_mut().clear()).boxed();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                let event = match event {
                    Ok(event) => event,
                    Err(error) => {
                        troubles.set(kind, Some(explained(kind, &error)));
                        continue;
                    }
                };
                // The previous version can belong to another cluster, and a new list can lack objects.
                let mut objects = affected(&cached, &event);
                writer.apply_watcher_event(&event);
                objects.extend(affected(&cached, &event));
                if !matches!(event, watcher::Event::Init) {
                    troubles.set(kind, None);
                }
                let mut keys: BTreeSet<Key> = objects.iter().filter_map(|object| key(object)).collect();
                let mut aliased = stores.get().filter(|_| !keys.is_empty()).map(Cache::state).unwrap_or_default();
                aliased.retain(|store| store.spec.alias.is_some());
                keys.extend(keys.clone().iter().flat_map(|key| related(&aliased, key)));
                for queue in &queues {
                    for key in &keys {
                        if queue.send(key.clone()).await.is_err() {
                            return;
                        }
                    }
                }
            }
        });
        reader
    }
}

/// The cached objects that an event changes. A list replaces the cache only at its end.
fn affected<K: Resource<DynamicType = ()> + Clone>(cached: &Store<K>, event: &watcher::Event<K>) -> Vec<Arc<K>> {
    match event {
        watcher::Event::Apply(object) | watcher::Event::Delete(object) => {
            Vec::from_iter(cached.get(&ObjectRef::from_obj(object)))
        }
        watcher::Event::InitDone => cached.state(),
        watcher::Event::Init | watcher::Event::InitApply(_) => Vec::new(),
    }
}

/// The cluster for which the operator has created an object.
fn cluster_of<K: Resource>(object: &K) -> Option<Key> {
    object.labels().get(labels::MANAGED_BY).filter(|manager| *manager == labels::MANAGER)?;
    match object.annotations().get(annotations::CLUSTER).and_then(|reference| reference.split_once('.')) {
        Some((name, namespace)) => Some(Key::new(namespace, name)),
        None => Some(Key::new(object.namespace()?, object.labels().get(labels::INSTANCE)?)),
    }
}

/// Drops the lists of images and volumes, which are most of a node's size.
fn without_images(node: &mut Node) {
    if let Some(status) = &mut node.status {
        (status.images, status.volumes_attached, status.volumes_in_use) = (None, None, None);
    }
}

/// Drops an event whose object cannot be parsed.
fn readable<K: Resource<DynamicType = ()>>(event: watcher::Event<DeserializeGuard<K>>) -> Option<watcher::Event<K>> {
    let read = |guard: DeserializeGuard<K>| match guard.0 {
        Ok(object) => Some(object),
        Err(invalid) => {
            let name = invalid.metadata.name.unwrap_or_default();
            let namespace = invalid.metadata.namespace.unwrap_or_default();
            tracing::warn!(
                namespace,
                name,
                error = invalid.error,
                "ignoring a {} that cannot be parsed; correct it, or upgrade the operator if the \
                 resource is from a newer version",
                K::kind(&())
            );
            None
        }
    };
    convert(event, read)
}

fn convert<A, B>(event: watcher::Event<A>, read: impl Fn(A) -> Option<B>) -> Option<watcher::Event<B>> {
    Some(match event {
        watcher::Event::Apply(object) => watcher::Event::Apply(read(object)?),
        watcher::Event::Delete(object) => watcher::Event::Delete(read(object)?),
        watcher::Event::InitApply(object) => watcher::Event::InitApply(read(object)?),
        watcher::Event::Init => watcher::Event::Init,
        watcher::Event::InitDone => watcher::Event::InitDone,
    })
}

/// Returns the cause and the remedy for a watch error.
pub(crate) fn explained(kind: &str, error: &watcher::Error) -> String {
    let api = match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status)) => Some(status),
        watcher::Error::WatchError(status) => Some(status),
        _ => None,
    };
    match api.map(|status| status.code) {
        Some(404) if kind == "storageclusters" => {
            "the custom resource StorageCluster is not installed: install the chart annulus-crds".to_owned()
        }
        Some(404) if kind == "storageaccesses" => {
            "the custom resource StorageAccess is not installed: upgrade the chart annulus-crds".to_owned()
        }
        Some(404) if kind == "storagekeyspaces" => {
            "the custom resource StorageKeyspace is not installed: to use it, upgrade the chart annulus-crds".to_owned()
        }
        Some(404) if kind.starts_with("storagebackup") => {
            format!("the custom resource {kind} is not installed: to use backups, upgrade the chart annulus-crds")
        }
        Some(403) => format!(
            "the operator may not list and watch {kind}: its role lacks that permission; install the chart annulus-operator of this version"
        ),
        _ => format!("could not watch {kind}: {}", crate::text::chain(error)),
    }
}
