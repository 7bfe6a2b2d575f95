//! Reads the state of a cluster from Kubernetes, from each member and from the map leader.
//!
//! Never changes anything. Data that cannot be read is left out, never guessed. Only a failure to read pods or claims
//! is an error.

mod addresses;
mod faults;
mod health;
mod identity;
mod kubernetes;
mod network;
mod resize;
mod role;
mod trouble;
mod volume_changes;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use annulus_api::health::Health;
use annulus_crds::{StorageCluster, annotations};
use futures_util::stream::{self, StreamExt};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::model::{Cluster, Leftovers, Member, Observed, Store, WantedVolumes, grown_bytes};
use super::validate::{self, Problem};
use crate::context::Defaults;
use crate::custom_resources::backups::{awaits_final_backup, awaits_restore};
use crate::custom_resources::hibernation::hibernates;
use crate::custom_resources::roles::served_names;
use crate::custom_resources::security_settings::{self, Settings};
use crate::kubernetes::absence::Find;
use crate::kubernetes::caches::Caches;
use crate::kubernetes::sidecars;
use crate::resources::{self, ADMIN_PORT, CLIENT_PORT, Facts, Isolation, Network};
use crate::stores::{Stores, address};

pub use addresses::addresses;

/// Timeout of a status request to a member.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent requests per cluster.
const CONCURRENT_REQUESTS: usize = 16;

/// Failure to observe a cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("could not list {what} in namespace {namespace}")]
    List { what: &'static str, namespace: String, source: Box<kube::Error> },
    /// The resource lacks a field that the API server always sets.
    #[error("the resource has no {0}")]
    Incomplete(&'static str),
}

/// Source of pods and claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The watch caches, which may be stale.
    Cached,
    /// The API server.
    Live,
}

/// Returns the state of a cluster and the problems in its spec.
pub async fn observe(
    client: &kube::Client,
    caches: &Caches,
    stores: &dyn Stores,
    defaults: &Defaults,
    resource: &StorageCluster,
    freshness: Freshness,
) -> Result<(Observed, Vec<Problem>), Error> {
    let mut cluster = cluster(resource, defaults)?;
    let (pods, volumes) = found(client, caches, &cluster, freshness).await?;
    let known = resource.status.as_ref().and_then(|status| status.cluster_id.as_ref()?.parse().ok());
    identity::resolve(&mut cluster, known, &volumes);
    if !awaits_restore(resource) || cluster.adopts() {
        cluster.spec.restore = None;
    }
    if !awaits_final_backup(resource) {
        cluster.spec.final_backup = None;
    }
    let kubernetes::Found { mut members, taken, strays } =
        kubernetes::members(&cluster, caches, &pods, &volumes, defaults.now_s());
    cluster.image = image(&cluster, resource, defaults, &members, &pods, &volumes);
    // Stopping the pod of a deleted claim would lose its data, so that member is replaced first.
    cluster.spec.hibernate =
        hibernates(resource) && !cluster.is_ending(&members) && !members.values().any(Member::holds_deleted_claim);
    let (store, health) = if cluster.is_ending(&members) || cluster.spec.hibernate {
        // The members are stopped in any case, and querying a dead store would only add a delay.
        (Store::None, None)
    } else {
        ask_members(stores, &cluster, &mut members, defaults.now_s()).await
    };
    cluster.role =
        role::read(stores, resource, &cluster, &members, &store).await.map(|it| role::with_promotion(it, resource));
    cluster.service_names = served_names(&caches.clusters.state(), resource).into_iter().map(|it| it.name).collect();
    cluster.grown_bytes = grown_bytes(&members);
    cluster.has_default_requests = (members.is_empty() && !cluster.was_made)
        || members.values().flat_map(|member| &member.volume).any(|volume| volume.has_default_requests);
    cluster.may_share_node = may_share_node(&members, resource);
    let mut problems = validate::settle(&mut cluster.spec, &members, &store);
    cluster.volumes.lacks_class = kubernetes::lacks_class(caches, &cluster.spec.storage.storage_class_name);
    volume_changes::check_room(&mut cluster, &mut members);
    cluster.security = security_of_new_pods(resource, &cluster, &members);
    if defaults.isolates_members {
        cluster.network.isolation = network::isolation(&caches.policies, &cluster);
    }
    cluster.template = resources::template::digest(&facts(&cluster, resource));
    let sidecars = sidecars::of(&caches.sidecars, &cluster.namespace, &cluster.service_names);
    let missing_sidecars =
        cluster.service_names.iter().map(|it| caches.missing_sidecars.of(&cluster.namespace, it)).sum();
    let zones = zones::usable(&caches.nodes, &cluster.spec);
    let is_service_silent =
        matches!(store, Store::Known(_)) && is_service_silent(caches, stores, &cluster, resource).await;
    let (refused, now_s) = (Vec::new(), defaults.now_s());
    let observed = Observed {
        cluster,
        members,
        taken,
        strays,
        store,
        health,
        sidecars,
        missing_sidecars,
        zones,
        is_service_silent,
        refused,
        now_s,
    };
    problems.extend(validate::names(&observed));
    problems.extend(validate::unenforced(&observed, resource));
    Ok((observed, problems))
}

