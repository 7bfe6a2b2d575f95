//! Observes and changes the Jobs of `spec.standby` and `spec.handOver`.

use std::sync::Arc;
use std::time::Duration;

use annulus_crds::backup::Location;
use annulus_crds::backup::phases::{COMPLETED, FAILED};
use annulus_crds::standby::Role;
use annulus_crds::standby::phases::{FOLLOWING, PROMOTED};
use annulus_crds::{StorageBackupSchedule, StorageCluster};
use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;

use super::hand_over::{self, Goal, ROLE_DELAY_S};
use super::job::Task;
use super::report::Cause;
use super::requests::Requests;
use super::standby::{self, DIFFERS, Slot};
use super::store::Store;
use crate::custom_resources::roles::{difference, role};
use crate::security::is_managed;

/// Time until the next round while a Job must start or end. Changes of its pods start a round earlier.
const BUSY: Duration = Duration::from_secs(1);
const WAITING: Duration = Duration::from_secs(10);
/// Reasons that need no event.
const USUAL: [&str; 5] = ["PodStarting", "JobStopping", "Running", "ClusterNotReady", "Hibernated"];

pub(super) struct RoleRound<'a> {
    pub(super) requests: Requests<'a>,
    /// The schedules that name the store.
    pub(super) schedules: &'a [Arc<StorageBackupSchedule>],
    pub(super) now_s: i64,
}

/// The location and the options of a Job, or the reason why it has none.
type Work<'a> = Result<(&'a Location, Vec<String>), Cause>;

fn paused() -> Cause {
    Cause::new("Paused", "the role does not change while spec.paused is true")
}

fn has_standby(resource: &StorageCluster) -> bool {
    resource.spec.standby.is_some() || resource.status.as_ref().is_some_and(|status| status.standby.is_some())
}

fn has_hand_over(resource: &StorageCluster) -> bool {
    resource.spec.hand_over.is_some() || resource.status.as_ref().is_some_and(|status| status.hand_over.is_some())
}

