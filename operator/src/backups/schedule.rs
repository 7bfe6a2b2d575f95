//! Plans the next backup of a StorageBackupSchedule, the next expiry, and its Job that archives changes. Pure.
//!
//! The name of a backup contains its scheduled time, so a round that runs twice creates it once. Backups have a label
//! instead of an owner, so they outlive the schedule.

use std::collections::BTreeSet;

use annulus_crds::backup::SCHEDULE_LABEL;
use annulus_crds::standby::{Role, RoleStatus};
use annulus_crds::storage_backup_schedule::Period;
use annulus_crds::{
    StorageBackup, StorageBackupSchedule, StorageBackupScheduleStatus, StorageBackupSpec, StorageCluster,
};
use kube::ResourceExt;

use super::backup::{DATA_REMOVED, REMOVAL_FAILED, is_deleting};
use super::cron::Times;
use super::outcome::{Run, State, Step, starting};
use super::report::{self, Cause, STALLED, seconds};
use super::{retention, verification};
use crate::custom_resources::hibernation::HIBERNATED;
use crate::custom_resources::roles::{NOT_PRIMARY, role};
use crate::metrics::backups::Sample;

pub(super) const READY: &str = "Ready";
pub(super) const ARCHIVING: &str = "Archiving";
/// The end of the last period alone changes the status only after this time.
const PERIOD_STEP_S: i64 = 60;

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
    /// The periods that the archiver has reported in this round.
    pub(super) periods: Option<Vec<Period>>,
    pub(super) verifier: Option<Run>,
    pub(super) now_s: i64,
}

#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) status: StorageBackupScheduleStatus,
    pub(super) create: Option<StorageBackup>,
    /// The backup to delete with its data.
    pub(super) expire: Option<&'a StorageBackup>,
    pub(super) archiver: Option<Step>,
    pub(super) verifier: Option<Step>,
}

/// Returns the options of the Job that archives changes.
pub(super) fn archive_options(schedule: &StorageBackupSchedule) -> [String; 2] {
    let keep_for = schedule.spec.retention.max_age.as_deref().unwrap_or("7d");
    [format!("--name={}.continuous", schedule.name_any()), format!("--keep-for={keep_for}")]
}

/// Returns the reason why the role of a store suspends its schedule. A backup of a standby or of a copy would stop the
/// followers of the archive.
pub(super) fn role_blocker(store: &StorageCluster, schedule: &StorageBackupSchedule) -> Option<Cause> {
    let RoleStatus { name, copy_of, .. } = role(store);
    if !matches!(name, Role::Primary | Role::HandingOver) {
        return Some(Cause::new(
            NOT_PRIMARY,
            format!("the schedule runs when the store is a primary; its role is {name:?}"),
        ));
    }
    let message = "the store is a separate copy, and this is the archive of its primary: choose another destination";
    (copy_of == Some(schedule.spec.destination.name())).then(|| Cause::new(NOT_PRIMARY, message))
}

