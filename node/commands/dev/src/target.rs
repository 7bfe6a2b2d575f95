//! Computes the target member list from the desired and the observed state. Performs no I/O.
//!
//! The computation is level-triggered: it converges from any partly applied change, and requests nothing once
//! converged.

use std::collections::{BTreeMap, BTreeSet};

use annulus_client::admin::{Plan, PlannedMember};
use annulus_client::node::{MemberSpec, Status};
use annulus_client::{MemberId, MemberState};

use crate::folder::Store;
use crate::layout::{Place, number_of};

/// Default weight of a member.
const WEIGHT: u32 = 100;

/// Status of each process that responded, by member number.
pub(crate) type Statuses = BTreeMap<u16, Status>;

/// The target member list, and the actions needed to reach it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// Target members that this `dev` runs.
    pub(crate) members: Vec<MemberSpec>,
    /// Members that this `dev` runs and that are being removed.
    pub(crate) leaving: Vec<MemberSpec>,
    /// All target members, including those started outside of `dev`.
    pub(crate) all: Vec<MemberSpec>,
    /// Whether the map differs from `all`.
    pub(crate) needs_update: bool,
    /// Processes to stop, with their volumes set aside. They were removed from the map, or never joined and are not
    /// wanted. A wanted member restarts with an empty volume, and therefore with a new id.
    pub(crate) discard: Vec<u16>,
}

/// Computes the target from the desired members (`places`), their statuses, `store.json` and the plan.
///
/// The plan must be at least as new as the statuses. Check that with [`is_behind`].
pub(crate) fn decide(places: &[Place], reported: &Statuses, store: &Store, plan: &Plan) -> Target {
    let wanted: BTreeMap<u16, &Place> = places.iter().map(|place| (place.number, place)).collect();
    let in_map = |id: MemberId| plan.members.iter().find(|member| member.id == id);
    // A process that belongs to the store but is missing from the map has been removed.
    let discarded = |number: &u16, status: &Status| {
        in_map(status.id).is_none() && (status.cluster.is_some() || !wanted.contains_key(number))
    };
    let discard: Vec<u16> =
        reported.iter().filter(|(number, status)| discarded(number, status)).map(|(number, _)| *number).collect();
    let known_id = |number: u16| match reported.get(&number) {
        Some(status) => Some(status.id.to_string()),
        // A member that is down remains a member.
        None => store
            .member(number)
            .map(|member| member.id.clone())
            .filter(|id| plan.members.iter().any(|member| member.id.to_string() == *id)),
    };
    let weight = |place: &Place| {
        let known = plan.members.iter().find(|member| member.name == place.name).map(|member| member.weight);
        known.or(store.member(place.number).map(|member| member.weight)).unwrap_or(WEIGHT)
    };
    let here = wanted.iter().filter(|(number, _)| !discard.contains(number));
    let members = here.filter_map(|(number, place)| Some(spec(place, known_id(*number)?, weight(place))));
    let members: Vec<MemberSpec> = members.collect();

    let ours: BTreeSet<u16> = wanted.keys().copied().chain(store.numbers()).chain(reported.keys().copied()).collect();
    let is_ours = |name: &str| number_of(name).is_some_and(|number| ours.contains(&number));
    let unwanted = |name: &str| number_of(name).is_some_and(|number| !wanted.contains_key(&number));
    let leaving = plan.members.iter().filter(|member| is_ours(&member.name) && unwanted(&member.name));
    let leaving = leaving.map(PlannedMember::spec).collect();

    let staying = plan.members.iter().filter(|member| member.state != MemberState::Leaving);
    let staying: Vec<MemberSpec> = staying.map(PlannedMember::spec).collect();
    let others = staying.iter().filter(|member| !is_ours(&member.name)).cloned();
    let all: Vec<MemberSpec> = members.iter().cloned().chain(others).collect();
    let needs_update = all.len() != staying.len() || !all.iter().all(|member| staying.contains(member));
    Target { members, leaving, all, needs_update, discard }
}

/// The wanted number of replicas of each key, if the store must change it.
pub(crate) fn replicas(wanted: Option<u32>, plan: &Plan) -> Option<u32> {
    // Members of older releases report 0, and can't change it.
    wanted.filter(|wanted| ![0, *wanted].contains(&plan.replication_factor))
}

