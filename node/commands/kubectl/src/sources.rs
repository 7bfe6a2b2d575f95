//! Collects the contents of a report. Sources are read one by one, and members concurrently.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;

use annulus_api::route::Route;
use annulus_crds::{StorageAccess, StorageBackup, StorageBackupSchedule, StorageKeyspace, labels};
use futures_util::io::AsyncReadExt;
use futures_util::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::{Event, Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams, LogParams};
use kube::core::{ApiResource, DynamicObject};
use kube::{Error, ResourceExt};
use serde::Serialize;
use serde_json::{Value, json};

use crate::access::Accesses;
use crate::archive::{Archive, Entry};
use crate::cluster::Cluster;
use crate::connect::{Server, list, with_timeout};
use crate::members::{ADMIN_PORT, LONG_TIMEOUT, Members};
use crate::ports::Request;
use crate::{backup, redact};

/// The container that a member runs in.
const CONTAINER: &str = "node";
/// Number of lines to read from the end of each log.
const LOG_LINES: i64 = 10_000;
/// Maximum size of each log.
const LOG_BYTES: i64 = 32 * 1024 * 1024;
/// Maximum number of members to read concurrently.
const CONCURRENCY: usize = 8;
/// File name and admin path of each member endpoint. The policy is omitted, because it contains token hashes.
const ENDPOINTS: [(&str, &str); 3] = [
    ("metrics.txt", Route::Metrics.path()),
    ("status.json", Route::AdminStatus.path()),
    ("plan.json", Route::AdminPlan.path()),
];

/// Writes all sources to the archive. Read errors are recorded in it, so only write errors are returned.
pub(crate) async fn collect(
    server: &Server,
    cluster: &Cluster,
    object: &DynamicObject,
    archive: &mut Archive,
) -> io::Result<()> {
    let client = &server.client;
    archive.add(versions(server).await)?;
    archive.add(Entry::object("storagecluster.yaml", object))?;
    for resource in [ApiResource::erase::<StorageAccess>(&()), ApiResource::erase::<StorageKeyspace>(&())] {
        let name = format!("{}.yaml", resource.plural);
        let found = Accesses::search(server, cluster, resource).await;
        archive.add(listed(&name, &Ok::<_, String>(found.objects)))?;
        if let Some(why) = found.unsearched {
            archive.add(Entry::Missing { name: format!("a part of {name}"), why })?;
        }
    }
    let ours = ListParams::default().labels(&format!(
        "{}={},{}={}",
        labels::MANAGED_BY,
        labels::MANAGER,
        labels::INSTANCE,
        cluster.name
    ));
    let namespace = &server.namespace;
    let pods = list(Api::<Pod>::namespaced(client.clone(), namespace), &ours).await;
    archive.add(listed("pods.yaml", &pods))?;
    let is_member = |pod: &Pod| pod.labels().get(labels::NAME).is_none_or(|name| name == labels::APP);
    let (pods, job_pods): (Vec<Pod>, Vec<Pod>) = pods.unwrap_or_default().into_iter().partition(is_member);
    backups(server, cluster, &job_pods, archive).await?;
    let volumes = list(Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace), &ours).await;
    archive.add(listed("persistentvolumeclaims.yaml", &volumes))?;
    let services = list(Api::<Service>::namespaced(client.clone(), namespace), &ours).await;
    archive.add(listed("services.yaml", &services))?;
    let budgets = list(Api::<PodDisruptionBudget>::namespaced(client.clone(), namespace), &ours).await;
    archive.add(listed("poddisruptionbudgets.yaml", &budgets))?;
    let policies = list(Api::<NetworkPolicy>::namespaced(client.clone(), namespace), &ours).await;
    archive.add(listed("networkpolicies.yaml", &policies))?;
    let events = list(Api::<Event>::namespaced(client.clone(), namespace), &ListParams::default()).await;
    let events = events.map(|mut events| {
        events.retain(|event| is_about(event.involved_object.name.as_deref(), &cluster.name));
        events
    });
    archive.add(listed("events.yaml", &events))?;
    archive.add(nodes(server, object, &pods).await)?;
    operator(server, archive).await?;
    members(server, cluster, &pods, archive).await
}

