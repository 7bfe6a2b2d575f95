//! Complete ring changes on random stores: commands, the planner, and a model of the groups that runs the moves.
//! Reports are delayed, duplicated, reordered or lost, and leaders act on stale maps.
//!
//! `ANNULUS_CHANGES_CASES` sets the number of stores per property (default 100).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::map::change::Change;
use annulus_core::map::plan::{Plan, Step};
use annulus_core::map::{
    Command, Desired, Intent, Map, Member, MemberState, Reason, Report, Reports, command, planner,
};
use annulus_core::ring::solver;
use annulus_core::time::Instant;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use crate::groups::Groups;

const TICK: Duration = Duration::from_millis(100);
/// The test fails if the ring has not settled after this number of rounds.
const MAX_ROUNDS: usize = 3000;
const ZONES: u64 = 4;

/// A membership change.
#[derive(Debug, Clone)]
enum Action {
    Join {
        zone: u64,
        weight: u32,
    },
    Leave(Index),
    Weight(Index, u32),
    Zone(Index, u64),
    Address(Index),
    Drain(Index),
    Undrain(Index),
    Remove(Index),
    /// Changes the replication factor.
    Resize(usize),
}

fn weights() -> impl Strategy<Value = u32> {
    prop_oneof![3 => Just(100u32), 1 => Just(200u32), 1 => 1..=1000u32]
}

fn act() -> impl Strategy<Value = Action> {
    let one = any::<Index>;
    prop_oneof![
        4 => (0..ZONES, weights()).prop_map(|(zone, weight)| Action::Join { zone, weight }),
        3 => one().prop_map(Action::Leave),
        2 => (one(), weights()).prop_map(|(at, weight)| Action::Weight(at, weight)),
        1 => (one(), 0..ZONES).prop_map(|(at, zone)| Action::Zone(at, zone)),
        1 => one().prop_map(Action::Address),
        2 => one().prop_map(Action::Drain),
        2 => one().prop_map(Action::Undrain),
        1 => one().prop_map(Action::Remove),
        3 => (1..=7usize).prop_map(Action::Resize),
    ]
}

fn desired(member: &Member) -> Desired {
    let Member { id, name, zone, weight, state: _, client_address, peer_address, admin_address } = member.clone();
    Desired { id, name, zone, weight, client_address, peer_address, admin_address }
}

fn member(number: u64, zone: u64, zones: u64, weight: u32) -> Member {
    Member {
        id: MemberId::new(number).expect("counted from 1"),
        name: format!("m{number}"),
        zone: if zones == 0 { String::new() } else { format!("z{}", zone % zones) },
        weight,
        state: MemberState::Active,
        client_address: format!("m{number}:1"),
        peer_address: format!("m{number}:2"),
        admin_address: format!("m{number}:3"),
    }
}

/// The map group's leader, all groups, and the reports in flight.
struct Store {
    map: Map,
    /// Each member's copy of the map. Leaders act on their own copy.
    known: BTreeMap<MemberId, Map>,
    groups: Groups,
    reports: Reports,
    in_flight: Vec<(MemberId, Report)>,
    now: Instant,
    joined: u64,
    zones: u64,
    /// Number of voters added, over all partitions.
    moved: usize,
}

impl Store {
    fn new(map: Map, zones: u64) -> Self {
        let now = Instant(1_000_000_000);
        let known = map.members.iter().map(|member| (member.id, map.clone())).collect();
        let (groups, reports) = (Groups::of(&map), Reports::new(now, TICK));
        let joined = map.members.len() as u64;
        Self { map, known, groups, reports, in_flight: Vec::new(), now, joined, zones, moved: 0 }
    }

