//! Decides whether the members of a store must be stopped, or are starting again. Pure.

use annulus_crds::{StorageCluster, StorageClusterStatus};

use super::backups::awaits_final_backup;

/// Reason of every condition that a hibernation explains, in all kinds of resources.
pub(crate) const HIBERNATED: &str = "Hibernated";
/// Reason of the condition `Available` from the end of a hibernation until the store responds.
pub(crate) const WAKING: &str = "Waking";

/// Returns whether the members must not run. A final backup needs them, and a pause keeps the current state.
pub(crate) fn hibernates(resource: &StorageCluster) -> bool {
    let spec = &resource.spec;
    if spec.paused {
        return resource.status.as_ref().is_some_and(is_hibernated);
    }
    let is_ending = resource.metadata.deletion_timestamp.is_some() && !spec.deletion_protection;
    spec.hibernate && !(is_ending && awaits_final_backup(resource))
}

/// Returns whether the operator has stopped the members, or is stopping them.
pub(crate) fn is_hibernated(status: &StorageClusterStatus) -> bool {
    has_reason(status, HIBERNATED)
}

/// Returns whether the store has not responded since its last hibernation began.
pub(crate) fn has_not_returned(status: &StorageClusterStatus) -> bool {
    is_hibernated(status) || has_reason(status, WAKING)
}

fn has_reason(status: &StorageClusterStatus, reason: &str) -> bool {
    status.conditions.iter().any(|condition| condition.type_ == "Available" && condition.reason == reason)
}
