//! Plans the restore of a new StorageCluster, and the final backup of a deleted one. Pure.
//!
//! Both are retried until they succeed. The main rounds read the results in `status.restore` and `status.finalBackup`.

use std::collections::BTreeSet;
use std::sync::Arc;

use annulus_crds::backup::{Location, Progress, Restore, phases};
use annulus_crds::security::Clients;
use annulus_crds::{StorageBackup, StorageBackupSchedule, StorageBackupSpec, StorageCluster};
use kube::ResourceExt;

use super::backup::is_settled;
use super::job;
use super::outcome::{Run, State, Step, starting};
use super::report::{self, Cause, RETRY_AFTER_S};
use super::store::Store;
use crate::custom_resources::backups::{awaits_final_backup, awaits_restore};
use crate::custom_resources::security_settings::has_older_members;

fn progress(phase: &str, cause: Cause) -> Progress {
    Progress { phase: phase.to_owned(), reason: cause.reason.to_owned(), message: cause.message, ..Progress::default() }
}

/// Returns the options of a restore for the access rules. Resources declare these, so the store does not get those of the backup.
pub(super) fn access_options(resource: &StorageCluster) -> Vec<String> {
    let is_open = resource.spec.security.clients == Some(Clients::Open);
    let options = ["--no-policy"].into_iter().chain(is_open.then_some("--allow-open"));
    options.filter(|_| !has_older_members(resource)).map(str::to_owned).collect()
}

/// Returns the store if it would be available without its restore.
pub(super) fn restore_target(resource: &StorageCluster) -> Result<Store, Cause> {
    let mut conditions = resource.status.iter().flat_map(|status| &status.conditions);
    if !conditions.any(|it| it.type_ == "Available" && matches!(&*it.reason, "Restoring" | "RestoreFailed")) {
        return Err(Cause::new("ClusterNotReady", "the restore starts when the members are ready"));
    }
    Store::of(resource)
}

/// Returns the location of the backup, and the options that select it. `backup` is the resource that `restore` names.
pub(crate) fn source(restore: &Restore, backup: Option<&StorageBackup>) -> Result<(Location, Vec<String>), Cause> {
    if let Some(source) = &restore.source {
        let name = restore.name.iter().map(|name| format!("--name={name}"));
        let time = restore.time.iter().map(|time| format!("--time={time}"));
        let store = restore.store.iter().map(|store| format!("--store={store}"));
        return Ok((source.clone(), name.chain(time).chain(store).collect()));
    }
    let name = restore.backup.as_deref().unwrap_or_default();
    let unusable = |problem| Cause::new("BackupUnusable", format!("StorageBackup {name} {problem}; see spec.restore"));
    let backup = backup.ok_or_else(|| unusable("does not exist in this namespace"))?;
    let complete = backup.status.as_ref().filter(|status| status.phase == phases::COMPLETED);
    let stored = complete.and_then(|status| status.backup_name.as_ref()).ok_or_else(|| unusable("is not Completed"))?;
    Ok((backup.spec.destination.clone(), vec![format!("--name={stored}")]))
}

/// Plans a restore that has not finished. `blocker` is the reason why its Job can't be created.
pub(super) fn plan_restore(
    resource: &StorageCluster,
    run: Option<&Run>,
    blocker: Option<Cause>,
    now_s: i64,
) -> (Progress, Option<Step>) {
    let store_id = resource.status.as_ref().and_then(|status| status.cluster_id.as_ref());
    // A new store has the UID of its resource.
    if store_id.is_some_and(|id| Some(id) != resource.metadata.uid.as_ref()) {
        let message = "nothing was restored, because the store continues with the volumes of an earlier StorageCluster of this \
                       name. To restore, delete this resource and create it with spec.volumeRetention.adopt: Never";
        return (progress(phases::SKIPPED, Cause::new("VolumesReused", message)), None);
    }
    let Some(run) = run else {
        let step = blocker.is_none().then_some(Step::Start);
        return (progress(phases::PENDING, blocker.unwrap_or_else(starting)), step);
    };
    match &run.state {
        State::Succeeded(summary) => {
            let keys = summary.keys.map(|keys| format!(": {keys} keys")).unwrap_or_default();
            let state = summary.time.as_ref().map(|time| format!("{keys} as of {time}"));
            let (warnings, message) =
                (summary.warnings.clone(), format!("the store is restored{}", state.unwrap_or_default()));
            let cause =
                Cause::new("Completed", warnings.iter().fold(message, |text, it| format!("{text}. Warning: {it}")));
            let (backup_name, time) = (summary.name.clone(), summary.time.clone());
            let (keys, bytes) = (summary.keys, summary.bytes);
            (Progress { backup_name, time, keys, bytes, warnings, ..progress(phases::COMPLETED, cause) }, None)
        }
        State::Failed(error) => {
            let cause = Cause::new("JobFailed", format!("the restore failed, and the operator retries it: {error}"));
            let retries = run.is_outdated || now_s - run.since_s >= RETRY_AFTER_S;
            (progress(phases::FAILED, cause), run.stop().filter(|_| retries))
        }
        State::Running { .. } => (progress(phases::RUNNING, run.activity()), run.stop().filter(|_| run.is_outdated)),
        _ => (progress(phases::PENDING, run.activity()), run.stop().filter(|_| run.is_outdated)),
    }
}

