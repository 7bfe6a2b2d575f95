//! Plans for a cluster whose store is reachable.
//!
//! In order of priority: repair pods, update the member list and the replication factor, drain, delete former members,
//! roll out changes.

use annulus_client::MemberState;
use annulus_client::admin::PlannedMember;
use annulus_crds::annotations;
use annulus_crds::storage_cluster::WhenScaled;
use k8s_openapi::jiff::Timestamp;

use super::changes::{Action, Plan, Step, Wait};
use super::create::{discard, foreign, is_empty};
use super::damage::Damaged;
use super::faults::{why_cut, why_hung};
use super::gate::Gate;
use super::membership::{self, Membership};
use super::objects::{create_members, ensure_objects};
use super::quorum::{is_reachable, is_usable};
use super::reasons::{pod_problem, why_new_is_silent, why_terminating, why_unheard};
use super::{migrate, rebalance, replace, replicas, roll, stranded};
use crate::clusters::model::{Member, Observed, Pod, Volume, VolumeHistory};
use crate::stores::StoreView;

pub(super) fn plan(observed: &Observed, view: &StoreView) -> Plan {
    let gone = replace::gone(observed, view);
    let mut replaced = gone.replaced.clone();
    let migrated = migrate::next(observed, view).filter(|_| replaced.is_empty());
    // A new volume comes first. While it has an obstacle, a member for another zone would have the same.
    let may_rebalance = replaced.is_empty() && migrate::outdated(observed, view).is_none();
    let rebalanced = rebalance::next(observed, view).filter(|_| may_rebalance);
    let moved = migrated.clone().or(rebalanced.map(|(member, zone)| (member, Some(zone))));
    replaced.extend(moved.iter().map(|(member, _)| member.name.clone()));
    let membership = Membership::decide(observed, view, &replaced);
    let mut plan = Plan { replacing: gone.replaced.iter().cloned().collect(), ..Plan::default() };
    mark(observed, view, &mut plan.actions);
    repair(observed, &membership, &mut plan.actions);
    create_members(
        observed,
        membership.missing,
        moved.as_ref().and_then(|(_, zone)| zone.as_deref()),
        &mut plan.actions,
    );

    let mut waits = Vec::new();
    let update = membership.step(observed, view);
    // Undrain first, because the following steps may need that member.
    plan.step = undrain(observed, view);
    let (resize, resize_wait) =
        replicas::step(observed, view).map_or_else(|wait| (None, Some(wait)), |step| (step, None));
    let [first, second] =
        if replicas::is_lower(observed, view) { [resize, update.step] } else { [update.step, resize] };
    plan.step = plan.step.or(first).or(second);
    let drains = drain(observed, view);
    waits.extend(update.held.into_iter().chain(drains.as_ref().err().cloned()));
    plan.leave_held = waits.first().cloned();
    plan.step = plan.step.or_else(|| drains.unwrap_or_default());
    plan.step = plan.step.or_else(|| remove_unneeded(observed, view, &membership, &mut plan.actions));
    if plan.step.is_none() {
        match roll::step(observed, view, !gone.replaced.is_empty()) {
            Ok(step) => plan.step = step,
            Err(wait) => waits.push(wait),
        }
    }
    waits.extend(gone.wait);
    waits.extend(membership.foreign.iter().map(|name| foreign(name, observed)));
    waits.extend(membership.unneeded.iter().filter_map(|name| stopping(observed, &membership, name)));
    waits.extend(membership.silent.iter().map(|name| why_new_is_silent(observed, name)).map(|wait| match &migrated {
        Some((member, _)) => migrate::with_remedy(wait, member),
        None => wait,
    }));
    waits.extend(resize_wait);
    waits.extend(moves(view));
    waits.extend(why_cut(observed, None));
    waits.extend(membership::staying(view).into_iter().find_map(|member| why_unhealthy(observed, view, member)));
    waits.extend(Damaged::of(observed, view).check_all("a restart of another member").err());
    waits.extend(migrate::obstacle(observed, view).or_else(|| migrate::why_unsettled(observed, view)));
    plan.evictable = evictable(observed, view, &plan);
    plan.wait = if plan.step.is_some() { None } else { waits.into_iter().next() };
    plan
}