    /// Returns the command for an action, if there is one.
    fn command(&mut self, act: &Action) -> Option<Command> {
        let stays: Vec<&Member> = self.map.members.iter().filter(|it| it.state != MemberState::Leaving).collect();
        let mut members: Vec<Desired> = stays.iter().map(|member| desired(member)).collect();
        let zone = |zone: u64| if self.zones == 0 { String::new() } else { format!("z{}", zone % self.zones) };
        let any = |at: &Index| at.get(&self.map.members).id;
        match act {
            Action::Join { zone, weight } => {
                self.joined += 1;
                members.push(desired(&member(self.joined, *zone, self.zones, *weight)));
            }
            Action::Leave(at) => drop(members.remove(at.index(members.len()))),
            Action::Weight(at, weight) => at.get_mut(&mut members).weight = *weight,
            Action::Zone(at, to) => at.get_mut(&mut members).zone = zone(*to),
            Action::Address(at) => at.get_mut(&mut members).client_address += "0",
            Action::Drain(at) => return Some(Command::Drain(any(at))),
            Action::Undrain(at) => return Some(Command::Undrain(any(at))),
            Action::Remove(at) => return Some(Command::Remove(any(at))),
            Action::Resize(factor) => return Some(Command::ReplicationFactor(*factor)),
        }
        (!stays.is_empty()).then_some(Command::Members(members))
    }

    fn submit(&mut self, command: Command) -> Result<bool, command::Refusal> {
        let intent = Intent { fence: self.map.fence, epoch: None, command };
        let (next, reason) = command::next(&self.map, &intent, &self.reports, self.now)?;
        let changed = self.change(&next, reason);
        let again = command::next(&self.map, &intent, &self.reports, self.now);
        if !matches!(intent.command, Command::Remove(_)) {
            let (again, reason) = again.expect("an accepted command can be repeated");
            assert_eq!(Change::between(&self.map, &again, reason, 0), None, "commands are idempotent");
        }
        Ok(changed)
    }

    fn change(&mut self, next: &Map, reason: Reason) -> bool {
        let Some(change) = Change::between(&self.map, next, reason, 0) else { return false };
        let after = change.apply(&self.map).expect("a computed change applies");
        after.check();
        check_step(&self.map, &after);
        let added =
            |(before, after): (&[MemberId], &[MemberId])| after.iter().filter(|id| !before.contains(id)).count();
        let groups = after.groups().filter(|group| *group != GroupId::MAP);
        let voters = |map: &Map, group| map.group(group).expect("a group of the map").0.to_vec();
        self.moved += groups.map(|group| added((&voters(&self.map, group), &voters(&after, group)))).sum::<usize>();
        self.map = after;
        true
    }

    /// Runs one round: some leaders act on their map and report, some reports arrive, and the planner runs.
    fn round(&mut self, rng: &mut Rng) {
        self.now = self.now + Duration::from_millis(if rng.one_in(8) { 2500 } else { 300 });
        for member in self.map.members.clone() {
            if !rng.one_in(3) {
                self.known.insert(member.id, self.map.clone());
            }
        }
        for group in self.map.groups().collect::<Vec<_>>() {
            let leader = self.groups.groups[&group].leader;
            let Some(known) = self.known.get(&leader) else { continue };
            if !rng.one_in(2) {
                self.groups.act(group, known);
            }
        }
        for (id, known) in &self.known {
            let led = self.map.groups().map(|group| self.groups.report(group)).filter(|(leader, _)| leader == id);
            let groups = led.map(|(_, report)| report).filter(|_| !rng.one_in(4)).collect();
            self.in_flight.push((*id, Report { epoch: known.epoch, groups, usage: None }));
        }
        while !self.in_flight.is_empty() && !rng.one_in(12) {
            let at = rng.below(self.in_flight.len());
            let (from, report) = self.in_flight[at].clone();
            if !rng.one_in(6) {
                self.in_flight.swap_remove(at);
            }
            if !rng.one_in(6) && self.map.member(from).is_some() {
                self.reports.take(self.now, from, report);
            }
        }
        self.in_flight.truncate(64);
        if rng.one_in(40) {
            self.reports = Reports::new(self.now, TICK);
        }
        self.plan();
    }

