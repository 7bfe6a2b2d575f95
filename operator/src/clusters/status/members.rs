//! The members in the status of a StorageCluster.

use std::collections::BTreeMap;

use annulus_client::admin::PlannedMember;
use annulus_client::{MemberId, MemberState, state_text};
use annulus_crds::StorageClusterStatus;
use annulus_crds::storage_cluster::{DiskStatus, MemberStatus};
use k8s_openapi::jiff::Timestamp;

use crate::clusters::model::{Member, Observed, START_SECONDS, TroubleKind};
use crate::clusters::plan::{is_reachable, is_stable_voter, replacement_due_s};
use crate::stores::StoreView;

pub(super) fn members(
    observed: &Observed,
    view: Option<&StoreView>,
    before: &StorageClusterStatus,
) -> Vec<MemberStatus> {
    let mut in_map: BTreeMap<&str, &PlannedMember> = BTreeMap::new();
    for member in view.iter().flat_map(|view| &view.plan.members) {
        // A replacement can have the name of the member that leaves. Show the one that stays.
        let known = in_map.entry(&member.name).or_insert(member);
        if known.state == MemberState::Leaving {
            *known = member;
        }
    }
    let actual = observed.members.iter().filter(|(_, member)| !member.is_retired()).map(|(name, _)| name.as_str());
    // While no member reports the map, the last known members stay in the status, also if nothing is left of them.
    let may_be_gone = view.is_none() && !observed.cluster.deleting;
    let remembered = before.members.iter().filter(|known| may_be_gone && !known.id.is_empty() && known.state != "Left");
    let remembered = remembered.map(|known| known.name.as_str());
    let mut names: Vec<&str> = actual.chain(in_map.keys().copied()).chain(remembered).collect();
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(|name| member(observed, name, in_map.get(name).copied(), view, before)).collect()
}

fn member(
    observed: &Observed,
    name: &str,
    in_map: Option<&PlannedMember>,
    view: Option<&StoreView>,
    before: &StorageClusterStatus,
) -> MemberStatus {
    let empty = Member::default();
    let actual = observed.members.get(name).unwrap_or(&empty);
    let known = before.members.iter().find(|member| member.name == name);
    let pod = actual.pod.as_ref();
    let silent_since = || known.and_then(|known| known.unheard_since.clone());
    let was_member =
        known.is_some_and(|known| !known.id.is_empty()) || actual.volume.as_ref().is_some_and(|it| it.mark.is_some());
    let hibernates = observed.cluster.spec.hibernate;
    let unheard = match in_map {
        // The time until a replacement starts again when the store returns.
        _ if hibernates => Some(false),
        Some(member) => Some(is_missing(member, actual)),
        // The store does not track members that have not joined.
        None if !was_member => Some(actual.is_stranded()),
        None => view.is_some().then_some(false),
    };
    let now = Timestamp::from_second(observed.now_s).map(|now| now.to_string()).ok();
    let (replicas, leaders) = match (in_map, view) {
        (Some(member), Some(view)) => partitions(view, member.id),
        _ => (0, 0),
    };
    MemberStatus {
        name: name.to_owned(),
        // Keep the id of a member that has left, so that its volume is not mistaken for an empty one.
        id: in_map
            .map(|member| member.id.to_string())
            .or_else(|| known.map(|known| known.id.clone()))
            .unwrap_or_default(),
        zone: in_map
            .map(|member| member.zone.clone())
            .filter(|zone| !zone.is_empty())
            .or_else(|| pod.and_then(|pod| pod.zone.clone()))
            .unwrap_or_default(),
        node: pod.and_then(|pod| pod.node.clone()).unwrap_or_default(),
        state: match state(in_map, actual, view.is_some(), known) {
            state if hibernates && state != "Left" => "Hibernated",
            state => state,
        }
        .to_owned(),
        version: actual
            .answer
            .as_ref()
            .and_then(|answer| answer.other.get("version")?.as_str())
            .unwrap_or_default()
            .to_owned(),
        ready: actual.is_ready() && !in_map.is_some_and(|member| is_missing(member, actual)),
        replicas,
        leaders,
        message: message(name, actual, view),
        unheard_since: match unheard {
            Some(true) => silent_since().or(now),
            Some(false) => None,
            None => silent_since(),
        },
        replace_at: in_map
            .zip(view)
            .filter(|_| unheard == Some(true) || actual.hung_ms.is_some())
            .and_then(|(member, view)| Timestamp::from_second(replacement_due_s(observed, view, member)?).ok())
            .map(|due| due.to_string()),
        disk: known.and_then(|known| known.disk),
        faults: actual.faults.clone(),
    }
}

/// Counts the partitions that a member replicates and leads. The counts in the store's plan would include the map
/// group.
fn partitions(view: &StoreView, id: MemberId) -> (i64, i64) {
    let assignments = || view.ring.assignments().iter();
    let holds = assignments().filter(|assignment| assignment.replicas.contains(&id)).count();
    let leads = assignments().filter(|assignment| assignment.leader == Some(id)).count();
    (i64::try_from(holds).unwrap_or(i64::MAX), i64::try_from(leads).unwrap_or(i64::MAX))
}

/// Returns whether a member is unreachable. A ready member that responds is not, because a new map leader may just lack
/// its report.
fn is_missing(member: &PlannedMember, actual: &Member) -> bool {
    let is_well = actual.is_ready() && actual.answer.is_some();
    !is_reachable(member) && !is_well && !actual.is_reported_by_peers
}

