//! The conditions of a StorageCluster. `docs/troubleshooting.md` lists every reason with its remedy.

use std::collections::BTreeSet;

use annulus_access::Clients;
use annulus_client::MemberState;
use annulus_client::admin::PlannedMember;
use annulus_crds::backup::phases;
use annulus_crds::integrity::{self, IntegrityStatus};
use annulus_crds::standby::Role;
use annulus_crds::standby::phases::{PROMOTED, PROMOTING};
use annulus_crds::storage_cluster::MemberStatus;
use annulus_crds::{StorageClusterStatus, auto_grow, quantity, security};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use super::description::describe;
use super::health;
use super::integrity::{
    describe_damage, describe_disputes, describe_last_check, describe_lost_writes, describe_volumes, is_recent,
};
use super::members::{loses_volume, member_problem, restarting, volume_note};
use crate::clusters::model::{Cluster, Leftovers, Member, Observed};
use crate::clusters::plan::{
    Action, Damaged, Gate, Growth, PartitionsAtRisk, Passes, Plan, growth, partitions_at_risk, uneven,
};
use crate::clusters::validate::Problem;
use crate::custom_resources::hibernation::{HIBERNATED, WAKING};
use crate::security::blocker::Reason;
use crate::stores::StoreView;

/// A condition without its times.
struct Finding {
    kind: &'static str,
    holds: Option<bool>,
    reason: String,
    message: String,
}

impl Finding {
    fn new(kind: &'static str, holds: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { kind, holds: Some(holds), reason: reason.to_owned(), message: message.into() }
    }

    fn unknown(kind: &'static str, message: &str) -> Self {
        Self { kind, holds: None, reason: "Unknown".to_owned(), message: message.to_owned() }
    }
}

pub(super) const HEALTHY: &str = "Healthy";
const HANDED_OVER: &str = "HandedOver";
const NO_REPORT: &str = "no member reports the state of the store";
const STOPPED: &str = "spec.hibernate is true, so the members are stopped; they start with their data when it is false";

pub(super) fn conditions(
    observed: &Observed,
    plan: &Plan,
    problems: &[Problem],
    failure: Option<&str>,
    status: &StorageClusterStatus,
    before: &StorageClusterStatus,
) -> Vec<Condition> {
    let view = observed.store_view();
    let at_risk = view.map(|view| partitions_at_risk(observed, view)).unwrap_or_default();
    let findings = [
        available(observed, view, at_risk.without_quorum, before),
        progressing(plan, problems, failure),
        degraded(observed, plan, status),
        ring_balanced(view),
        zones_balanced(observed, view),
        quorum_at_risk(observed, view, at_risk),
        disk_pressure(observed, before),
        data_intact(observed, status.integrity.as_ref()),
        scale_down_blocked(plan, problems),
        security_ready(observed, before),
        healthy(observed),
    ];
    let now = Time(Timestamp::from_second(observed.now_s).unwrap_or_default());
    let (ready, stalled) = (ready(observed, &findings[0], status), stalled(&findings[0], plan, problems, before));
    let findings = findings
        .into_iter()
        .chain(volumes_can_grow(observed, plan, failure))
        .chain(restored(before))
        .chain(following(observed, before))
        .chain([ready])
        .chain(stalled);
    findings.map(|finding| condition(finding, observed.cluster.generation, &now, before)).collect()
}

/// The summary for kstatus, the library with which Flux and other tools judge a resource.
fn ready(observed: &Observed, available: &Finding, status: &StorageClusterStatus) -> Finding {
    let kind = "Ready";
    match &*status.phase {
        _ if observed.is_hibernated() => Finding::new(kind, true, HIBERNATED, STOPPED),
        "Running" | "Paused" if available.reason == HANDED_OVER && observed.cluster.spec.standby.is_none() => {
            Finding::new(kind, true, HANDED_OVER, &available.message)
        }
        _ if available.holds != Some(true) => Finding::new(kind, false, "NotAvailable", &available.message),
        _ if is_changing_role(observed, status) => {
            Finding::new(kind, false, "Changing", "see status.standby and status.handOver")
        }
        "Running" | "Paused" => {
            Finding::new(kind, true, "Settled", "the store serves, and the operator changes nothing")
        }
        phase => Finding::new(kind, false, "Changing", format!("the store serves, and its phase is {phase}")),
    }
}

