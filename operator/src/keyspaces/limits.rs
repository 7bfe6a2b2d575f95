//! Checks the spec of a StorageKeyspace, and the limits of its namespace. Pure.

use std::collections::BTreeMap;

use annulus_client::keyspaces::Keyspace;
use annulus_crds::security::KeyspaceLimits;
use annulus_crds::storage_keyspace::{DEFAULT_HISTORY, DEFAULT_QUOTA, MAX_NAME_BYTES};
use annulus_crds::{StorageCluster, StorageKeyspace};
use annulus_files::units::{self, write_size};
use annulus_types::keyspace::{HISTORY_MS, QUOTA_BYTES, REQUEST_BYTES, RequestLimits, Settings, TXN_OPERATIONS};
use kube::ResourceExt;

use crate::backups::report::Cause;
use crate::custom_resources::keyspaces::{is_admitted, name_in_store};

/// The room of all keyspaces by their names, including those that a restore will create.
pub(super) struct Quotas(BTreeMap<String, Room>);

#[derive(Clone, Copy)]
struct Room {
    quota_bytes: u64,
    /// The quota, or the size if that is larger, because a lower quota deletes no keys.
    counted_bytes: u64,
}

/// Returns the settings that a resource asks for.
pub(super) fn settings(store: &StorageCluster, resource: &StorageKeyspace) -> Result<Settings, Cause> {
    if !is_admitted(store, resource) {
        let namespace = resource.namespace().unwrap_or_default();
        let message = format!(
            "namespace {namespace} is not in spec.access.namespaces of the StorageCluster, or was created again: its owner has to add or confirm it"
        );
        return Err(Cause::new("NamespaceNotListed", message));
    }
    let invalid = |message: &str| Cause::new("Invalid", message);
    if resource.name_any().len() > MAX_NAME_BYTES {
        return Err(invalid(&format!("the name of a StorageKeyspace can have at most {MAX_NAME_BYTES} characters")));
    }
    let quota_bytes = units::size(resource.spec.quota.as_deref().unwrap_or(DEFAULT_QUOTA)).ok();
    let history = units::duration(resource.spec.history.as_deref().unwrap_or(DEFAULT_HISTORY)).ok();
    let history_ms = history.and_then(|history| u64::try_from(history.as_millis()).ok());
    Ok(Settings {
        quota_bytes: quota_bytes
            .filter(|it| QUOTA_BYTES.contains(it))
            .ok_or_else(|| invalid("spec.quota must be from 1Mi to 64Gi"))?,
        history_ms: history_ms
            .filter(|it| HISTORY_MS.contains(it))
            .ok_or_else(|| invalid("spec.history must be from 10s to 3650d"))?,
        requests: request_limits(resource.spec.max_request_size.as_deref(), resource.spec.max_txn_ops)
            .filter(|it| REQUEST_BYTES.contains(&it.bytes) && TXN_OPERATIONS.contains(&it.operations))
            .ok_or_else(|| {
                invalid("spec.maxRequestSize must be from 1536Ki to 32Mi, and spec.maxTxnOps from 128 to 10000")
            })?,
    })
}

fn request_limits(size: Option<&str>, operations: Option<u16>) -> Option<RequestLimits> {
    Some(RequestLimits::DEFAULT.with(size.map(units::size).transpose().ok()?, operations.map(u64::from)))
}

/// Returns the limits of a namespace. The store's own namespace has none, unless it is listed.
fn of_namespace(store: &StorageCluster, namespace: &String) -> Option<KeyspaceLimits> {
    let listed = (store.namespace().as_ref() != Some(namespace)).then(KeyspaceLimits::default);
    store.spec.access.keyspaces.get(namespace).cloned().or(listed)
}

