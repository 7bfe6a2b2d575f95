//! The planner: a pure function from the observed state of a cluster to the next changes.
//!
//! ```text
//!              deleted  ─▶ teardown     pods, then volumes, then the finalizer
//!  Observed ─▶ paused   ─▶ nothing
//!              volumes  ─▶ adopt        identify the store of an earlier resource
//!              no store ─▶ create       volumes and pods, then one bootstrap
//!              a store  ─▶ running      repair pods ─▶ members and replicas ─▶ drains ─▶ cleanup ─▶ rollout
//! ```
//!
//! A plan has any number of safe [`Action`]s, and at most one [`Step`] that removes something or changes the store. If
//! the next step must wait, the plan has a [`Gate`] with a message that gives the reason and the remedy. The planner is
//! level-triggered: it continues from any half-finished state.
//!
//! # Invariants
//!
//! - The planner never reads the cluster, a clock or the store.
//! - A settled cluster has an empty plan.
//! - A step deletes at most one pod or claim, unless the whole cluster is being deleted.
//! - No volume is deleted while its member is in the map of a running store, or has a pod.
//!
//! # Why `annulus dev -f` does not use this planner
//!
//! Its members are local processes. They have no claims, nodes or pod readiness, which are most of the planner's input.
//! It adds, drains and removes members with the same requests to the store.

mod adopt;
mod create;
mod gate;
mod membership;
mod quorum;
mod rebalance;
mod replace;
mod replicas;
mod roll;
mod room;
mod running;
mod stranded;
mod teardown;

use std::collections::BTreeSet;

use annulus_client::node::MemberSpec;
use annulus_client::{ClusterId, MemberId};

use crate::model::{Member, Observed, Pod, Refused, TroubleKind, Volume};
use crate::resources::{MemberName, last_of_names, new_members};

pub use gate::{Gate, Passes};
pub use quorum::{HEARD_MS, at_risk, is_heard, lasts};
pub use rebalance::uneven;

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
    /// Delete a pod that serves nothing: it has finished, is a stray, or is outdated and never joined.
    ClearPod { member: String, uid: String },
    /// Request the size in the spec for a claim: more, or less than was requested by mistake.
    ResizeVolume { member: String },
    /// Record the member id on a claim, so that the claim is never mistaken for an empty one.
    MarkVolume { member: String, id: MemberId },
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
        /// Skip the grace period, because the node is down.
        at_once: bool,
    },
    /// Delete the claim of a non-member.
    DiscardVolume { member: String, uid: String },
    /// Delete all pods at the same time, because the cluster is being deleted.
    StopPods {
        /// Pods that still need a delete request.
        pods: Vec<Stop>,
    },
    /// Remove the finalizer.
    Finish,
}

/// A pod to delete during teardown.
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
    fn new(gate: Gate, member: Option<&str>, message: impl Into<String>) -> Self {
        Self { gate, member: member.map(str::to_owned), message: message.into() }
    }

    /// Reports a change that the store rejected. `change` is a phrase such as "draining demo-a".
    fn refused(refused: &Refused, members: &[&str], change: &str) -> Self {
        let gate = if refused.reason == "quorum-at-risk" { Gate::QuorumAtRisk } else { Gate::StoreRefuses };
        let message = format!("the store rejected {change}: {}", refused.message);
        Self::new(gate, members.first().copied(), message)
    }
}

impl Plan {
    fn waiting(wait: Wait) -> Self {
        Self { wait: Some(wait), ..Self::default() }
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty() && self.step.is_none()
    }
}

/// Computes the next changes for a cluster.
pub fn plan(observed: &Observed) -> Plan {
    if observed.is_ending() {
        return teardown::plan(observed);
    }
    let cluster = &observed.cluster;
    if cluster.spec.paused {
        let message = if cluster.deleting {
            "the StorageCluster is being deleted, but spec.paused is true: the operator stops and deletes nothing until it is false"
        } else {
            "spec.paused is true; the operator changes nothing until it is false"
        };
        return Plan::waiting(Wait::new(Gate::Paused, None, message));
    }
    let mut plan = adopt::plan(observed).unwrap_or_else(|| match observed.store_view() {
        Some(view) => running::plan(observed, view),
        None => create::plan(observed),
    });
    let strays = observed.strays.iter();
    let strays = strays.map(|(name, uid)| Action::ClearPod { member: name.clone(), uid: uid.clone() });
    plan.actions.splice(0..0, marks(observed).into_iter().chain(strays));
    if cluster.deleting && !cluster.spec.deletion_protection {
        plan.wait = Some(final_backup(plan.wait.take()));
    } else if cluster.deleting && plan.step.is_none() && plan.wait.is_none() {
        plan.wait = Some(protected());
    }
    plan
}

