//! One round for all backup resources of a store: observe, plan, write the status, and change the Jobs. A failure of one
//! resource does not stop the others.

use std::sync::Arc;
use std::time::Duration;

use annulus_crds::backup::{Location, Progress, SCHEDULE_LABEL, phases};
use annulus_crds::storage_cluster::PodTemplate;
use annulus_crds::{
    StorageBackup, StorageBackupSchedule, StorageBackupScheduleStatus, StorageCluster, StorageClusterStatus,
};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use kube::runtime::reflector::ObjectRef;

use super::job::{PROBE_PORT, Task};
use super::outcome::{Run, State, Step};
use super::report::{self, Cause, RECONCILING, STALLED};
use super::requests::{Object, Requests, rejected};
use super::role_round::RoleRound;
use super::store::Store;
use super::{backup, cluster, schedule};
use crate::context::Context;
use crate::custom_resources::backups::awaits_restore;
use crate::custom_resources::hibernation::{HIBERNATED, hibernates};
use crate::custom_resources::roles::NOT_PRIMARY;
use crate::metrics::backups::Sample;
use crate::queue::{Key, Outcome};
use crate::stores::address;
use crate::text::chain;

/// Time until the next round while a Job exists or is needed. Jobs and Secrets are polled.
const BUSY: Duration = Duration::from_secs(2);
/// Replaces [`BUSY`] while the user has to act, and for the Jobs of a schedule.
const WAITING: Duration = Duration::from_secs(10);
const QUIET: Duration = Duration::from_secs(60);
/// The operator uses the time of the API server if its own clock is ahead by more than this.
const MAX_CLOCK_LEAD_S: i64 = 60;
/// Reasons that need no event.
const USUAL: [&str; 9] = [
    "PodStarting",
    "Running",
    "Removing",
    "ClusterNotReady",
    "ArchiveBehind",
    "Scheduled",
    "Suspended",
    HIBERNATED,
    NOT_PRIMARY,
];

/// The time until a resource needs its next round. `None`: only after a change.
type Again = kube::Result<Option<Duration>>;

/// Runs one round. The store does not have to exist.
pub async fn reconcile(context: &Context, key: &Key) -> Outcome {
    let (Key { namespace, name }, caches) = (key, &context.caches);
    if !caches.clusters.is_complete() {
        return Outcome::Again(BUSY);
    }
    let resource = caches.clusters.get(&ObjectRef::new(name).within(namespace));
    let (mut backups, mut schedules) = (caches.backups.state(), caches.schedules.state());
    backups.retain(|it| it.metadata.namespace.as_ref() == Some(namespace) && it.spec.cluster == *name);
    schedules.retain(|it| it.metadata.namespace.as_ref() == Some(namespace) && it.spec.cluster == *name);
    for schedule in &mut schedules {
        if resource.as_deref().is_some_and(|it| hibernates(it) || schedule::role_blocker(it, schedule).is_some()) {
            // This changes only the copy of this round.
            Arc::make_mut(schedule).spec.suspend = true;
        }
    }
    let round = Round {
        requests: Requests { context, namespace },
        resource: resource.as_deref(),
        store: Store::with_data(name, resource.as_deref()),
        now_s: (context.defaults.clock)().as_second(),
    };
    let (mut results, mut samples) = (Vec::new(), Vec::new());
    for backup in backups.iter().filter(|backup| !backup::is_settled(backup)) {
        results.push(round.backup(backup).await);
    }
    if let Some(resource) = &resource {
        results.push(round.cluster(resource).await);
        results.push(
            RoleRound { requests: round.requests, schedules: &schedules, now_s: round.now_s }.run(resource).await,
        );
    }
    for schedule in schedules.iter().filter(|schedule| schedule.metadata.deletion_timestamp.is_none()) {
        // Without the complete list, backups could overlap.
        let done = if caches.backups.is_complete() { Some(round.schedule(schedule, &backups).await) } else { None };
        samples.push(match &done {
            Some(Ok((_, status))) => schedule::sample(schedule, status),
            // The alerts need their series most when the rounds fail. The state of the archive is then unknown.
            _ => {
                let sample = schedule::sample(schedule, &schedule.status.clone().unwrap_or_default());
                Sample { is_archiving: sample.is_archiving.map(|_| false), ..sample }
            }
        });
        results.push(done.map_or(Ok(BUSY), |done| done.map(|(delay, _)| delay)).map(Some));
    }
    context.metrics.backups().record(key, &samples);
    let (mut delays, mut has_failed) = (Vec::new(), false);
    for result in results {
        match result {
            Ok(delay) => delays.extend(delay),
            Err(kube::Error::Api(status)) if status.is_conflict() => delays.push(BUSY),
            Err(error) => {
                tracing::warn!(namespace, cluster = name, error = chain(&error), "a backup round failed; retrying");
                has_failed = true;
            }
        }
    }
    if has_failed { Outcome::Failed } else { delays.into_iter().min().map_or(Outcome::Gone, Outcome::Again) }
}