/// Whether the store does not have the role of its spec yet, or does not keep up as a standby.
fn is_changing_role(observed: &Observed, status: &StorageClusterStatus) -> bool {
    let Cluster { spec, generation, .. } = &observed.cluster;
    let standby = status.standby.as_ref().filter(|standby| standby.observed_generation >= *generation);
    let is_settled =
        standby.is_some_and(|standby| matches!(&*standby.reason, "UpToDate" | "AwaitingHandOver" | PROMOTED));
    spec.hand_over.is_some() || (spec.standby.is_some() && !is_settled)
}

fn following(observed: &Observed, before: &StorageClusterStatus) -> Option<Finding> {
    let standby =
        before.standby.as_ref().filter(|it| observed.cluster.spec.standby.is_some() && it.phase != PROMOTED)?;
    let holds = matches!(&*standby.reason, "UpToDate" | "AwaitingHandOver" | PROMOTING);
    Some(Finding::new("Following", holds, &standby.reason, &standby.message))
}

/// Describes a store whose members work.
fn serving(cluster: &Cluster) -> (bool, &'static str, String) {
    let (holds, reason, message) = match cluster.role.as_ref().map_or(Role::Primary, |role| role.name) {
        Role::Primary if !cluster.service_names.contains(&cluster.name) => (
            false,
            "Superseded",
            "a store with this name in its spec.alias has the data, and serves the applications: delete this store",
        ),
        Role::Primary => (true, "Serving", "every partition has a quorum"),
        Role::Standby if cluster.awaits_first_copy() => {
            (false, "FirstCopy", "the standby has no complete point yet; see spec.standby and status.standby")
        }
        Role::Standby => (true, "Standby", "every partition has a quorum; a standby serves only stale reads"),
        Role::HandingOver => (
            false,
            "HandingOver",
            "the store rejects writes for a switchover; see status.handOver, or docs/troubleshooting.md#handover",
        ),
        Role::HandedOver => {
            (false, HANDED_OVER, "its standby has become the primary: delete the store, or let it follow")
        }
        Role::Replaced => {
            (false, "Replaced", "its standby was promoted without the last writes, so the store rejects writes")
        }
    };
    (holds, reason, message.to_owned())
}

/// Makes kstatus report a failure instead of waiting.
fn stalled(available: &Finding, plan: &Plan, problems: &[Problem], before: &StorageClusterStatus) -> Option<Finding> {
    // The other gates can open without help, and a rollout must not fail for them.
    let needs_help =
        [Gate::StoreLost, Gate::SeveralStores, Gate::ForeignVolume, Gate::DrainRefused, Gate::SecurityUnsupported];
    // A Secret or a node for the Job may still arrive.
    let has_failed = before.restore.as_ref().is_some_and(|it| matches!(&*it.reason, "JobFailed" | "BackupUnusable"));
    let (reason, message) = if available.reason == "RestoreFailed" && has_failed {
        ("RestoreFailed", available.message.clone())
    } else if available.reason == "Replaced" && before.standby.is_none() {
        ("Replaced", available.message.clone())
    } else if let Some(problem) = problems.first() {
        ("InvalidSpec", format!("{}: {}", problem.field, problem.message))
    } else {
        ("NeedsHelp", plan.wait.as_ref().filter(|wait| needs_help.contains(&wait.gate))?.message.clone())
    };
    Some(Finding::new("Stalled", true, reason, message))
}

fn restored(before: &StorageClusterStatus) -> Option<Finding> {
    let restore = before.restore.as_ref()?;
    Some(Finding::new("Restored", restore.phase == phases::COMPLETED, &restore.reason, &restore.message))
}

/// Explains why a store that waits for its restore rejects clients. Only a restore that needs help raises an alert.
fn unrestored(before: &StorageClusterStatus) -> (bool, &'static str, String) {
    let restore = before.restore.as_ref();
    match restore.filter(|it| !matches!(&*it.reason, "ClusterNotReady" | "PodStarting" | "Running" | "NodeDown")) {
        Some(restore) => (false, "RestoreFailed", restore.message.clone()),
        None => (false, "Restoring", "the store rejects clients until it is restored; see status.restore".to_owned()),
    }
}

fn condition(finding: Finding, generation: i64, now: &Time, before: &StorageClusterStatus) -> Condition {
    let status = match finding.holds {
        Some(true) => "True",
        Some(false) => "False",
        None => "Unknown",
    };
    let known = before.conditions.iter().find(|known| known.type_ == finding.kind && known.status == status);
    Condition {
        type_: finding.kind.to_owned(),
        status: status.to_owned(),
        reason: finding.reason,
        message: finding.message,
        observed_generation: Some(generation),
        last_transition_time: known.map_or_else(|| now.clone(), |known| known.last_transition_time.clone()),
    }
}