/// Returns the StorageBackup that a deletion is waiting for. It has no owner, so it outlives the store.
pub(super) fn final_backup(resource: &StorageCluster) -> Option<StorageBackup> {
    let spec = &resource.spec;
    let is_ending = resource.metadata.deletion_timestamp.is_some() && !spec.paused && !spec.deletion_protection;
    let destination = spec.final_backup.as_ref().filter(|_| is_ending && awaits_final_backup(resource))?;
    let (cluster, destination) = (resource.name_any(), destination.destination.clone());
    let name = format!("{cluster}-final-{}", job::suffix(resource));
    Some(StorageBackup::new(&name, StorageBackupSpec { cluster, destination, ..Default::default() }))
}

/// Returns the progress of the final backup, and whether it must be deleted so that it can start again.
pub(super) fn plan_final_backup(wanted: &StorageBackup, existing: &StorageBackup, now_s: i64) -> (Progress, bool) {
    let (name, status) = (existing.name_any(), existing.status.clone().unwrap_or_default());
    if status.is_complete() {
        let cause = Cause::new("Completed", format!("StorageBackup {name} is complete"));
        let (backup_name, time, keys, bytes) = (status.backup_name, status.time, status.keys, status.bytes);
        return (Progress { backup_name, time, keys, bytes, ..progress(phases::COMPLETED, cause) }, false);
    }
    let waited = report::seconds(status.finished_at.as_deref()).is_some_and(|end_s| now_s - end_s >= RETRY_AFTER_S);
    let restarts = existing.spec.destination != wanted.spec.destination || (waited && is_settled(existing));
    let phase = [phases::RUNNING, phases::FAILED].into_iter().find(|phase| *phase == status.phase);
    let reason = report::find(&status.conditions, annulus_crds::storage_backup::COMPLETE).map(|it| it.reason.clone());
    let progress = Progress {
        phase: phase.unwrap_or(phases::PENDING).to_owned(),
        reason: reason.unwrap_or_else(|| starting().reason.to_owned()),
        message: format!("StorageBackup {name}: {}", status.message),
        ..Progress::default()
    };
    (progress, restarts)
}

/// Returns the progress of a final backup whose resource can't be created.
pub(super) fn rejected_final_backup(cause: Cause) -> Progress {
    progress(phases::PENDING, cause)
}

/// Returns the names of the backups that unfinished restores in the schedule's namespace may read.
pub(super) fn backups_in_use(
    schedule: &StorageBackupSchedule,
    clusters: &[Arc<StorageCluster>],
    backups: &[Arc<StorageBackup>],
) -> BTreeSet<String> {
    let restoring = clusters.iter().filter(|it| it.namespace() == schedule.namespace() && awaits_restore(it));
    let restores = restoring.filter_map(|it| it.spec.restore.as_ref());
    let (mut sources, location) =
        (restores.clone().filter_map(|restore| restore.source.as_ref()), &schedule.spec.destination);
    // A restore from the destination can read any of its backups.
    match sources.any(|source| (&source.url, &source.volume) == (&location.url, &location.volume)) {
        true => backups.iter().map(|backup| backup.name_any()).collect(),
        false => restores.filter_map(|restore| restore.backup.clone()).collect(),
    }
}
