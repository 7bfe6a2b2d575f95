//! Plans the restore of a keyspace. Pure.
//!
//! ```text
//!  spec.restore changes ─┬─▶ Skipped: a new resource has found data
//!                        ├─▶ Failed: there is data, and no `replace`
//!                        └─▶ Pending ─▶ Running ─┬─▶ Completed
//!                               ▲                └─▶ Failed
//!                               └── only without data ──┘
//! ```
//!
//! A replacement that has failed or can't start is not retried, because it would delete data at a time that the user does not expect.
//! The restore of a new keyspace is retried, because the store's owner can correct some causes without a change of this resource. Each
//! pause is as long as all earlier attempts and pauses together.

use std::sync::Arc;

use annulus_crds::backup::{Location, Restore, phases};
use annulus_crds::storage_keyspace::{KeyspaceRestore, KeyspaceRestoreStatus, keyspace_name};
use annulus_crds::{StorageBackup, StorageBackupSchedule, StorageKeyspace};
use kube::ResourceExt;
use serde_json::json;

use crate::backups::cluster;
use crate::backups::job::digest;
use crate::backups::outcome::{Run, State, Step, starting};
use crate::backups::report::{self, Cause};
use crate::custom_resources::keyspaces::{is_bound, name_in_store};

/// Time after which a replacement fails if it is not running.
const START_WITHIN_S: i64 = 600;
/// Shortest and longest pause before a failed restore starts again.
const MIN_PAUSE_S: i64 = 600;
const MAX_PAUSE_S: i64 = 6 * 3600;

/// Phrases in the messages of `annulus backup restore`, and their replacements. Longer phrases come before their parts.
const FIELDS: [(&str, &str); 7] = [
    ("list the keyspaces with --dry-run in place of --keyspace", "correct spec.restore.keyspace"),
    ("--store, or `store` on Kubernetes", "spec.restore.backup"),
    ("with --key-file", "in the encryptionSecret of the schedule or backup"),
    ("raise the quota", "raise spec.quota"),
    ("--keyspace", "spec.restore.keyspace"),
    ("--time", "spec.restore.time"),
    ("--name", "spec.restore.backup"),
];

/// Returns the status of the current `spec.restore`, if it has one yet.
pub(super) fn current(resource: &StorageKeyspace) -> Option<&KeyspaceRestoreStatus> {
    let request = request(resource.spec.restore.as_ref()?);
    resource.status.as_ref()?.restore.as_ref().filter(|status| status.request == request)
}

/// Whether `spec.restore` has not reached its final state.
pub(super) fn is_unfinished(resource: &StorageKeyspace) -> bool {
    resource.spec.restore.is_some() && !current(resource).is_some_and(is_final)
}

pub(super) fn is_final(status: &KeyspaceRestoreStatus) -> bool {
    [phases::COMPLETED, phases::SKIPPED].contains(&&*status.phase)
        || (status.phase == phases::FAILED && status.replaced_id.is_some())
}

fn request(restore: &KeyspaceRestore) -> String {
    digest(&json!(restore).to_string())
}

fn with(status: &KeyspaceRestoreStatus, phase: &str, cause: Cause) -> KeyspaceRestoreStatus {
    KeyspaceRestoreStatus {
        phase: phase.to_owned(),
        reason: cause.reason.to_owned(),
        message: cause.message,
        ..status.clone()
    }
}

/// Rewrites a message of the Job, so that it names fields of the resource. Advice about other flags is left out, because the user
/// can't set them.
fn with_fields(text: &str) -> String {
    let rewritten = |part: &str| {
        let has_other_flag = part.contains("--timeout");
        let part = FIELDS.iter().fold(part.to_owned(), |part, (phrase, field)| part.replace(phrase, field));
        let is_flag = |word: &str| word.starts_with("--");
        (!has_other_flag && !part.split([' ', '`']).any(is_flag)).then_some(part)
    };
    let text = text.replace(".\n", ". ").replace('\n', ". ");
    let parts = text.split_inclusive(". ").flat_map(|it| it.split_inclusive("; "));
    let parts = Vec::from_iter(parts.map(str::trim).filter(|part| !part.is_empty()).filter_map(rewritten));
    match parts.join(" ").trim_end_matches([';', '.']) {
        "" => "see the log of the Job in the store's namespace".to_owned(),
        text => text.to_owned(),
    }
}