    fn plan(&mut self) {
        let plan = Plan::of(&self.map, &self.reports, self.now);
        assert_eq!(plan.moves_under_way as usize, self.map.moves.len());
        for planned in &plan.moves {
            assert!(planned.step != Step::Waiting || planned.gate.is_some(), "{planned:?} waits for something");
        }
        assert!(!self.map.is_settled() || plan.moves.is_empty(), "a settled ring has no plan: {plan:?}");
        if let Some((next, reason)) = planner::next(&self.map, &self.reports, self.now) {
            assert!(!self.map.is_settled(), "nothing happens to a settled ring");
            assert!(self.change(&next, reason));
        }
    }

    fn settle(&mut self, rng: &mut Rng) {
        for _ in 0..MAX_ROUNDS {
            if self.map.is_settled() {
                return;
            }
            self.round(rng);
        }
        panic!("the ring does not settle: {:#?}", Plan::of(&self.map, &self.reports, self.now));
    }

    /// Checks the invariants of a settled ring.
    fn check_settled(&mut self) {
        let map = &self.map;
        assert!(map.targets.is_empty() && map.moves.is_empty());
        let candidates = map.candidates();
        let held: Vec<Vec<MemberId>> = map.assignments.iter().map(|assignment| assignment.replicas.clone()).collect();
        let placed = solver::place(&held, &candidates, map.replication_factor);
        let sets = |lists: &[Vec<MemberId>]| {
            lists.iter().map(|ids| ids.iter().copied().collect()).collect::<Vec<BTreeSet<_>>>()
        };
        assert_eq!(sets(&placed.replicas), sets(&held), "replicas match the solver's placement");
        let leaders: Vec<MemberId> = map.assignments.iter().map(|assignment| assignment.leader).collect();
        assert_eq!(placed.leaders, leaders, "leaders match the solver's placement");
        let of = |ids: &[MemberId]| ids.iter().copied().collect::<BTreeSet<_>>();
        assert_eq!(of(&map.map_voters), of(&solver::spread(&candidates, 5)));
        for candidate in &candidates {
            let held = map.held_by(candidate.id);
            let led = leaders.iter().filter(|leader| **leader == candidate.id).count();
            let (least, most) = (held / map.replication_factor, held.div_ceil(map.replication_factor));
            assert!((least..=most).contains(&led), "{} leads {led} of {held}", candidate.id);
        }
        for group in map.groups() {
            let it = &self.groups.groups[&group];
            assert_eq!(it.voters, of(map.group(group).expect("a group of the map").0), "{group}");
            assert!(it.outgoing.is_empty() && it.learners.is_empty(), "{group}");
        }
        assert!(planner::next(map, &self.reports, self.now).is_none());
        let mut again = map.clone();
        command::retarget(&mut again);
        assert_eq!(again, *map, "recomputing the targets changes nothing");
    }
}

/// Checks the invariants between two consecutive maps.
fn check_step(before: &Map, after: &Map) {
    for group in after.groups() {
        let of = |map: &Map| map.group(group).expect("a group of the map").0.iter().copied().collect::<BTreeSet<_>>();
        let (old, new) = (of(before), of(after));
        assert!(new.difference(&old).count() <= 1 && old.difference(&new).count() <= 1, "{group}: {old:?} to {new:?}");
        let Some(partition) = group.partition() else { continue };
        let target: BTreeSet<MemberId> = after.target(partition.group()).iter().copied().collect();
        assert_eq!(target.len(), after.replication_factor);
        assert!(after.is_resizable() || new.len() == after.replication_factor);
        let spread = |ids: &BTreeSet<MemberId>| zones(after, ids);
        // A move that finished before the group saw the new target may use fewer zones than both the old voters and the
        // target.
        let as_planned = before.wanted(group).is_some_and(|wanted| wanted.voters == new);
        if old != new && as_planned {
            let least = spread(&old).min(spread(&target));
            assert!(spread(&new) >= least, "{group}: {old:?} to {new:?} on the way to {target:?} loses a zone");
        }
    }
}

