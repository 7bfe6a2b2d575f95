//! Chooses the members that join and leave so that their number matches `spec.replicas`.

use std::collections::{BTreeMap, BTreeSet};

use annulus_client::admin::PlannedMember;
use annulus_client::node::MemberSpec;
use annulus_client::{MemberId, MemberState};
use annulus_crds::annotations;

use super::changes::{Step, Wait};
use super::create::zone;
use super::damage::Damaged;
use super::gate::Gate;
use super::quorum::{is_usable, members_of_partitions_without_quorum};
use super::room::{Held, room_for};
use super::stranded;
use crate::clusters::addresses;
use crate::clusters::model::{Member, Observed, Refused};
use crate::stores::StoreView;

/// Returns the members of the map that are not leaving.
pub(super) fn staying(view: &StoreView) -> Vec<&PlannedMember> {
    view.plan.members.iter().filter(|member| member.state != MemberState::Leaving).collect()
}

/// The desired membership, and the role of each observed pod and claim in it.
#[derive(Debug, Default)]
pub(super) struct Membership {
    /// Desired member list, without new members whose id is still unknown.
    specs: Vec<MemberSpec>,
    /// Current and future members.
    pub(super) kept: BTreeSet<String>,
    /// Names with a pod or claim that were never in the map.
    pub(super) fresh: BTreeSet<String>,
    /// Fresh members that are needed but do not respond yet.
    pub(super) silent: Vec<String>,
    /// Names whose pod or claim is no longer needed.
    pub(super) unneeded: Vec<String>,
    /// Names whose volume belongs to another store.
    pub(super) foreign: Vec<String>,
    /// Number of members to create.
    pub(super) missing: usize,
}

/// Members grouped by their current state.
struct Classified<'a> {
    staying: BTreeMap<&'a str, &'a PlannedMember>,
    leaving: BTreeMap<&'a str, &'a PlannedMember>,
    fresh: Vec<&'a str>,
    removed: Vec<&'a str>,
    foreign: Vec<&'a str>,
}

impl<'a> Classified<'a> {
    fn of(observed: &'a Observed, view: &'a StoreView) -> Self {
        let by_name = |leaves: bool| {
            let members =
                view.plan.members.iter().filter(move |member| (member.state == MemberState::Leaving) == leaves);
            members.map(|member| (member.name.as_str(), member)).collect::<BTreeMap<_, _>>()
        };
        let (staying, leaving) = (by_name(false), by_name(true));
        let outside = observed.members.iter().filter(|(name, member)| {
            !staying.contains_key(name.as_str()) && !leaving.contains_key(name.as_str()) && !member.is_retired()
        });
        let (mut fresh, mut removed, mut foreign) = (Vec::new(), Vec::new(), Vec::new());
        for (name, member) in outside {
            let cluster = member.answer.as_ref().and_then(|answer| answer.cluster);
            let list = if cluster.is_some_and(|cluster| cluster != observed.cluster.id) {
                &mut foreign
            } else if was_member(observed, name, member) {
                &mut removed
            } else {
                &mut fresh
            };
            list.push(name.as_str());
        }
        fresh.sort_by_key(|name| observed.members[*name].ordinal);
        Self { staying, leaving, fresh, removed, foreign }
    }
}

/// Returns whether a name outside the map was once a member. Its data has then moved to other members.
fn was_member(observed: &Observed, name: &str, member: &Member) -> bool {
    // The claim's annotation is authoritative, because it survives a lost status.
    if member.volume.as_ref().is_some_and(|volume| volume.mark.is_some()) {
        return true;
    }
    match &member.answer {
        Some(answer) => answer.cluster.is_some(),
        None => observed.cluster.known.get(name).is_some_and(|known| known.id.is_some()),
    }
}

impl Membership {
    /// Computes the desired membership. Members in `replaced` get successors.
    pub(super) fn decide(observed: &Observed, view: &StoreView, replaced: &BTreeSet<String>) -> Self {
        let parts = Classified::of(observed, view);
        let wanted = usize::try_from(observed.cluster.spec.replicas).unwrap_or_default();
        let remaining: Vec<&str> = parts.staying.keys().copied().filter(|name| !replaced.contains(*name)).collect();
        let mut members = remaining.clone();
        let surplus = remaining.len().saturating_sub(wanted);
        let victims = victims(observed, &parts, &remaining, surplus);
        members.retain(|name| !victims.contains(name));

        let mut decided = Self::default();
        // A leaving member that is still healthy can be taken back.
        let may_return = parts.leaving.keys().filter(|name| {
            !parts.staying.contains_key(*name)
                && !observed.cluster.remove.iter().any(|it| it == *name)
                && is_healthy(observed, parts.leaving[*name])
        });
        members.extend(may_return.take(wanted.saturating_sub(members.len())));
        let needed = wanted.saturating_sub(members.len());
        let (abandoned, fresh): (Vec<&str>, Vec<&str>) =
            parts.fresh.iter().partition(|name| stranded::is_abandoned(observed, name, &observed.members[**name]));
        let (joining, unneeded) = fresh.split_at(needed.min(fresh.len()));
        // A terminating pod still responds. Wait for its successor.
        let may_join = |name: &str| observed.members[name].answer.is_some() && observed.members[name].has_pod();
        let (answering, silent): (Vec<&str>, Vec<&str>) = joining.iter().partition(|name| may_join(name));
        decided.missing = needed - joining.len();
        decided.silent = silent.iter().map(|name| (*name).to_owned()).collect();
        decided.foreign = parts.foreign.iter().map(|name| (*name).to_owned()).collect();
        decided.fresh = parts.fresh.iter().map(|name| (*name).to_owned()).collect();
        decided.unneeded =
            abandoned.iter().chain(unneeded).chain(&parts.removed).map(|name| (*name).to_owned()).collect();
        members.extend(answering);
        // A lost member stays in the list until its replacement can join.
        let waiting = replaced.iter().map(String::as_str).take(wanted.saturating_sub(members.len()));
        members.extend(waiting);

        let kept = parts.staying.keys().chain(parts.leaving.keys()).chain(joining);
        decided.kept = kept.map(|name| (*name).to_owned()).collect();
        decided.specs = members.iter().filter_map(|name| spec(observed, &parts, name)).collect();
        decided.specs.sort_by(|a, b| a.name.cmp(&b.name));
        decided
    }

