//! The planner: a pure function from the observed state of a cluster to the next changes.
//!
//! ```text
//!              deleted  ─▶ teardown     pods, then volumes, then the finalizer
//!  Observed ─▶ paused   ─▶ nothing
//!              stopped  ─▶ hibernate    all pods, but no volume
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
//! - A step deletes at most one pod or claim, unless the whole cluster is being deleted or hibernates.
//! - No volume is deleted while its member is in the map of a running store, or has a pod.
//! - While a replica is damaged, no step restarts, drains or removes a running member with an undamaged replica of that partition.
//! - No member is replaced for being slow, or for a link that is down.
//!
//! # Why `annulus dev -f` does not use this planner
//!
//! Its members are local processes. They have no claims, nodes or pod readiness, which are most of the planner's input.
//! It adds, drains and removes members with the same requests to the store.

mod adopt;
mod changes;
mod create;
mod damage;
mod faults;
mod gate;
mod growth;
mod hibernate;
mod membership;
mod migrate;
mod objects;
mod quorum;
mod reasons;
mod rebalance;
mod replace;
mod replicas;
mod roll;
mod room;
mod running;
mod stranded;
mod teardown;

use super::model::{Leftovers, Observed, Refused};

pub use changes::{Action, Plan, Step, Stop, Wait};
pub use damage::Damaged;
pub use gate::{Gate, Passes};
pub use growth::{Growth, growth};
pub use objects::last_ordinal;
pub use quorum::{PartitionsAtRisk, is_reachable, is_stable_voter, partitions_at_risk};
pub use rebalance::uneven;
pub use replace::due_s as replacement_due_s;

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
    let hibernation = cluster.spec.hibernate.then(|| hibernate::plan(observed));
    let mut plan = hibernation.or_else(|| adopt::plan(observed)).unwrap_or_else(|| match observed.store_view() {
        Some(view) => running::plan(observed, view),
        None => create::plan(observed),
    });
    if let Some(Growth::Due { member, bytes }) = growth(observed).filter(|_| cluster.leftovers == Leftovers::None) {
        plan.actions.push(Action::GrowVolume { member, bytes });
    }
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
