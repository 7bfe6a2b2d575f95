//! Decides whether a StorageCluster has its own store or adopts the volumes of an earlier one with the same name.
//!
//! ```text
//!  status.clusterId ─▶ the store of this resource
//!  claims of the resource's own store (named after its UID) ─▶ that store, also if the status is lost
//!  volumeRetention.adopt: Never ─▶ a new store
//!  claims of one earlier store ─▶ that store        of several ─▶ SeveralStores: the user chooses
//!  claims that name no store ─▶ Unidentified: their pods report it, then as above
//!  none of these ─▶ a new store
//! ```
//!
//! A new store has the UID of the resource as its identity. Only claims that once belonged to a member of the map count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_client::ClusterId;
use annulus_crds::annotations;
use annulus_crds::storage_cluster::Adopt;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use crate::clusters::model::{Cluster, Leftovers};
use crate::resources;

/// Returns the store id in a claim's annotation.
pub(super) fn store_of(claim: &PersistentVolumeClaim) -> Option<ClusterId> {
    claim.annotations().get(annotations::STORE)?.parse().ok()
}

/// Returns the member ordinal in a claim's annotation.
pub(super) fn ordinal(claim: &PersistentVolumeClaim) -> Option<u64> {
    claim.annotations().get(annotations::ORDINAL)?.parse().ok()
}

/// Whether the name of a claim was derived from this store.
fn is_named_after(cluster: &Cluster, claim: &PersistentVolumeClaim, store: ClusterId) -> bool {
    let name = |ordinal| resources::member_name(&cluster.name, &store.to_string(), ordinal);
    ordinal(claim).is_some_and(|ordinal| claim.metadata.name.as_deref() == Some(&*name(ordinal)))
}

/// Sets `cluster.id`, or `cluster.leftovers` if volumes must be examined first. `known` is the id in the status.
pub(super) fn resolve(cluster: &mut Cluster, known: Option<ClusterId>, claims: &[Arc<PersistentVolumeClaim>]) {
    if let Some(known) = known {
        cluster.id = known;
        return;
    }
    let is_own = |claim: &Arc<PersistentVolumeClaim>| is_named_after(cluster, claim, cluster.id);
    if cluster.deleting || cluster.spec.volume_retention.adopt == Adopt::Never || claims.iter().any(is_own) {
        return;
    }
    let held_data = |claim: &&Arc<PersistentVolumeClaim>| {
        claim.metadata.deletion_timestamp.is_none()
            && !claim.annotations().contains_key(annotations::RETIRED)
            && claim.annotations().contains_key(annotations::MEMBER_ID)
            && ordinal(claim).is_some()
    };
    let claims: Vec<&Arc<PersistentVolumeClaim>> = claims.iter().filter(held_data).collect();
    let stores: BTreeSet<ClusterId> = claims.iter().filter_map(|claim| store_of(claim)).collect();
    let (mut of_stores, mut unidentified) = (BTreeMap::<ClusterId, Vec<String>>::new(), BTreeSet::new());
    for claim in claims {
        // One identified claim identifies all others of its store, because their names are derived from it.
        match stores.iter().find(|store| is_named_after(cluster, claim, **store)) {
            Some(store) => of_stores.entry(*store).or_default().push(claim.name_any()),
            None => drop(unidentified.insert(claim.name_any())),
        }
    }
    if !unidentified.is_empty() {
        cluster.leftovers = Leftovers::Unidentified(unidentified);
    } else if of_stores.len() > 1 {
        cluster.leftovers = Leftovers::SeveralStores(of_stores);
    } else if let Some(store) = of_stores.into_keys().next() {
        cluster.id = store;
    }
}