/// Collects the backup resources of a store, and the logs of their Jobs.
async fn backups(server: &Server, cluster: &Cluster, pods: &[Pod], archive: &mut Archive) -> io::Result<()> {
    let (backups, schedules) = (
        backup::list::<StorageBackup>(server, Some(&cluster.name)).await,
        backup::list::<StorageBackupSchedule>(server, Some(&cluster.name)).await,
    );
    archive.add(listed("storagebackups.yaml", &backups))?;
    archive.add(listed("storagebackupschedules.yaml", &schedules))?;
    for pod in pods {
        for container in containers(pod) {
            for entry in logs(server, &server.namespace, pod, &container, &format!("jobs/{}", pod.name_any())).await {
                archive.add(entry)?;
            }
        }
    }
    Ok(())
}

async fn versions(server: &Server) -> Entry {
    let version = with_timeout(server.client.apiserver_version()).await;
    let version = version.map(|version| {
        format!("annulus {}\nKubernetes {} ({})\n", env!("CARGO_PKG_VERSION"), version.git_version, version.platform)
    });
    Entry::of("versions.txt", version)
}

/// Returns whether an event is about the cluster or one of its objects.
fn is_about(name: Option<&str>, cluster: &str) -> bool {
    let rest = name.and_then(|name| name.strip_prefix(cluster));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

fn listed(name: &str, objects: &Result<Vec<impl Serialize>, impl ToString>) -> Entry {
    match objects {
        Ok(objects) => Entry::object(name, &json!({"items": objects})),
        Err(error) => Entry::Missing { name: name.to_owned(), why: error.to_string() },
    }
}

/// Collects the topology and conditions of the nodes that members run on.
async fn nodes(server: &Server, object: &DynamicObject, pods: &[Pod]) -> Entry {
    let name = "nodes.yaml";
    let used = pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.clone()).collect::<BTreeSet<_>>();
    let zone_key = object.data["spec"]["topology"]["zoneKey"].as_str().unwrap_or("topology.kubernetes.io/zone");
    let nodes = list(Api::<Node>::all(server.client.clone()), &ListParams::default()).await;
    let reduced = nodes.map(|nodes| {
        let used = nodes.iter().filter(|node| used.contains(&node.name_any()));
        let reduced = used.filter_map(|node| Some(redact::node(&serde_json::to_value(node).ok()?, zone_key)));
        reduced.collect::<Vec<Value>>()
    });
    listed(name, &reduced)
}

/// The operator's pods and logs, wherever it runs.
async fn operator(server: &Server, archive: &mut Archive) -> io::Result<()> {
    let theirs = ListParams::default().labels(&format!("{}={}", labels::NAME, labels::MANAGER));
    let pods = match list(Api::<Pod>::all(server.client.clone()), &theirs).await {
        Ok(pods) => pods,
        Err(error) => {
            let why = format!("pods of all namespaces can't be listed: {error}");
            return archive.add(Entry::Missing { name: "operator/".to_owned(), why });
        }
    };
    if pods.is_empty() {
        let why = format!("no pod is labelled {}={}", labels::NAME, labels::MANAGER);
        return archive.add(Entry::Missing { name: "operator/".to_owned(), why });
    }
    for pod in &pods {
        let namespace = pod.namespace().unwrap_or_default();
        let folder = format!("operator/{namespace}/{}", pod.name_any());
        archive.add(Entry::object(format!("{folder}/pod.yaml"), pod))?;
        for container in containers(pod) {
            for entry in logs(server, &namespace, pod, &container, &folder).await {
                archive.add(entry)?;
            }
        }
    }
    Ok(())
}

