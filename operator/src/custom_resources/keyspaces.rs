//! Decides which store a StorageKeyspace belongs to, and whether it has access. Pure.

use annulus_crds::security::split_reference;
use annulus_crds::storage_keyspace::keyspace_name;
use annulus_crds::{StorageCluster, StorageKeyspace};
use kube::ResourceExt;

use crate::queue::Key;

/// Returns the namespace and the name of the store that a resource refers to.
pub(crate) fn store_of(resource: &StorageKeyspace) -> Option<Key> {
    let (name, namespace) = split_reference(&resource.spec.cluster, resource.metadata.namespace.as_ref()?);
    Some(Key::new(namespace, name))
}

pub(crate) fn name_in_store(resource: &StorageKeyspace) -> String {
    keyspace_name(&resource.namespace().unwrap_or_default(), &resource.name_any())
}

/// Whether the operator has accepted the resource at some time.
pub(crate) fn is_bound(resource: &StorageKeyspace) -> bool {
    resource.status.as_ref().is_some_and(|status| status.keyspace == Some(name_in_store(resource)))
}

pub(crate) fn is_admitted(store: &StorageCluster, resource: &StorageKeyspace) -> bool {
    store.spec.admits_namespace(&store.namespace().unwrap_or_default(), &resource.namespace().unwrap_or_default())
}

/// Whether the resource gets a rule and a certificate. A deletion revokes at once, also if a finalizer keeps the resource.
pub(crate) fn has_access(store: &StorageCluster, resource: &StorageKeyspace) -> bool {
    is_bound(resource) && is_admitted(store, resource) && resource.metadata.deletion_timestamp.is_none()
}
