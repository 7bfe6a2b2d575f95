//! One round for all StorageKeyspace resources of a store. A failure of one resource does not stop the others.

use std::sync::Arc;
use std::time::Duration;

use annulus_client::keyspaces::{Keyspace, List};
use annulus_crds::security::{TlsClients, TlsMembers};
use annulus_crds::standby::Role;
use annulus_crds::storage_backup::DeletionPolicy;
use annulus_crds::storage_keyspace::{DATA_FINALIZER, KeyspaceRestoreStatus, RESTORE_FINALIZER};
use annulus_crds::{StorageCluster, StorageKeyspace, StorageKeyspaceStatus};
use annulus_types::keyspace::Settings;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::limits::{self, Quotas};
use super::status::{Finding, NEARLY_FULL};
use super::{orphans, restore};
use crate::backups::job::Task;
use crate::backups::report::{self, Cause};
use crate::backups::requests::Requests;
use crate::backups::store::Store;
use crate::context::Context;
use crate::custom_resources::keyspaces::{is_admitted, is_bound, name_in_store};
use crate::custom_resources::roles::{NOT_PRIMARY, role, serving};
use crate::custom_resources::security_settings::has_older_members;
use crate::kubernetes::absence::{Find, is_absent};
use crate::kubernetes::events;
use crate::queue::{Key, Outcome};
use crate::resources::field_managers;
use crate::security;
use crate::stores::{self, KeyspaceAction, NodeAddress, Stores};
use crate::text::chain;

/// The format level from which a store supports these resources.
const MIN_LEVEL: i64 = 14;
/// Time until the next round while the operator is working.
const BUSY: Duration = Duration::from_secs(1);
/// Time until the next round while a user or the store has to act.
const WAITING: Duration = Duration::from_secs(5);
const QUIET: Duration = Duration::from_secs(30);

/// The reason why the work for one resource has stopped.
enum Stop {
    /// The cache is outdated. The watch starts another round.
    Outdated,
    Kubernetes(kube::Error),
    Wait(Cause),
}

struct Round<'a> {
    context: &'a Context,
    security: &'a security::State,
    key: &'a Key,
    cluster: Option<Arc<StorageCluster>>,
    /// The members, or the reason why they can't be used.
    store: Result<Members, Cause>,
    quotas: Quotas,
    now_s: i64,
}

#[derive(Clone)]
struct Members {
    cluster: Arc<StorageCluster>,
    stores: Arc<dyn Stores>,
    at: Vec<NodeAddress>,
    list: Arc<List>,
}

/// Runs one round. The store does not have to exist.
pub async fn reconcile(context: &Context, security: &security::State, key: &Key) -> Outcome {
    let mut resources = context.caches.keyspaces_of(key);
    let stores = context.caches.clusters.state();
    let mut cluster = serving(&stores, key).cloned();
    let mut has_failed = !orphans::stop(context, key).await;
    if resources.is_empty() {
        context.metrics.keyspaces().record(key, &[]);
        return if has_failed { Outcome::Failed } else { Outcome::Gone };
    }
    // A new operator must not report a healthy keyspace as pending.
    let is_starting = cluster.as_ref().is_some_and(|it| security::is_managed(it) && security.addresses(it).is_none());
    if !context.caches.clusters.is_complete() || is_starting {
        return Outcome::Again(BUSY);
    }
    if let Some(store) = cluster.take() {
        cluster = Some(security::Namespaces::check(&context.client, &stores, &store).await.restrict(store));
    }
    let store = members(context, security, key, cluster.as_ref()).await;
    let quotas = Quotas::of(store.as_ref().map_or(&[], |store| &store.list.keyspaces));
    let mut round =
        Round { context, security, key, cluster, store, quotas, now_s: (context.defaults.clock)().as_second() };
    // Accepted resources come first, so that a new one can't take the room of a keyspace that is being restored.
    resources.sort_by_key(|resource| !is_bound(resource));
    let (mut statuses, mut again) = (Vec::new(), QUIET);
    for cached in &resources {
        let status = match round.run(cached).await {
            Ok(status) => status,
            Err(error) => {
                let is_conflict = matches!(&error, kube::Error::Api(it) if it.is_conflict() || is_absent(it));
                if !is_conflict {
                    tracing::warn!(
                        keyspace = name_in_store(cached),
                        error = chain(&error),
                        "a keyspace round failed; retrying"
                    );
                }
                has_failed |= !is_conflict;
                None
            }
        };
        again = again.min(status.as_ref().map_or(BUSY, |status| delay(cached, status)));
        statuses.extend(status.or_else(|| cached.status.clone()).map(|status| (&**cached, status)));
    }
    context.metrics.keyspaces().record(key, &statuses);
    if has_failed { Outcome::Failed } else { Outcome::Again(again) }
}