/// Returns whether the plan is older than the map of any member.
pub(crate) fn is_behind(plan: &Plan, reported: &Statuses) -> bool {
    reported.values().any(|status| status.cluster.is_some() && status.epoch > plan.epoch)
}

/// Builds the spec of the member at `place`.
pub(crate) fn spec(place: &Place, id: String, weight: u32) -> MemberSpec {
    MemberSpec {
        id,
        name: place.name.clone(),
        zone: place.zone.clone(),
        weight,
        client_address: place.client_address.clone(),
        peer_address: place.peer_address.clone(),
        admin_address: place.admin_address.clone(),
    }
}

/// Whether a member belongs to the store and has received its first replicas. Only then can it be ready.
pub(crate) fn has_joined(status: &Status, plan: Option<&Plan>) -> bool {
    let is_joining = |member: &PlannedMember| member.id == status.id && member.state == MemberState::Joining;
    status.cluster.is_some() && !plan.is_some_and(|plan| plan.members.iter().any(is_joining))
}

#[cfg(test)]
mod tests {
    use annulus_client::node::Bootstrap;
    use serde_json::{Value, json};

    use super::*;
    use crate::layout::Layout;

    const CLUSTER: &str = "00010203-0405-0607-0809-0a0b0c0d0e0f";

    fn layout() -> Layout {
        Layout { root: "/d".into(), client_port: 7070, zones: Vec::new() }
    }

    fn places(count: u16) -> Vec<Place> {
        (1..=count).map(|number| layout().place(number)).collect()
    }

    fn id(number: u16) -> String {
        format!("{number:016x}")
    }

    fn status(id: &str, cluster: Option<&str>) -> Status {
        serde_json::from_value(json!({"id": format!("{id:0>16}"), "name": "", "cluster": cluster, "epoch": 5})).unwrap()
    }

    /// Members with their own ids that belong to the store.
    fn reported(numbers: impl IntoIterator<Item = u16>) -> Statuses {
        numbers.into_iter().map(|number| (number, status(&id(number), Some(CLUSTER)))).collect()
    }

    fn store(count: u16) -> Store {
        let members = places(count).iter().map(|place| spec(place, id(place.number), 100)).collect();
        let bootstrap = Bootstrap { cluster: CLUSTER.into(), partitions: 128, replication_factor: 3, members };
        Store::new(7070, Vec::new(), bootstrap)
    }

    fn in_map(place: &Place, id: &str, state: &str) -> Value {
        let mut member = serde_json::to_value(spec(place, id.to_owned(), 100)).unwrap();
        let more = json!({"state": state, "replicas": 1, "leads": 1, "epoch": 5, "heard_ms": 1});
        member.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        member
    }

    fn plan(members: Vec<Value>) -> Plan {
        serde_json::from_value(json!({
            "epoch": 5, "settled": true, "moves_left": 0, "moves_under_way": 0, "bytes_left": 0, "bytes_per_second": 0,
            "seconds_left": 0, "moves": [], "members": members,
        }))
        .unwrap()
    }

    fn map_of(numbers: impl IntoIterator<Item = u16>) -> Vec<Value> {
        numbers.into_iter().map(|number| in_map(&layout().place(number), &id(number), "active")).collect()
    }

    fn ids(members: &[MemberSpec]) -> Vec<&str> {
        members.iter().map(|member| member.id.trim_start_matches('0')).collect()
    }

    #[test]
    fn a_converged_store_needs_no_change() {
        let target = decide(&places(3), &reported(1..=3), &store(3), &plan(map_of(1..=3)));
        assert_eq!((target.needs_update, target.discard.len(), target.leaving.len()), (false, 0, 0));
        assert_eq!(target.members, store(3).members);
        // The same holds while a member is down or drained.
        let mut map = map_of(1..=3);
        map[1]["state"] = json!("draining");
        assert!(!decide(&places(3), &reported([1, 3]), &store(3), &plan(map)).needs_update);
    }

    #[test]
    fn a_store_grows_by_nodes_with_empty_volumes() {
        let mut reported = reported(1..=3);
        reported.extend([(4, status("d", None)), (5, status("e", None))]);
        let target = decide(&places(5), &reported, &store(3), &plan(map_of(1..=3)));
        assert_eq!((ids(&target.all), target.needs_update), (vec!["1", "2", "3", "d", "e"], true));
        assert!(target.discard.is_empty() && target.leaving.is_empty());
        // The first new member does not wait for the second to start.
        reported.remove(&5);
        assert_eq!(ids(&decide(&places(5), &reported, &store(3), &plan(map_of(1..=3))).all), ["1", "2", "3", "d"]);
    }

