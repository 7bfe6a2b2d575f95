//! The output of the planner: actions, at most one step, and the reason to wait.

use annulus_client::node::MemberSpec;
use annulus_client::{ClusterId, MemberId};

use super::gate::Gate;
use crate::clusters::model::Refused;
use crate::clusters::model::VolumeHistory;

/// The changes of one round.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Safe changes. All of them are executed.
    pub actions: Vec<Action>,
    /// The one change that removes something or modifies the store.
    pub step: Option<Step>,
    /// Reason why the next step must wait.
    pub wait: Option<Wait>,
    /// Reason why a removal or a drain is blocked. Also set while another step runs.
    pub leave_held: Option<Wait>,
    /// Lost members that are being replaced.
    pub replacing: Vec<String>,
    /// Number of pods that the disruption budget allows to be evicted.
    pub evictable: u32,
}

impl Plan {
    pub(super) fn waiting(wait: Wait) -> Self {
        Self { wait: Some(wait), ..Self::default() }
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty() && self.step.is_none()
    }
}

/// A change that cannot lose data or availability.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Create the claim of a new member.
    CreateVolume {
        member: String,
        ordinal: u64,
        /// The zone that it has to run in; `None`: any.
        zone: Option<String>,
    },
    /// Create a pod for a claim.
    CreatePod {
        member: String,
        ordinal: u64,
        /// The zone that it has to run in; `None`: any.
        zone: Option<String>,
    },
    /// Delete a pod that serves nothing: it has finished, is a stray, is outdated and never joined, or must share a node to start.
    ClearPod { member: String, uid: String },
    /// Request the size in the spec for a claim: more, or less than was requested by mistake.
    ResizeVolume { member: String },
    /// Starts an automatic growth of all volumes with the claim of this member.
    GrowVolume { member: String, bytes: u64 },
    /// Record on a claim that it satisfies the current `spec.storage`.
    RecordStorage { member: String },
    /// Record the member id on a claim, so that the claim is never mistaken for an empty one.
    MarkVolume { member: String, id: MemberId, history: VolumeHistory },
    /// Record on a claim the store that its pod has reported.
    IdentifyVolume { member: String, store: ClusterId },
    /// Mark the claim of a removed member as retained.
    RetireVolume { member: String },
    /// Label a claim of a deleted cluster as retained.
    RetainVolume { member: String },
    /// Restore the labels and annotations of a claim.
    ReclaimVolume { member: String, ordinal: u64 },
    /// Restore the labels, annotations and owner of a pod.
    ReclaimPod { member: String, ordinal: u64 },
}

impl Action {
    /// Returns the name of the affected member.
    pub fn member(&self) -> &str {
        match self {
            Self::CreateVolume { member, .. }
            | Self::CreatePod { member, .. }
            | Self::ClearPod { member, .. }
            | Self::ResizeVolume { member }
            | Self::GrowVolume { member, .. }
            | Self::RecordStorage { member }
            | Self::RetireVolume { member }
            | Self::RetainVolume { member }
            | Self::IdentifyVolume { member, .. }
            | Self::MarkVolume { member, .. }
            | Self::ReclaimVolume { member, .. }
            | Self::ReclaimPod { member, .. } => member,
        }
    }
}

/// A change that removes something or that the store must accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Create the store.
    Bootstrap { members: Vec<MemberSpec> },
    /// Replace the member list.
    SetMembers {
        /// Only if the map still has this epoch.
        epoch: u64,
        members: Vec<MemberSpec>,
        /// Description of the change, for the status.
        change: String,
    },
    /// Change the number of replicas of each key.
    SetReplicationFactor {
        /// Only if the map still has this epoch.
        epoch: u64,
        from: u32,
        to: u32,
    },
    /// Move all replicas away from a member.
    Drain { member: String },
    /// Allow a drained member to hold replicas again.
    Undrain { member: String },
    /// Transfer a member's leaderships and delete its pod. A later round recreates the pod from the new template.
    Roll { member: String, uid: String },
    /// Delete the pod of a non-member.
    DiscardPod {
        member: String,
        uid: String,
        /// Skip the grace period, because the node is down or can't stop the pod.
        at_once: bool,
    },
    /// Delete the claim of a non-member.
    DiscardVolume { member: String, uid: String },
    /// Delete all pods at the same time, because the cluster is being deleted.
    StopPods {
        /// Pods that still need a delete request.
        pods: Vec<Stop>,
    },
    /// Delete all pods at the same time, because of `spec.hibernate`.
    Hibernate { pods: Vec<Stop> },
    /// Remove the finalizer.
    Finish,
}

/// A pod to delete during a teardown or a hibernation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stop {
    pub member: String,
    pub uid: String,
    /// Skip the grace period, because the node is down.
    pub at_once: bool,
}

impl Step {
    pub(crate) const SET_MEMBERS: &str = "SetMembers";
    pub(crate) const SET_REPLICATION_FACTOR: &str = "SetReplicationFactor";
    pub(crate) const DRAIN: &str = "DrainMember";
    pub(crate) const UNDRAIN: &str = "UndrainMember";

    /// Returns the stable name used in the status.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Bootstrap { .. } => "Bootstrap",
            Self::SetMembers { .. } => Self::SET_MEMBERS,
            Self::SetReplicationFactor { .. } => Self::SET_REPLICATION_FACTOR,
            Self::Drain { .. } => Self::DRAIN,
            Self::Undrain { .. } => Self::UNDRAIN,
            Self::Roll { .. } => "RollMember",
            Self::DiscardPod { .. } | Self::DiscardVolume { .. } => "DiscardMember",
            Self::StopPods { .. } => "StopMembers",
            Self::Hibernate { .. } => "Hibernate",
            Self::Finish => "Finish",
        }
    }

    /// Returns the affected member, if the step concerns only one.
    pub fn member(&self) -> Option<&str> {
        match self {
            Self::Drain { member }
            | Self::Undrain { member }
            | Self::Roll { member, .. }
            | Self::DiscardPod { member, .. }
            | Self::DiscardVolume { member, .. } => Some(member),
            Self::Bootstrap { .. }
            | Self::SetMembers { .. }
            | Self::SetReplicationFactor { .. }
            | Self::StopPods { .. }
            | Self::Hibernate { .. }
            | Self::Finish => None,
        }
    }
}

/// A closed gate with its explanation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    pub gate: Gate,
    pub member: Option<String>,
    /// Reason and remedy.
    pub message: String,
}

impl Wait {
    pub(super) fn new(gate: Gate, member: Option<&str>, message: impl Into<String>) -> Self {
        Self { gate, member: member.map(str::to_owned), message: message.into() }
    }

    /// Reports a change that the store rejected. `change` is a phrase such as "draining demo-a".
    pub(super) fn refused(refused: &Refused, members: &[&str], change: &str) -> Self {
        let gate = if refused.reason == "quorum-at-risk" { Gate::QuorumAtRisk } else { Gate::StoreRefuses };
        let message = format!("the store rejected {change}: {}", refused.message);
        Self::new(gate, members.first().copied(), message)
    }
}
