//! Plans for a cluster whose store is not created yet or is unreachable.

use annulus_access::Clients;
use annulus_crds::security::{TlsClients, TlsMembers};

use super::changes::{Plan, Step, Wait};
use super::faults::why_hung;
use super::gate::Gate;
use super::objects::{create_members, ensure_objects};
use super::reasons::{why_new_is_silent, why_silent};
use super::stranded;
use crate::clusters::addresses;
use crate::clusters::model::{Member, Observed, START_SECONDS, Store};
use crate::custom_resources::security_settings::Settings;

pub(super) fn plan(observed: &Observed) -> Plan {
    let mut plan = Plan::default();
    let exists = observed.was_made() || matches!(observed.store, Store::Unreachable { .. });
    let members: Vec<(&String, &Member)> = observed.members.iter().filter(|(_, member)| !member.is_retired()).collect();
    if exists {
        for (name, _) in &members {
            // Never recreate a missing claim. Its member is replaced once the store is reachable.
            ensure_objects(observed, name, false, &mut plan.actions);
        }
        plan.wait = Some(why_unreachable(observed, &members));
        return plan;
    }
    let spec = &observed.cluster.spec;
    let lacks_tls = spec.tls.members != TlsMembers::Required || spec.tls.clients == Some(TlsClients::Off);
    if members.is_empty() && spec.security.clients.is_none() && lacks_tls {
        let message = "a new store requires credentials, which need TLS: remove spec.tls.members and spec.tls.clients, or set \
                       spec.security.clients to Open";
        return Plan::waiting(Wait::new(Gate::SecurityUnsupported, None, message));
    }
    let (abandoned, members) = abandoned(observed, members);
    for (name, _) in &members {
        ensure_objects(observed, name, true, &mut plan.actions);
    }
    let wanted = usize::try_from(observed.cluster.spec.replicas).unwrap_or_default();
    if members.len() < wanted {
        create_members(observed, wanted - members.len(), None, &mut plan.actions);
    }
    let next = abandoned.iter().find_map(|(name, member)| discard(name, member, true));
    if next.is_some() {
        plan.step = next;
        return plan;
    }
    if let Some((name, member)) = surplus(&members, wanted) {
        plan.step = discard(name, member, is_empty(member));
        return plan;
    }
    bootstrap(observed, &members, wanted, &mut plan);
    plan
}

type Members<'a> = Vec<(&'a String, &'a Member)>;

/// Splits the members into abandoned and usable ones.
///
/// Stranded members are not abandoned while the members that are not known to be empty could form a quorum: a bootstrap
/// may have succeeded without being recorded.
fn abandoned<'a>(observed: &Observed, members: Members<'a>) -> (Members<'a>, Members<'a>) {
    let factor = usize::try_from(observed.cluster.spec.replication_factor).unwrap_or_default();
    let could_hold = members.iter().filter(|(_, member)| !is_empty(member)).count() > factor / 2;
    let is_unprovisioned = |member: &Member| member.has_unbound_claim() && member.volume_change().is_some();
    let is_abandoned = |(name, member): &(&String, &Member)| {
        let is_going = member.volume.as_ref().is_some_and(|volume| volume.is_deleting);
        is_going || is_unprovisioned(member) || (!could_hold && stranded::is_abandoned(observed, name, member))
    };
    members.into_iter().partition(is_abandoned)
}

/// Plans the bootstrap once all members respond and none belongs to a store.
fn bootstrap(observed: &Observed, members: &[(&String, &Member)], wanted: usize, plan: &mut Plan) {
    let mut specs = Vec::new();
    for (name, member) in members {
        match &member.answer {
            Some(answer) if answer.cluster.is_some() => {
                plan.wait = Some(foreign(name, observed));
                return;
            }
            Some(answer)
                if answer.security().is_none()
                    && Settings::of_spec(&observed.cluster.spec, Clients::Authenticated).restrict_clients() =>
            {
                let message = format!(
                    "the image of {name} can't enforce spec.security and spec.tls, so the store is not created: set spec.image to a newer \
                     release"
                );
                plan.wait = Some(Wait::new(Gate::SecurityUnsupported, Some(name), message));
                return;
            }
            Some(answer) => specs.push(addresses::spec(&observed.cluster, name, answer.id, zone(member), None)),
            None => {
                plan.wait = Some(why_new_is_silent(observed, name));
                return;
            }
        }
    }
    if specs.len() == wanted {
        plan.step = Some(Step::Bootstrap { members: specs });
    } else {
        plan.wait = Some(Wait::new(Gate::PodNotReady, None, "the members' pods are being created"));
    }
}

