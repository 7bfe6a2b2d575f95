//! Applies the objects that a cluster's members share: Services, disruption budget and network policy.
//!
//! Uses server-side apply, and only for objects that differ. They hold no data, so an object that cannot be updated is
//! deleted and recreated.

use std::fmt::Debug;
use std::sync::Arc;

use annulus_crds::annotations;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{Error, failed};
use super::executor::{Executor, controller, ignore_gone, of_uid};
use crate::custom_resources::roles::serving;
use crate::kubernetes::absence::Find;
use crate::kubernetes::caches::{Cache, Caches};
use crate::kubernetes::subset::is_within;
use crate::queue::Key;
use crate::resources::budget::budget;
use crate::resources::network_policy::network_policy;
use crate::resources::{Facts, field_managers, services};

/// Creates or updates all shared objects. Returns the first error.
pub(super) async fn apply(executor: &Executor<'_>, facts: &Facts, pods: u32, evictable: u32) -> Result<(), Error> {
    let caches = executor.caches;
    // Apply the budget first, because it limits evictions. One failure does not stop the other objects.
    let mut result =
        ensure(executor, facts, &caches.budgets, "PodDisruptionBudget", &budget(facts, pods, evictable)).await;
    for service in services::all(facts) {
        result = result.and(ensure(executor, facts, &caches.services, "Service", &service).await);
    }
    if let Some(service) = former_alias(caches, facts) {
        let (api, name) = (Api::<Service>::namespaced(executor.client.clone(), &facts.namespace), service.name_any());
        let deleted = api.delete(&name, &of_uid(&service.uid().unwrap_or_default())).await;
        result = result.and(ignore_gone(deleted.map(drop), "Service", &name));
    }
    let policy = match network_policy(facts) {
        Some(policy) => ensure(executor, facts, &caches.policies, "NetworkPolicy", &policy).await,
        None => drop_policy(executor, facts).await,
    };
    result.and(policy)
}

/// Returns whether the cached objects match the desired state.
pub fn are_current(caches: &Caches, facts: &Facts, pods: u32, evictable: u32) -> bool {
    let services = services::all(facts);
    let policy = match network_policy(facts) {
        Some(policy) => is_current(&caches.policies, &policy),
        None => !has_policy(caches, facts),
    };
    policy
        && former_alias(caches, facts).is_none()
        && services.iter().all(|service| is_current(&caches.services, service))
        && is_current(&caches.budgets, &budget(facts, pods, evictable))
}

/// Returns the Service of a name that no store has any longer.
fn former_alias(caches: &Caches, facts: &Facts) -> Option<Arc<Service>> {
    caches.services.find(|service| {
        let name = || Key::new(&facts.namespace, service.name_any());
        service.owner_references().iter().any(|owner| owner.uid == facts.uid)
            && service.annotations().get(annotations::CLUSTER)
                == Some(&format!("{}.{}", service.name_any(), facts.namespace))
            && serving(&caches.clusters.state(), &name()).is_none()
    })
}

fn is_current<K>(cache: &Cache<K>, wanted: &K) -> bool
where
    K: Resource<DynamicType = ()> + Clone + Serialize,
{
    let json = |object: &K| serde_json::to_value(object).unwrap_or_default();
    let known = cache.get(&ObjectRef::new(&wanted.name_any()).within(&wanted.namespace().unwrap_or_default()));
    known.is_some_and(|known| is_within(&json(wanted), &json(&known)))
}

fn has_policy(caches: &Caches, facts: &Facts) -> bool {
    let known = caches.policies.get(&ObjectRef::new(&facts.name).within(&facts.namespace));
    // Before all policies are known, it is not known whether this one is wanted.
    caches.policies.is_complete()
        && known.is_some_and(|policy| policy.owner_references().iter().any(|owner| owner.uid == facts.uid))
}

async fn ensure<K>(
    executor: &Executor<'_>,
    facts: &Facts,
    cache: &Cache<K>,
    what: &'static str,
    wanted: &K,
) -> Result<(), Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
{
    if is_current(cache, wanted) {
        return Ok(());
    }
    let (name, namespace) = (wanted.name_any(), wanted.namespace().unwrap_or_default());
    let api = Api::<K>::namespaced(executor.client.clone(), &namespace);
    // Check the owner first, because a forced apply would take over any object with this name.
    let existing = api.find(&name).await.map_err(failed("read", what, &name))?;
    if let Some(existing) = &existing
        && !is_ours(facts, existing)
    {
        let whose = match controller(existing) {
            Some(owner) => format!("{} {} controls it", owner.kind, owner.name),
            None => format!("it has no owner reference to StorageCluster {} with UID {}", facts.name, facts.uid),
        };
        return Err(Error::NameTaken { what, name, namespace, whose });
    }
    let (parameters, patch) = (PatchParams::apply(field_managers::ACCESS).force(), Patch::Apply(wanted));
    match (api.patch(&name, &parameters, &patch).await, existing.and_then(|existing| existing.uid())) {
        // Fields of other managers are incompatible with ours, or an immutable field differs.
        (Err(kube::Error::Api(status)), Some(uid)) if status.is_invalid() => {
            let error = &status.message;
            tracing::warn!(
                namespace,
                name,
                error,
                "deleting and recreating a {what} that cannot be updated; it holds no data"
            );
            ignore_gone(api.delete(&name, &of_uid(&uid)).await.map(drop), what, &name)?;
            api.patch(&name, &parameters, &patch).await
        }
        (applied, _) => applied,
    }
    .map(drop)
    .map_err(failed("applied", what, &name))
}

/// Returns whether an object belongs to this cluster: it has our owner reference, or we created it and it has no other
/// controller. The Service of an alias passes from one store to another.
fn is_ours<K: Resource>(facts: &Facts, existing: &K) -> bool {
    if existing.owner_references().iter().any(|owner| owner.uid == facts.uid) {
        return true;
    }
    let is_labelled = facts.labels().iter().all(|(key, value)| existing.labels().get(key) == Some(value));
    let is_made =
        existing.managed_fields().iter().any(|entry| entry.manager.as_deref() == Some(field_managers::ACCESS));
    let name = existing.name_any();
    let is_of_alias = controller(existing).is_some_and(|owner| {
        owner.kind == facts.owner().kind
            && facts.service_names.contains(&name)
            && (owner.name != name || facts.name != name)
    });
    is_of_alias || (is_labelled && is_made && controller(existing).is_none())
}

async fn drop_policy(executor: &Executor<'_>, facts: &Facts) -> Result<(), Error> {
    if !has_policy(executor.caches, facts) {
        return Ok(());
    }
    let api = Api::<NetworkPolicy>::namespaced(executor.client.clone(), &facts.namespace);
    ignore_gone(api.delete(&facts.name, &DeleteParams::default()).await.map(drop), "NetworkPolicy", &facts.name)
}
