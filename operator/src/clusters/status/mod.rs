//! The status of a StorageCluster: a pure function of what was observed and planned.
//!
//! Each write of the status starts another round. So values that change all the time, the times of checks and disk usage, are
//! only updated together with another change, or once per minute.

mod conditions;
mod description;
mod health;
mod integrity;
mod members;

use annulus_client::MemberState;
use annulus_crds::storage_cluster::PlanStatus;
use annulus_crds::{StorageClusterStatus, quantity};
use k8s_openapi::jiff::Timestamp;

use super::model::{Leftovers, Observed};
use super::plan::{Action, Gate, Passes, Plan, Step, Wait, last_ordinal};
use super::validate::Problem;
use crate::kubernetes::sidecars;
use crate::stores::StoreView;

pub use description::describe;
pub use integrity::{describe_damage, describe_disputes, describe_last_check, describe_lost_writes};
pub use members::restarting;

/// Age of the last check at which the status is written again, also without another change.
const CHECK_INTERVAL_SECONDS: i64 = 60;

/// Computes the status after a round.
pub fn status(
    observed: &Observed,
    plan: &Plan,
    problems: &[Problem],
    failure: Option<&str>,
    before: &StorageClusterStatus,
) -> StorageClusterStatus {
    let store = observed.store_view();
    let members = members::members(observed, store, before);
    let ready = members.iter().filter(|member| member.ready && store.is_some()).count();
    let replicas = observed.members.values().filter(|member| !member.is_retired()).count();
    let epoch = store.map(|store| i64::try_from(store.plan.epoch).unwrap_or(i64::MAX));
    let mut status = StorageClusterStatus {
        observed_generation: observed.cluster.generation,
        phase: phase(observed, plan, problems, failure, before).to_owned(),
        replicas: i32::try_from(replicas).unwrap_or(i32::MAX),
        ready_replicas: i32::try_from(ready).unwrap_or(i32::MAX),
        selector: crate::resources::selector_text(&observed.cluster.name),
        last_checked: before.last_checked.clone(),
        volume_size: volume_size(observed),
        cluster_id: before.cluster_id.clone().or_else(|| store.map(|_| observed.cluster.id.to_string())),
        map_epoch: epoch.or(before.map_epoch),
        format_level: store.map(|store| i32::from(store.plan.format_level)).or(before.format_level),
        ring: match store {
            None => "Unknown",
            Some(store) if store.plan.settled => "Balanced",
            Some(_) => "Moving",
        }
        .to_owned(),
        image: Some(observed.cluster.image.clone()),
        last_ordinal: i64::try_from(numbered(plan, failure).max(last_ordinal(observed))).unwrap_or(i64::MAX),
        integrity: integrity::status(observed, &members, before.integrity.as_ref()),
        members,
        plan: plan_status(plan, store, failure),
        sidecars: sidecars::status(&observed.sidecars, observed.missing_sidecars, sidecars::VERSION),
        security: before.security.clone(),
        restore: before.restore.clone(),
        final_backup: before.final_backup.clone(),
        role: observed.cluster.role.clone(),
        standby: before.standby.clone(),
        hand_over: before.hand_over.clone(),
        conditions: Vec::new(),
    };
    status.conditions = conditions::conditions(observed, plan, problems, failure, &status, before);
    keep_figures(&mut status, before);
    if status != *before || is_check_due(observed, before) {
        status.last_checked = Timestamp::from_second(observed.now_s).map(|now| now.to_string()).ok();
        members::update_disks(observed, &mut status.members);
        if let Some(role) = &mut status.role {
            let point = role.last_point.as_ref().and_then(|at| at.parse::<Timestamp>().ok());
            role.lag_seconds = point.map(|point| (observed.now_s - point.as_second()).max(0));
        }
        if let Some(integrity) = &mut status.integrity {
            integrity::update_last_check(observed, &status.members, integrity);
        }
        // Conditions repeat that time, and the figures of findings.
        status.conditions = conditions::conditions(observed, plan, problems, failure, &status, before);
    }
    status
}

/// Keeps the message of the condition Healthy if only its figures have changed.
fn keep_figures(status: &mut StorageClusterStatus, before: &StorageClusterStatus) {
    let old = before.conditions.iter().find(|it| it.type_ == conditions::HEALTHY);
    let new = status.conditions.iter_mut().find(|it| it.type_ == conditions::HEALTHY);
    if let Some((old, new)) = old.zip(new).filter(|(old, new)| health::has_same_words(&old.message, &new.message)) {
        new.message.clone_from(&old.message);
    }
}

fn is_check_due(observed: &Observed, before: &StorageClusterStatus) -> bool {
    let last = before.last_checked.as_ref().and_then(|at| at.parse::<Timestamp>().ok());
    last.is_none_or(|last| observed.now_s.saturating_sub(last.as_second()) >= CHECK_INTERVAL_SECONDS)
}

/// Size of the largest volume in use.
fn volume_size(observed: &Observed) -> Option<String> {
    let volumes = observed.members.values().filter_map(|member| member.volume.as_ref());
    let sizes = volumes.filter(|volume| !volume.is_retired).map(|volume| volume.capacity_bytes);
    sizes.max().filter(|bytes| *bytes > 0).map(quantity::text)
}