fn security_ready(observed: &Observed, before: &StorageClusterStatus) -> Finding {
    let kind = security::CONDITION;
    match &before.security {
        None => Finding::unknown(kind, "not checked yet; if this persists, upgrade the chart annulus-crds"),
        Some(status) if status.observed_generation < observed.cluster.generation => {
            Finding::unknown(kind, "not checked yet")
        }
        Some(status) if status.waits_for.is_empty() => {
            Finding::new(kind, true, "InEffect", "the security settings are in effect")
        }
        Some(status) => Finding::new(kind, false, &status.waits_for, &status.message),
    }
}

/// Whether a new store still rejects all clients, because it has no access rules yet.
pub(super) fn lacks_rules(observed: &Observed, before: &StorageClusterStatus) -> bool {
    let was_available = before.conditions.iter().any(|it| it.type_ == "Available" && it.status == "True");
    let ready = observed.members.values().filter(|member| member.is_ready());
    let mut reports = ready.filter_map(|member| member.answer.as_ref()?.security());
    // Version 1 usually has only the initial settings, which the store writes itself.
    let is_initial = |version: u64| match (version, &before.security) {
        (1, Some(status)) => {
            let unwritten = [Reason::NotMade, Reason::StoreUnreachable, Reason::StepWaits];
            status.policy_version != 1 || unwritten.iter().any(|reason| reason.name() == status.waits_for)
        }
        _ => version == 0,
    };
    !was_available
        && reports.any(|report| report.clients == Clients::Authenticated && is_initial(report.policy_version))
}

fn available(observed: &Observed, view: Option<&StoreView>, lost: usize, before: &StorageClusterStatus) -> Finding {
    let (holds, reason, message) = match view {
        None if observed.is_ending() => (false, "Deleting", "the StorageCluster is being deleted".to_owned()),
        None if observed.cluster.spec.hibernate => (false, HIBERNATED, STOPPED.to_owned()),
        None if observed.is_waking() => {
            (false, WAKING, "the members are starting after a hibernation; see status.plan".to_owned())
        }
        None if observed.cluster.leftovers != Leftovers::None => {
            (false, "VolumesFound", "an earlier StorageCluster of this name left volumes; see status.plan".to_owned())
        }
        None if observed.was_made() => (false, "Unreachable", format!("{NO_REPORT}; see status.plan")),
        None => (false, "NotMade", "the store is being created".to_owned()),
        Some(_) if lost > 0 => (false, "QuorumLost", format!("{} no quorum", partitions(lost, "has", "have"))),
        Some(view) => {
            let is_ready = |member: &PlannedMember| observed.members.get(&member.name).is_some_and(Member::is_ready);
            if !view.plan.members.iter().any(is_ready) {
                (false, "NoneReady", "no pod passes its readiness probe, so the Service has no endpoints".to_owned())
            } else if lacks_rules(observed, before) {
                (
                    false,
                    "NoAccessRules",
                    "the members are waiting for their first access rules; see status.security".to_owned(),
                )
            } else if observed.is_service_silent {
                let message = format!("the Service {} does not accept connections yet", observed.cluster.name);
                (false, "ServiceNotReady", message)
            } else if observed.cluster.spec.restore.is_some() {
                unrestored(before)
            } else {
                serving(&observed.cluster)
            }
        }
    };
    Finding::new("Available", holds, reason, message)
}

/// `1 partition has` or `7 partitions have`.
fn partitions(count: usize, one: &str, many: &str) -> String {
    if count == 1 { format!("1 partition {one}") } else { format!("{count} partitions {many}") }
}

fn ring_balanced(view: Option<&StoreView>) -> Finding {
    let kind = "RingBalanced";
    match view {
        None => Finding::unknown(kind, NO_REPORT),
        Some(view) if view.plan.settled => Finding::new(kind, true, "Settled", "all moves have finished"),
        Some(_) => Finding::new(
            kind,
            false,
            "Moving",
            "replicas are moving to other members; no action is needed while status.plan.movesLeft decreases",
        ),
    }
}

