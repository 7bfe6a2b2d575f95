//! Plans the Job that checks all backups of a schedule. Pure.

use annulus_crds::{StorageBackupSchedule, StorageBackupScheduleStatus};
use kube::ResourceExt;

use super::cron::Times;
use super::outcome::{Run, State, Step};
use super::report::{self, Cause};

pub(super) const VERIFIED: &str = "Verified";

/// Sets the condition `Verified`. Returns the change of the Job, and the reason why the last check has failed.
///
/// A check is due until it has ended, so a Job that was replaced starts again.
pub(super) fn plan(
    schedule: &StorageBackupSchedule,
    run: Option<&Run>,
    is_blocked: bool,
    status: &mut StorageBackupScheduleStatus,
    now_s: i64,
) -> (Option<Step>, Option<Cause>) {
    let Some(times) = Times::of_verification(&schedule.spec) else {
        status.conditions.retain(|condition| condition.type_ != VERIFIED);
        return (run.and_then(Run::stop), None);
    };
    let result = match run.map(|run| &run.state) {
        Some(State::Succeeded(_)) => Some((true, Cause::new("NoDamage", "all backups were read, and have no damage"))),
        Some(State::Failed(error)) => {
            Some((false, Cause::new("VerifyFailed", format!("the check of the backups failed: {error}"))))
        }
        _ => None,
    };
    if let Some((holds, cause)) = &result {
        report::set(&mut status.conditions, VERIFIED, *holds, cause, now_s);
        status.last_verified_at = Some(report::time(now_s));
    }
    let created_s = schedule.creation_timestamp().map_or(now_s, |time| time.0.as_second());
    let since_s = report::past_seconds(status.last_verified_at.as_deref(), now_s).unwrap_or(created_s);
    let is_due = times.is_ok_and(|times| times.last_between(since_s, now_s).is_some());
    let has_backups = status.last_success.is_some() || !status.periods.is_empty();
    let step = match run {
        Some(run) => run.stop().filter(|_| result.is_some() || run.is_outdated || schedule.spec.suspend),
        None => (is_due && has_backups && !is_blocked).then_some(Step::Start),
    };
    let failure = report::find(&status.conditions, VERIFIED).filter(|condition| condition.status == "False");
    (step, failure.map(|condition| Cause::new("VerifyFailed", &condition.message)))
}
