//! Keeps a namespace that was created again from getting the rights, the keyspaces and the backups of its predecessor.
//!
//! The status has the UID of each namespace that the store has admitted. It stays there if the namespace is removed from the list, because the
//! data of that namespace stays too.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_crds::annotations;
use annulus_crds::storage_cluster::StorageCluster;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client, ResourceExt};

use super::blocker::{Blocker, Reason};
use super::objects::CONCURRENCY;

/// Beyond this number, the UIDs of namespaces that are no longer listed are forgotten.
const MAX_UIDS: usize = 2048;

/// The result of comparing the listed namespaces with their recorded UIDs.
#[derive(Debug, Default)]
pub(crate) struct Namespaces {
    pub(super) uids: BTreeMap<String, String>,
    pub(super) unconfirmed: Vec<String>,
    pub(super) blockers: Vec<Blocker>,
}

impl Namespaces {
    /// Reads the namespaces from the API server, because a cache could still have the predecessor.
    pub(crate) async fn check(client: &Client, stores: &[Arc<StorageCluster>], store: &StorageCluster) -> Self {
        let recorded = |store: &StorageCluster| store.status.as_ref()?.security.clone();
        let before = recorded(store).unwrap_or_default();
        // A copy has the data of another store.
        let is_copy = store.spec.restore.is_some() || store.spec.standby.is_some();
        let sources = stores.iter().filter(|other| is_copy && other.metadata.namespace == store.metadata.namespace);
        let inherited = sources.filter_map(|other| recorded(other)).flat_map(|status| status.namespace_uids);
        let mut checked = Self { uids: inherited.chain(before.namespace_uids).collect(), ..Self::default() };
        let (api, listed) = (Api::<Namespace>::all(client.clone()), &store.spec.access.namespaces);
        let others = listed.iter().filter(|name| Some(*name) != store.metadata.namespace.as_ref()).cloned();
        let reads = stream::iter(others).map(async |name| (api.get_metadata_opt(&name).await, name));
        for (found, name) in reads.buffered(CONCURRENCY).collect::<Vec<_>>().await {
            match found {
                Ok(Some(namespace)) => {
                    let is_deleting = namespace.metadata.deletion_timestamp.is_some();
                    checked.add(store, name, namespace.uid().unwrap_or_default(), is_deleting);
                }
                Ok(None) => checked.unconfirmed.extend(checked.uids.contains_key(&name).then_some(name)),
                // The operator does not watch this namespace, so it can have no resources.
                Err(kube::Error::Api(status)) if status.code == 403 && !checked.uids.contains_key(&name) => {}
                Err(error) => {
                    tracing::debug!(namespace = name, %error, "the namespace can't be read");
                    let message = format!("the namespace {name} can't be read, so it keeps its last rights");
                    checked.blockers.push(Reason::RequestFailed.because(message));
                    checked.unconfirmed.extend(before.unconfirmed_namespaces.contains(&name).then_some(name));
                }
            }
        }
        if checked.uids.len() > MAX_UIDS {
            checked.uids.retain(|name, _| listed.contains(name));
        }
        checked
    }

    fn add(&mut self, store: &StorageCluster, name: String, uid: String, is_deleting: bool) {
        let confirmed = store.annotations().get(annotations::CONFIRM_NAMESPACES).map_or("", String::as_str);
        if self.uids.get(&name).is_none_or(|known| *known == uid) || confirmed.split(',').any(|it| it.trim() == uid) {
            // This makes the next round come soon, so that the rights end before a successor exists.
            let deleting = is_deleting.then(|| format!("the namespace {name} is being deleted"));
            self.blockers.extend(deleting.map(|message| Reason::StepWaits.because(message)));
            self.uids.insert(name, uid);
            return;
        }
        self.blockers.push(Reason::NamespaceReplaced.because(format!(
            "the namespace {name} was created again, and has no access. To give it the keys, keyspaces and backups of the earlier one, \
             add {uid} to the annotation {} of the StorageCluster",
            annotations::CONFIRM_NAMESPACES
        )));
        self.unconfirmed.push(name);
    }

    /// Returns the store as if it did not list the unconfirmed namespaces.
    pub(crate) fn restrict(&self, mut store: Arc<StorageCluster>) -> Arc<StorageCluster> {
        for name in &self.unconfirmed {
            let access = &mut Arc::make_mut(&mut store).spec.access;
            access.namespaces.retain(|listed| listed != name);
            access.ceilings.remove(name);
            access.keyspaces.remove(name);
        }
        store
    }
}