/// Records member ids on claims. This comes before any removal, because the status can be lost.
fn mark(observed: &Observed, view: &StoreView, actions: &mut Vec<Action>) {
    let stays = |member: &PlannedMember| member.state != MemberState::Leaving;
    for member in &view.plan.members {
        let has_successor = view.plan.members.iter().any(|other| other.name == member.name && stays(other));
        let Some(actual) = observed.members.get(&member.name).filter(|actual| actual.has_volume()) else { continue };
        let recorded = actual.volume.as_ref().map(|volume| volume.history).unwrap_or_default();
        let reported = actual.answer.as_ref().and_then(|answer| answer.integrity()).map(|it| it.lost_writes.is_some());
        let history = VolumeHistory {
            recoveries: VolumeHistory::recoveries_at(view.plan.epoch).max(recorded.recoveries),
            has_lost_writes: reported.unwrap_or(recorded.has_lost_writes),
        };
        let is_marked = |volume: &Volume| {
            let is_of_store =
                volume.store == Some(observed.cluster.id) && !volume.is_retained && volume.is_kept_by_argo;
            is_of_store && volume.history == history && volume.mark.as_deref() == Some(&*member.id.to_string())
        };
        // A member that lost its data shares a claim with its old id. Record the new id.
        if (stays(member) || !has_successor) && !actual.volume.as_ref().is_some_and(is_marked) {
            actions.push(Action::MarkVolume { member: member.name.clone(), id: member.id, history });
        }
    }
}

/// Repairs the pods and claims of current and future members.
fn repair(observed: &Observed, membership: &Membership, actions: &mut Vec<Action>) {
    for name in &membership.kept {
        let is_fresh = membership.fresh.contains(name);
        ensure_objects(observed, name, is_fresh, actions);
    }
}

/// Undrains a member that is no longer in the annotation.
fn undrain(observed: &Observed, view: &StoreView) -> Option<Step> {
    let is_refused = observed.refused(Step::UNDRAIN).next().is_some();
    let ends = |member: &&PlannedMember| {
        member.state == MemberState::Draining && !observed.cluster.drain.contains(&member.name) && !is_refused
    };
    view.plan.members.iter().find(ends).map(|member| Step::Undrain { member: member.name.clone() })
}

/// Drains the next member in the annotation, if enough others remain.
fn drain(observed: &Observed, view: &StoreView) -> Result<Option<Step>, Wait> {
    let holds = |member: &&PlannedMember| matches!(member.state, MemberState::Active | MemberState::Joining);
    let holders: Vec<&PlannedMember> = view.plan.members.iter().filter(holds).collect();
    let Some(member) = holders.iter().find(|member| observed.cluster.drain.contains(&member.name)) else {
        return Ok(None);
    };
    let factor = usize::try_from(view.replication_factor()).unwrap_or(usize::MAX);
    if holders.len() <= factor {
        let message = format!(
            "{} can't be drained, because every key needs {factor} members: add a member first, or remove it from the annotation {}",
            member.name,
            annotations::DRAIN
        );
        return Err(Wait::new(Gate::DrainRefused, Some(&member.name), message));
    }
    if let Some(refused) = observed.refused(Step::DRAIN).next() {
        return Err(Wait::refused(refused, &[&member.name], &format!("draining {}", member.name)));
    }
    if is_usable(observed, member) {
        Damaged::of(observed, view).check(member.id, &format!("draining {}", member.name))?;
    }
    Ok(Some(Step::Drain { member: member.name.clone() }))
}

/// Deletes the pod of each unneeded member, then deletes or retains its claim.
fn remove_unneeded(
    observed: &Observed,
    view: &StoreView,
    membership: &Membership,
    actions: &mut Vec<Action>,
) -> Option<Step> {
    let retains = observed.cluster.spec.volume_retention.when_scaled == WhenScaled::Retain;
    let mut step = None;
    for name in &membership.unneeded {
        let Some(member) = observed.members.get(name) else { continue };
        let is_fresh = membership.fresh.contains(name);
        // The content of this volume is unknown, so retain it.
        let is_unknown = is_fresh && member.volume.as_ref().is_some_and(|volume| volume.is_bound);
        // Such a volume can have the only copy of acknowledged writes.
        let history = member.volume.as_ref().map(|volume| volume.history).unwrap_or_default();
        let is_evidence = history.has_lost_writes || history.recoveries < VolumeHistory::recoveries_at(view.plan.epoch);
        if member.pod.is_none() && (((retains || is_evidence) && !is_fresh) || is_unknown) {
            if member.volume.as_ref().is_some_and(|volume| !volume.is_retired && !volume.is_deleting) {
                actions.push(Action::RetireVolume { member: name.clone() });
            }
            continue;
        }
        let holds_nothing = is_empty(member) || stranded::is_stranded_too_long(observed, name, member);
        step = step.or_else(|| discard(name, member, is_fresh && holds_nothing));
    }
    step
}