/// Adds the status and the faults of each member, and returns what they report about the whole store.
async fn ask_members(
    stores: &dyn Stores,
    cluster: &Cluster,
    members: &mut BTreeMap<String, Member>,
    now_s: i64,
) -> (Store, Option<Health>) {
    fetch_statuses(stores, members).await;
    faults::assign(cluster, members, now_s);
    tokio::join!(store(stores, cluster, members), health::read(stores, cluster, members))
}

/// Returns the members whose volumes may exist only on the node of another member.
fn may_share_node(members: &BTreeMap<String, Member>, resource: &StorageCluster) -> BTreeSet<String> {
    let last = || resource.status.iter().flat_map(|status| &status.members).filter(|it| !it.node.is_empty());
    let had_own_node = |name: &String| {
        last().find(|it| it.name == *name).is_some_and(|own| last().filter(|it| it.node == own.node).count() == 1)
    };
    let bound = members.iter().filter(|(_, member)| member.volume.as_ref().is_some_and(|volume| volume.is_bound));
    bound.map(|(name, _)| name).filter(|name| !had_own_node(name)).cloned().collect()
}

fn security_of_new_pods(
    resource: &StorageCluster,
    cluster: &Cluster,
    members: &BTreeMap<String, Member>,
) -> Option<Settings> {
    let answers =
        members.values().filter_map(|member| member.answer.as_ref()).filter(|it| it.cluster == Some(cluster.id));
    security_settings::for_new_pods(
        resource,
        cluster.adopts(),
        answers.map(|answer| answer.security().unwrap_or_default()),
    )
}

/// Whether clients that connect to the Service would still fail, because Kubernetes has not set up its address yet. Once the store is
/// available, its members are enough to judge by.
async fn is_service_silent(caches: &Caches, stores: &dyn Stores, cluster: &Cluster, resource: &StorageCluster) -> bool {
    let conditions = resource.status.iter().flat_map(|status| &status.conditions);
    let is_available = conditions.into_iter().any(|it| it.type_ == "Available" && it.status == "True");
    if is_available || !cluster.service_names.contains(&cluster.name) {
        return false;
    }
    let service = caches.services.get(&ObjectRef::new(&cluster.name).within(&cluster.namespace));
    let ip = service.and_then(|service| service.spec.as_ref()?.cluster_ip.clone());
    let Some(ip) = ip.filter(|ip| !matches!(ip.as_str(), "" | "None")) else { return true };
    !timeout(STATUS_TIMEOUT, stores.accepts(address(&ip, CLIENT_PORT))).await.unwrap_or_default()
}

/// Collects the inputs from which Kubernetes objects are built.
pub fn facts(cluster: &Cluster, resource: &StorageCluster) -> Facts {
    Facts {
        namespace: cluster.namespace.clone(),
        name: cluster.name.clone(),
        uid: cluster.uid.clone(),
        store: cluster.id,
        spec: cluster.spec.clone(),
        image: cluster.image.clone(),
        restarted_at: resource.annotations().get(annotations::RESTARTED_AT).cloned(),
        security: cluster.security,
        network: cluster.network.clone(),
        omits_user: cluster.omits_user,
        grown_bytes: cluster.grown_bytes,
        spec_size: cluster.volumes.spec_size.clone(),
        kept_bytes: cluster.volumes.kept_bytes,
        has_default_requests: cluster.has_default_requests,
        may_share_node: cluster.may_share_node.clone(),
        awaits_data: cluster.spec.restore.is_some() || cluster.awaits_first_copy(),
        service_names: cluster.service_names.clone(),
    }
}