fn zones_balanced(observed: &Observed, view: Option<&StoreView>) -> Finding {
    let kind = "ZonesBalanced";
    let Some(view) = view else { return Finding::unknown(kind, NO_REPORT) };
    let Some(uneven) = uneven(observed, view) else {
        return Finding::new(kind, true, "Even", "the members are distributed evenly over the zones");
    };
    let remedy = if observed.cluster.spec.topology.rebalance {
        "the operator moves one member at a time while the store is healthy"
    } else {
        "to let the operator move members, set spec.topology.rebalance to true"
    };
    let ((crowded, most), (sparse, fewest)) = (uneven.crowded, uneven.sparse);
    let message = format!("zone {crowded} has {most} members, and zone {sparse} has {fewest}; {remedy}");
    Finding::new(kind, false, "Uneven", message)
}

/// With `replicationFactor: 1` the condition is False, because the user chose that risk and a permanent alert would be
/// ignored.
fn quorum_at_risk(observed: &Observed, view: Option<&StoreView>, at_risk: PartitionsAtRisk) -> Finding {
    let kind = "QuorumAtRisk";
    let Some(view) = view else { return Finding::unknown(kind, NO_REPORT) };
    if at_risk.without_quorum == 0 && at_risk.without_spare_voter == 0 {
        return if view.replication_factor() == 1 && observed.cluster.spec.replication_factor > 1 {
            let message =
                "each partition has only one replica, until there are enough members for spec.replicationFactor";
            Finding::new(kind, true, "NoneToSpare", message)
        } else if view.replication_factor() == 1 {
            Finding::new(kind, false, "SingleReplica", single_replica(view))
        } else {
            Finding::new(kind, false, "Enough", "every partition can lose a replica")
        };
    }
    let (names, only_restart) = restarting(observed, view);
    let damaged = Damaged::of(observed, view);
    let only_restart = only_restart && damaged.names().next().is_none();
    let damaged =
        damaged.names().filter(|name| !names.contains(name)).map(|name| format!("the damaged replicas of {name}"));
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).chain(damaged).take(NAMED).collect();
    let names = if names.is_empty() { "some members".to_owned() } else { names.join(", ") };
    if at_risk.without_quorum > 0 {
        let lost = partitions(at_risk.without_quorum, "has", "have");
        let message = format!(
            "{lost} no quorum and can't be read or written: bring back {names}. If their volumes are \
             permanently lost, run `{}`",
            observed.cluster.recover_command()
        );
        return Finding::new(kind, true, "QuorumLost", message);
    }
    let risk = partitions(at_risk.without_spare_voter, "would lose its quorum", "would lose their quorum");
    let message = if only_restart {
        format!("{names} is restarting; until it is ready, {risk} if one more member fails")
    } else {
        format!("{risk} if one more member fails; not ready or not reachable: {names}")
    };
    Finding::new(kind, true, "NoneToSpare", message)
}

/// Maximum number of names in a message.
const NAMED: usize = 8;

fn single_replica(view: &StoreView) -> String {
    let holds = |member: &&PlannedMember| matches!(member.state, MemberState::Active | MemberState::Joining);
    let remedy = match view.plan.members.iter().filter(holds).count() {
        holders @ 3.. => format!("{holders} members could hold 3 replicas: set spec.replicationFactor to 3"),
        _ => "to survive that, set spec.replicas and spec.replicationFactor to 3".to_owned(),
    };
    format!("replicationFactor is 1: each partition is lost with its only member; {remedy}")
}

/// Disk usage at which `DiskPressure` becomes True.
const PRESSURE_PERCENT: u64 = 80;
/// Disk usage below which it becomes False again.
const RELIEF_PERCENT: u64 = 75;
/// The message rounds the percentage down to this step, because each change of the status starts a round.
const PERCENT_STEP: u64 = 5;

/// Whether a member's disk is nearly full. A disk of unknown size is not.
fn disk_pressure(observed: &Observed, before: &StorageClusterStatus) -> Finding {
    let kind = "DiskPressure";
    let used_percent = |member: &Member| {
        let answer = member.answer.as_ref()?;
        let (total, free) = (answer.disk_bytes_total?, answer.disk_bytes_free?);
        total.saturating_sub(free).saturating_mul(100).checked_div(total)
    };
    let disks: Vec<(u64, &str)> =
        observed.members.iter().filter_map(|(name, member)| Some((used_percent(member)?, name.as_str()))).collect();
    let Some((fullest, name)) = disks.iter().max_by_key(|(percent, _)| percent) else {
        return Finding::unknown(kind, "no member reports the size of its disk");
    };
    let held = before.conditions.iter().any(|known| known.type_ == kind && known.status == "True");
    let limit = if held { RELIEF_PERCENT } else { PRESSURE_PERCENT };
    if *fullest < limit {
        let message = format!("no disk is more than {PRESSURE_PERCENT} % full");
        return Finding::new(kind, false, "Enough", message);
    }
    let others = disks.iter().filter(|(percent, _)| *percent >= limit).count() - 1;
    let others = if others == 0 { String::new() } else { format!(", and {others} more are nearly full") };
    let remedy = match observed.cluster.spec.storage.auto_grow {
        Some(_) => "see the condition VolumesCanGrow,",
        None => "raise spec.storage.size",
    };
    let message = format!(
        "the disk of {name} is {} % full{others}: {remedy} or delete keys. A member with a full \
         disk rejects writes but accepts deletes",
        fullest / PERCENT_STEP * PERCENT_STEP
    );
    Finding::new(kind, true, "NearlyFull", message)
}

