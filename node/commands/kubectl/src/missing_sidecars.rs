//! Pods that ask for a sidecar and run without one, with the reason and the remedy.
//!
//! A pod requests a sidecar with its annotation or its namespace's label. Sidecars are injected only when a pod is
//! created.

use std::collections::BTreeMap;

use annulus_command::exit::Failure;
use annulus_command::output;
use annulus_crds::StorageKeyspace;
use annulus_crds::security::split_reference;
use annulus_crds::{inject, labels};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::jiff::SignedDuration;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::connect::{Server, with_timeout};
use crate::operator;

/// Pods that are listed with one request.
const PAGE: u32 = 500;
/// Maximum number of pods to search.
const MAX_PODS: usize = 10_000;
/// Namespaces whose pods never get a sidecar, besides the operator's own.
const EXCLUDED_NAMESPACES: [&str; 3] = ["kube-system", "kube-node-lease", "kube-public"];
/// Annotation of a pod that a kubelet created from a file.
const MIRROR: &str = "kubernetes.io/config.mirror";
/// Field updates within this time after a pod's creation count as part of the creation.
const CREATION: SignedDuration = SignedDuration::from_secs(2);

/// A pod without the sidecar that it asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Missing {
    pod: String,
    node: String,
    /// The StorageCluster that it asks for.
    cluster: String,
    reason: String,
    remedy: String,
}

/// Returns the namespace's pods that lack their sidecar, and a note if a check could not run.
pub(crate) async fn find(server: &Server, cluster: Option<&str>) -> Result<(Vec<Missing>, Option<String>), Failure> {
    if EXCLUDED_NAMESPACES.contains(&server.namespace.as_str()) {
        return Ok((Vec::new(), None));
    }
    let namespaces = Api::<Namespace>::all(server.client.clone());
    let (default, unchecked) = match with_timeout(namespaces.get(&server.namespace)).await {
        Ok(namespace) => (namespace.labels().get(inject::INJECT).cloned(), None),
        Err(error) => (None, Some(format!("the label {} of the namespace: {error}", inject::INJECT))),
    };
    let mut requesting = requesting(server, default.as_deref()).await?;
    let store = cluster.map(|cluster| split_reference(cluster, &server.namespace));
    requesting.retain(|(_, wanted)| store.is_none_or(|store| store == split_reference(wanted, &server.namespace)));
    if requesting.is_empty() || operator::is_in(server).await {
        return Ok((Vec::new(), unchecked));
    }
    let (mut clusters, mut found) = (BTreeMap::new(), Vec::new());
    for (pod, wanted) in &requesting {
        let (name, namespace) = split_reference(wanted, &server.namespace);
        if !clusters.contains_key(namespace) {
            clusters.insert(namespace, server.in_namespace(namespace).all().await.ok());
        }
        found.push(missing(pod, wanted, Store::among(clusters[namespace].as_deref(), name, &server.namespace)));
    }
    Ok((found, unchecked))
}

/// State of the store that a pod asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Store {
    Usable,
    Absent,
    /// It does not admit the pod's namespace.
    NotShared,
    /// The stores of its namespace can't be listed.
    Unknown,
}

impl Store {
    fn among(clusters: Option<&[Cluster]>, name: &str, pod_namespace: &str) -> Self {
        let Some(clusters) = clusters else { return Self::Unknown };
        let Some(cluster) = clusters.iter().find(|cluster| cluster.name == name) else { return Self::Absent };
        let mut admitted = cluster.other_namespaces.iter().chain([&cluster.namespace]);
        if admitted.any(|namespace| namespace == pod_namespace) { Self::Usable } else { Self::NotShared }
    }
}

