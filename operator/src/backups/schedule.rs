//! Plans the next backup of a StorageBackupSchedule, the next expiry, and its Job that archives changes. Pure.
//!
//! The name of a backup contains its scheduled time, so a round that runs twice creates it once. Backups have a label
//! instead of an owner, so they outlive the schedule.

use std::collections::BTreeSet;

use annulus_crds::backup::SCHEDULE_LABEL;
use annulus_crds::{StorageBackup, StorageBackupSchedule, StorageBackupScheduleStatus, StorageBackupSpec};
use kube::ResourceExt;

use super::backup::{DATA_REMOVED, REMOVAL_FAILED, is_deleting};
use super::cron::Times;
use super::outcome::{Run, State, Step, starting};
use super::report::{self, Cause, seconds};
use super::retention;

pub(super) const READY: &str = "Ready";
pub(super) const ARCHIVING: &str = "Archiving";

pub(super) struct Observed<'a> {
    /// The backups with the label of the schedule.
    pub(super) backups: Vec<&'a StorageBackup>,
    /// Names of the backups that a restore is using.
    pub(super) in_use: BTreeSet<String>,
    /// Whether the store exists and has its data.
    pub(super) has_store: bool,
    /// Reason why no Job can be created.
    pub(super) blocker: Option<Cause>,
    pub(super) archiver: Option<Run>,
    pub(super) now_s: i64,
}

#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) status: StorageBackupScheduleStatus,
    pub(super) create: Option<StorageBackup>,
    /// The backup to delete with its data.
    pub(super) expire: Option<&'a StorageBackup>,
    pub(super) archiver: Option<Step>,
    /// The first scheduled time after the last success. `None` if the schedule is suspended.
    pub(super) due_s: Option<i64>,
}

/// Returns the options of the Job that archives changes.
pub(super) fn archive_options(schedule: &StorageBackupSchedule) -> [String; 2] {
    let keep_for = schedule.spec.retention.max_age.as_deref().unwrap_or("7d");
    [format!("--name={}.continuous", schedule.name_any()), format!("--keep-for={keep_for}")]
}

pub(super) fn plan<'a>(schedule: &StorageBackupSchedule, observed: &Observed<'a>) -> Plan<'a> {
    let (spec, now_s) = (&schedule.spec, observed.now_s);
    let mut status = schedule.status.clone().unwrap_or_default();
    status.observed_generation = schedule.metadata.generation.unwrap_or_default();
    record_results(&mut status, &observed.backups);

    let times = Times::of(spec);
    let suspended = spec.suspend.then(|| Cause::new("Suspended", "spec.suspend is true"));
    let blocker = suspended.or_else(|| times.as_ref().err().cloned()).or_else(|| observed.blocker.clone());
    let times = times.ok().filter(|_| !spec.suspend);
    let created_s = schedule.creation_timestamp().map_or(now_s, |time| time.0.as_second());
    let is_unfinished = |backup: &StorageBackup| backup.status.as_ref().is_none_or(|it| it.finished_at.is_none());
    let is_idle = blocker.is_none() && !observed.backups.iter().any(|backup| is_unfinished(backup));

    let last_s = seconds(status.last_scheduled_at.as_deref());
    let missed_s = times.as_ref().and_then(|times| times.last_between(last_s.unwrap_or(created_s), now_s));
    let start_s = missed_s.or((spec.immediate && last_s.is_none()).then_some(created_s)).filter(|_| is_idle);
    status.last_scheduled_at = start_s.or(last_s).map(report::time);
    status.next_backup_at = times.as_ref().and_then(|times| times.after(now_s)).map(report::time);

    let problem = blocker.or_else(|| last_failure(&status));
    let cause = problem.clone().unwrap_or_else(|| Cause::new("Scheduled", "the next backup can start"));
    report::set(&mut status.conditions, READY, problem.is_none(), &cause, now_s);
    let (archiver, archive_problem) = archive(schedule, observed, &mut status);
    status.message = problem.or(archive_problem).map(|cause| cause.message).unwrap_or_default();

    let success_s = seconds(status.last_success_at.as_deref());
    let due_s = match (success_s, &times) {
        (None, _) if spec.immediate => Some(created_s),
        (_, Some(times)) => times.after(success_s.unwrap_or(created_s)),
        (_, None) => success_s.or(Some(created_s)),
    };
    Plan {
        status,
        create: start_s.map(|start_s| backup(schedule, start_s)),
        expire: next_expired(schedule, observed).filter(|_| is_idle),
        archiver,
        due_s: due_s.filter(|_| !spec.suspend),
    }
}