impl RoleRound<'_> {
    /// Returns the time until the next round. `None`: only after a change.
    pub(super) async fn run(&self, cached: &StorageCluster) -> kube::Result<Option<Duration>> {
        let has_work = |it: &StorageCluster| is_managed(it) && (has_standby(it) || has_hand_over(it));
        if !has_work(cached) {
            return Ok(None);
        }
        let Some(mut resource) = self.requests.refresh(cached).await?.filter(has_work) else { return Ok(None) };
        let mut delay = None;
        if has_hand_over(&resource) {
            delay = self.hand_over(&mut resource).await?;
        }
        if has_standby(&resource) {
            delay = self.standby(&mut resource).await?.into_iter().chain(delay).min();
        }
        Ok(delay)
    }

    async fn standby(&self, resource: &mut StorageCluster) -> kube::Result<Option<Duration>> {
        let wanted = standby::wanted(resource);
        let work = |options: Option<Vec<String>>| Some(Ok((&resource.spec.standby.as_ref()?.from, options?)));
        let (follower, following) = self.observe(resource, Task::Follow, work(wanted.follower)).await?;
        let (mut promoter, promotion) = self.observe(resource, Task::Promote, work(wanted.promoter)).await?;
        if let Some(cause) = self.promotion_blocker(resource) {
            (promoter.blocker, promoter.may_run) = (Some(cause), false);
        }
        // A Job that has succeeded is from an earlier promotion if the store has become a standby again.
        let is_primary = role(resource).name == Role::Primary;
        let step = |slot: &Slot| {
            let is_old = slot.succeeded_at_s().is_some_and(|at_s| self.now_s - at_s > ROLE_DELAY_S);
            slot.step((is_old && !is_primary) || slot.run.as_ref().is_some_and(|run| run.is_outdated))
        };
        let steps = [(step(&promoter), promotion), (step(&follower), following)];
        let status = standby::status(resource, &follower, &promoter);
        let before = resource.status.as_ref().and_then(|status| status.standby.clone());
        if status != before {
            *resource = self.requests.change_cluster_status(resource, |it| it.standby.clone_from(&status)).await?;
            if let Some(now) = status.as_ref().filter(|now| before.is_none_or(|it| it.reason != now.reason)) {
                self.publish(resource, "Standby", &now.phase, &now.reason, &now.message).await;
            }
        }
        for (step, job) in &steps {
            self.requests.take(step.as_ref(), job.as_ref()).await?;
        }
        let has_jobs = follower.run.is_some() || promoter.run.is_some();
        Ok(status.filter(|status| status.phase != PROMOTED || has_jobs).map(|status| {
            let is_settled = matches!(&*status.phase, FOLLOWING | FAILED) || !USUAL.contains(&&*status.reason);
            if (is_settled || !follower.may_run) && steps.iter().all(|(step, _)| step.is_none()) {
                WAITING
            } else {
                BUSY
            }
        }))
    }

    /// Returns the reason why a promotion may neither start nor keep waiting. The status has it before it is needed.
    fn promotion_blocker(&self, resource: &StorageCluster) -> Option<Cause> {
        let stores = self.requests.context.caches.clusters.state();
        let Some((primary, field)) = difference(&stores, resource).filter(|_| role(resource).copy_of.is_none()) else {
            return resource.spec.paused.then(paused);
        };
        let message =
            format!("the store follows, but is not promoted until it has the {field} of StorageCluster {primary}");
        Some(Cause::new(DIFFERS, message))
    }

    async fn hand_over(&self, resource: &mut StorageCluster) -> kube::Result<Option<Duration>> {
        let (closes, opens) = match hand_over::goal(resource) {
            Goal::Close(schedule) => (Some(self.archive(schedule, &[])), None),
            Goal::Open(schedule) => (None, Some(self.archive(schedule, &["--cancel"]))),
            Goal::None => (None, None),
        };
        let (closer, closing) = self.observe(resource, Task::HandOver, closes).await?;
        let (opener, opening) = self.observe(resource, Task::CancelHandOver, opens).await?;
        let plan = hand_over::plan(resource, &closer, &opener, self.now_s);
        let before = resource.status.as_ref().and_then(|status| status.hand_over.clone());
        if plan.status != before {
            let status = &plan.status;
            *resource = self.requests.change_cluster_status(resource, |it| it.hand_over.clone_from(status)).await?;
            if let Some(now) = status.as_ref().filter(|now| before.is_none_or(|it| it.reason != now.reason)) {
                self.publish(resource, "HandOver", &now.phase, &now.reason, &now.message).await;
            }
        }
        self.requests.take(plan.closer.as_ref(), closing.as_ref()).await?;
        self.requests.take(plan.opener.as_ref(), opening.as_ref()).await?;
        let has_jobs = closer.run.is_some() || opener.run.is_some();
        let status = plan.status.filter(|status| status.phase != COMPLETED || has_jobs);
        Ok(status.map(|status| if status.phase == FAILED || !closer.may_run { WAITING } else { BUSY }))
    }

    fn archive(&self, name: &str, options: &[&str]) -> Work<'_> {
        let schedule = self.schedules.iter().find(|schedule| schedule.name_any() == name).ok_or_else(|| {
            let message = format!("the store has no StorageBackupSchedule {name}: create it, or correct spec.handOver");
            Cause::new("ScheduleMissing", message)
        })?;
        if options.is_empty() && (!schedule.spec.continuous || schedule.spec.suspend) {
            let message = format!("StorageBackupSchedule {name} must have continuous: true, and must not be suspended");
            return Err(Cause::new("NotArchiving", message));
        }
        Ok((&schedule.spec.destination, options.iter().map(|option| (*option).to_owned()).collect()))
    }

    /// Returns the state of a task's Job, and the Job that the operator would create now.
    async fn observe(
        &self,
        resource: &StorageCluster,
        task: Task,
        work: Option<Work<'_>>,
    ) -> kube::Result<(Slot, Option<Job>)> {
        let store = Store::with_data(&resource.name_any(), Some(resource));
        let (is_wanted, may_run, omits_user) =
            (work.is_some(), store.is_ok(), self.requests.context.defaults.omits_user);
        let inputs = work.map(|work| {
            let (store, (location, options)) = (store?, work?);
            Ok::<_, Cause>((task.job(resource, &store, location, &options, omits_user), location, store))
        });
        let job = inputs.iter().flatten().next().map(|(job, ..)| job.clone());
        let run = self.requests.run(&task.job_name(resource), job.as_ref()).await?;
        let blocker = match inputs {
            Some(Err(cause)) => Some(cause),
            Some(Ok(_)) if resource.spec.paused && task != Task::Follow => Some(paused()),
            Some(Ok((job, location, store))) if run.is_none() => {
                self.requests.blocker(&job, location, store.needs_token.then_some(&store)).await
            }
            _ => None,
        };
        Ok((Slot { is_wanted, run, blocker, may_run }, job))
    }

    async fn publish(&self, resource: &StorageCluster, subject: &str, phase: &str, reason: &str, message: &str) {
        if !USUAL.contains(&reason) {
            let is_normal = phase != FAILED && reason != "Behind";
            self.requests.publish(resource, is_normal, &format!("{subject}{phase}"), message).await;
        }
    }
}