struct Round<'a> {
    requests: Requests<'a>,
    resource: Option<&'a StorageCluster>,
    /// The store, or the reason why it can't be backed up.
    store: Result<Store, Cause>,
    now_s: i64,
}

impl Round<'_> {
    async fn backup(&self, cached: &StorageBackup) -> Again {
        let requests = self.requests;
        let Some(mut resource) = requests.refresh(cached).await? else { return Ok(None) };
        let before = resource.status.clone().unwrap_or_default();
        let task = backup::next_task(&resource);
        let store = match (task, &self.store) {
            (Some(Task::Delete), Err(_)) => Ok(Store {
                name: resource.spec.cluster.clone(),
                image: before.image.clone().unwrap_or_default(),
                template: PodTemplate { image_pull_secrets: before.image_pull_secrets.clone(), ..Default::default() },
                ..Store::default()
            }),
            (_, store) => store.clone(),
        };
        let (location, options) = (&resource.spec.destination, backup::job_options(&resource, task));
        let work = task.zip(store.as_ref().ok());
        let wanted = work.map(|(task, store)| self.job(task, &resource, store, location, &options));
        let writer = requests.run(&Task::Create.job_name(&resource), wanted.as_ref()).await?;
        let remover = requests.run(&Task::Delete.job_name(&resource), wanted.as_ref()).await?;
        let blocker = match work.zip(wanted.as_ref()) {
            Some(((task, store), job)) if writer.is_none() && remover.is_none() => {
                requests.blocker(job, location, task.has_token(store).then_some(store)).await
            }
            _ => store.clone().err(),
        };
        let has_failed = remover.as_ref().is_some_and(|run| matches!(run.state, State::Failed(_)));
        let again = if has_failed && backup::is_deleting(&resource) {
            QUIET
        } else if blocker.is_some() && writer.is_none() {
            WAITING
        } else {
            BUSY
        };
        let observed = backup::Observed { store: store.ok(), writer, remover, blocker, now_s: self.now_s };
        let plan = backup::plan(&resource, &observed);
        if plan.has_finalizer && !backup::is_deleting(&resource) {
            resource = requests.set_finalizer(resource, true).await?;
        }
        if plan.status != before {
            resource = requests.write_status(&resource, &plan.status).await?;
            self.publish_conditions(&resource, &before.conditions, &plan.status.conditions).await;
        }
        requests.take(plan.step.as_ref(), wanted.as_ref()).await?;
        if !plan.has_finalizer {
            requests.set_finalizer(resource, false).await?;
        }
        Ok(Some(again))
    }

    /// Returns the time until the next round, and the new status.
    async fn schedule(
        &self,
        resource: &StorageBackupSchedule,
        backups: &[Arc<StorageBackup>],
    ) -> kube::Result<(Duration, StorageBackupScheduleStatus)> {
        let (requests, before) = (self.requests, resource.status.clone().unwrap_or_default());
        let job = |task, options: &[String]| {
            Some(self.job(task, resource, self.store.as_ref().ok()?, &resource.spec.destination, options))
        };
        let (archiver, verifier) = (job(Task::Archive, &schedule::archive_options(resource)), job(Task::Verify, &[]));
        let mut observed = self.observe_schedule(resource, backups, archiver.as_ref(), verifier.as_ref()).await?;
        let mut plan = schedule::plan(resource, &observed);
        // A clock that is ahead would delete backups, and use up the times of the schedule. One that is behind would stop them.
        let is_behind = report::is_ahead(before.last_scheduled_at.as_deref(), self.now_s);
        if (is_behind || plan.create.is_some() || plan.expire.is_some() || plan.verifier.is_some())
            && let Some(server_s) = requests.server_time_s().await?
            && (is_behind || server_s + MAX_CLOCK_LEAD_S < self.now_s)
        {
            observed.now_s = server_s;
            plan = schedule::plan(resource, &observed);
            plan.expire = plan.expire.filter(|_| server_s <= self.now_s + MAX_CLOCK_LEAD_S);
        }
        if let Some(backup) = &plan.create {
            requests.create(backup).await?;
            self.requests
                .publish(resource, true, "BackupCreated", &format!("created StorageBackup {}", backup.name_any()))
                .await;
        }
        if plan.status != before {
            requests.write_status(resource, &plan.status).await?;
            self.publish_conditions(resource, &before.conditions, &plan.status.conditions).await;
        }
        if let skipped @ 1.. = plan.status.skipped_runs - before.skipped_runs {
            let note = format!("scheduled times that have passed without a backup: {skipped}");
            self.requests.publish(resource, false, "BackupsSkipped", &note).await;
        }
        requests.take(plan.archiver.as_ref(), archiver.as_ref()).await?;
        requests.take(plan.verifier.as_ref(), verifier.as_ref()).await?;
        if let Some(backup) = plan.expire {
            requests.expire(backup).await?;
            let note = format!("deleting StorageBackup {} and its data", backup.name_any());
            self.requests.publish(resource, true, "BackupExpired", &note).await;
        }
        let is_polled = observed.blocker.is_some() || resource.spec.continuous || observed.verifier.is_some();
        let delay = if plan.archiver.is_some() || plan.verifier.is_some() {
            BUSY
        } else if is_polled && !resource.spec.suspend {
            WAITING
        } else {
            QUIET
        };
        let next_s = report::seconds(plan.status.next_backup_at.as_deref());
        let until_next = next_s.map(|next_s| Duration::from_secs(next_s.abs_diff(observed.now_s).max(1)));
        Ok((until_next.map_or(delay, |until_next| delay.min(until_next)), plan.status))
    }

    async fn observe_schedule<'b>(
        &self,
        resource: &StorageBackupSchedule,
        backups: &'b [Arc<StorageBackup>],
        wanted_archiver: Option<&Job>,
        wanted_verifier: Option<&Job>,
    ) -> kube::Result<schedule::Observed<'b>> {
        let (requests, name, location) = (self.requests, resource.name_any(), &resource.spec.destination);
        let archiver = requests.run(&Task::Archive.job_name(resource), wanted_archiver).await?;
        let verifier = requests.run(&Task::Verify.job_name(resource), wanted_verifier).await?;
        let with_token = self.store.as_ref().ok().filter(|store| store.needs_token);
        let blocker = match wanted_archiver {
            None => self.store.clone().err(),
            Some(job) if resource.spec.continuous && archiver.is_none() => {
                requests.blocker(job, location, with_token).await
            }
            Some(_) => requests.check(location, with_token).await.err(),
        };
        let periods = match &archiver {
            Some(Run { state: State::Running { .. }, ip: Some(ip), .. }) => {
                requests.context.stores.archived_periods(address(ip, PROBE_PORT.into())).await
            }
            _ => None,
        };
        let own = backups.iter().map(|it| &**it).filter(|it| it.labels().get(SCHEDULE_LABEL) == Some(&name));
        Ok(schedule::Observed {
            backups: own.collect(),
            in_use: cluster::backups_in_use(resource, &requests.context.caches.clusters.state(), backups),
            has_store: self.store.is_ok(),
            blocker: self.resource.and_then(|store| schedule::role_blocker(store, resource)).or(blocker),
            archiver,
            periods,
            verifier,
            now_s: self.now_s,
        })
    }

    fn job(&self, task: Task, owner: &impl Object, store: &Store, location: &Location, options: &[String]) -> Job {
        task.job(owner, store, location, options, self.requests.context.defaults.omits_user)
    }

    /// Advances the restore and the final backup.
    async fn cluster(&self, cached: &StorageCluster) -> Again {
        let has_work = |it: &StorageCluster| awaits_restore(it) || cluster::final_backup(it).is_some();
        if !has_work(cached) {
            return Ok(None);
        }
        let Some(resource) = self.requests.refresh(cached).await?.filter(has_work) else { return Ok(None) };
        let status = resource.status.clone().unwrap_or_default();
        if let Some(wanted) = cluster::final_backup(&resource) {
            let progress = self.final_backup(&wanted).await?;
            self.write_progress(&resource, "finalBackup", status.final_backup.as_ref(), &progress).await?;
            return Ok(Some(BUSY));
        }
        let (wanted, run, blocker) = self.observe_restore(&resource).await?;
        let (progress, step) = cluster::plan_restore(&resource, run.as_ref(), blocker, self.now_s);
        self.write_progress(&resource, "restore", status.restore.as_ref(), &progress).await?;
        // No later round looks at a finished restore. If this request fails, the Job is deleted with the store.
        let finished = run.as_ref().filter(|_| progress.is_finished()).and_then(Run::stop);
        let step: Option<Step> = step.or(finished);
        self.requests.take(step.as_ref(), wanted.as_ref()).await?;
        Ok(Some(BUSY))
    }

    /// Returns the wanted Job, the existing one, and the reason why none can be created.
    async fn observe_restore(
        &self,
        resource: &StorageCluster,
    ) -> kube::Result<(Option<Job>, Option<Run>, Option<Cause>)> {
        let restore = resource.spec.restore.clone().unwrap_or_default();
        let backup = match &restore.backup {
            Some(name) => self.requests.get::<StorageBackup>(name).await?,
            None => None,
        };
        let inputs = cluster::source(&restore, backup.as_ref())
            .map(|(location, options)| (location, [options, cluster::access_options(resource)].concat()))
            .and_then(|source| Ok((source, cluster::restore_target(resource)?)));
        let wanted = inputs
            .as_ref()
            .ok()
            .map(|((location, options), store)| self.job(Task::Restore, resource, store, location, options));
        let run = self.requests.run(&Task::Restore.job_name(resource), wanted.as_ref()).await?;
        let blocker = match (&inputs, &wanted) {
            (Ok(((location, _), store)), Some(job)) if run.is_none() => {
                self.requests.blocker(job, location, store.needs_token.then_some(store)).await
            }
            _ => inputs.err(),
        };
        Ok((wanted, run, blocker))
    }

    async fn final_backup(&self, wanted: &StorageBackup) -> kube::Result<Progress> {
        let Some(existing) = self.requests.get::<StorageBackup>(&wanted.name_any()).await? else {
            return Ok(match self.requests.create(wanted).await {
                Ok(()) => cluster::plan_final_backup(wanted, wanted, self.now_s).0,
                Err(error) => cluster::rejected_final_backup(rejected("the StorageBackup can't be created", &error)),
            });
        };
        let (progress, restarts) = cluster::plan_final_backup(wanted, &existing, self.now_s);
        if restarts {
            self.requests.delete(&existing).await?;
        }
        Ok(progress)
    }

    async fn write_progress(
        &self,
        resource: &StorageCluster,
        field: &str,
        before: Option<&Progress>,
        now: &Progress,
    ) -> kube::Result<()> {
        if before == Some(now) {
            return Ok(());
        }
        let change = |status: &mut StorageClusterStatus| {
            *(if field == "restore" { &mut status.restore } else { &mut status.final_backup }) = Some(now.clone());
        };
        self.requests.change_cluster_status(resource, change).await?;
        if before.is_none_or(|before| before.reason != now.reason) && !USUAL.contains(&&*now.reason) {
            let subject = if field == "restore" { "Restore" } else { "FinalBackup" };
            let reason = format!("{subject}{}", now.phase);
            self.requests
                .publish(resource, now.phase == phases::COMPLETED && now.warnings.is_empty(), &reason, &now.message)
                .await;
        }
        Ok(())
    }

    /// Publishes an event for each condition that has a new reason.
    async fn publish_conditions(&self, resource: &impl Object, before: &[Condition], now: &[Condition]) {
        let own = now.iter().filter(|condition| ![RECONCILING, STALLED].contains(&&*condition.type_));
        for condition in own.filter(|condition| !USUAL.contains(&&*condition.reason)) {
            if report::find(before, &condition.type_).is_none_or(|known| known.reason != condition.reason) {
                self.requests
                    .publish(resource, condition.status == "True", &condition.reason, &condition.message)
                    .await;
            }
        }
    }
}