/// Returns the status after a Job has failed, and the step that makes room for the next attempt.
fn failed(status: &KeyspaceRestoreStatus, run: &Run, error: &str, now_s: i64) -> (KeyspaceRestoreStatus, Option<Step>) {
    let failing_s = report::seconds(status.accepted_at.as_deref()).map_or(0, |at_s| run.since_s - at_s);
    let (retry_s, error) = (run.since_s + failing_s.clamp(MIN_PAUSE_S, MAX_PAUSE_S), with_fields(error));
    let message = match status.replaced_id {
        Some(_) => {
            format!("the restore failed, and the keyspace is unchanged. Change or remove spec.restore. Cause: {error}")
        }
        None => format!(
            "the restore failed: {error}. The operator retries it at {}, or at once if spec.restore or spec.quota changes",
            report::time(retry_s)
        ),
    };
    let step = run.stop().filter(|_| run.is_outdated || now_s >= retry_s);
    (with(status, phases::FAILED, Cause::new("JobFailed", message)), step)
}

/// Returns the first status of a restore. `id` is that of the existing keyspace.
pub(super) fn begin(
    resource: &StorageKeyspace,
    restore: &KeyspaceRestore,
    id: Option<u64>,
    now_s: i64,
) -> KeyspaceRestoreStatus {
    let status = KeyspaceRestoreStatus {
        accepted_at: Some(report::time(now_s)),
        request: request(restore),
        replaced_id: id.map(|id| id.to_string()),
        ..Default::default()
    };
    match id {
        Some(_) if !is_bound(resource) => {
            let message = "nothing was restored, because the store still has the data of this keyspace. To replace it, remove \
                           spec.restore, and then add it with replace: true";
            with(&status, phases::SKIPPED, Cause::new("DataFound", message))
        }
        Some(_) if !restore.replace => {
            let message = "nothing was restored, because the keyspace exists. To replace its data, set spec.restore.replace: true";
            with(&status, phases::FAILED, Cause::new("ReplaceNeeded", message))
        }
        _ => with(&status, phases::PENDING, starting()),
    }
}

/// Continues a restore that has begun. `blocker` is the reason why its Job can't be created.
pub(super) fn advance(
    status: &KeyspaceRestoreStatus,
    id: Option<u64>,
    run: Option<&Run>,
    blocker: Option<Cause>,
    now_s: i64,
) -> (KeyspaceRestoreStatus, Option<Step>) {
    let is_replaced = id.is_some_and(|id| status.replaced_id != Some(id.to_string()));
    let is_late = status.replaced_id.is_some()
        && report::seconds(status.accepted_at.as_deref()).is_none_or(|at_s| now_s - at_s >= START_WITHIN_S);
    match run.map(|run| (run, &run.state)) {
        Some((_, State::Succeeded(summary))) => {
            let state =
                summary.keys.zip(summary.time.as_ref()).map(|(keys, time)| format!(": {keys} keys as of {time}"));
            let message = format!("the keyspace is restored{}", state.unwrap_or_default());
            let warnings = summary.warnings.iter().map(|warning| with_fields(warning));
            let message = warnings.fold(message, |text, warning| format!("{text}. Warning: {warning}"));
            let completed = with(status, phases::COMPLETED, Cause::new("Completed", message));
            (KeyspaceRestoreStatus { time: summary.time.clone(), ..completed }, None)
        }
        None | Some((_, State::Failed(_))) if is_replaced => {
            let message = "the keyspace has been replaced, by a pod that did not report its result or by another command: check its data";
            (with(status, phases::COMPLETED, Cause::new("Replaced", message)), None)
        }
        None if is_late => {
            let message = format!(
                "the restore could not start within {} minutes, and the keyspace is unchanged. Change or remove spec.restore. \
                 Last state: {}",
                START_WITHIN_S / 60,
                status.message
            );
            (with(status, phases::FAILED, Cause::new("NotStarted", message)), None)
        }
        Some((run, State::Waiting(_) | State::Stopping)) if is_late => (status.clone(), run.stop()),
        None => (
            with(status, phases::PENDING, blocker.clone().unwrap_or_else(starting)),
            blocker.is_none().then_some(Step::Start),
        ),
        Some((run, State::Failed(error))) => failed(status, run, error, now_s),
        Some((run, state)) => {
            let phase = if matches!(state, State::Running { .. }) { phases::RUNNING } else { phases::PENDING };
            let Cause { reason, message } = run.activity();
            let cause =
                Cause::new(reason, format!("the restore runs in the store's namespace: {}", with_fields(&message)));
            (with(status, phase, cause), run.stop().filter(|_| run.is_outdated))
        }
    }
}

