//! Tests that the planner converges without losing data, for any sequence of spec changes and faults.
//!
//! `ANNULUS_PLANNER_CASES` sets the number of property test cases (default 4, or 60 with `ANNULUS_ALL_CASES`).

use annulus_client::admin::PlannedMember;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::json;

use crate::planner::running_world;
use crate::share;
use crate::world::World;

/// A spec change or a fault.
#[derive(Debug, Clone)]
enum Act {
    Replicas(i32),
    /// Changes the replication factor.
    Factor(i32),
    Roll(u8),
    Grow(u64),
    Drain(Index, bool),
    Down(Index),
    Back,
    LosePod(Index),
    Wipe(Index),
    LoseVolume(Index),
    LoseStatus,
    /// Halves the size of the volumes.
    Halve,
    Class(&'static str),
    Hibernate(bool),
    /// Fails the node of a member that has not joined.
    Strand(Index),
    DeleteClaim(Index),
}

fn act() -> impl Strategy<Value = Act> {
    let one = any::<Index>;
    prop_oneof![
        4 => (1..=7i32).prop_map(Act::Replicas),
        2 => prop::sample::select(vec![3, 5]).prop_map(Act::Factor),
        2 => any::<u8>().prop_map(Act::Roll),
        1 => (1..20u64).prop_map(Act::Grow),
        1 => Just(Act::Halve),
        2 => any::<bool>().prop_map(Act::Hibernate),
        2 => prop::sample::select(vec!["", "zonal", "other"]).prop_map(Act::Class),
        1 => (one(), any::<bool>()).prop_map(|(at, drains)| Act::Drain(at, drains)),
        2 => one().prop_map(Act::Down),
        2 => Just(Act::Back),
        1 => one().prop_map(Act::LosePod),
        1 => one().prop_map(Act::Wipe),
        1 => one().prop_map(Act::LoseVolume),
        1 => Just(Act::LoseStatus),
        2 => one().prop_map(Act::Strand),
        1 => one().prop_map(Act::DeleteClaim),
    ]
}

impl World {
    /// Returns whether the store can survive another fault: all members are ready, and no replica is moving.
    fn is_healthy(&self) -> bool {
        let observed = self.observe();
        let exists = |member: &PlannedMember| observed.members.contains_key(&member.name);
        observed.store_view().is_some_and(|view| view.plan.settled && view.plan.members.iter().all(exists))
            && observed.members.values().all(|it| it.pod.as_ref().is_some_and(|pod| pod.is_ready) || it.is_retired())
    }

    fn apply(&mut self, act: &Act) {
        let names = self.names();
        let pick = |at: &Index| names[at.index(names.len())].clone();
        match act {
            Act::Replicas(replicas) => self.spec.replicas = *replicas,
            Act::Factor(factor) => self.spec.replication_factor = *factor,
            Act::Roll(template) => self.template = format!("t{template}"),
            Act::Grow(gib) => {
                let now = annulus_crds::quantity::bytes(&self.spec.storage.size).unwrap() >> 30;
                self.spec.storage.size = format!("{}Gi", now + gib);
            }
            Act::Halve => {
                let now = annulus_crds::quantity::bytes(&self.spec.storage.size).unwrap() >> 30;
                self.spec.storage.size = format!("{}Gi", now.div_ceil(2));
            }
            Act::Class(class) => self.spec.storage.storage_class_name = (*class).to_owned(),
            Act::Hibernate(hibernates) => self.spec.hibernate = *hibernates,
            Act::Drain(at, true) => drop(self.drain.insert(pick(at))),
            Act::Drain(_, false) => self.drain.clear(),
            // Three replicas tolerate only one fault at a time.
            Act::Down(at) if self.is_healthy() => self.set_down(&pick(at), true),
            Act::Back => self.restore_all_nodes(),
            Act::LosePod(at) if self.is_healthy() => self.lose_pod(&pick(at)),
            Act::Wipe(at) if self.is_healthy() => self.wipe(&pick(at)),
            Act::LoseVolume(at) if self.is_healthy() => self.lose_volume(&pick(at)),
            Act::DeleteClaim(at) if self.is_healthy() => self.delete_claim(&pick(at)),
            Act::LoseStatus => self.lose_status(),
            Act::Strand(at) => {
                let fresh = self.fresh();
                if !fresh.is_empty() {
                    self.set_down(&fresh[at.index(fresh.len())], true);
                }
            }
            Act::Down(_) | Act::LosePod(_) | Act::Wipe(_) | Act::LoseVolume(_) | Act::DeleteClaim(_) => {}
        }
    }
}

fn config() -> ProptestConfig {
    let cases = std::env::var("ANNULUS_PLANNER_CASES").map_or(if share::is_complete() { 60 } else { 4 }, |cases| {
        cases.parse().expect("ANNULUS_PLANNER_CASES is a number of cases")
    });
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn planner_converges_without_data_loss(
        replicas in 3..=5i32,
        retains: bool,
        acts in prop::collection::vec((act(), 0usize..40), 0..12),
    ) {
        let retention = if retains { "Retain" } else { "Delete" };
        let mut world = running_world(json!({
            "partitions": 8, "replicas": replicas, "replacement": {"afterSeconds": 20},
            "volumeRetention": {"whenScaled": retention},
        }));
        for (act, rounds) in acts {
            world.log.push(format!("{act:?}"));
            world.apply(&act);
            for _ in 0..rounds {
                world.round();
                world.operate();
            }
        }
        world.apply(&Act::Back);
        world.apply(&Act::Hibernate(false));
        world.drain.clear();
        world.settle(600);
        assert!(world.observe().members.values().all(|member| member.volume_change().is_none()));
        for _ in 0..10 {
            world.round();
            let planned = world.operate();
            assert!(planned.is_empty(), "a settled cluster has nothing to do: {planned:?}");
        }
    }
}
