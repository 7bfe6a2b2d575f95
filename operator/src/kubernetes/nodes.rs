//! Decides whether a Kubernetes node is up.

use k8s_openapi::api::core::v1::Node;
use kube::runtime::reflector::ObjectRef;

use super::caches::Caches;

/// Whether a node is down. If nodes are watched, one that is missing from the cache was deleted.
pub(crate) fn is_node_down(caches: &Caches, name: &str) -> bool {
    !caches.nodes.is_empty() && caches.nodes.get(&ObjectRef::<Node>::new(name)).is_none_or(|node| !is_up(&node))
}

/// Whether Kubernetes has contact to a node.
pub(crate) fn is_up(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.is_none_or(|conditions| conditions.iter().all(|it| it.type_ != "Ready" || it.status == "True"))
}
