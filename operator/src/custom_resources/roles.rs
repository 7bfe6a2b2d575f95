//! Decides whether a store is a primary, and which store serves the applications that name a StorageCluster. Pure.
//!
//! A store has its own name, and may have the name of another one in `spec.alias`. All stores with a name get its access rules, so
//! a standby has them before its promotion. Only the *serving* store writes the objects of that name: the Service, the CA bundles,
//! the Secrets of keyspaces, and the status of the resources that name it.
//!
//! # Why the highest promotion serves
//!
//! Each promotion starts above all earlier versions of its archive. So the choice is right even while the old primary is
//! unreachable, and its status still has its old role.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use annulus_crds::security::TlsClients;
use annulus_crds::standby::{Role, RoleStatus};
use annulus_crds::{StorageCluster, StorageClusterSpec};
use kube::ResourceExt;

use super::security_settings::Settings;
use crate::queue::Key;

/// Reason of every condition that the role of a store explains, in other kinds of resources.
pub(crate) const NOT_PRIMARY: &str = "NotPrimary";

/// Returns the role in the status. Before the first status, the spec decides.
pub(crate) fn role(store: &StorageCluster) -> RoleStatus {
    match &store.status {
        None if store.spec.standby.is_some() => RoleStatus { name: Role::Standby, ..RoleStatus::default() },
        status => status.as_ref().and_then(|status| status.role.clone()).unwrap_or_default(),
    }
}

/// Returns the store's own name, and then its alias.
pub(crate) fn names(store: &StorageCluster) -> Vec<Key> {
    let own = Key::of(store);
    let alias = store.spec.alias.as_ref().filter(|alias| **alias != own.name);
    let alias = alias.map(|alias| Key::new(&own.namespace, alias));
    [own].into_iter().chain(alias).collect()
}

fn has_name(store: &StorageCluster, key: &Key) -> bool {
    store.metadata.namespace.as_ref() == Some(&key.namespace)
        && [&store.metadata.name, &store.spec.alias].into_iter().flatten().any(|name| *name == key.name)
}

/// Returns the store that serves a name.
pub(crate) fn serving<'a>(stores: &'a [Arc<StorageCluster>], name: &Key) -> Option<&'a Arc<StorageCluster>> {
    let named = || stores.iter().filter(|store| has_name(store, name));
    named().max_by_key(|store| {
        let (role, own) = (role(store), store.name_any());
        let has_data = role.copy_of.is_none() && !named().any(|standby| is_recreated(store, standby));
        let is_open = matches!(role.name, Role::Primary | Role::HandingOver);
        (has_data, is_open, role.promoted_version, own == name.name, Reverse((store.creation_timestamp(), own)))
    })
}

/// Whether a store was created without data, after the loss of the primary that this standby has followed. GitOps does that.
fn is_recreated(store: &StorageCluster, standby: &StorageCluster) -> bool {
    let (status, primary) = (store.status.as_ref(), role(standby).primary);
    let is_restored = store.spec.restore.is_some() || status.is_some_and(|status| status.restore.is_some());
    primary.is_some()
        && store.creation_timestamp() > standby.creation_timestamp()
        && status.and_then(|status| status.cluster_id.as_ref()) != primary.as_ref()
        && role(store) == RoleStatus::default()
        && !is_restored
}

/// Returns the names of a store that no other store serves.
pub(crate) fn served_names(stores: &[Arc<StorageCluster>], store: &StorageCluster) -> Vec<Key> {
    let mut names = names(store);
    names.retain(|name| other_serving(stores, store, name).is_none());
    names
}

fn other_serving<'a>(
    stores: &'a [Arc<StorageCluster>],
    store: &StorageCluster,
    name: &Key,
) -> Option<&'a Arc<StorageCluster>> {
    serving(stores, name).filter(|other| other.metadata.name != store.metadata.name)
}

/// Returns the store whose CA this one uses. Of two stores that name each other, each keeps its own.
pub(crate) fn ca_owner(stores: &[Arc<StorageCluster>], store: &StorageCluster) -> Option<Arc<StorageCluster>> {
    let other = |store: &StorageCluster| names(store).iter().find_map(|name| other_serving(stores, store, name));
    other(store).filter(|owner| other(owner).is_none()).cloned()
}

/// Returns the primary whose applications a promotion would take, and a field in which this store must be like it.
pub(crate) fn difference(stores: &[Arc<StorageCluster>], store: &StorageCluster) -> Option<(String, &'static str)> {
    let primary = names(store).iter().find_map(|name| other_serving(stores, store, name))?;
    let (own, theirs) = (&store.spec, &primary.spec);
    let requires_tls = |spec: &StorageClusterSpec| spec.tls.clients == Some(TlsClients::Required);
    let fields = [
        ("spec.alias", theirs.alias.as_ref().is_some_and(|alias| names(store).iter().all(|it| it.name != *alias))),
        ("spec.security.clients", Settings::wanted(store).clients < Settings::wanted(primary).clients),
        ("spec.tls.clients", requires_tls(theirs) && !requires_tls(own)),
        ("spec.tls.issuerRef", own.tls.issuer_ref != theirs.tls.issuer_ref),
        ("spec.networkPolicy", theirs.network_policy.enabled && !own.network_policy.enabled),
        ("spec.access", own.access != theirs.access),
    ];
    fields.into_iter().find(|(_, differs)| *differs).map(|(field, _)| (primary.name_any(), field))
}