    /// Returns the update of the member list, if it differs from the map. A blocked removal does not delay joins: that
    /// member stays in the list.
    pub(super) fn step(&self, observed: &Observed, view: &StoreView) -> MemberListUpdate {
        let now: Vec<MemberSpec> = staying(view).into_iter().map(PlannedMember::spec).collect();
        let leaving = |specs: &[MemberSpec]| -> Vec<MemberSpec> {
            now.iter().filter(|known| !specs.iter().any(|spec| known.id == spec.id)).cloned().collect()
        };
        let held = self.held(observed, view, &leaving(&self.specs));
        let stays = |known: &&MemberSpec| {
            held.as_ref().is_some_and(|held| held.ids.iter().any(|id| id.to_string() == known.id))
        };
        let stay: Vec<MemberSpec> = leaving(&self.specs).iter().filter(stays).cloned().collect();
        // A member that restarted without data cannot rejoin under its name until its old id can leave.
        let waits = |spec: &MemberSpec| stay.iter().any(|stays| stays.name == spec.name);
        let mut specs: Vec<MemberSpec> = self.specs.iter().filter(|spec| !waits(spec)).chain(&stay).cloned().collect();
        specs.sort_by(|a, b| a.name.cmp(&b.name));

        let leaves = leaving(&specs);
        let joins = specs.iter().filter(|spec| !now.iter().any(|known| known.id == spec.id));
        let updated = specs.iter().filter(|spec| now.iter().any(|known| known.id == spec.id && known != *spec));
        let names = |specs: &[&MemberSpec]| specs.iter().map(|spec| spec.name.as_str()).collect::<Vec<_>>().join(", ");
        let parts: [(&str, Vec<&MemberSpec>); 3] =
            [("adding", joins.collect()), ("removing", leaves.iter().collect()), ("updating", updated.collect())];
        let changes = parts.iter().filter(|(_, specs)| !specs.is_empty());
        let change = changes.map(|(what, specs)| format!("{what} {}", names(specs))).collect::<Vec<_>>().join("; ");
        let is_refused = observed.refused(Step::SET_MEMBERS).count() > 1;
        let step = (!change.is_empty() && !is_refused).then_some(Step::SetMembers {
            epoch: view.plan.epoch,
            members: specs,
            change,
        });
        MemberListUpdate { step, held: held.map(|held| held.wait) }
    }

    /// Returns the removals that the store would reject, that would fill the remaining disks, or that must wait for a repair.
    fn held(&self, observed: &Observed, view: &StoreView, all: &[MemberSpec]) -> Option<Held> {
        // A member that restarted without data replaces itself and needs no check.
        let leaves: Vec<&MemberSpec> =
            all.iter().filter(|leaves| !self.specs.iter().any(|spec| spec.name == leaves.name)).collect();
        let mut held = match observed.refused(Step::SET_MEMBERS).next() {
            Some(refused) => held_by_refusal(observed, view, all, refused),
            None if leaves.is_empty() => return None,
            None => self
                .check_enough_undrained(view, &leaves)
                .and_then(|()| room_for(observed, view, &leaves, &self.specs))
                .err(),
        };
        let damaged = Damaged::of(observed, view);
        let leaving = view.plan.members.iter().filter(|it| leaves.iter().any(|spec| spec.id == it.id.to_string()));
        // A lost member can't help with a repair.
        for member in leaving.filter(|member| is_healthy(observed, member)) {
            if let Err(wait) = damaged.check(member.id, &format!("removing {}", member.name)) {
                held.get_or_insert(Held { ids: BTreeSet::new(), wait }).ids.insert(member.id);
            }
        }
        held
    }