/// Writes current disk usage into the status.
pub(super) fn update_disks(observed: &Observed, members: &mut [MemberStatus]) {
    for member in members {
        let answer = observed.members.get(&member.name).and_then(|actual| actual.answer.as_ref());
        let disk = answer.and_then(|answer| {
            let (total, free) = (answer.disk_bytes_total?, answer.disk_bytes_free?);
            let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
            Some(DiskStatus { total_bytes: bytes(total), used_bytes: bytes(total.saturating_sub(free)) })
        });
        member.disk = disk.or(member.disk);
    }
}

const VOLUME_DELETING: &str = "its volume claim is being deleted, so its data will be lost when its pod stops. Keep the pod running until the \
 operator has replaced the member";

const VOLUME_EMPTY: &str =
    "its volume was empty or damaged when it started, so it must copy all its data from the other members";

/// The problem of a member. It always names the member, because events and conditions repeat it.
fn message(name: &str, actual: &Member, view: Option<&StoreView>) -> String {
    // A member that has lost its data joins under its old name, while its old identity leaves.
    let is_refilled =
        view.is_some_and(|view| view.plan.members.iter().filter(|member| member.name == name).count() > 1);
    match member_problem(actual).map(|(_, text)| text).or(is_refilled.then_some(VOLUME_EMPTY)) {
        Some(text) if text.contains(name) => text.to_owned(),
        Some(text) => format!("{name}: {text}"),
        None => silence(name, actual, view).or_else(|| volume_note(actual).cloned()).unwrap_or_default(),
    }
}

/// A volume that does not grow, or has another class, is never the reason why a member is down.
pub(super) fn volume_note(actual: &Member) -> Option<&String> {
    let volume = actual.volume.as_ref()?;
    volume.resize_trouble.as_ref().or(volume.class_trouble.as_ref())
}

/// Kubernetes needs about a minute to notice a lost node. Until then, the pod is ready, and only its silence shows the loss.
fn silence(name: &str, actual: &Member, view: Option<&StoreView>) -> Option<String> {
    let member = view?.plan.members.iter().find(|member| member.name == name)?;
    let node = actual.pod.as_ref()?.node.as_ref()?;
    (actual.is_ready() && is_missing(member, actual)).then(|| {
        format!("{name} responds neither to the operator nor to the other members: check node {node} and its network")
    })
}

/// Returns whether the claim of a member of the store is being deleted.
pub(super) fn loses_volume(actual: &Member) -> bool {
    actual.is_in_a_store() && actual.volume.as_ref().is_some_and(|volume| volume.is_deleting)
}

/// Returns the reason and message for a member's problem. A claim without a volume takes precedence over an
/// unschedulable pod.
pub(super) fn member_problem(actual: &Member) -> Option<(&str, &str)> {
    if loses_volume(actual) {
        return Some(("VolumeDeleting", VOLUME_DELETING));
    }
    if actual.has_lost_data() {
        return Some(("VolumeEmpty", VOLUME_EMPTY));
    }
    let volume = actual.volume.as_ref();
    let of_volume = volume.and_then(|volume| volume.trouble.as_deref()).map(|text| ("VolumeNotBound", text));
    match actual.pod.as_ref().and_then(|pod| pod.trouble.as_ref()) {
        Some(trouble) if trouble.kind != TroubleKind::Unschedulable => Some((trouble.kind.name(), &trouble.text)),
        Some(trouble) => of_volume.or(Some((trouble.kind.name(), &trouble.text))),
        None => of_volume.or_else(|| actual.faults.first().map(|fault| (&*fault.reason, &*fault.message))),
    }
}

fn state(
    in_map: Option<&PlannedMember>,
    actual: &Member,
    knows_map: bool,
    known: Option<&MemberStatus>,
) -> &'static str {
    match in_map {
        Some(member) if is_missing(member, actual) && member.state != MemberState::Leaving => "Unreachable",
        Some(member) => match state_text(member.state) {
            "joining" => "Joining",
            "leaving" => "Leaving",
            "draining" if member.replicas == 0 => "Drained",
            "draining" => "Draining",
            _ => "Active",
        },
        None if known.is_some_and(|known| known.state == "Left") => "Left",
        None if !knows_map && actual.is_in_a_store() => {
            let lasting = ["Draining", "Drained", "Leaving"];
            lasting.into_iter().find(|state| known.is_some_and(|known| known.state == *state)).unwrap_or("Active")
        }
        None if !knows_map && known.is_some_and(|known| !known.id.is_empty()) => "Unreachable",
        None if known.is_some_and(|known| !known.id.is_empty()) => "Left",
        None if actual.answer.is_some() => "Joining",
        None => "Creating",
    }
}

/// Returns the names of unhealthy members, and whether all of them are only restarting.
pub fn restarting<'a>(observed: &'a Observed, view: &'a StoreView) -> (Vec<&'a str>, bool) {
    let staying = view.plan.members.iter().filter(|member| member.state != MemberState::Leaving);
    let unready = staying.filter(|member| {
        !observed.members.get(&member.name).is_some_and(|actual| is_stable_voter(actual) && is_reachable(member))
    });
    let names: Vec<&str> = unready.map(|member| member.name.as_str()).collect();
    let restarts = |name: &&str| {
        let actual =
            observed.members.get(*name).filter(|actual| actual.has_volume() && member_problem(actual).is_none());
        actual.is_some_and(|actual| is_restarting(actual, observed.now_s))
    };
    let all_restart = !names.is_empty() && names.iter().all(restarts);
    (names, all_restart)
}

/// Kubernetes reports a pod as ready for some time after its node was lost, so a ready pod that does not respond is not restarting.
fn is_restarting(member: &Member, now_s: i64) -> bool {
    let Some(pod) = &member.pod else { return true };
    let is_new = pod.started_s.is_none_or(|started_s| now_s.saturating_sub(started_s) < START_SECONDS);
    let is_lost = pod.is_ready && member.answer.is_none();
    !pod.node_is_down && (pod.is_deleting || (is_new && !is_lost))
}