/// Returns the location of the backups, and the options that select one. The lists have the resources of the store.
pub(super) fn source(
    restore: &KeyspaceRestore,
    schedules: &[Arc<StorageBackupSchedule>],
    backups: &[Arc<StorageBackup>],
) -> Result<(Location, Vec<String>), Cause> {
    let unusable = |message: String| Cause::new("BackupUnusable", message);
    if let Some(name) = &restore.backup {
        let backup = backups.iter().find(|backup| backup.name_any() == *name);
        let backup =
            backup.ok_or_else(|| unusable(format!("the store has no StorageBackup {name}; see spec.restore")))?;
        return cluster::source(&Restore { backup: Some(name.clone()), ..Restore::default() }, Some(backup));
    }
    let mut found = Vec::from_iter(
        schedules.iter().filter(|it| restore.schedule.as_ref().is_none_or(|name| it.name_any() == *name)),
    );
    if found.iter().any(|schedule| schedule.spec.continuous) {
        found.retain(|schedule| schedule.spec.continuous);
    }
    let [schedule] = found[..] else {
        let mut names = Vec::from_iter(schedules.iter().map(|schedule| schedule.name_any()));
        names.sort();
        return Err(unusable(match names.is_empty() {
            true => "the store has no StorageBackupSchedule: ask its owner, or set spec.restore.backup".to_owned(),
            false => format!("set spec.restore.schedule to one of the store's schedules: {}", names.join(", ")),
        }));
    };
    let source = Some(schedule.spec.destination.clone());
    cluster::source(&Restore { source, time: restore.time.clone(), ..Restore::default() }, None)
}

/// Returns the options that name the two keyspaces. `id` is that of the existing one.
pub(super) fn options(
    resource: &StorageKeyspace,
    status: &KeyspaceRestoreStatus,
    id: Option<u64>,
    quota_bytes: u64,
) -> Vec<String> {
    let from = resource
        .spec
        .restore
        .as_ref()
        .and_then(|restore| restore.keyspace.clone())
        .unwrap_or_else(|| resource.name_any());
    let mut options = vec![
        format!("--keyspace={}", keyspace_name(&resource.namespace().unwrap_or_default(), &from)),
        format!("--as={}", name_in_store(resource)),
        format!("--quota={quota_bytes}B"),
    ];
    if let Some(replaced) = status.replaced_id.as_ref().filter(|_| id.is_some()) {
        options.extend(["--replace".to_owned(), format!("--if-id={replaced}")]);
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_fields_and_no_flags() {
        for (text, expected) in [
            (
                "`a.b` is too large; raise the quota; nothing was changed",
                "`a.b` is too large; raise spec.quota; nothing was changed",
            ),
            (
                "no response\n  Nothing was changed. Try again, or increase --timeout.",
                "no response. Nothing was changed",
            ),
            ("unknown issuer. Pass the store's CA with --ca or ANNULUS_CA.", "unknown issuer"),
            ("there is no keyspace `a.b--c`", "there is no keyspace `a.b--c`"),
            ("unexpected argument --if-id", "see the log of the Job in the store's namespace"),
        ] {
            assert_eq!(with_fields(text), expected);
        }
    }
}