fn cluster(resource: &StorageCluster, defaults: &Defaults) -> Result<Cluster, Error> {
    let uid = resource.uid().ok_or(Error::Incomplete("UID"))?;
    let named = |annotation: &str| {
        let text = resource.annotations().get(annotation).map(String::as_str).unwrap_or_default();
        text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    let mut cluster = Cluster {
        namespace: resource.namespace().ok_or(Error::Incomplete("namespace"))?,
        name: resource.name_any(),
        id: uid.parse().map_err(|_| Error::Incomplete("UID that is a UUID"))?,
        uid,
        leftovers: Leftovers::None,
        generation: resource.metadata.generation.unwrap_or_default(),
        spec: resource.spec.clone(),
        image: defaults.node_image.clone(),
        template: String::new(),
        security: None,
        network: Network { operator_namespace: defaults.operator_namespace.clone(), isolation: Isolation::None },
        omits_user: defaults.omits_user,
        grown_bytes: None,
        volumes: WantedVolumes { spec_size: resource.spec.storage.size.clone(), ..WantedVolumes::default() },
        has_default_requests: false,
        may_share_node: BTreeSet::new(),
        role: None,
        service_names: Vec::new(),
        drain: named(annotations::DRAIN).into_iter().collect(),
        remove: named(annotations::REMOVE),
        deleting: resource.metadata.deletion_timestamp.is_some(),
        last_ordinal: 0,
        was_made: false,
        was_hibernated: false,
        known: BTreeMap::new(),
    };
    cluster.remember(&resource.status.clone().unwrap_or_default());
    Ok(cluster)
}

/// Returns `spec.image`, or else the image that the cluster already uses, so that an operator upgrade restarts no
/// member.
fn image(
    cluster: &Cluster,
    resource: &StorageCluster,
    defaults: &Defaults,
    members: &BTreeMap<String, Member>,
    pods: &[Arc<Pod>],
    volumes: &[Arc<PersistentVolumeClaim>],
) -> String {
    if let Some(image) = &resource.spec.image {
        return image.clone();
    }
    let is_marked = |member: &Member| member.volume.as_ref().is_some_and(|volume| volume.mark.is_some());
    // Follow the default until the store exists, so that correcting a wrong default image takes effect.
    if !cluster.was_made && !members.values().any(is_marked) {
        return defaults.node_image.clone();
    }
    let in_status = resource.status.as_ref().and_then(|status| status.image.clone());
    let running = || {
        let ours = pods.iter().filter(|pod| members.contains_key(&pod.name_any()));
        ours.filter_map(|pod| pod.spec.as_ref()?.containers.first()?.image.clone()).min()
    };
    let before_deletion = || {
        let mut ours =
            volumes.iter().filter(|claim| members.get(&claim.name_any()).is_some_and(|member| !member.is_retired()));
        ours.find_map(|claim| claim.annotations().get(annotations::IMAGE).cloned())
    };
    in_status.or_else(running).or_else(before_deletion).unwrap_or_else(|| defaults.node_image.clone())
}

type Found = (Vec<Arc<Pod>>, Vec<Arc<PersistentVolumeClaim>>);

async fn found(
    client: &kube::Client,
    caches: &Caches,
    cluster: &Cluster,
    freshness: Freshness,
) -> Result<Found, Error> {
    let namespace = cluster.namespace.clone();
    if freshness == Freshness::Cached {
        let is_here = |meta: &kube::api::ObjectMeta| {
            meta.namespace.as_deref() == Some(&*namespace) && kubernetes::instance(meta) == Some(cluster.name.as_str())
        };
        let pods = caches.pods.state().into_iter().filter(|pod| is_here(&pod.metadata));
        let volumes = caches.volumes.state().into_iter().filter(|volume| is_here(&volume.metadata));
        return Ok((pods.collect(), volumes.collect()));
    }
    let selected = ListParams::default().labels(&resources::selector_text(&cluster.name));
    let failed = |what| {
        let namespace = namespace.clone();
        move |source| Error::List { what, namespace, source: Box::new(source) }
    };
    let pods = Api::<Pod>::namespaced(client.clone(), &namespace).list(&selected).await.map_err(failed("pods"))?;
    let volumes = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &namespace);
    let volumes = volumes.list(&selected).await.map_err(failed("persistent volume claims"))?;
    let (mut pods, mut volumes): Found =
        (pods.items.into_iter().map(Arc::new).collect(), volumes.items.into_iter().map(Arc::new).collect());
    let names = names(cluster, &pods, &volumes);
    pods.extend(unlisted(client, &namespace, &names, &pods).await.map_err(failed("pods"))?);
    volumes.extend(unlisted(client, &namespace, &names, &volumes).await.map_err(failed("persistent volume claims"))?);
    Ok((pods, volumes))
}