fn volumes_can_grow(observed: &Observed, plan: &Plan, failure: Option<&str>) -> Option<Finding> {
    let spec = &observed.cluster.spec;
    let (settings, max) = spec.storage.auto_grow.as_ref().map(|it| (it, &it.max_size))?;
    let resizes = plan.actions.iter().any(|it| matches!(it, Action::GrowVolume { .. } | Action::ResizeVolume { .. }));
    let (holds, reason, message) = match (growth(observed)?, failure.filter(|_| resizes)) {
        _ if spec.paused => {
            (false, "Paused", "spec.paused is true; the volumes grow again when it is false".to_owned())
        }
        _ if spec.hibernate => (false, HIBERNATED, STOPPED.to_owned()),
        (_, Some(failure)) => (false, "ResizeStuck", failure.to_owned()),
        (Growth::Stuck(cause), _) => (false, "ResizeStuck", cause),
        (Growth::Idle, _) => {
            let percent = settings.threshold_percent;
            (true, "BelowThreshold", format!("the volumes grow up to {max} when a disk is {percent} % full"))
        }
        (Growth::Due { bytes, .. } | Growth::Growing { bytes }, _) => {
            (true, "Growing", format!("the volumes are growing to {}", quantity::text(bytes)))
        }
        (Growth::NotExpandable { member }, _) => {
            let message = format!(
                "the storage class of claim {member} does not allow expansion: set its allowVolumeExpansion if its driver supports \
                 that, or raise spec.replicas for more space"
            );
            (false, "NotExpandable", message)
        }
        (Growth::MaximumReached, _) => {
            let message = format!(
                "the volumes have reached spec.storage.autoGrow.maxSize ({max}): for more space, raise it or spec.replicas"
            );
            (false, "MaximumReached", message)
        }
    };
    Some(Finding::new(auto_grow::CONDITION, holds, reason, message))
}

fn data_intact(observed: &Observed, status: Option<&IntegrityStatus>) -> Finding {
    let kind = integrity::CONDITION;
    let Some(status) = status else { return Finding::unknown(kind, "no member reports checks of its data") };
    let places = |is_repaired: bool| {
        let volumes = status.quarantines.iter().filter(|it| it.rejoined == is_repaired);
        let volumes = describe_volumes(volumes.filter(|it| !is_repaired || is_recent(&it.found_at, observed.now_s)));
        let replicas = describe_damage(status.damage.iter().filter(|damage| damage.repaired == is_repaired));
        replicas.into_iter().chain(volumes).reduce(|replicas, volumes| format!("{replicas}; {volumes}"))
    };
    let damaged = places(false).map(|places| {
        format!(
            "damage is not repaired yet: {places}. The store copies the data again while a majority of undamaged replicas is running. \
             Without one, bring back the missing members, run `{}`, or restore a backup",
            observed.cluster.recover_command()
        )
    });
    let (holds, reason, message) = match (describe_disputes(status.disputed.iter()), damaged, places(true)) {
        (Some(disputed), Some(damaged), _) => (false, "Disputed", format!("{disputed}. Also, {damaged}")),
        (Some(disputed), None, _) => (false, "Disputed", disputed),
        (None, Some(damaged), _) => (false, "Damaged", damaged),
        (None, None, Some(places)) => {
            (true, "Repaired", format!("damage of the last 24 hours is repaired: {places}. Inspect these disks"))
        }
        (None, None, None) => (true, "NoDamage", "no member reports damage".to_owned()),
    };
    let (holds, reason, message) = match describe_lost_writes(status) {
        Some(lost) if holds => (false, "WritesLost", lost),
        Some(lost) => (false, "WritesLost", format!("{lost}. Also, {message}")),
        None => (holds, reason, message),
    };
    Finding::new(kind, holds, reason, format!("{message}. {}", describe_last_check(status)))
}