pub(super) fn plan<'a>(schedule: &StorageBackupSchedule, observed: &Observed<'a>) -> Plan<'a> {
    let (spec, now_s) = (&schedule.spec, observed.now_s);
    let mut status = schedule.status.clone().unwrap_or_default();
    status.observed_generation = schedule.metadata.generation.unwrap_or_default();
    record_results(&mut status, &observed.backups);
    record_periods(&mut status, observed.periods.as_deref());

    let times = Times::of(spec);
    let by_store = observed.blocker.clone().filter(|cause| [HIBERNATED, NOT_PRIMARY].contains(&cause.reason));
    let suspended = by_store.or_else(|| spec.suspend.then(|| Cause::new("Suspended", "spec.suspend is true")));
    let blocker = suspended.or_else(|| times.as_ref().err().cloned()).or_else(|| observed.blocker.clone());
    let invalid = times.as_ref().err().cloned().or_else(|| Times::of_verification(spec)?.err());
    let times = times.ok().filter(|_| !spec.suspend);
    let created_s = schedule.creation_timestamp().map_or(now_s, |time| time.0.as_second());
    let unfinished = observed.backups.iter().find(|it| it.status.as_ref().is_none_or(|it| it.finished_at.is_none()));
    let is_idle = blocker.is_none() && unfinished.is_none();

    let last_s = report::past_seconds(status.last_scheduled_at.as_deref(), now_s);
    let missed_s = times.as_ref().and_then(|times| times.last_between(last_s.unwrap_or(created_s), now_s));
    let start_s = missed_s.or((spec.immediate && last_s.is_none()).then_some(created_s)).filter(|_| is_idle);
    status.last_scheduled_at = start_s.or(last_s).map(report::time);
    status.next_backup_at = times.as_ref().and_then(|times| times.after(now_s)).map(report::time);
    if let (Some(times), Some(last_s), Some(start_s)) = (&times, last_s, start_s)
        && let skipped @ 1.. = times.count_between(last_s, start_s)
    {
        status.skipped_runs += skipped as i64;
        status.last_skipped_at = Some(report::time(start_s));
    }

    let (verifier, damage) =
        verification::plan(schedule, observed.verifier.as_ref(), blocker.is_some(), &mut status, now_s);
    let delay = missed_s.zip(unfinished).map(|(missed_s, backup)| delayed(missed_s, backup));
    let problem = blocker.or(invalid.clone()).or(delay).or_else(|| last_failure(&status));
    let cause = problem.clone().unwrap_or_else(|| Cause::new("Scheduled", "the next backup can start"));
    // Flux would wait for a suspended schedule that is not ready.
    report::set(&mut status.conditions, READY, problem.is_none() || spec.suspend, &cause, now_s);
    report::set_if(&mut status.conditions, STALLED, invalid.as_ref().filter(|_| !spec.suspend), now_s);
    let (archiver, archive_problem) = archive(schedule, observed, &mut status);
    status.message = problem.or(archive_problem).or(damage).map(|cause| cause.message).unwrap_or_default();
    Plan {
        status,
        create: start_s.map(|start_s| backup(schedule, start_s)),
        expire: next_expired(schedule, observed).filter(|_| is_idle),
        archiver,
        verifier,
    }
}

/// Returns the values of the metrics for a status.
pub(super) fn sample(schedule: &StorageBackupSchedule, status: &StorageBackupScheduleStatus) -> Sample {
    let (spec, success_s) = (&schedule.spec, seconds(status.last_success_at.as_deref()));
    let created_s = schedule.creation_timestamp().map_or(0, |time| time.0.as_second());
    let due_s = match (success_s, Times::of(spec)) {
        (None, _) if spec.immediate => Some(created_s),
        (_, Ok(times)) => times.after(success_s.unwrap_or(created_s)),
        (_, Err(_)) => success_s.or(Some(created_s)),
    };
    let holds = |kind| report::find(&status.conditions, kind).map(|condition| condition.status == "True");
    Sample {
        schedule: schedule.name_any(),
        success_s,
        due_s: due_s.filter(|_| !spec.suspend),
        is_archiving: (spec.continuous && !spec.suspend).then(|| holds(ARCHIVING) == Some(true)),
        is_verified: holds(verification::VERIFIED),
    }
}

fn delayed(missed_s: i64, unfinished: &StorageBackup) -> Cause {
    let (time, name) = (report::time(missed_s), unfinished.name_any());
    let detail = unfinished.status.as_ref().map(|status| status.message.as_str()).unwrap_or_default();
    Cause::new(
        "BackupDelayed",
        format!("the backup of {time} waits, because StorageBackup {name} has not ended: {detail}"),
    )
}

fn record_periods(status: &mut StorageBackupScheduleStatus, reported: Option<&[Period]>) {
    let Some(reported) = reported else { return };
    let is_close = |(known, new): (&Period, &Period)| {
        let ends = seconds(Some(&known.to)).zip(seconds(Some(&new.to)));
        known.from == new.from && ends.is_some_and(|(known_s, new_s)| (0..PERIOD_STEP_S).contains(&(new_s - known_s)))
    };
    if status.periods.len() != reported.len() || !status.periods.iter().zip(reported).all(is_close) {
        status.periods = reported.to_vec();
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
            Some((retention::time_s(backup)?, backup.name_any(), &result.message))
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
        (Some(run @ Run { state: State::Waiting(cause), .. }), None) if run.is_outdated => (stop, Some(cause.clone())),
        (Some(run @ Run { state: State::Stopping, .. }), _) => (stop, Some(run.activity())),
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