/// Plans again after the store rejected a step, so that other steps can proceed. Returns `None` if no other step can
/// run in its place, or after too many rejections.
pub fn without(observed: &mut Observed, refused: &Step, reason: &str, message: &str) -> Option<Plan> {
    // The member list is tried twice: with and without the removals.
    const MAX_REJECTIONS: usize = 5;
    const SKIPPABLE: [&str; 4] = [Step::SET_MEMBERS, Step::SET_REPLICATION_FACTOR, Step::DRAIN, Step::UNDRAIN];
    let step = refused.name();
    if !SKIPPABLE.contains(&step) || observed.refused.len() >= MAX_REJECTIONS {
        return None;
    }
    observed.refused.push(Refused { step, reason: reason.to_owned(), message: message.to_owned() });
    Some(plan(observed))
}

/// Reports a protected cluster that was deleted anyway, for example because the admission policy is missing.
///
/// The operator keeps managing it, and the garbage collector ignores objects whose owner waits for a finalizer. Only a
/// foreground deletion removes them repeatedly. That restarts pods but loses no data, because claims have no owner.
fn protected() -> Wait {
    let message = "the StorageCluster was deleted, but spec.deletionProtection is true: the store keeps running. To delete it, set that to false";
    Wait::new(Gate::DeletionProtected, None, message)
}

/// Reports a deletion that waits for its backup. It includes another gate, which may be the cause of the wait.
fn final_backup(other: Option<Wait>) -> Wait {
    let other = other.map(|wait| format!(". Also: {}", wait.message)).unwrap_or_default();
    let message = format!(
        "the store keeps running until its final backup is complete; see status.finalBackup. To delete it without a \
         backup, remove spec.finalBackup{other}"
    );
    Wait::new(Gate::FinalBackup, None, message)
}

/// Restores missing labels and annotations, which Services and watches need to find an object.
fn marks(observed: &Observed) -> Vec<Action> {
    let mut marks = Vec::new();
    for (name, actual) in &observed.members {
        let (member, ordinal) = (name.clone(), actual.ordinal);
        if actual.volume.as_ref().is_some_and(|volume| volume.lacks_marks && !volume.is_deleting) {
            marks.push(Action::ReclaimVolume { member: member.clone(), ordinal });
        }
        if actual.pod.as_ref().is_some_and(|pod| pod.lacks_marks && !pod.is_deleting) {
            marks.push(Action::ReclaimPod { member, ordinal });
        }
    }
    marks
}

/// Adds the actions that give a member its claim, its pod and the desired volume size.
fn ensure_objects(observed: &Observed, member: &str, is_fresh: bool, actions: &mut Vec<Action>) {
    let Some(actual) = observed.members.get(member) else { return };
    let ordinal = actual.ordinal;
    if actual.volume.is_none() && is_fresh {
        actions.push(Action::CreateVolume { member: member.to_owned(), ordinal, zone: None });
    }
    match &actual.pod {
        None if is_fresh || actual.has_volume() => {
            let zone = actual.volume.as_ref().and_then(|volume| volume.zone.clone());
            actions.push(Action::CreatePod { member: member.to_owned(), ordinal, zone });
        }
        Some(pod) if !pod.is_deleting && (pod.has_ended || (is_fresh && is_outdated(observed, actual))) => {
            actions.push(Action::ClearPod { member: member.to_owned(), uid: pod.uid.clone() });
        }
        _ => {}
    }
    let wanted = annulus_crds::quantity::bytes(&observed.cluster.spec.storage.size).unwrap_or_default();
    if actual.volume.as_ref().is_some_and(|volume| is_resized(volume, wanted)) {
        actions.push(Action::ResizeVolume { member: member.to_owned() });
    }
}