/// Reports a former member whose pod or claim is terminating.
fn stopping(observed: &Observed, membership: &Membership, name: &str) -> Option<Wait> {
    let member = observed.members.get(name)?;
    let what = match (&member.pod, &member.volume) {
        (Some(_), _) => "pod",
        (None, Some(volume)) if volume.is_deleting => "claim",
        (None, _) => return None,
    };
    let why = if membership.fresh.contains(name) { "is not needed" } else { "has left the store" };
    let message = match &member.pod {
        Some(pod) => return Some(why_terminating(name, pod, format!("{name} {why}; its {what} is being deleted"))),
        None => format!(
            "{name} {why}; its {what} is deleted as soon as no pod uses it (see `kubectl describe persistentvolumeclaim {name} \
             --namespace {}`)",
            observed.cluster.namespace
        ),
    };
    Some(Wait::new(Gate::PodsStopping, Some(name), message))
}

/// Reports a member that is not ready or not reachable.
fn why_unhealthy(observed: &Observed, view: &StoreView, member: &PlannedMember) -> Option<Wait> {
    let actual = observed.members.get(&member.name);
    let pod = actual.and_then(|actual| actual.pod.as_ref());
    let is_ready = actual.is_some_and(Member::is_ready);
    if is_ready && is_reachable(member) {
        return None;
    }
    let due = replace::due_s(observed, view, member).and_then(|due_s| Timestamp::from_second(due_s).ok());
    let replacement = due.map(|due| format!("the operator replaces the member at {due}"));
    let then = replacement.as_deref().unwrap_or("the operator can't replace the member now");
    if let Some(wait) = actual.and_then(|actual| why_hung(&member.name, actual, then)) {
        return Some(wait);
    }
    let (gate, message) = match pod {
        Some(pod) if pod.node_is_down => (Gate::NodeDown, on_a_dead_node(observed, member, pod)),
        Some(pod) if pod.is_deleting => {
            return Some(why_terminating(
                &member.name,
                pod,
                format!("pod {} is stopping and will be recreated", member.name),
            ));
        }
        Some(_) if is_ready => (Gate::MemberBehind, why_unheard(observed, member)),
        Some(pod) => {
            let why = pod_problem(pod).map_or_else(|| format!("pod {} is not ready", member.name), str::to_owned);
            let then = replacement.filter(|_| pod.trouble.is_some()).map(|it| format!("; {it}")).unwrap_or_default();
            (Gate::MemberNotReady, why + &then)
        }
        None => (Gate::PodNotReady, format!("{} has no pod", member.name)),
    };
    Some(Wait::new(gate, Some(&member.name), message))
}

/// Describes a member on a failed node, and whether it will be replaced.
fn on_a_dead_node(observed: &Observed, member: &PlannedMember, pod: &Pod) -> String {
    let (name, node) = (&member.name, pod.node.as_deref().unwrap_or_default());
    let replacement = &observed.cluster.spec.replacement;
    let then = if replacement.max_concurrent == 0 {
        "the operator does not replace it, because spec.replacement.maxConcurrent is 0".to_owned()
    } else {
        format!("the operator replaces the member after {} s without contact", replacement.after_seconds)
    };
    format!("pod {name} is on node {node}, which is down: bring the node back, or delete it if it is lost; {then}")
}

/// Reports moves that are in progress.
fn moves(view: &StoreView) -> Option<Wait> {
    if view.plan.settled {
        return None;
    }
    let gate = view.plan.moves.iter().find_map(|planned| planned.gate.as_ref());
    let why = gate.map(|gate| format!("; one move is waiting: {}", gate.message)).unwrap_or_default();
    let message = format!("{} replicas still have to move{why}", view.plan.moves_left);
    Some(Wait::new(Gate::MovesUnderWay, None, message))
}

/// Allows one eviction if the store is healthy and idle. With fewer than three replicas every eviction causes an
/// outage, so one is always allowed: nodes must remain drainable.
fn evictable(observed: &Observed, view: &StoreView, plan: &Plan) -> u32 {
    if view.replication_factor() < 3 {
        return 1;
    }
    let is_quiet = view.plan.settled && plan.step.is_none() && roll::next(observed, view).is_none();
    let staying = membership::staying(view);
    let is_healthy =
        |actual: &Member| actual.is_settled() && actual.has_volume() && actual.links_down().next().is_none();
    let all_healthy =
        staying.iter().all(|member| is_reachable(member) && observed.members.get(&member.name).is_some_and(is_healthy));
    u32::from(is_quiet && all_healthy && Damaged::of(observed, view).is_empty())
}
