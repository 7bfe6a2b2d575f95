//! Plans the next change of a StorageBackup. Pure.
//!
//! ```text
//!  Pending ◀─▶ Running ─▶ Completed ── deleted with the policy Delete ─▶ delete the data, until that succeeds
//!     └──────────┴──────▶ Failed ─▶ delete the partial data: one attempt, and one more with the policy Delete
//! ```
//!
//! The Job that deletes the data starts only after the Job that writes it is gone.

use annulus_crds::backup::phases;
use annulus_crds::storage_backup::{COMPLETE, DeletionPolicy};
use annulus_crds::{StorageBackup, StorageBackupStatus};
use kube::ResourceExt;

use super::job::{self, Task};
use super::outcome::{Run, State, Step, Summary, starting};
use super::report::{self, Cause, RECONCILING, RETRY_AFTER_S, STALLED};
use super::store::Store;

pub(super) const DATA_REMOVED: &str = "DataRemoved";
pub(super) const REMOVAL_FAILED: &str = "RemovalFailed";
/// Reason why no Job can be created in a namespace that is being deleted.
pub(super) const NAMESPACE_DELETED: &str = "NamespaceDeleted";
/// Time after which a Job that can't start counts as failed.
const MAX_PENDING_S: i64 = 600;
/// Longest pause between two attempts to delete the data.
const MAX_RETRY_AFTER_S: i64 = 6 * 3600;

pub(super) struct Observed {
    pub(super) store: Option<Store>,
    /// The Job that writes the backup.
    pub(super) writer: Option<Run>,
    /// The Job that deletes its data.
    pub(super) remover: Option<Run>,
    /// Reason why the Job of [`next_task`] can't be created.
    pub(super) blocker: Option<Cause>,
    pub(super) now_s: i64,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) status: StorageBackupStatus,
    pub(super) step: Option<Step>,
    pub(super) has_finalizer: bool,
}

/// Returns the name of the backup in its destination.
pub(super) fn name_in_destination(backup: &StorageBackup) -> String {
    let recorded = backup.status.as_ref().and_then(|status| status.backup_name.clone());
    recorded.unwrap_or_else(|| format!("{:.200}-{}", backup.name_any(), job::suffix(backup)))
}

/// Returns the options of the Job for a task.
pub(super) fn job_options(backup: &StorageBackup, task: Option<Task>) -> Vec<String> {
    let is_unwanted = is_deleting(backup) && backup.spec.deletion_policy == DeletionPolicy::Delete;
    let guard = match task {
        Some(Task::Create) => Some("--skip-if-exists"),
        // A pod can fail after it has completed its backup, which may be the last one of its store.
        _ => (!is_unwanted).then_some("--only-incomplete"),
    };
    [format!("--name={}", name_in_destination(backup))].into_iter().chain(guard.map(str::to_owned)).collect()
}

/// Returns the work that remains.
pub(super) fn next_task(backup: &StorageBackup) -> Option<Task> {
    let (status, is_deleting) = (backup.status.clone().unwrap_or_default(), is_deleting(backup));
    if status.finished_at.is_none() && !is_deleting {
        return Some(Task::Create);
    }
    let removal = report::find(&status.conditions, DATA_REMOVED);
    let has_data = status.backup_name.is_some() && removal.is_none_or(|it| it.status != "True");
    let is_unwanted = if is_deleting {
        backup.spec.deletion_policy == DeletionPolicy::Delete
    } else {
        status.has_failed() && removal.is_none_or(|it| it.reason != REMOVAL_FAILED)
    };
    (has_data && is_unwanted).then_some(Task::Delete)
}

/// Returns whether the backup has no work and no Job, and has the right finalizer.
pub(super) fn is_settled(backup: &StorageBackup) -> bool {
    let has_finalizer = backup.finalizers().iter().any(|it| it == annulus_crds::backup::FINALIZER);
    if is_deleting(backup) {
        return !has_finalizer;
    }
    let generation = backup.metadata.generation.unwrap_or_default();
    next_task(backup).is_none()
        && backup.status.as_ref().is_some_and(|status| status.job.is_none() && status.observed_generation == generation)
        && has_finalizer == (backup.spec.deletion_policy == DeletionPolicy::Delete)
}

pub(super) fn is_deleting(backup: &StorageBackup) -> bool {
    backup.metadata.deletion_timestamp.is_some()
}

pub(super) fn plan(backup: &StorageBackup, observed: &Observed) -> Plan {
    let deletes_data = backup.spec.deletion_policy == DeletionPolicy::Delete;
    let task = next_task(backup);
    let mut plan = Plan {
        status: backup.status.clone().unwrap_or_default(),
        step: None,
        has_finalizer: deletes_data && (!is_deleting(backup) || task.is_some()),
    };
    let existing = observed.writer.as_ref().or(observed.remover.as_ref());
    match task {
        Some(Task::Create) => write(backup, observed, &mut plan),
        Some(_) if observed.writer.is_none() => remove(backup, observed, &mut plan),
        _ => plan.step = existing.and_then(Run::stop),
    }
    let started = task.filter(|_| plan.step == Some(Step::Start)).map(|task| task.job_name(backup));
    plan.status.job = started.or_else(|| existing.map(|run| run.name.clone()));
    if is_deleting(backup) {
        phases::DELETING.clone_into(&mut plan.status.phase);
    }
    let status = &mut plan.status;
    status.observed_generation = backup.metadata.generation.unwrap_or_default();
    let unfinished = status.finished_at.is_none().then(|| Cause::new("Unfinished", "the backup has not ended"));
    let failed =
        status.has_failed().then(|| Cause::new("BackupFailed", "the backup has failed; see the condition Complete"));
    report::set_if(&mut status.conditions, RECONCILING, unfinished.as_ref(), observed.now_s);
    report::set_if(&mut status.conditions, STALLED, failed.as_ref(), observed.now_s);
    plan
}