fn progressing(plan: &Plan, problems: &[Problem], failure: Option<&str>) -> Finding {
    let kind = "Progressing";
    if let Some(failure) = failure {
        return Finding::new(kind, false, "Failed", failure);
    }
    if let Some(step) = &plan.step {
        return Finding::new(kind, true, step.name(), describe(step));
    }
    if let Some(problem) = problems.first() {
        return Finding::new(kind, false, "InvalidSpec", format!("{}: {}", problem.field, problem.message));
    }
    match &plan.wait {
        Some(wait) => Finding::new(kind, wait.gate.passes() == Passes::Soon, wait.gate.name(), wait.message.clone()),
        None => Finding::new(kind, false, "Settled", "no change is in progress"),
    }
}

fn healthy(observed: &Observed) -> Finding {
    let Some((holds, reason, message)) = observed.health.as_ref().map(health::describe) else {
        return Finding::unknown(
            HEALTHY,
            "no member reports findings; members that are stopped or run an older release don't",
        );
    };
    Finding { kind: HEALTHY, holds, reason, message }
}

fn degraded(observed: &Observed, plan: &Plan, status: &StorageClusterStatus) -> Finding {
    let kind = "Degraded";
    if observed.cluster.spec.hibernate {
        return Finding::new(kind, false, HIBERNATED, STOPPED);
    }
    let keeps_volume = |member: &MemberStatus| !observed.members.get(&member.name).is_some_and(loses_volume);
    let is_healthy = |member: &&MemberStatus| {
        member.state == "Left" || (member.ready && member.state != "Unreachable" && keeps_volume(member))
    };
    let unhealthy: Vec<&MemberStatus> = status.members.iter().filter(|member| !is_healthy(member)).collect();
    let existing = status.members.iter().filter(|member| member.state != "Left").count();
    let wanted = usize::try_from(observed.cluster.spec.replicas).unwrap_or_default();
    let Some(first) = unhealthy.first() else {
        if existing < wanted && !observed.cluster.deleting {
            return Finding::new(
                kind,
                true,
                "MembersMissing",
                format!("only {existing} of {wanted} members exist; see status.plan"),
            );
        }
        let faults = status.members.iter().filter(|member| member.state != "Left").flat_map(|member| &member.faults);
        // Both ends of a link have the same message.
        let messages = BTreeSet::from_iter(faults.clone().map(|fault| fault.message.as_str()));
        if let Some(first) = faults.min_by_key(|fault| &fault.message) {
            return Finding::new(
                kind,
                true,
                &first.reason,
                Vec::from_iter(messages.into_iter().take(NAMED)).join("; "),
            );
        }
        // The pods pass their probes, but the operator waits for a member that is behind, or that the others don't reach.
        if let Some(wait) = plan.wait.as_ref().filter(|_| status.phase == kind) {
            return Finding::new(kind, true, "MemberNotReady", &wait.message);
        }
        return Finding::new(kind, false, "AllWell", "all members are ready");
    };
    let has_cause = |member: &MemberStatus| {
        !member.message.is_empty() && observed.members.get(&member.name).and_then(volume_note) != Some(&member.message)
    };
    let explained = unhealthy.iter().find(|member| has_cause(member)).unwrap_or(first);
    let why = if has_cause(explained) {
        explained.message.clone()
    } else {
        unhealthy.iter().take(NAMED).map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let verb = if unhealthy.len() == 1 { "is" } else { "are" };
    let message = format!("{} of {existing} members {verb} not ready: {why}", unhealthy.len());
    let reason = match observed.members.get(&explained.name).and_then(member_problem) {
        Some((reason, _)) => reason,
        None if observed.store_view().is_none() && !observed.was_made() => "Creating",
        None => "MemberNotReady",
    };
    Finding::new(kind, true, reason, message)
}

fn scale_down_blocked(plan: &Plan, problems: &[Problem]) -> Finding {
    let kind = "ScaleDownBlocked";
    if let Some(problem) = problems.iter().find(|problem| problem.blocks_scale_down) {
        return Finding::new(kind, true, "ReplicationFactor", format!("{}: {}", problem.field, problem.message));
    }
    match &plan.leave_held {
        Some(wait) => Finding::new(kind, true, wait.gate.name(), wait.message.clone()),
        None => Finding::new(kind, false, "Free", "nothing blocks the removal of members"),
    }
}