fn delay(resource: &StorageKeyspace, status: &StorageKeyspaceStatus) -> Duration {
    let reason = report::find(&status.conditions, super::status::READY).map(|it| &*it.reason);
    match &*status.phase {
        _ if matches!(reason, Some("AccessPending" | "StepWaits" | "PodStarting" | "JobStopping" | "Running")) => BUSY,
        "Ready" | "Rejected" if !has_finalizer(resource, RESTORE_FINALIZER) => QUIET,
        _ => WAITING,
    }
}

/// Checks that the store can have such keyspaces, and lists its keyspaces.
async fn members(
    context: &Context,
    security: &security::State,
    key: &Key,
    cluster: Option<&Arc<StorageCluster>>,
) -> Result<Members, Cause> {
    let Some(cluster) = cluster else {
        let message = format!(
            "the operator finds no StorageCluster {} in namespace {}: create it, or correct spec.cluster",
            key.name, key.namespace
        );
        return Err(Cause::new("ClusterNotFound", message));
    };
    Store::with_data(&cluster.name_any(), Some(cluster))?;
    if role(cluster).name == Role::Standby && role(cluster).last_point.is_none() {
        return Err(Cause::new(NOT_PRIMARY, "the store is a standby, and its first copy is not complete"));
    }
    let status = cluster.status.clone().unwrap_or_default();
    let in_effect = status.security.unwrap_or_default();
    if status.format_level.is_some_and(|level| i64::from(level) < MIN_LEVEL) {
        let message =
            format!("the store needs format level {MIN_LEVEL}: its owner must set spec.image to a newer release");
        return Err(Cause::new("ImageTooOld", message));
    }
    if in_effect.tls_members != TlsMembers::Required || in_effect.tls_clients == TlsClients::Off {
        let message =
            "the store needs spec.tls.members: Required, and spec.tls.clients other than Off; see its status.security";
        return Err(Cause::new("TlsOff", message));
    }
    let (stores, at) = (security.client(&context.stores, cluster), security.addresses(cluster).unwrap_or_default());
    let list = if at.is_empty() {
        Err(stores::Error::Unreachable("no member responds".to_owned()))
    } else {
        stores.keyspaces(at.clone()).await
    };
    Ok(Members { cluster: Arc::clone(cluster), list: Arc::new(list.map_err(cause_of)?), stores, at })
}