pub(super) fn zone(member: &Member) -> &str {
    member.pod.as_ref().and_then(|pod| pod.zone.as_deref()).unwrap_or_default()
}

pub(super) fn foreign(name: &str, observed: &Observed) -> Wait {
    let message = format!(
        "the volume of {name} belongs to another store, not to this one ({}), and the operator does not use it: delete the pod and \
         the claim {name} if the other store no longer needs it",
        observed.cluster.id
    );
    Wait::new(Gate::ForeignVolume, Some(name), message)
}

/// Returns the newest member if there are too many before the bootstrap, and only if it has no data.
fn surplus<'a>(members: &[(&'a String, &'a Member)], wanted: usize) -> Option<(&'a String, &'a Member)> {
    let last = members.iter().max_by_key(|(_, member)| member.ordinal).copied();
    last.filter(|(_, member)| {
        members.len() > wanted && (is_empty(member) || member.volume.as_ref().is_none_or(|it| it.is_deleting))
    })
}

/// Returns whether a member reports that its volume belongs to no store.
pub(super) fn is_empty(member: &Member) -> bool {
    member.answer.as_ref().is_some_and(|answer| answer.cluster.is_none())
}

/// Returns the next step to delete a non-member: first its pod, then its claim.
///
/// With `holds_nothing` the claim is deleted first, because only a running pod can confirm that the volume is empty.
/// Kubernetes keeps the claim until the pod is gone.
pub(super) fn discard(name: &str, member: &Member, holds_nothing: bool) -> Option<Step> {
    let volume = member.volume.as_ref().filter(|volume| holds_nothing && member.pod.is_some() && !volume.is_deleting);
    if let Some(volume) = volume {
        return Some(Step::DiscardVolume { member: name.to_owned(), uid: volume.uid.clone() });
    }
    let at_once = member.pod.as_ref().is_some_and(|pod| pod.node_is_down || pod.is_overdue);
    match (&member.pod, &member.volume) {
        (Some(pod), _) if pod.is_deleting && (!at_once || pod.is_let_go) => None,
        (Some(pod), _) => Some(Step::DiscardPod { member: name.to_owned(), uid: pod.uid.clone(), at_once }),
        (None, Some(volume)) if !volume.is_deleting => {
            Some(Step::DiscardVolume { member: name.to_owned(), uid: volume.uid.clone() })
        }
        (None, _) => None,
    }
}

