//! Decides whether a store has to wait for its restore or for its final backup. Pure.

use annulus_crds::StorageCluster;
use annulus_crds::backup::Progress;
use annulus_crds::standby::Role;

/// Returns whether the store has `spec.restore` and does not have its data yet.
pub fn awaits_restore(resource: &StorageCluster) -> bool {
    let progress = resource.status.as_ref().and_then(|status| status.restore.as_ref());
    resource.spec.restore.is_some() && !progress.is_some_and(Progress::is_finished)
}

/// Returns whether a deletion must wait for a backup. A store without data of its own needs none.
pub fn awaits_final_backup(resource: &StorageCluster) -> bool {
    let Some(status) = resource.status.as_ref().filter(|status| status.cluster_id.is_some()) else { return false };
    let is_finished = status.final_backup.as_ref().is_some_and(Progress::is_finished);
    let is_copy = status.role.as_ref().is_some_and(|role| matches!(role.name, Role::Standby | Role::HandedOver));
    resource.spec.final_backup.is_some() && !is_finished && !awaits_restore(resource) && !is_copy
}