/// Returns the highest ordinal created in this round, so that the status write does not lower `lastOrdinal` again.
fn numbered(plan: &Plan, failure: Option<&str>) -> u64 {
    let made = plan.actions.iter().filter_map(|action| match action {
        Action::CreateVolume { ordinal, .. } => Some(*ordinal),
        _ => None,
    });
    made.max().filter(|_| failure.is_none()).unwrap_or_default()
}

fn phase(
    observed: &Observed,
    plan: &Plan,
    problems: &[Problem],
    failure: Option<&str>,
    before: &StorageClusterStatus,
) -> &'static str {
    if observed.cluster.deleting {
        return "Deleting";
    }
    if observed.cluster.spec.paused {
        return "Paused";
    }
    if failure.is_some() {
        return "Failing";
    }
    if observed.cluster.spec.hibernate {
        return if observed.is_hibernated() { "Hibernated" } else { "Hibernating" };
    }
    if observed.is_waking() {
        return "Waking";
    }
    if observed.cluster.leftovers != Leftovers::None {
        return "Waiting";
    }
    let Some(view) = observed.store_view() else {
        return if observed.was_made() { "Unreachable" } else { "Creating" };
    };
    let spec_factor = observed.cluster.spec.replication_factor;
    let wanted = usize::try_from(observed.cluster.spec.replicas).unwrap_or_default();
    let stay = view.plan.members.iter().filter(|member| member.state != MemberState::Leaving).count();
    let rolls = observed
        .members
        .values()
        .any(|member| member.pod.as_ref().is_some_and(|pod| pod.template != observed.cluster.template));
    if observed.cluster.spec.restore.is_some() {
        "Restoring"
    } else if !plan.replacing.is_empty() {
        "Replacing"
    } else if stay != wanted || i64::from(view.replication_factor()) != i64::from(spec_factor) {
        "Scaling"
    } else if is_migrating(observed, view, plan) {
        "Migrating"
    } else if !view.plan.settled {
        "Moving"
    } else if rolls {
        "Rolling"
    } else if !problems.is_empty() {
        "Invalid"
    } else if !plan.is_empty() {
        "Mending"
    } else if let Some(wait) = &plan.wait {
        waiting_phase(observed, view, wait.gate)
    } else if observed.is_service_silent || conditions::lacks_rules(observed, before) {
        "Waiting"
    } else {
        "Running"
    }
}

/// Whether members are moving to new volumes, and no obstacle or failure has another phase.
fn is_migrating(observed: &Observed, view: &StoreView, plan: &Plan) -> bool {
    let is_blocked = |wait: &Wait| wait.gate.passes() == Passes::WithHelp || wait.gate == Gate::MemberNotReady;
    let mut members = view.plan.members.iter().filter_map(|member| observed.members.get(&member.name));
    members.any(|member| member.volume_change().is_some()) && !plan.wait.as_ref().is_some_and(is_blocked)
}

/// Distinguishes a routine restart from a failure.
fn waiting_phase(observed: &Observed, view: &StoreView, gate: Gate) -> &'static str {
    let is_member_missing =
        matches!(gate, Gate::MemberNotReady | Gate::MemberBehind | Gate::PodNotReady | Gate::PodsStopping);
    let (names, only_restart) = restarting(observed, view);
    // The map leader may only lack the report of a member.
    let is_well = |name: &&str| observed.members.get(*name).is_some_and(|it| it.is_settled());
    match gate {
        Gate::NodeDown => "NodeDown",
        Gate::HungDisk | Gate::LinkDown => "Degraded",
        _ if is_member_missing && only_restart => "Restarting",
        _ if is_member_missing && !names.iter().all(is_well) => "Degraded",
        _ => "Waiting",
    }
}

fn plan_status(plan: &Plan, view: Option<&StoreView>, failure: Option<&str>) -> Option<PlanStatus> {
    let moves_left = view.map_or(0, |view| i64::try_from(view.plan.moves_left).unwrap_or(i64::MAX));
    let bytes_left = view.map_or(0, |view| two_digits(view.plan.bytes_left));
    let wait = plan.wait.as_ref();
    if plan.step.is_none() && wait.is_none() && failure.is_none() && moves_left == 0 {
        return None;
    }
    let member = plan.step.as_ref().and_then(Step::member).or(wait.and_then(|wait| wait.member.as_deref()));
    let message = match (failure, wait, &plan.step) {
        (Some(failure), ..) => failure.to_owned(),
        (None, Some(wait), _) => wait.message.clone(),
        (None, None, Some(step)) => describe(step),
        (None, None, None) => String::new(),
    };
    Some(PlanStatus {
        step: plan.step.as_ref().map(Step::name).unwrap_or_default().to_owned(),
        member: member.unwrap_or_default().to_owned(),
        gate: wait.map(|wait| wait.gate.name()).unwrap_or_default().to_owned(),
        message,
        moves_left,
        bytes_left,
    })
}

/// Rounds up to two significant digits, so that the status changes less often.
fn two_digits(bytes: u64) -> i64 {
    let mut unit = 1_u64;
    while bytes / unit >= 100 {
        unit = unit.saturating_mul(10);
    }
    i64::try_from(bytes.div_ceil(unit).saturating_mul(unit)).unwrap_or(i64::MAX)
}