/// Pods that ask for a sidecar and have none, with the cluster that they ask for.
async fn requesting(server: &Server, default: Option<&str>) -> Result<Vec<(Pod, String)>, Failure> {
    // Without the CRD or the permission, only the other annotation counts.
    let api = Api::<StorageKeyspace>::namespaced(server.client.clone(), &server.namespace);
    let keyspaces = with_timeout(api.list(&ListParams::default())).await.map(|list| list.items).unwrap_or_default();
    let api = Api::<Pod>::namespaced(server.client.clone(), &server.namespace);
    let selector = format!("!{},{}!={}", inject::SIDECAR, labels::MANAGED_BY, labels::MANAGER);
    let mut parameters = ListParams::default().labels(&selector).limit(PAGE);
    let (mut requesting, mut searched) = (Vec::new(), 0);
    loop {
        let page = server.read("list pods", api.list(&parameters)).await?;
        searched += page.items.len();
        requesting.extend(
            page.items.into_iter().filter_map(|pod| wanted(&pod, default, &keyspaces).map(|cluster| (pod, cluster))),
        );
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) if searched < MAX_PODS => parameters = parameters.continue_token(&token),
            _ => return Ok(requesting),
        }
    }
}

/// Returns the cluster whose sidecar a pod requests. `None` if the pod requests none, has terminated, or cannot have
/// one.
fn wanted(pod: &Pod, default: Option<&str>, keyspaces: &[StorageKeyspace]) -> Option<String> {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let has_ended = matches!(phase, Some("Succeeded" | "Failed")) || pod.metadata.deletion_timestamp.is_some();
    let spec = pod.spec.as_ref();
    let system = spec.and_then(|spec| spec.os.as_ref().map(|os| os.name.as_str()));
    if has_ended || system == Some("windows") || pod.annotations().contains_key(MIRROR) {
        return None;
    }
    let keyspace = keyspaces.iter().find(|it| it.metadata.name.as_ref() == pod.annotations().get(inject::KEYSPACE));
    let wanted = pod
        .annotations()
        .get(inject::INJECT)
        .or(keyspace.map(|it| &it.spec.cluster))
        .map(String::as_str)
        .or(default)?;
    (wanted != inject::NEVER).then(|| wanted.to_owned())
}

fn missing(pod: &Pod, cluster: &str, store: Store) -> Missing {
    let name = pod.name_any();
    let owner = pod.owner_references().iter().find(|owner| owner.controller == Some(true));
    let again = match owner {
        Some(owner) => format!("`kubectl delete pod {name}`: its {} creates a new one", owner.kind),
        None => "Delete the pod and create it again. It has no controller that does so".to_owned(),
    };
    let (reason, remedy) = if store == Store::Absent {
        (format!("there is no StorageCluster `{cluster}`"), format!("Create it. Then: {again}"))
    } else if store == Store::NotShared {
        let remedy = format!("Add the namespace to spec.access.namespaces of the store. Then: {again}");
        ("the store does not admit its namespace".to_owned(), remedy)
    } else if is_annotated_later(pod) {
        let template = "Add the annotation to the template of its controller, which then creates new pods".to_owned();
        ("it was annotated after its creation".to_owned(), if owner.is_some() { template } else { again })
    } else if store == Store::Unknown {
        let remedy = format!("Check that the store exists and admits this namespace. Then: {again}");
        ("not known, because the StorageCluster can't be read".to_owned(), remedy)
    } else {
        ("no operator responded when it was created, or the namespace got its label later".to_owned(), again)
    };
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default();
    Missing { pod: name, node, cluster: cluster.to_owned(), reason, remedy }
}

/// Whether the annotation is newer than the pod. Then a new pod of the same template has no annotation either.
fn is_annotated_later(pod: &Pod) -> bool {
    let Some(created) = pod.metadata.creation_timestamp.as_ref() else { return false };
    let key = format!("f:{}", inject::INJECT);
    pod.managed_fields().iter().any(|entry| {
        let fields = entry.fields_v1.as_ref().map(|fields| &fields.0);
        let sets = fields.is_some_and(|fields| !fields["f:metadata"]["f:annotations"][&key].is_null());
        sets && entry.time.as_ref().is_some_and(|time| time.0.duration_since(created.0) > CREATION)
    })
}