fn why_unreachable(observed: &Observed, members: &[(&String, &Member)]) -> Wait {
    let was_known = observed.cluster.known.values().any(|known| known.id.is_some());
    let gone = if was_known { gone(observed) } else { left_by_earlier(observed, members) };
    let answered: Vec<_> = members.iter().filter(|(_, member)| member.answer.is_some()).collect();
    let all_empty = answered.iter().all(|(_, member)| is_empty(member));
    if !members.is_empty() && answered.len() == members.len() && all_empty {
        let message = format!(
            "all members have started with empty volumes, so the data of store {} is lost{gone}. Restore the volumes, or delete this \
             resource and create it again for a new store",
            observed.cluster.id
        );
        return Wait::new(Gate::StoreLost, None, message);
    }
    let command = observed.cluster.recover_command();
    let recover = format!("If a majority of the volumes is permanently lost, run `{command}`");
    let emptied = members.iter().filter(|(_, member)| member.has_lost_data());
    let emptied: Vec<&str> = emptied.map(|(name, _)| name.as_str()).take(NAMED).collect();
    if 2 * emptied.len() >= members.len().max(1) {
        let message =
            format!("the store has no quorum, because {} started without data{gone}. {recover}", emptied.join(", "));
        return Wait::new(Gate::StoreUnreachable, emptied.first().copied(), message);
    }
    let then = "no leader of the map responds, so the operator replaces no member";
    if let Some(wait) = members.iter().find_map(|(name, member)| why_hung(name, member, then)) {
        return wait;
    }
    let has_majority = 2 * members.len() > usize::try_from(observed.cluster.spec.replicas).unwrap_or_default();
    let wait = match !was_known && observed.cluster.continues_earlier_store() {
        true if has_majority => attaching(members).or_else(|| starting(observed, members)),
        true => None,
        false if observed.is_waking() && gone.is_empty() => attaching(members).or_else(|| starting(observed, members)),
        false => starting(observed, members),
    };
    if let Some(wait) = wait {
        return wait;
    }
    if let Some((name, member)) = members.iter().find(|(_, member)| member.answer.is_none()) {
        let message =
            format!("no leader of the map responds; {}{gone}. {recover}", why_silent(name, Some(member)).message);
        return Wait::new(Gate::StoreUnreachable, Some(name), message);
    }
    let reason = match &observed.store {
        Store::Unreachable { reason } => reason.as_str(),
        Store::None | Store::Known(_) => "no member of the store responds",
    };
    Wait::new(
        Gate::StoreUnreachable,
        None,
        format!("the leader of the map does not respond: {reason}{gone}. {recover}"),
    )
}

/// Reports normal startup while the pods for adopted or hibernated volumes are being created.
fn attaching(members: &[(&String, &Member)]) -> Option<Wait> {
    let has_not_run =
        |member: &Member| member.pod.as_ref().is_none_or(|pod| pod.started_s.is_none() && !pod.node_is_down);
    let (name, member) = members.iter().find(|(_, member)| member.answer.is_none() && has_not_run(member))?;
    Some(why_silent(name, Some(member)))
}

/// Reports normal startup if a member started recently and no pod is failing.
fn starting(observed: &Observed, members: &[(&String, &Member)]) -> Option<Wait> {
    let started = members.iter().filter_map(|(_, member)| member.pod.as_ref()?.started_s).max()?;
    let is_new = observed.now_s.saturating_sub(started) < START_SECONDS;
    let is_in_trouble = |(_, member): &(&String, &Member)| member.pod.as_ref().is_none_or(|pod| pod.trouble.is_some());
    let message = "the members are starting, and have not elected a leader yet";
    (is_new && !members.iter().any(is_in_trouble)).then(|| Wait::new(Gate::MemberSilent, None, message))
}

/// Returns a message suffix about adopted volumes, some of which may be missing.
fn left_by_earlier(observed: &Observed, members: &[(&String, &Member)]) -> String {
    if !observed.cluster.continues_earlier_store() {
        return String::new();
    }
    let volumes = members.iter().filter(|(_, member)| member.volume.is_some()).count();
    let volumes = if volumes == 1 { "1 volume".to_owned() } else { format!("{volumes} volumes") };
    format!(
        ". An earlier StorageCluster of this name left {volumes}, and its store needs a majority of its members: restore the claims that \
         are missing, or set spec.volumeRetention.adopt to Never for a new, empty store"
    )
}

/// Maximum number of names in a message.
const NAMED: usize = 8;

/// Returns a message suffix about members that are in the status but have neither pod nor claim.
fn gone(observed: &Observed) -> String {
    let was_member = observed.cluster.known.iter().filter(|(_, known)| known.id.is_some() && !known.has_left);
    let gone: Vec<&str> =
        was_member.map(|(name, _)| name.as_str()).filter(|name| !observed.members.contains_key(*name)).collect();
    if gone.is_empty() {
        return String::new();
    }
    let more = gone.len().saturating_sub(NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!(
        "; pods and claims of {}{more} are missing: restore the claims if their volumes still exist. When a majority of the members \
         responds, new members replace the missing ones",
        gone.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ")
    )
}