    #[test]
    fn the_new_member_of_an_interrupted_scale_up_has_not_joined() {
        let mut map = map_of(1..=4);
        map[3]["state"] = json!("joining");
        let (plan, reported) = (plan(map), reported(1..=4));
        assert!(has_joined(&reported[&3], Some(&plan)) && has_joined(&reported[&3], None));
        assert!(!has_joined(&reported[&4], Some(&plan)));
        assert!(!has_joined(&status("e", None), Some(&plan)));
    }

    #[test]
    fn shrinking_stops_members_that_left_the_map() {
        let target = decide(&places(3), &reported(1..=5), &store(5), &plan(map_of(1..=5)));
        assert_eq!(
            (ids(&target.all), ids(&target.leaving), target.needs_update),
            (vec!["1", "2", "3"], vec!["4", "5"], true)
        );
        assert!(target.discard.is_empty());
        let mut map = map_of(1..=4);
        map[3]["state"] = json!("leaving");
        let target = decide(&places(3), &reported(1..=5), &store(5), &plan(map));
        assert_eq!((target.needs_update, ids(&target.leaving), target.discard), (false, vec!["4"], vec![5]));
    }

    #[test]
    fn regrowing_keeps_leaving_members_and_discards_removed_ones() {
        let mut map = map_of(1..=4);
        map[3]["state"] = json!("leaving");
        let target = decide(&places(5), &reported(1..=5), &store(5), &plan(map));
        assert_eq!((ids(&target.all), target.needs_update), (vec!["1", "2", "3", "4"], true));
        assert_eq!((target.discard, target.leaving.len()), (vec![5], 0));
    }

    #[test]
    fn a_node_with_an_emptied_volume_replaces_its_old_member() {
        let mut reported = reported([1, 3]);
        reported.insert(2, status("b", None));
        let target = decide(&places(3), &reported, &store(3), &plan(map_of(1..=3)));
        assert_eq!((ids(&target.all), target.needs_update), (vec!["1", "b", "3"], true));
        assert!(target.discard.is_empty() && target.leaving.is_empty());
        // No update is needed while the old member leaves.
        let mut map = map_of(1..=3);
        map[1]["state"] = json!("leaving");
        map.push(in_map(&layout().place(2), "000000000000000b", "joining"));
        reported.insert(2, status("b", Some(CLUSTER)));
        let target = decide(&places(3), &reported, &store(3), &plan(map));
        assert_eq!((target.needs_update, target.discard.len(), target.leaving.len()), (false, 0, 0));
    }

    #[test]
    fn a_removed_member_is_never_listed_under_its_old_id() {
        let target = decide(&places(3), &reported(1..=3), &store(3), &plan(map_of(1..=2)));
        assert_eq!((ids(&target.members), target.discard), (vec!["1", "2"], vec![3]));
        let target = decide(&places(3), &reported(1..=2), &store(3), &plan(map_of(1..=2)));
        assert_eq!((ids(&target.members), target.discard.len()), (vec!["1", "2"], 0));
    }

    #[test]
    fn external_members_and_weights_are_preserved() {
        let mut map = map_of(1..=3);
        map[0]["weight"] = json!(300);
        map.push(in_map(&layout().place(9), "000000000000000f", "active"));
        let target = decide(&places(3), &reported(1..=3), &store(3), &plan(map));
        assert_eq!((ids(&target.all), target.needs_update), (vec!["1", "2", "3", "f"], false));
        assert_eq!((target.members.len(), target.leaving.len(), target.members[0].weight), (3, 0, 300));
    }

    #[test]
    fn zone_changes_and_stale_plans_are_detected() {
        let mut zoned = places(3);
        zoned[2].zone = "c".into();
        assert!(decide(&zoned, &reported(1..=3), &store(3), &plan(map_of(1..=3))).needs_update);
        let mut plan = plan(map_of(1..=3));
        assert!(!is_behind(&plan, &reported(1..=3)));
        plan.epoch = 4;
        assert!(is_behind(&plan, &reported(1..=3)));
    }
}
