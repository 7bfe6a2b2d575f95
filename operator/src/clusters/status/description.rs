//! The text of each step.

use crate::clusters::plan::Step;

/// Describes a step for the status, events and logs.
pub fn describe(step: &Step) -> String {
    match step {
        Step::Bootstrap { members } => format!("creating the store with {} members", members.len()),
        Step::SetMembers { change, .. } => format!("changing the members of the store: {change}"),
        Step::SetReplicationFactor { from, to, .. } => {
            format!("changing the number of replicas of each key from {from} to {to}")
        }
        Step::Drain { member } => format!("moving all replicas away from {member}"),
        Step::Undrain { member } => format!("ending the drain of {member}, so that it can hold replicas again"),
        Step::Roll { member, .. } => format!("restarting {member} with its new settings"),
        Step::DiscardPod { member, .. } => format!("deleting the pod of {member}, which is not a member"),
        Step::DiscardVolume { member, .. } => format!("deleting the volume of {member}, which is not a member"),
        Step::StopPods { pods } => format!("stopping {} pods, because the StorageCluster is being deleted", pods.len()),
        Step::Hibernate { pods } => {
            format!("stopping {} pods, because spec.hibernate is true; the volumes stay", pods.len())
        }
        Step::Finish => "finished deleting the StorageCluster; only retained volumes remain".to_owned(),
    }
}
