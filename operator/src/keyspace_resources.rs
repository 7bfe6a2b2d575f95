//! Finds the StorageKeyspace resources of a store. The security rounds and the keyspace rounds must agree on them.

use std::sync::Arc;

use annulus_crds::security::split_reference;
use annulus_crds::storage_keyspace::keyspace_name;
use annulus_crds::{StorageCluster, StorageKeyspace};
use kube::ResourceExt;

use crate::caches::Caches;
use crate::queue::Key;

/// Returns the namespace and the name of the store that a resource refers to.
pub(crate) fn store_of(resource: &StorageKeyspace) -> Option<Key> {
    let (name, namespace) = split_reference(&resource.spec.cluster, resource.metadata.namespace.as_ref()?);
    Some((namespace.to_owned(), name.to_owned()))
}

/// Returns the resources that refer to a store, oldest first.
pub(crate) fn of_store(caches: &Caches, key: &Key) -> Vec<Arc<StorageKeyspace>> {
    let mut all = caches.keyspaces.state();
    all.retain(|resource| store_of(resource).as_ref() == Some(key));
    all.sort_by_cached_key(|resource| (resource.creation_timestamp(), name_in_store(resource)));
    all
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