/// Lowers limits on requests to the ceilings of the resource's namespace. Returns the reason if that has changed them.
pub(super) fn cap(store: &StorageCluster, resource: &StorageKeyspace, requests: &mut RequestLimits) -> Option<Cause> {
    let (namespace, wanted) = (resource.namespace().unwrap_or_default(), *requests);
    let limits = of_namespace(store, &namespace)?;
    let most = request_limits(limits.max_request_size.as_deref(), limits.max_txn_ops).unwrap_or(RequestLimits::DEFAULT);
    requests.bytes = wanted.bytes.min(most.bytes.max(*REQUEST_BYTES.start()));
    requests.operations = wanted.operations.min(most.operations.max(*TXN_OPERATIONS.start()));
    let message = format!(
        "the keyspace has maxRequestSize {} and maxTxnOps {}, because namespace {namespace} can't have more. Lower the spec, or ask the \
         store's owner to change spec.access.keyspaces",
        write_size(requests.bytes),
        requests.operations
    );
    (*requests != wanted).then(|| Cause::new("BeyondLimits", message))
}

impl Quotas {
    pub(super) fn of(keyspaces: &[Keyspace]) -> Self {
        let room = |it: &Keyspace| Room { quota_bytes: it.quota_bytes, counted_bytes: it.quota_bytes.max(it.bytes) };
        Self(keyspaces.iter().map(|keyspace| (keyspace.name.clone(), room(keyspace))).collect())
    }

    /// Whether this quota needs more than the resource has.
    pub(super) fn would_grow(&self, resource: &StorageKeyspace, quota_bytes: u64) -> bool {
        self.0.get(&name_in_store(resource)).is_none_or(|current| quota_bytes > current.counted_bytes)
    }

    /// Counts the quota of a resource, if its namespace has room. A lower quota counts only when the store has it.
    pub(super) fn reserve(
        &mut self,
        store: &StorageCluster,
        resource: &StorageKeyspace,
        quota_bytes: u64,
    ) -> Result<(), Cause> {
        if !self.would_grow(resource, quota_bytes) {
            return Ok(());
        }
        let (name, namespace) = (name_in_store(resource), resource.namespace().unwrap_or_default());
        if let Some(limits) = of_namespace(store, &namespace) {
            let prefix = format!("{namespace}.");
            let own = self.0.iter().filter_map(|(other, room)| {
                Some((other.strip_prefix(&prefix).filter(|_| *other != name)?, room.counted_bytes))
            });
            let others: Vec<(&str, u64)> = own.collect();
            let sum = quota_bytes + others.iter().map(|(_, quota)| quota).sum::<u64>();
            let current = self.0.get(&name);
            let excess = if current.is_none() && others.len() >= limits.count as usize {
                format!("namespace {namespace} can have {} keyspaces", limits.count)
            } else if sum > units::size(&limits.quota).unwrap_or_default() {
                format!(
                    "the quotas of namespace {namespace} would add up to {}, and the limit is {}",
                    write_size(sum),
                    limits.quota
                )
            } else {
                String::new()
            };
            if !excess.is_empty() {
                return Err(Cause::new(
                    "BeyondLimits",
                    explain(&excess, &others, current.map(|room| room.quota_bytes)),
                ));
            }
        }
        self.0.insert(name, Room { quota_bytes, counted_bytes: quota_bytes });
        Ok(())
    }
}

fn explain(excess: &str, others: &[(&str, u64)], current: Option<u64>) -> String {
    const SHOWN: usize = 8;
    let kept = current.map(|quota| format!("the keyspace keeps its quota of {}, because ", write_size(quota)));
    let mut names =
        Vec::from_iter(others.iter().take(SHOWN).map(|(name, quota)| format!("{name} {}", write_size(*quota))));
    names.extend((others.len() > SHOWN).then(|| format!("{} more", others.len() - SHOWN)));
    let others = if names.is_empty() {
        String::new()
    } else {
        format!(" Its other keyspaces, also of deleted resources: {}.", names.join(", "))
    };
    format!(
        "{}{excess}.{others} A keyspace counts with its quota, or with its size if that is larger. Make one smaller, delete one with \
         deletionPolicy: Delete, or ask the store's owner to change spec.access.keyspaces",
        kept.unwrap_or_default()
    )
}
