//! The access rules of StorageKeyspace resources.
//!
//! The subject of a certificate has the UID of its resource. So an old certificate does not work for a later resource with the
//! same name, and no list of revoked certificates is needed.

use std::sync::Arc;

use annulus_access::{Can, KEYSPACE_USER_PREFIX, KeyspaceRule, KeyspaceRules, Subject};
use annulus_crds::{StorageCluster, StorageKeyspace};
use kube::ResourceExt;

use super::blocker::{Blocker, Reason};
use crate::custom_resources::keyspaces::name_in_store;
use crate::stores::{NodeAddress, Stores};

/// Start of the names of these rules. The rule of a StorageAccess has only one slash.
const PREFIX: &str = "keyspace/";

/// Returns the common name of a resource's certificate.
pub(super) fn user(resource: &StorageKeyspace) -> String {
    format!("{KEYSPACE_USER_PREFIX}{}", resource.uid().unwrap_or_default())
}

fn rule(resource: &StorageKeyspace) -> (String, KeyspaceRule) {
    let namespace = resource.namespace().unwrap_or_default();
    let mut rule =
        KeyspaceRule::new(vec![Subject::user(user(resource))], name_in_store(resource), &[Can::Read, Can::Write]);
    rule.on_request = match &resource.spec.service_accounts {
        Some(names) => names.iter().map(|name| Subject::service_account(&namespace, name)).collect(),
        None => vec![Subject { namespace: Some(namespace.clone()), ..Subject::default() }],
    };
    (format!("{PREFIX}{namespace}/{}", resource.name_any()), rule)
}

/// Returns the namespace of the resource that a rule is for.
fn origin(name: &str) -> Option<&str> {
    Some(name.strip_prefix(PREFIX)?.split_once('/')?.0)
}

/// Returns the wanted rules. Without the list of resources, only the rules of removed namespaces are deleted.
fn compose(
    store: &StorageCluster,
    resources: Option<&[Arc<StorageKeyspace>]>,
    current: &KeyspaceRules,
) -> KeyspaceRules {
    let stays = |namespace| {
        resources.is_none() && store.spec.admits_namespace(&store.namespace().unwrap_or_default(), namespace)
    };
    let kept = current.iter().filter(|(name, _)| origin(name).is_none_or(stays));
    let wanted = resources.into_iter().flatten().map(|resource| rule(resource));
    kept.map(|(name, rule)| (name.clone(), rule.clone()))
        .chain(wanted.filter(|(_, rule)| rule.validate().is_ok()))
        .collect()
}

/// Updates the store. Returns the version of the policy, and whether it has rules of resources.
pub(super) async fn write(
    stores: &dyn Stores,
    at: &[NodeAddress],
    fence: u64,
    store: &StorageCluster,
    resources: Option<&[Arc<StorageKeyspace>]>,
) -> Result<(u64, bool), Blocker> {
    let mut full = stores.full_policy(at.to_vec()).await?;
    let current = full.keyspace_rules.take();
    let wanted = compose(store, resources, current.as_ref().unwrap_or(&KeyspaceRules::new()));
    let has_rules = wanted.keys().any(|name| origin(name).is_some());
    match current {
        None if has_rules => Err(Reason::ImageTooOld.because("the store's image has no keyspaces")),
        Some(current) if current != wanted => {
            full.keyspace_rules = Some(wanted);
            Ok((stores.put_full_policy(at.to_vec(), fence, full).await?, has_rules))
        }
        _ => Ok((full.version, has_rules)),
    }
}
