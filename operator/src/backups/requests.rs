//! Requests to the API server for the Jobs and resources of one namespace.

use std::collections::BTreeMap;
use std::fmt::Debug;

use annulus_crds::backup::{CaBundle, ENCRYPTION_KEY, FINALIZER, Location};
use annulus_crds::storage_access::Can;
use annulus_crds::storage_backup::DeletionPolicy;
use annulus_crds::{StorageAccess, StorageBackup, StorageCluster, StorageClusterStatus, security};
use annulus_tls::Certificate;
use jiff::fmt::rfc2822;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, ServiceAccount};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::client::Body;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::backup::NAMESPACE_DELETED;
use super::job::JOB_LABEL;
use super::outcome::{Run, Step, Stranded};
use super::report::Cause;
use super::store::Store;
use crate::context::Context;
use crate::kubernetes::absence::{Find, is_absent};
use crate::kubernetes::events;
use crate::kubernetes::nodes::is_node_down;
use crate::resources::field_managers;
use crate::text::chain;

const MIN_KEY_BYTES: usize = 32;

pub(super) trait Object:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Object for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

#[derive(Clone, Copy)]
pub(crate) struct Requests<'a> {
    pub(crate) context: &'a Context,
    pub(crate) namespace: &'a str,
}

impl Requests<'_> {
    fn api<K: Object>(&self) -> Api<K> {
        Api::namespaced(self.context.client.clone(), self.namespace)
    }

    /// A missing permission counts as a missing object. The attempt to create the object then reports it.
    pub(super) async fn get<K: Object>(&self, name: &str) -> kube::Result<Option<K>> {
        match self.api::<K>().get(name).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Reads the current version of a cached resource.
    pub(super) async fn refresh<K: Object>(&self, cached: &K) -> kube::Result<Option<K>> {
        Ok(self.api::<K>().find(&cached.name_any()).await?.filter(|now| now.uid() == cached.uid()))
    }

    pub(super) async fn create<K: Object>(&self, object: &K) -> kube::Result<()> {
        let field_manager = Some(field_managers::BACKUPS.to_owned());
        match self.api::<K>().create(&PostParams { field_manager, dry_run: false }, object).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            created => created.map(drop),
        }
    }

    pub(super) async fn delete(&self, backup: &StorageBackup) -> kube::Result<()> {
        let preconditions = Some(Preconditions { uid: backup.uid(), resource_version: backup.resource_version() });
        let parameters = DeleteParams { preconditions, ..DeleteParams::default() };
        self.api::<StorageBackup>().delete(&backup.name_any(), &parameters).await.map(drop)
    }

    /// Deletes a backup with its data, unless the resource has changed since it was read.
    pub(super) async fn expire(&self, backup: &StorageBackup) -> kube::Result<()> {
        let mut patch = finalizer_patch(backup, true);
        patch["spec"] = json!({"deletionPolicy": DeletionPolicy::Delete});
        let api = self.api::<StorageBackup>();
        self.delete(&api.patch(&backup.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?).await
    }

    pub(super) async fn set_finalizer(&self, backup: StorageBackup, is_wanted: bool) -> kube::Result<StorageBackup> {
        if backup.finalizers().iter().any(|it| it == FINALIZER) == is_wanted {
            return Ok(backup);
        }
        let patch = Patch::Merge(finalizer_patch(&backup, is_wanted));
        self.api::<StorageBackup>().patch(&backup.name_any(), &PatchParams::default(), &patch).await
    }

    /// Writes the status, unless the resource has changed since it was read.
    pub(super) async fn write_status<K: Object>(&self, resource: &K, status: &impl Serialize) -> kube::Result<K> {
        let name = resource.name_any();
        let applied = json!({
            "apiVersion": K::api_version(&()), "kind": K::kind(&()),
            "metadata": {"name": name, "resourceVersion": resource.resource_version()}, "status": status,
        });
        let parameters = PatchParams::apply(field_managers::BACKUPS).force();
        self.api::<K>().patch_status(&name, &parameters, &Patch::Apply(applied)).await
    }

    /// Changes the fields of a store's status that these rounds own. An apply removes the fields that it omits.
    pub(super) async fn change_cluster_status(
        &self,
        resource: &StorageCluster,
        change: impl FnOnce(&mut StorageClusterStatus),
    ) -> kube::Result<StorageCluster> {
        let mut status = resource.status.clone().unwrap_or_default();
        change(&mut status);
        let status = json!(status);
        let own = ["restore", "finalBackup", "standby", "handOver"].into_iter();
        let own = BTreeMap::from_iter(own.filter_map(|field| Some((field, status.get(field)?))));
        self.write_status(resource, &own).await
    }

    /// Logs a note, and publishes it as an event.
    pub(super) async fn publish(&self, resource: &impl Object, is_normal: bool, reason: &str, note: &str) {
        tracing::info!(namespace = self.namespace, name = resource.name_any(), reason, "{note}");
        let kind = if is_normal { EventType::Normal } else { EventType::Warning };
        events::publish(&self.context.recorder, &resource.object_ref(&()), kind, reason, note).await;
    }

    /// Reads a Job, and then its pods.
    pub(crate) async fn run(&self, name: &str, wanted: Option<&Job>) -> kube::Result<Option<Run>> {
        let Some(job) = self.get::<Job>(name).await? else { return Ok(None) };
        let pods = self.api::<Pod>().list(&ListParams::default().labels(&format!("{JOB_LABEL}={name}"))).await?;
        let (is_down, now) = (|node: &str| is_node_down(&self.context.caches, node), (self.context.defaults.clock)());
        Ok(Some(Run::of(&job, &pods.items, wanted, is_down, now.as_second())))
    }

    /// Returns the Unix time on the clock of the API server, if it reports one.
    pub(super) async fn server_time_s(&self) -> kube::Result<Option<i64>> {
        let request = http::Request::get("/version").body(Body::empty()).map_err(kube::Error::HttpError)?;
        let response = self.context.client.send(request).await?;
        let date = response.headers().get(http::header::DATE).and_then(|date| rfc2822::parse(date.to_str().ok()?).ok());
        Ok(date.map(|date| date.timestamp().as_second()))
    }

    pub(crate) async fn take(&self, step: Option<&Step>, wanted: Option<&Job>) -> kube::Result<()> {
        match (step, wanted) {
            (Some(Step::Start), Some(job)) => self.create(job).await,
            // The Job remains until its pods are gone, so the next one can't overlap with it.
            (Some(Step::Stop(name, stranded)), _) => {
                unless_gone(self.api::<Job>().delete(name, &DeleteParams::foreground()).await)?;
                for Stranded { pod, uid, .. } in stranded {
                    let preconditions = Preconditions { uid: uid.clone(), resource_version: None };
                    let parameters = DeleteParams::default().grace_period(0).preconditions(preconditions);
                    unless_gone(self.api::<Pod>().delete(pod, &parameters).await)?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns the reason why a Job would be rejected, or could not work. `store` is set if the Job needs a token.
    pub(crate) async fn blocker(&self, job: &Job, location: &Location, store: Option<&Store>) -> Option<Cause> {
        match self.api::<Job>().create(&PostParams { dry_run: true, field_manager: None }, job).await {
            // An admission webhook with side effects does not support dry runs.
            Err(kube::Error::Api(status)) if status.is_already_exists() || status.message.contains("dry run") => {}
            Err(error) => return Some(rejected("the Job can't be created", &error)),
            Ok(_) => {}
        }
        self.check(location, store).await.err()
    }

    /// Checks the objects that a location names. `store` is set if its Jobs need a token.
    pub(super) async fn check(&self, location: &Location, store: Option<&Store>) -> Result<(), Cause> {
        if let Some(name) = &location.credentials_secret {
            self.require::<Secret>(name, "SecretMissing").await?;
        }
        if let Some(name) = &location.encryption_secret {
            let data = self.require::<Secret>(name, "SecretMissing").await?.data.unwrap_or_default();
            if data.get(ENCRYPTION_KEY).is_none_or(|key| key.0.len() < MIN_KEY_BYTES) {
                let message =
                    format!("Secret {name} needs a key `{ENCRYPTION_KEY}` with at least {MIN_KEY_BYTES} bytes");
                return Err(Cause::new("KeyInvalid", message));
            }
        }
        if let Some(bundle) = &location.ca_bundle {
            self.check_bundle(bundle).await?;
        }
        if let Some(folder) = &location.volume {
            self.require::<PersistentVolumeClaim>(&folder.claim_name, "ClaimMissing").await?;
        }
        let Some(account) = &location.service_account_name else { return Ok(()) };
        self.require::<ServiceAccount>(account, "ServiceAccountMissing").await?;
        let Some(store) = store.filter(|store| *account != security::admin_service_account(&store.name)) else {
            return Ok(());
        };
        let accesses = &self.context.caches.accesses;
        let names = || [&store.name].into_iter().chain(&store.alias);
        if accesses.is_complete()
            && accesses.find(|it| names().any(|name| self.grants_admin(it, name, account))).is_none()
        {
            let message = format!(
                "ServiceAccount {account} may not use the admin port: create a StorageAccess that allows it {{can: [admin]}}"
            );
            return Err(Cause::new("AccessMissing", message));
        }
        Ok(())
    }

    async fn check_bundle(&self, bundle: &CaBundle) -> Result<(), Cause> {
        let (reason, key) = ("CaBundleInvalid", bundle.key());
        let (name, pem) = if let Some(name) = &bundle.secret {
            (name, self.require::<Secret>(name, reason).await?.data.and_then(|mut data| Some(data.remove(key)?.0)))
        } else if let Some(name) = &bundle.config_map {
            let data = self.require::<ConfigMap>(name, reason).await?.data;
            (name, data.and_then(|mut data| Some(data.remove(key)?.into_bytes())))
        } else {
            return Err(Cause::new(reason, "caBundle needs configMap or secret"));
        };
        if Certificate::all_in(&pem.unwrap_or_default()).is_empty() {
            return Err(Cause::new(
                reason,
                format!("{name} has no certificate in PEM under the key `{key}`; see caBundle"),
            ));
        }
        Ok(())
    }

    async fn require<K: Object>(&self, name: &str, reason: &'static str) -> Result<K, Cause> {
        let kind = K::kind(&());
        let read = self.api::<K>().find(name).await;
        read.map_err(|error| rejected(&format!("{kind} {name} can't be read"), &error))?
            .ok_or_else(|| Cause::new(reason, format!("{kind} {name} does not exist in this namespace: create it")))
    }

    fn grants_admin(&self, access: &StorageAccess, store: &str, account: &str) -> bool {
        let (spec, here) = (&access.spec, self.namespace);
        access.metadata.namespace.as_deref() == Some(here)
            && security::split_reference(&spec.cluster, here) == (store, here)
            && spec.allow.iter().any(|grant| grant.can.contains(&Can::Admin))
            && spec.subjects.iter().any(|subject| {
                subject.service_account.as_deref() == Some(account)
                    && subject.namespace.as_deref().unwrap_or(here) == here
            })
    }
}

fn unless_gone<T>(deleted: kube::Result<T>) -> kube::Result<()> {
    match deleted {
        Err(kube::Error::Api(status)) if is_absent(&status) => Ok(()),
        deleted => deleted.map(drop),
    }
}

fn finalizer_patch(backup: &StorageBackup, is_wanted: bool) -> serde_json::Value {
    let others = backup.finalizers().iter().map(String::as_str).filter(|it| *it != FINALIZER);
    let finalizers: Vec<&str> = others.chain(is_wanted.then_some(FINALIZER)).collect();
    json!({"metadata": {"finalizers": finalizers, "resourceVersion": backup.resource_version()}})
}

/// Explains a failed request.
pub(super) fn rejected(what: &str, error: &kube::Error) -> Cause {
    let message = format!("{what}: {}", chain(error).trim());
    match error {
        kube::Error::Api(status) if status.code == 403 && status.message.contains("being terminated") => {
            Cause::new(NAMESPACE_DELETED, "the namespace is being deleted")
        }
        kube::Error::Api(status)
            if status.code == 404 || (status.code == 403 && status.message.contains(" cannot ")) =>
        {
            Cause::new("RequestFailed", format!("{message}; install both charts of the operator's version"))
        }
        _ => Cause::new("RequestFailed", message),
    }
}