/// Counts the distinct zones of these members.
fn zones(map: &Map, ids: &BTreeSet<MemberId>) -> usize {
    ids.iter().filter_map(|id| map.member(*id)).map(|member| &member.zone).collect::<BTreeSet<_>>().len()
}

/// A seeded random number generator.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        self.0 >> 33
    }

    fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    /// Returns `true` with a probability of 1 / `times`.
    fn one_in(&mut self, times: u64) -> bool {
        self.next().is_multiple_of(times)
    }
}

fn stores() -> impl Strategy<Value = (Map, u64)> {
    let shape = (vec((0..ZONES, weights()), 1..8), 0..=ZONES, 0u32..5, 1usize..5, prop::sample::select(vec![0, 2]));
    shape.prop_map(|(members, zones, power, factor, level)| {
        let members: Vec<Member> =
            members.into_iter().zip(1..).map(|((zone, weight), number)| member(number, zone, zones, weight)).collect();
        let factor = factor.min(members.len());
        let map = Map::bootstrap(ClusterId([7; 16]), 1 << power, factor, members).expect("valid members");
        (Map { level, ..map }, zones)
    })
}

#[allow(clippy::disallowed_methods, reason = "only the test reads the environment, not the core")]
fn config() -> ProptestConfig {
    let cases = std::env::var("ANNULUS_CHANGES_CASES")
        .map_or(100, |cases| cases.parse().expect("ANNULUS_CHANGES_CASES is a number of cases"));
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn overlapping_commands_settle_at_the_solvers_placement(
        (map, zones) in stores(),
        acts in vec((act(), 0usize..60), 0..8),
        seed: u64,
    ) {
        let mut rng = Rng(seed);
        let mut store = Store::new(map, zones);
        for (act, rounds) in acts {
            if let Some(command) = store.command(&act) {
                let _ = store.submit(command);
            }
            for _ in 0..rounds {
                store.round(&mut rng);
            }
        }
        store.settle(&mut rng);
        for _ in 0..20 {
            store.round(&mut rng);
        }
        store.check_settled();
    }

    #[test]
    fn cancelling_a_join_undoes_only_its_own_moves((map, zones) in stores(), rounds in 0usize..200, seed: u64) {
        let mut rng = Rng(seed);
        let mut store = Store::new(map, zones);
        let initial_voters: Vec<BTreeSet<MemberId>> = store.groups.groups.values().map(|it| it.voters.clone()).collect();
        let before: Vec<Desired> = store.map.members.iter().map(desired).collect();
        let join = store.command(&Action::Join { zone: seed % ZONES, weight: 100 }).expect("a join command");
        while store.submit(join.clone()).is_err() {
            // The store is still starting.
            store.round(&mut rng);
        }
        for _ in 0..rounds {
            store.round(&mut rng);
        }
        while store.submit(Command::Members(before.clone())).is_err() {
            // A leader has not reported yet, so no member may leave its group.
            store.round(&mut rng);
        }
        let joiner = MemberId::new(store.joined).expect("counted from 1");
        // Voters that were swapped before their leader saw the cancellation are first recorded, then swapped back.
        let before_and_now = initial_voters.iter().zip(store.groups.groups.values()).skip(1);
        let switched: usize = before_and_now.map(|(before, now)| now.voters.difference(before).count()).sum();
        let under_way = store.map.moves.len();
        let switched = switched + under_way;
        let moved = store.moved;
        store.settle(&mut rng);
        store.check_settled();
        prop_assert!(store.map.member(joiner).is_none());
        prop_assert!(store.moved - moved <= 2 * switched, "{} moves before the cancellation, {} after it", switched, store.moved - moved);
    }
}