impl Round<'_> {
    /// Returns the new status. `None` if the resource has changed or is gone.
    async fn run(&mut self, cached: &StorageKeyspace) -> kube::Result<Option<StorageKeyspaceStatus>> {
        let mut resource = cached.clone();
        let kept = resource.status.as_ref().and_then(|status| status.restore.clone());
        let mut finding = Finding { restore: kept.filter(|_| resource.spec.restore.is_some()), ..Finding::default() };
        let is_deleting = resource.metadata.deletion_timestamp.is_some();
        let result =
            if is_deleting { self.delete(&mut resource).await } else { self.apply(&mut resource, &mut finding).await };
        match result {
            Ok(()) if is_deleting => return Ok(None),
            Ok(()) => {}
            Err(Stop::Wait(cause)) => finding.delay = Some(cause),
            Err(Stop::Outdated) => return Ok(None),
            Err(Stop::Kubernetes(error)) => return Err(error),
        }
        finding.access = self.cluster.as_ref().and_then(|cluster| self.security.keyspace_access(cluster, &resource));
        let (before, status) = (resource.status.clone().unwrap_or_default(), finding.status(&resource, self.now_s));
        if status != before {
            let applied = json!({
                "apiVersion": StorageKeyspace::api_version(&()), "kind": StorageKeyspace::kind(&()),
                "metadata": {"name": resource.name_any(), "resourceVersion": resource.resource_version()}, "status": status,
            });
            let parameters = PatchParams::apply(field_managers::KEYSPACES).force();
            self.api(&resource).patch_status(&resource.name_any(), &parameters, &Patch::Apply(applied)).await?;
            self.publish_changes(&resource, &before, &status).await;
        }
        Ok(Some(status))
    }

    async fn apply(&mut self, resource: &mut StorageKeyspace, finding: &mut Finding) -> Result<(), Stop> {
        if restore::current(resource).is_none_or(restore::is_final) {
            self.remove_job(resource).await?;
        }
        let Some(cluster) = self.cluster.clone() else { return self.store.clone().map(drop).map_err(Stop::Wait) };
        let deletes_data = resource.spec.deletion_policy == DeletionPolicy::Delete && is_admitted(&cluster, resource);
        self.set_finalizer(resource, DATA_FINALIZER, deletes_data).await?;
        let mut wanted = match limits::settings(&cluster, resource) {
            Ok(settings) => settings,
            Err(cause) => {
                finding.accepted = Some(Err(cause));
                return self.remove_job(resource).await;
            }
        };
        let store = self.store.clone().map_err(Stop::Wait)?;
        finding.keyspace = store.list.keyspaces.iter().find(|it| it.name == name_in_store(resource)).cloned();
        if !store.list.unavailable.is_empty() && self.quotas.would_grow(resource, wanted.quota_bytes) {
            return Err(Stop::Wait(Cause::new("StoreUnreachable", "some partitions of the store do not respond")));
        }
        let accepted = finding.accepted.insert(self.quotas.reserve(&cluster, resource, wanted.quota_bytes));
        let excess = limits::cap(&cluster, resource, &mut wanted.requests);
        let settings = match (accepted, &finding.keyspace) {
            (Ok(()), _) => wanted,
            (Err(_), Some(found)) => Settings { quota_bytes: found.quota_bytes, ..wanted },
            (Err(_), None) => return Ok(()),
        };
        let action = match &finding.keyspace {
            _ if restore::is_unfinished(resource) => {
                finding.restore = Some(self.restore(&store, resource, settings.quota_bytes).await?);
                None
            }
            None => Some(KeyspaceAction::Create(settings)),
            Some(found) if (found.quota_bytes, found.history_ms) == (settings.quota_bytes, settings.history_ms) => None,
            Some(_) => Some(KeyspaceAction::Change(settings)),
        };
        if let Some(action) = action {
            self.check_current(&store, resource).await?;
            finding.keyspace = store.send(resource, action).await?;
            if matches!(action, KeyspaceAction::Create(_)) && is_bound(resource) {
                let note = "the store did not have the keyspace, so the operator has created an empty one";
                self.publish(resource, false, "KeyspaceRecreated", note).await;
            }
        }
        finding.is_bound = true;
        if let (Some(cause), Some(Ok(()))) = (excess, &finding.accepted) {
            finding.accepted = Some(Err(cause));
        }
        // A separate request, so that a store without the release or the memory for these limits still has the keyspace.
        let differs = |found: &Keyspace| {
            (found.max_request_bytes, found.max_txn_ops) != (settings.requests.bytes, settings.requests.operations)
        };
        if !restore::is_unfinished(resource) && finding.keyspace.as_ref().is_some_and(differs) {
            self.check_current(&store, resource).await?;
            finding.keyspace = store.send(resource, KeyspaceAction::Limit(settings.requests)).await?;
        }
        Ok(())
    }

    /// Takes one step of an unfinished restore. Its Job starts only after its first status is stored.
    async fn restore(
        &self,
        store: &Members,
        resource: &mut StorageKeyspace,
        quota_bytes: u64,
    ) -> Result<KeyspaceRestoreStatus, Stop> {
        self.refresh(resource).await?;
        store.check_primary()?;
        let (wanted, Key { namespace, name }) =
            (resource.spec.restore.clone().unwrap_or_default(), &Key::of(&store.cluster));
        let id = store.send(resource, KeyspaceAction::Get).await?.and_then(|keyspace| keyspace.id);
        let Some(status) = restore::current(resource).cloned() else {
            return Ok(restore::begin(resource, &wanted, id, self.now_s));
        };
        store.check_active()?;
        self.set_finalizer(resource, RESTORE_FINALIZER, true).await?;
        let (mut schedules, mut backups) = (self.context.caches.schedules.state(), self.context.caches.backups.state());
        schedules.retain(|it| it.metadata.namespace.as_ref() == Some(namespace) && it.spec.cluster == *name);
        backups.retain(|it| it.metadata.namespace.as_ref() == Some(namespace) && it.spec.cluster == *name);
        let (target, job_name) =
            (Store::of(&store.cluster).map_err(Stop::Wait)?, Task::RestoreKeyspace.job_name(&*resource));
        let job = restore::source(&wanted, &schedules, &backups).map(|(location, mut options)| {
            options.extend(restore::options(resource, &status, id, quota_bytes));
            // Only its rule gives access to this keyspace, also in an open store.
            options.extend((!has_older_members(&store.cluster)).then(|| "--allow-open".to_owned()));
            let (owner, omits_user) = (&*store.cluster, self.context.defaults.omits_user);
            (Task::RestoreKeyspace.named_job(owner, &job_name, &target, &location, &options, omits_user), location)
        });
        let wanted_job = job.as_ref().ok().map(|(job, _)| job);
        let run = self.requests().run(&job_name, wanted_job).await?;
        let blocker = match &job {
            Ok((job, location)) if run.is_none() => self.requests().blocker(job, location, Some(&target)).await,
            job => job.as_ref().err().cloned(),
        };
        let (status, step) = restore::advance(&status, id, run.as_ref(), blocker, self.now_s);
        self.requests().take(step.as_ref(), wanted_job).await?;
        Ok(status)
    }

    /// Deletes the Job of a restore, and waits until its pods are gone.
    async fn remove_job(&self, resource: &mut StorageKeyspace) -> Result<(), Stop> {
        if !has_finalizer(resource, RESTORE_FINALIZER) {
            return Ok(());
        }
        let Some(run) = self.requests().run(&Task::RestoreKeyspace.job_name(&*resource), None).await? else {
            return self.set_finalizer(resource, RESTORE_FINALIZER, false).await;
        };
        self.refresh(resource).await?;
        self.requests().take(run.stop().as_ref(), None).await?;
        let has_ended =
            restore::current(resource).is_some_and(restore::is_final) && resource.metadata.deletion_timestamp.is_none();
        if has_ended {
            Ok(())
        } else {
            Err(Stop::Wait(Cause::new("JobStopping", "the Job of an earlier restore is stopping")))
        }
    }

    async fn delete(&self, resource: &mut StorageKeyspace) -> Result<(), Stop> {
        self.remove_job(resource).await?;
        let has_store = self
            .cluster
            .as_ref()
            .is_some_and(|it| it.metadata.deletion_timestamp.is_none() && is_admitted(it, resource));
        if has_finalizer(resource, DATA_FINALIZER)
            && resource.spec.deletion_policy == DeletionPolicy::Delete
            && has_store
            && is_bound(resource)
        {
            let with_remedy = |cause: Cause| {
                let message = format!(
                    "the data can't be deleted: {}. To keep it, set spec.deletionPolicy: Retain",
                    cause.message
                );
                Stop::Wait(Cause::new(cause.reason, message))
            };
            let store = self.store.clone().map_err(with_remedy)?;
            self.check_current(&store, resource).await?;
            store.send(resource, KeyspaceAction::Delete).await?;
            tracing::info!(keyspace = name_in_store(resource), "deleted the keyspace");
        }
        self.set_finalizer(resource, DATA_FINALIZER, false).await
    }

    /// Fails if the store must not be changed for this copy of the resource.
    async fn check_current(&self, store: &Members, resource: &StorageKeyspace) -> Result<(), Stop> {
        store.check_active()?;
        self.refresh(resource).await
    }

    async fn refresh(&self, resource: &StorageKeyspace) -> Result<(), Stop> {
        let now = self.api(resource).find(&resource.name_any()).await?;
        now.filter(|now| now.resource_version() == resource.resource_version()).map(drop).ok_or(Stop::Outdated)
    }

    async fn set_finalizer(&self, resource: &mut StorageKeyspace, name: &str, is_wanted: bool) -> Result<(), Stop> {
        if has_finalizer(resource, name) != is_wanted {
            let others = resource.finalizers().iter().map(String::as_str).filter(|it| *it != name);
            let finalizers = Vec::from_iter(others.chain(is_wanted.then_some(name)));
            let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": resource.resource_version()}});
            *resource =
                self.api(resource).patch(&resource.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
        }
        Ok(())
    }

    async fn publish_changes(
        &self,
        resource: &StorageKeyspace,
        before: &StorageKeyspaceStatus,
        now: &StorageKeyspaceStatus,
    ) {
        let phase =
            |status: &StorageKeyspaceStatus| status.restore.as_ref().map(|it| (it.request.clone(), it.phase.clone()));
        if let Some(restore) = now.restore.as_ref().filter(|it| phase(before) != phase(now) && restore::is_final(it)) {
            self.publish(resource, restore.reason == "Completed", &restore.reason, &restore.message).await;
        }
        for condition in now.conditions.iter().filter(|it| it.type_ != super::status::READY) {
            let is_bad = (condition.status == "True") == (condition.type_ == NEARLY_FULL);
            if is_bad
                && report::find(&before.conditions, &condition.type_).is_none_or(|it| it.reason != condition.reason)
            {
                self.publish(resource, false, &condition.reason, &condition.message).await;
            }
        }
    }

    async fn publish(&self, resource: &StorageKeyspace, is_normal: bool, reason: &str, note: &str) {
        tracing::info!(keyspace = name_in_store(resource), reason, "{note}");
        let kind = if is_normal { EventType::Normal } else { EventType::Warning };
        events::publish(&self.context.recorder, &resource.object_ref(&()), kind, reason, note).await;
    }

    fn api(&self, resource: &StorageKeyspace) -> Api<StorageKeyspace> {
        Api::namespaced(self.context.client.clone(), &resource.namespace().unwrap_or_default())
    }

    fn requests(&self) -> Requests<'_> {
        Requests { context: self.context, namespace: &self.key.namespace }
    }
}