/// The pods as a table, with the remedies below.
pub(crate) fn screen(missing: &[Missing]) -> Vec<String> {
    if missing.is_empty() {
        return Vec::new();
    }
    let or_dash = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    let row = |missing: &Missing| {
        vec![missing.pod.clone(), or_dash(&missing.node), missing.cluster.clone(), missing.reason.clone()]
    };
    let mut lines = vec!["These pods ask for a sidecar and run without one:".to_owned()];
    lines.extend(output::table(
        &["pod", "node", "cluster", "reason"],
        &[],
        &missing.iter().map(row).collect::<Vec<_>>(),
    ));
    lines.push(String::new());
    lines.extend(missing.iter().map(|missing| format!("{}: {}.", missing.pod, missing.remedy)));
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::tests::cluster;

    fn pod(change: impl FnOnce(&mut Value)) -> Pod {
        let mut pod = json!({
            "metadata": {"name": "web-1", "creationTimestamp": "2026-01-02T03:04:05Z",
                         "annotations": {"annulus.dev/inject": "demo"},
                         "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u",
                                              "controller": true}]},
            "spec": {"nodeName": "n1", "containers": []}, "status": {"phase": "Running"},
        });
        change(&mut pod);
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn the_pod_annotation_overrides_the_namespace_label() {
        assert_eq!(wanted(&pod(|_| {}), Some("other"), &[]).as_deref(), Some("demo"));
        let plain = pod(|pod| pod["metadata"]["annotations"] = json!({}));
        assert_eq!((wanted(&plain, Some("other"), &[]).as_deref(), wanted(&plain, None, &[])), (Some("other"), None));
        assert_eq!(wanted(&plain, Some("false"), &[]), None);
        assert_eq!(
            wanted(&pod(|pod| pod["metadata"]["annotations"]["annulus.dev/inject"] = json!("false")), None, &[]),
            None
        );
    }

    #[test]
    fn pods_that_can_not_have_a_sidecar_are_not_listed() {
        assert_eq!(wanted(&pod(|pod| pod["status"]["phase"] = json!("Succeeded")), None, &[]), None);
        assert_eq!(wanted(&pod(|pod| pod["spec"]["os"] = json!({"name": "windows"})), None, &[]), None);
        assert_eq!(wanted(&pod(|pod| pod["metadata"]["annotations"][MIRROR] = json!("x")), None, &[]), None);
        let ends = pod(|pod| pod["metadata"]["deletionTimestamp"] = json!("2026-01-02T03:04:05Z"));
        assert_eq!(wanted(&ends, None, &[]), None);
    }

    #[test]
    fn a_store_is_usable_from_the_namespaces_that_it_lists() {
        let stores = [cluster("demo", |object| object["spec"]["access"] = json!({"namespaces": ["a"]}))];
        let states = ["shop", "a", "b"].map(|namespace| Store::among(Some(&stores), "demo", namespace));
        assert_eq!(states, [Store::Usable, Store::Usable, Store::NotShared]);
    }

    #[test]
    fn the_remedy_depends_on_the_reason() {
        let lost = missing(&pod(|_| {}), "demo", Store::Usable);
        assert!(lost.reason.contains("no operator responded") && lost.remedy.starts_with("`kubectl delete pod web-1`"));
        let unknown = missing(&pod(|_| {}), "demo", Store::Absent);
        assert!(unknown.reason.contains("no StorageCluster `demo`") && unknown.remedy.starts_with("Create it."));
        let later = pod(|pod| {
            pod["metadata"]["managedFields"] = json!([{
                "manager": "kubectl-annotate", "time": "2026-01-02T04:00:00Z",
                "fieldsV1": {"f:metadata": {"f:annotations": {"f:annulus.dev/inject": {}}}},
            }]);
        });
        let later = missing(&later, "demo", Store::Usable);
        assert!(later.reason.contains("annotated after") && later.remedy.contains("template"), "{later:?}");
        let alone = missing(&pod(|pod| pod["metadata"]["ownerReferences"] = json!([])), "demo", Store::Usable);
        assert!(alone.remedy.contains("create it again"), "{alone:?}");
    }
}