fn containers(pod: &Pod) -> Vec<String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.map(|container| container.name.clone()).collect()
}

/// Collects the logs, metrics, status and plan of each member.
async fn members(server: &Server, cluster: &Cluster, pods: &[Pod], archive: &mut Archive) -> io::Result<()> {
    let names = pods.iter().map(ResourceExt::name_any).collect::<BTreeSet<_>>();
    for member in cluster.members().iter().filter(|member| !names.contains(&member.name)) {
        archive.add(Entry::Missing { name: format!("members/{}/", member.name), why: "it has no pod".to_owned() })?;
    }
    let members = Members::of(server, cluster);
    let mut results = stream::iter(pods).map(|pod| member(server, &members, pod)).buffered(CONCURRENCY);
    while let Some(entries) = results.next().await {
        for entry in entries {
            archive.add(entry)?;
        }
    }
    Ok(())
}

async fn member(server: &Server, members: &Members<'_>, pod: &Pod) -> Vec<Entry> {
    let name = pod.name_any();
    let folder = format!("members/{name}");
    let mut entries = logs(server, &server.namespace, pod, CONTAINER, &folder).await;
    for (file, path) in ENDPOINTS {
        let response = members.send(Request::get(&name, ADMIN_PORT, path), LONG_TIMEOUT).await;
        entries.push(Entry::of(format!("{folder}/{file}"), response.and_then(|response| response.text())));
    }
    entries
}

/// Collects a container's log, and its previous log if it has restarted.
async fn logs(server: &Server, namespace: &str, pod: &Pod, container: &str, folder: &str) -> Vec<Entry> {
    let api = Api::<Pod>::namespaced(server.client.clone(), namespace);
    let name = pod.name_any();
    let read = async |previous: bool| {
        let parameters = LogParams {
            container: Some(container.to_owned()),
            previous,
            tail_lines: Some(LOG_LINES),
            limit_bytes: Some(LOG_BYTES),
            ..LogParams::default()
        };
        let log = with_timeout(async {
            let mut log = Vec::new();
            // Read bytes: the limit can split a character, and logs need not be UTF-8.
            let read = pin!(api.log_stream(&name, &parameters).await?).read_to_end(&mut log).await;
            read.map(|_| log).map_err(|error| Error::Service(Box::new(error)))
        });
        log.await.map(|log| String::from_utf8_lossy(&log).into_owned())
    };
    let mut entries = vec![Entry::of(format!("{folder}/{container}.log"), read(false).await)];
    if restarts(pod, container) > 0 {
        entries.push(Entry::of(format!("{folder}/{container}.previous.log"), read(true).await));
    }
    entries
}

/// Returns the restart count of a container.
fn restarts(pod: &Pod, container: &str) -> i32 {
    let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    statuses.filter(|status| status.name == container).map(|status| status.restart_count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_other_clusters_are_excluded() {
        for ours in ["demo", "demo-members", "demo-7f3a"] {
            assert!(is_about(Some(ours), "demo"), "{ours}");
        }
        for other in [Some("demonstration"), Some("other-demo"), Some(""), None] {
            assert!(!is_about(other, "demo"), "{other:?}");
        }
    }

    #[test]
    fn restarts_are_counted_per_container() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "demo-a"},
            "spec": {"containers": [{"name": "node"}, {"name": "sidecar"}]},
            "status": {"containerStatuses": [
                {"name": "node", "restartCount": 2, "ready": true, "image": "", "imageID": ""},
                {"name": "sidecar", "restartCount": 0, "ready": true, "image": "", "imageID": ""},
            ]},
        }))
        .unwrap();
        assert_eq!(containers(&pod), ["node", "sidecar"]);
        assert_eq!((restarts(&pod, "node"), restarts(&pod, "sidecar"), restarts(&pod, "other")), (2, 0, 0));
    }
}