/// Whether a claim should request another size. Kubernetes accepts a lower request only above the size of the volume.
fn is_resized(volume: &Volume, wanted: u64) -> bool {
    let is_lower = wanted < volume.requested_bytes && wanted > volume.capacity_bytes && volume.capacity_bytes > 0;
    let may_change = volume.may_grow != Some(false) && !volume.is_deleting;
    may_change && (volume.requested_bytes < wanted || is_lower)
}

/// Returns whether a pod was created from another template than the desired one.
fn is_outdated(observed: &Observed, member: &Member) -> bool {
    member.pod.as_ref().is_some_and(|pod| pod.template != observed.cluster.template)
}

/// Returns the highest ordinal found in the status, claims, pods and member names in the map.
///
/// If the status is lost, a new member may get the name of one that left no trace in any of these. That is harmless:
/// the store identifies members by id, and the volume is new.
pub fn last_ordinal(observed: &Observed) -> u64 {
    let cluster = &observed.cluster;
    let made = observed.members.values().map(|member| member.ordinal).max().unwrap_or_default();
    let last = made.max(cluster.last_ordinal);
    let in_map =
        observed.store_view().into_iter().flat_map(|view| &view.plan.members).map(|member| member.name.as_str());
    let is_lost = |name: &&str| !observed.members.contains_key(*name) && !cluster.known.contains_key(*name);
    let lost: BTreeSet<&str> = in_map.filter(is_lost).collect();
    last_of_names(&cluster.name, &cluster.id.to_string(), last, &lost)
}

/// Creates members under new names, in this zone if there is one.
fn create_members(observed: &Observed, count: usize, zone: Option<&str>, actions: &mut Vec<Action>) {
    let in_map = |name: &str| {
        observed.store_view().is_some_and(|view| view.plan.members.iter().any(|member| member.name == name))
    };
    let is_known = |name: &str| observed.members.contains_key(name) || observed.cluster.known.contains_key(name);
    let is_taken = |name: &str| observed.taken.contains(name) || is_known(name) || in_map(name);
    let last = last_ordinal(observed);
    let store = observed.cluster.id.to_string();
    for new in new_members(&observed.cluster.name, &store, last, is_taken).take(count) {
        let MemberName { name: member, ordinal, .. } = new;
        let zone = zone.map(str::to_owned);
        actions.push(Action::CreateVolume { member: member.clone(), ordinal, zone: zone.clone() });
        actions.push(Action::CreatePod { member, ordinal, zone });
    }
}

/// Explains why a member does not respond.
fn why_silent(name: &str, member: Option<&Member>) -> Wait {
    let wait = |gate, message: String| Wait::new(gate, Some(name), message);
    let Some(member) = member else { return wait(Gate::PodNotReady, format!("{name} is being created")) };
    if let Some(trouble) = member.volume.as_ref().and_then(|volume| volume.trouble.as_ref()) {
        return wait(Gate::VolumeNotBound, trouble.clone());
    }
    let Some(pod) = &member.pod else { return wait(Gate::PodNotReady, format!("{name} has no pod yet")) };
    match pod_problem(pod) {
        Some(pod_problem) => wait(Gate::PodNotReady, pod_problem.to_owned()),
        None if pod.ip.is_none() => {
            let look = format!("see `kubectl describe pod {name}`");
            wait(Gate::PodNotReady, format!("pod {name} has no address yet; {look}"))
        }
        None => wait(
            Gate::MemberSilent,
            format!("the member in pod {name} does not respond at its admin port; see `kubectl logs {name}`"),
        ),
    }
}

/// Reports a terminating pod, or the finalizer that blocks it.
fn why_terminating(name: &str, pod: &Pod, otherwise: String) -> Wait {
    match &pod.trouble {
        Some(trouble) if trouble.kind == TroubleKind::HeldByOthers => {
            Wait::new(Gate::HeldByOthers, Some(name), trouble.text.clone())
        }
        _ => Wait::new(Gate::PodsStopping, Some(name), otherwise),
    }
}

/// Returns a pod's problem, or else its startup stage.
fn pod_problem(pod: &Pod) -> Option<&str> {
    pod.trouble.as_ref().map(|trouble| trouble.text.as_str()).or(pod.starting.as_deref())
}

/// Like [`why_silent`], for a member that never joined.
fn why_new_is_silent(observed: &Observed, name: &str) -> Wait {
    stranded::why(observed, name).unwrap_or_else(|| why_silent(name, observed.members.get(name)))
}