fn write(backup: &StorageBackup, observed: &Observed, plan: &mut Plan) {
    let (status, now_s) = (&mut plan.status, observed.now_s);
    let (phase, cause) = match (&observed.writer, &observed.blocker) {
        (Some(Run { state: State::Succeeded(summary), .. }), _) => (phases::COMPLETED, record(status, summary, now_s)),
        (Some(Run { state: State::Failed(error), .. }), _) => (phases::FAILED, Cause::new("JobFailed", error)),
        (Some(run @ Run { state: State::Running { .. }, .. }), _) => {
            // The Job must not continue with another store of the same name.
            plan.step = run.stop().filter(|_| run.is_outdated);
            (phases::RUNNING, run.activity())
        }
        (Some(run), _) => {
            plan.step = run.stop().filter(|_| run.is_outdated);
            (phases::PENDING, run.activity())
        }
        (None, Some(blocker)) => (phases::PENDING, blocker.clone()),
        (None, None) => {
            status.backup_name = Some(name_in_destination(backup));
            status.started_at.get_or_insert_with(|| report::time(now_s));
            if let Some(store) = &observed.store {
                (status.cluster_id, status.image) = (Some(store.id.clone()), Some(store.image.clone()));
                status.image_pull_secrets.clone_from(&store.template.image_pull_secrets);
            }
            plan.step = Some(Step::Start);
            (phases::PENDING, starting())
        }
    };
    let pending_since_s = report::seconds(status.pending_since.as_deref()).unwrap_or(now_s);
    let (phase, cause) = if phase == phases::PENDING && plan.step.is_none() && now_s - pending_since_s >= MAX_PENDING_S
    {
        let message = format!("the backup waited for {} minutes: {}", MAX_PENDING_S / 60, cause.message);
        (phases::FAILED, Cause::new("NotStarted", message))
    } else {
        (phase, cause)
    };
    status.pending_since = (phase == phases::PENDING).then(|| report::time(pending_since_s));
    status.finished_at = [phases::COMPLETED, phases::FAILED].contains(&phase).then(|| report::time(now_s));
    report::set(&mut status.conditions, COMPLETE, phase == phases::COMPLETED, &cause, now_s);
    phase.clone_into(&mut status.phase);
    status.message = if phase == phases::COMPLETED { String::new() } else { cause.message };
}

fn record(status: &mut StorageBackupStatus, summary: &Summary, now_s: i64) -> Cause {
    // The snapshot is not older than the start.
    status.time = summary.time.clone().or_else(|| status.started_at.clone()).or_else(|| Some(report::time(now_s)));
    (status.keys, status.bytes, status.size) = (summary.keys, summary.bytes, summary.bytes.map(report::size));
    (status.stored_bytes, status.uploaded_bytes) = (summary.stored_bytes, summary.uploaded_bytes);
    let content = summary.keys.zip(status.size.as_ref()).map(|(keys, size)| format!(": {keys} keys, {size}"));
    Cause::new("Completed", format!("the backup is complete{}", content.unwrap_or_default()))
}

fn remove(backup: &StorageBackup, observed: &Observed, plan: &mut Plan) {
    let (status, now_s) = (&mut plan.status, observed.now_s);
    let result = match (&observed.remover, &observed.blocker) {
        (Some(Run { state: State::Succeeded(_), .. }), _) => {
            let cause = Cause::new("Removed", "the data is no longer in the destination");
            report::set(&mut status.conditions, DATA_REMOVED, true, &cause, now_s);
            plan.has_finalizer &= !is_deleting(backup);
            return;
        }
        (Some(run @ Run { state: State::Failed(error), .. }), _) => {
            // Credentials without the right to delete fail each attempt, so the pause grows.
            let failing_s = backup.metadata.deletion_timestamp.as_ref().map_or(0, |at| run.since_s - at.0.as_second());
            let pause_s = failing_s.clamp(RETRY_AFTER_S, MAX_RETRY_AFTER_S);
            plan.step = run.stop().filter(|_| run.is_outdated || now_s - run.since_s >= pause_s);
            Err(error.clone())
        }
        (Some(run @ Run { state: State::Waiting(cause), .. }), _) => {
            plan.step = run.stop().filter(|_| run.is_outdated);
            if now_s - run.since_s >= MAX_PENDING_S { Err(cause.message.clone()) } else { Ok(cause.message.clone()) }
        }
        (Some(run), _) => {
            plan.step = run.stop().filter(|_| run.state == State::Stopping);
            Ok(run.activity().message)
        }
        (None, Some(blocker)) => {
            plan.has_finalizer &= !(blocker.reason == NAMESPACE_DELETED && is_deleting(backup));
            Err(blocker.message.clone())
        }
        (None, None) => {
            plan.step = Some(Step::Start);
            Ok(starting().message)
        }
    };
    let cause = match result {
        Ok(message) => Cause::new("Removing", message),
        Err(error) if status.is_complete() => Cause::new(
            REMOVAL_FAILED,
            format!("the data can't be deleted: {error}. To keep the data instead, set spec.deletionPolicy to Retain"),
        ),
        Err(error) => {
            // The cause of the failed backup usually also prevents this. It must not block the deletion.
            plan.has_finalizer &= !is_deleting(backup);
            Cause::new(REMOVAL_FAILED, format!("partial data may remain in the destination: {error}"))
        }
    };
    report::set(&mut status.conditions, DATA_REMOVED, false, &cause, now_s);
    if is_deleting(backup) {
        status.message = cause.message;
    }
}