/// Returns whether another store also has this name.
pub(crate) fn is_shared(stores: &[Arc<StorageCluster>], store: &StorageCluster, name: &Key) -> bool {
    stores.iter().any(|other| has_name(other, name) && other.metadata.name != store.metadata.name)
}

/// Returns the names whose rounds depend on objects with this name.
pub(crate) fn related(stores: &[Arc<StorageCluster>], name: &Key) -> BTreeSet<Key> {
    let around = |name: &Key| Vec::from_iter(stores.iter().filter(|it| has_name(it, name)).flat_map(|it| names(it)));
    around(name).iter().flat_map(around).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn store(name: &str, alias: Option<&str>, role: &Value) -> Arc<StorageCluster> {
        let metadata = json!({"name": name, "namespace": "shop"});
        let resource = json!({"metadata": metadata, "spec": {"alias": alias}, "status": {"role": role}});
        Arc::new(serde_json::from_value(resource).unwrap())
    }

    #[test]
    fn the_store_with_the_latest_promotion_serves_a_name() {
        let role = |name: &str, version: Option<i64>| json!({"name": name, "promotedVersion": version});
        for (old, new, expected) in [
            (role("Primary", None), role("Standby", None), "old"),
            (role("HandingOver", None), role("Standby", Some(5)), "old"),
            (role("Primary", None), role("Primary", None), "old"),
            (role("Primary", None), role("Primary", Some(5)), "new"),
            (role("Standby", None), role("HandingOver", Some(5)), "new"),
            (role("Primary", Some(9)), role("HandingOver", Some(5)), "old"),
            (role("Primary", None), json!({"name": "Primary", "promotedVersion": 5, "copyOf": "s3://b/p"}), "old"),
            (role("HandedOver", None), Value::Null, "new"),
        ] {
            let stores = [store("old", None, &old), store("new", Some("old"), &new)];
            assert_eq!(serving(&stores, &Key::new("shop", "old")).unwrap().name_any(), expected, "{old} {new}");
            let owners = stores.each_ref().map(|it| ca_owner(&stores, it).unwrap_or_else(|| it.clone()).name_any());
            assert_eq!(owners, [expected; 2]);
            assert!(serving(&stores, &Key::new("other", "old")).is_none());
        }
    }

    #[test]
    fn a_primary_that_is_created_again_without_its_data_serves_nothing() {
        for (id, expected) in [("first", "old"), ("second", "new")] {
            let mut stores = [
                store("old", None, &Value::Null),
                store("new", Some("old"), &json!({"name": "Standby", "primary": "first"})),
            ];
            let old = Arc::make_mut(&mut stores[0]);
            old.metadata.creation_timestamp = serde_json::from_value(json!("2027-01-01T00:00:00Z")).unwrap();
            old.status.as_mut().unwrap().cluster_id = Some(id.to_owned());
            assert_eq!(serving(&stores, &Key::new("shop", "old")).unwrap().name_any(), expected);
        }
    }

    #[test]
    fn a_standby_needs_the_alias_and_the_restrictions_of_its_primary() {
        for (spec, expected) in [
            (json!({"replicas": 5}), None),
            (json!({"alias": "new"}), None),
            (json!({"alias": "first"}), Some("spec.alias")),
            (json!({"tls": {"clients": "Required"}}), Some("spec.tls.clients")),
            (json!({"access": {"namespaces": ["team"]}}), Some("spec.access")),
        ] {
            let mut stores = [store("old", None, &Value::Null), store("new", Some("old"), &json!({"name": "Standby"}))];
            Arc::make_mut(&mut stores[0]).spec = serde_json::from_value(spec).unwrap();
            assert_eq!(difference(&stores, &stores[1]).map(|(_, field)| field), expected);
        }
    }

    #[test]
    fn two_stores_that_name_each_other_renew_their_own_ca() {
        let stores = [store("a", Some("b"), &Value::Null), store("b", Some("a"), &Value::Null)];
        assert!(stores.iter().all(|store| ca_owner(&stores, store).is_none()));
    }

    #[test]
    fn a_change_of_one_store_concerns_all_with_its_alias() {
        let stores = ["a", "b"].map(|name| store(name, Some("gone"), &Value::Null));
        assert_eq!(related(&stores, &Key::new("shop", "a")), ["a", "b", "gone"].map(|it| Key::new("shop", it)).into());
    }
}