    /// Checks that enough undrained members remain for the replication factor.
    fn check_enough_undrained(&self, view: &StoreView, leaves: &[&MemberSpec]) -> Result<(), Held> {
        let drained = |id: &str| {
            let mut draining = view.plan.members.iter().filter(|member| member.state == MemberState::Draining);
            draining.any(|member| member.id.to_string() == id)
        };
        let (drains, holders): (Vec<&MemberSpec>, Vec<&MemberSpec>) =
            self.specs.iter().partition(|spec| drained(&spec.id));
        let factor = usize::try_from(view.replication_factor()).unwrap_or(usize::MAX);
        if holders.len() >= factor || drains.is_empty() {
            return Ok(());
        }
        let names = |specs: &[&MemberSpec]| specs.iter().map(|spec| spec.name.as_str()).collect::<Vec<_>>().join(", ");
        let message = format!(
            "cannot remove {}: only {} undrained members would remain, and every key needs {factor}. Remove {} \
             from the annotation {}, or choose it for removal with the annotation {}",
            names(leaves),
            holders.len(),
            names(&drains),
            annotations::DRAIN,
            annotations::REMOVE
        );
        let ids = leaves.iter().filter(|spec| !drained(&spec.id)).filter_map(|spec| spec.id.parse().ok()).collect();
        let wait = Wait::new(Gate::DrainRefused, leaves.first().map(|spec| spec.name.as_str()), message);
        Err(Held { ids, wait })
    }
}

/// Chooses the removals to postpone after the store rejected the member list: members of partitions without a quorum,
/// or else all. The other changes are retried without them.
fn held_by_refusal(observed: &Observed, view: &StoreView, leaves: &[MemberSpec], refused: &Refused) -> Option<Held> {
    let without_quorum = members_of_partitions_without_quorum(observed, view);
    let all: BTreeSet<MemberId> = leaves.iter().filter_map(|spec| spec.id.parse().ok()).collect();
    let mut ids: BTreeSet<MemberId> = all.intersection(&without_quorum).copied().collect();
    if ids.is_empty() || observed.refused(Step::SET_MEMBERS).count() > 1 {
        ids = all;
    }
    let names = leaves.iter().filter(|spec| spec.id.parse().is_ok_and(|id| ids.contains(&id)));
    let names: Vec<&str> = names.map(|spec| spec.name.as_str()).collect();
    let change = if names.is_empty() { "the member list".to_owned() } else { format!("removing {}", names.join(", ")) };
    let wait = Wait::refused(refused, &names, &change);
    Some(Held { ids, wait })
}

/// The planned update of the member list.
#[derive(Debug)]
pub(super) struct MemberListUpdate {
    /// `None` if the map already has the desired list.
    pub(super) step: Option<Step>,
    /// Reason why a removal is postponed.
    pub(super) held: Option<Wait>,
}

/// Returns whether a member is reachable and has a pod and a working volume.
fn is_healthy(observed: &Observed, member: &PlannedMember) -> bool {
    is_usable(observed, member)
        && observed.members.get(&member.name).is_some_and(|actual| actual.has_volume() && actual.has_pod())
}

/// Chooses `count` members to remove. In order of preference: named in the annotation, drained or marked for draining,
/// unreachable or with a hung disk, in the largest zone, with the fewest replicas, newest.
fn victims<'a>(observed: &Observed, parts: &Classified<'a>, remaining: &[&'a str], count: usize) -> BTreeSet<&'a str> {
    let mut victims = BTreeSet::new();
    for _ in 0..count {
        let left: Vec<&str> = remaining.iter().copied().filter(|name| !victims.contains(name)).collect();
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for name in &left {
            *zones.entry(parts.staying[name].zone.as_str()).or_default() += 1;
        }
        let rank = |name: &&str| {
            let member = parts.staying[*name];
            let named = observed.cluster.remove.iter().position(|it| it == *name).unwrap_or(usize::MAX);
            let ordinal = observed.members.get(*name).map_or(u64::MAX, |member| member.ordinal);
            let in_zone = zones[member.zone.as_str()];
            let holds = member.state != MemberState::Draining && !observed.cluster.drain.contains(*name);
            (named, holds, is_usable(observed, member), usize::MAX - in_zone, member.replicas, u64::MAX - ordinal)
        };
        victims.extend(left.iter().copied().min_by_key(rank));
    }
    victims
}

/// Returns a member's entry for the member list. A member that restarted with an empty volume has a new id.
fn spec(observed: &Observed, parts: &Classified<'_>, name: &str) -> Option<MemberSpec> {
    let known = parts.staying.get(name).or_else(|| parts.leaving.get(name)).copied();
    let actual = observed.members.get(name);
    let answered = actual.and_then(|member| member.answer.as_ref());
    let new_id = answered.filter(|answer| answer.cluster.is_none()).map(|answer| answer.id);
    let id: MemberId = match (known, new_id) {
        (_, Some(id)) => id,
        (Some(known), None) => known.id,
        (None, None) => return None,
    };
    let zone = actual.map(zone).filter(|zone| !zone.is_empty());
    let zone = zone.or(known.map(|known| known.zone.as_str())).unwrap_or_default();
    Some(addresses::spec(&observed.cluster, name, id, zone, known.map(|known| known.weight)))
}