fn backup(schedule: &StorageBackupSchedule, time_s: i64) -> StorageBackup {
    let name = format!("{}-{}", schedule.name_any(), report::timestamp(time_s).strftime("%Y%m%d-%H%M%S"));
    let (cluster, destination) = (schedule.spec.cluster.clone(), schedule.spec.destination.clone());
    let mut backup = StorageBackup::new(&name, StorageBackupSpec { cluster, destination, ..Default::default() });
    backup.labels_mut().insert(SCHEDULE_LABEL.to_owned(), schedule.name_any());
    backup
}

/// The last success must still exist. The last failure stays after its StorageBackup has expired.
fn record_results(status: &mut StorageBackupScheduleStatus, backups: &[&StorageBackup]) {
    let newest = |is_complete: bool| {
        let results = backups.iter().filter(|backup| !is_deleting(backup)).filter_map(|backup| {
            let result = backup.status.as_ref().filter(|result| result.is_complete() == is_complete)?;
            Some((retention::time_s(result)?, backup.name_any(), &result.message))
        });
        results.max()
    };
    (status.last_success_at, status.last_success) =
        newest(true).map(|(time_s, name, _)| (report::time(time_s), name)).unzip();
    if let Some((time_s, name, error)) = newest(false)
        && Some(time_s) >= seconds(status.last_failure_at.as_deref())
    {
        (status.last_failure_at, status.last_failure) = (Some(report::time(time_s)), Some(format!("{name}: {error}")));
    }
}

fn last_failure(status: &StorageBackupScheduleStatus) -> Option<Cause> {
    let is_last = seconds(status.last_failure_at.as_deref()) > seconds(status.last_success_at.as_deref());
    let failure = status.last_failure.as_ref().filter(|_| is_last)?;
    Some(Cause::new("LastBackupFailed", format!("the last backup failed: {failure}")))
}

/// Backups expire one at a time. One whose data can't be deleted does not block the others.
fn next_expired<'a>(schedule: &StorageBackupSchedule, observed: &Observed<'a>) -> Option<&'a StorageBackup> {
    let is_stuck = |backup: &StorageBackup| {
        let removal = backup.status.as_ref().and_then(|status| report::find(&status.conditions, DATA_REMOVED));
        removal.is_some_and(|condition| condition.reason == REMOVAL_FAILED)
    };
    if observed.backups.iter().any(|backup| is_deleting(backup) && !is_stuck(backup)) {
        return None;
    }
    let expired = retention::expired(&schedule.spec.retention, &observed.backups, observed.now_s);
    expired.into_iter().find(|backup| !observed.in_use.contains(&backup.name_any()))
}

/// Sets the condition `Archiving`. Returns the change of the Job, and the reason why it does not archive.
fn archive(
    schedule: &StorageBackupSchedule,
    observed: &Observed<'_>,
    status: &mut StorageBackupScheduleStatus,
) -> (Option<Step>, Option<Cause>) {
    let stop = observed.archiver.as_ref().and_then(Run::stop);
    if !schedule.spec.continuous || schedule.spec.suspend {
        status.conditions.retain(|condition| condition.type_ != ARCHIVING);
        return (stop, None);
    }
    let (step, problem) = match (&observed.archiver, &observed.blocker) {
        (None, None) => (Some(Step::Start), Some(starting())),
        (None, Some(blocker)) => (None, Some(blocker.clone())),
        (Some(_), Some(blocker)) if !observed.has_store => (stop, Some(blocker.clone())),
        (Some(run), None) if run.is_outdated => (stop, Some(starting())),
        (Some(run), _) => match &run.state {
            State::Running { is_ready: true, .. } => (None, None),
            State::Running { last_error: None, .. } => {
                let message =
                    format!("the archive has no state of the last minute; see `kubectl logs job/{}`", run.name);
                (None, Some(Cause::new("ArchiveBehind", message)))
            }
            State::Succeeded(_) | State::Failed(_) => (stop, Some(starting())),
            _ => (None, Some(run.activity())),
        },
    };
    let cause = problem.clone().unwrap_or_else(|| Cause::new("UpToDate", "changes are being archived"));
    report::set(&mut status.conditions, ARCHIVING, problem.is_none(), &cause, observed.now_s);
    (step, problem)
}