/// Returns the member names found in the status, pods and claims.
fn names(cluster: &Cluster, pods: &[Arc<Pod>], volumes: &[Arc<PersistentVolumeClaim>]) -> BTreeSet<String> {
    let listed = pods.iter().map(|pod| pod.name_any()).chain(volumes.iter().map(|volume| volume.name_any()));
    let prefix = format!("{}-", cluster.name);
    // Users can edit the status, so validate the names.
    let is_name = |name: &String| {
        name.strip_prefix(&prefix).is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_alphanumeric()))
    };
    cluster.known.keys().cloned().chain(listed).filter(is_name).collect()
}

/// Fetches by name the objects that the label selector missed. Otherwise a claim that only lost a label would count as
/// a lost volume.
async fn unlisted<K>(
    client: &kube::Client,
    namespace: &str,
    names: &BTreeSet<String>,
    listed: &[Arc<K>],
) -> kube::Result<Vec<Arc<K>>>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let listed: BTreeSet<String> = listed.iter().map(|object| object.name_any()).collect();
    let api = Api::<K>::namespaced(client.clone(), namespace);
    let names: Vec<String> = names.difference(&listed).cloned().collect();
    let reads = names.into_iter().map(|name| {
        let api = api.clone();
        async move { api.find(&name).await }
    });
    let read: Vec<_> = stream::iter(reads).buffered(CONCURRENT_REQUESTS).collect().await;
    read.into_iter().filter_map(|object| object.map(|object| object.map(Arc::new)).transpose()).collect()
}

/// Requests the status of every member whose pod has an IP.
async fn fetch_statuses(stores: &dyn Stores, members: &mut BTreeMap<String, Member>) {
    let targets: Vec<(String, String)> = members
        .iter()
        .filter_map(|(name, member)| {
            let pod = member.pod.as_ref().filter(|pod| !pod.has_ended)?;
            Some((name.clone(), address(pod.ip.as_ref()?, ADMIN_PORT)))
        })
        .collect();
    let answers = stream::iter(targets.into_iter().map(|(name, address)| async move {
        let answer = timeout(STATUS_TIMEOUT, stores.status(address)).await;
        (name, answer.ok().and_then(Result::ok))
    }));
    let answers: Vec<_> = answers.buffer_unordered(CONCURRENT_REQUESTS).collect().await;
    for (name, answer) in answers {
        // A response with another name comes from a pod that has reused the IP.
        let answer = answer.filter(|answer| answer.name == name);
        if let Some(member) = members.get_mut(&name) {
            member.answer = answer;
        }
    }
}

async fn store(stores: &dyn Stores, cluster: &Cluster, members: &BTreeMap<String, Member>) -> Store {
    let addresses = addresses(cluster, members, None);
    if addresses.is_empty() {
        return Store::None;
    }
    let query = stores.store_view(cluster.id, addresses);
    let view = if members.values().any(Member::is_ready) {
        query.await
    } else {
        // The store has probably lost its quorum. A long wait in every round would delay new pods and the status.
        let Ok(view) = timeout(2 * STATUS_TIMEOUT, query).await else {
            return Store::Unreachable { reason: "no member is ready".to_owned() };
        };
        view
    };
    match view {
        Ok(view) => Store::Known(Box::new(view)),
        Err(error) => Store::Unreachable { reason: error.to_string() },
    }
}
