//! In-memory state of the security rounds. All of it can be read again, so a restart of the operator loses nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use annulus_access::PrefixRules;
use annulus_crds::security::{SecurityStatus, TlsMembers};
use annulus_crds::{StorageCluster, StorageKeyspace};
use kube::ResourceExt;

use super::blocker::Blocker;
use super::certificates::Certificates;
use super::discovery::Signer;
use super::keyspace_secrets::KeyspaceSecrets;
use super::limits_and_audit::Wanted;
use super::members::Members;
use super::tokens::Tokens;
use crate::custom_resources::security_settings;
use crate::queue::Key;
use crate::stores::{Credentials, NodeAddress, Stores};

/// The state of all stores.
#[derive(Default)]
pub struct State(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    signer: Option<Result<Signer, String>>,
    stores: BTreeMap<Key, Entry>,
}

#[derive(Default)]
struct Entry {
    uid: Option<String>,
    /// `None` before the first attempt to read them.
    credentials: Option<Credentials>,
    memory: Memory,
    /// The members that have responded in the last round. `None` until a round has checked all keyspaces.
    addresses: Option<Vec<NodeAddress>>,
    /// By the UID of a StorageKeyspace: its generation, and the expiry of its certificate or the reason why clients have no access.
    keyspaces: BTreeMap<String, (Option<i64>, Result<i64, Blocker>)>,
}

/// State that one round of a store passes to the next.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) certificates: Certificates,
    pub(super) tokens: Tokens,
    pub(super) members: Members,
    pub(super) keyspace_secrets: KeyspaceSecrets,
    /// Whether the policy is known to have no rules of StorageKeyspace resources.
    pub(super) has_no_keyspace_rules: bool,
    /// A version of the policy, and the limits and audited prefixes that it is known to have.
    pub(super) limits_in_store: Option<(u64, Wanted)>,
    /// A version of the policy, and the rights on all keyspaces for which it needs no change.
    pub(super) all_keyspaces_in_store: Option<(u64, PrefixRules)>,
    pub(super) last_read: Option<SecretsRead>,
    /// The bundle in the ConfigMaps, and the time since when they have it.
    pub(super) published: Option<(String, i64)>,
    /// Time of the last change of the status.
    pub(super) changed_s: i64,
    /// A status that the API server has dropped, because its CRD is older than the operator.
    pub(super) pruned: Option<SecurityStatus>,
}

/// The last time that the Secrets of a store were read.
pub(super) struct SecretsRead {
    pub(super) at_s: i64,
    /// The generation of the spec, and the annotation that requests a new CA.
    pub(super) inputs: (Option<i64>, String),
    pub(super) blockers: Vec<Blocker>,
}

impl State {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with_entry<T>(&self, resource: &StorageCluster, change: impl FnOnce(&mut Entry) -> T) -> T {
        let mut inner = self.lock();
        let entry = inner.stores.entry(Key::of(resource)).or_default();
        if entry.uid != resource.metadata.uid {
            *entry = Entry { uid: resource.uid(), ..Entry::default() };
        }
        change(entry)
    }

    fn loaded(&self, resource: &StorageCluster) -> Option<Credentials> {
        self.lock()
            .stores
            .get(&Key::of(resource))
            .filter(|entry| entry.uid == resource.metadata.uid)?
            .credentials
            .clone()
    }

    /// Whether a round has tried to read the operator's certificate for this store.
    pub fn is_loaded(&self, resource: &StorageCluster) -> bool {
        self.loaded(resource).is_some()
    }

    /// Returns a client with the operator's credentials for this store, for use in one round.
    pub(crate) fn client(&self, stores: &Arc<dyn Stores>, resource: &StorageCluster) -> Arc<dyn Stores> {
        let mut credentials = self.loaded(resource).unwrap_or_default();
        credentials.requires_tls |=
            security_settings::recorded(resource).is_some_and(|it| it.tls_members == TlsMembers::Required);
        Arc::clone(stores).with_credentials(credentials)
    }

    /// The members that have responded in the last round, if there was one.
    pub(crate) fn addresses(&self, resource: &StorageCluster) -> Option<Vec<NodeAddress>> {
        self.lock().stores.get(&Key::of(resource)).filter(|entry| entry.uid == resource.metadata.uid)?.addresses.clone()
    }

    /// The expiry of a keyspace's certificate, or the reason and the message why its clients have no access.
    pub(crate) fn keyspace_access(
        &self,
        store: &StorageCluster,
        keyspace: &StorageKeyspace,
    ) -> Option<Result<i64, (String, String)>> {
        let (generation, result) =
            self.lock().stores.get(&Key::of(store))?.keyspaces.get(keyspace.metadata.uid.as_ref()?)?.clone();
        (generation == keyspace.metadata.generation).then(|| result.map_err(|it| (it.reason.name(), it.message)))
    }

    /// Passes the results of a round to the keyspace rounds.
    pub(super) fn share(
        &self,
        store: &StorageCluster,
        at: Option<Vec<NodeAddress>>,
        results: Vec<(&StorageKeyspace, Result<i64, Blocker>)>,
    ) {
        let results =
            results.into_iter().map(|(it, result)| (it.uid().unwrap_or_default(), (it.metadata.generation, result)));
        self.with_entry(store, |entry| {
            (entry.addresses, entry.keyspaces) = (at.or(entry.addresses.take()), results.collect())
        });
    }

    /// Records the result of [`read`](super::discovery::read). Returns whether it has changed.
    pub fn set_signer(&self, signer: Result<Signer, String>) -> bool {
        self.lock().signer.replace(signer.clone()) != Some(signer)
    }

    pub(super) fn signer(&self) -> Option<Result<Signer, String>> {
        self.lock().signer.clone()
    }

    pub(super) fn update_credentials(&self, resource: &StorageCluster, change: impl FnOnce(&mut Credentials)) {
        self.with_entry(resource, |entry| change(entry.credentials.get_or_insert_default()));
    }

    /// Exchanges the memory of a store. If a round is cancelled before it returns its memory, the next one reads everything again.
    pub(super) fn replace(&self, resource: &StorageCluster, memory: Memory) -> Memory {
        self.with_entry(resource, |entry| std::mem::replace(&mut entry.memory, memory))
    }

    pub(super) fn forget(&self, key: &Key) {
        self.lock().stores.remove(key);
    }
}