impl Members {
    fn check_active(&self) -> Result<(), Stop> {
        if self.cluster.spec.paused {
            return Err(Stop::Wait(Cause::new("Paused", "the StorageCluster has spec.paused")));
        }
        self.check_primary()
    }

    /// A standby gets its keyspaces and their settings from its primary.
    fn check_primary(&self) -> Result<(), Stop> {
        match role(&self.cluster).name {
            Role::Primary => Ok(()),
            name => {
                let message =
                    format!("only a primary can create, change or delete a keyspace, and the store's role is {name:?}");
                Err(Stop::Wait(Cause::new(NOT_PRIMARY, message)))
            }
        }
    }

    /// Returns `None` if the keyspace does not exist.
    async fn send(&self, resource: &StorageKeyspace, action: KeyspaceAction) -> Result<Option<Keyspace>, Stop> {
        match self.stores.keyspace(self.at.clone(), name_in_store(resource), action).await {
            Err(stores::Error::Refused { reason, .. }) if reason == "keyspace-not-found" => Ok(None),
            result => result.map(Some).map_err(|error| Stop::Wait(cause_of(error))),
        }
    }
}

fn has_finalizer(resource: &StorageKeyspace, name: &str) -> bool {
    resource.finalizers().iter().any(|it| it == name)
}

fn cause_of(error: stores::Error) -> Cause {
    match error {
        stores::Error::Refused { message, .. } => {
            Cause::new("RequestRejected", format!("the store rejected the request: {message}"))
        }
        stores::Error::Unreachable(cause) => {
            // The cause differs between attempts, and each new message would be a write of the status.
            tracing::debug!(cause, "the keyspaces can't be read");
            Cause::new("StoreUnreachable", "the store does not respond to the operator, or has a full disk")
        }
    }
}

impl From<kube::Error> for Stop {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(error)
    }
}
