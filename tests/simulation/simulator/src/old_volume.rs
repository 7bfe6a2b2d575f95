//! A member returns with an old copy of its volume, and forms a majority with members that lag.
//!
//! ```text
//!  copy a volume ─▶ the lagging members stop ─▶ writes ─▶ all stop ─▶ the copy and the lagging members ─▶ the witnesses return
//! ```
//!
//! This loses acknowledged writes, so the checks of other runs don't apply. Instead, a witness must yield if the store lacks one
//! of its keys, and must still have that key. No other member may yield, and those that stay must agree.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::lane::Operation;
use annulus_core::map::Map;
use annulus_core::partition::{Change, Condition, Key, Write};
use annulus_core::replica::Divergences;
use annulus_core::state::State;
use bytes::Bytes;

use crate::disk::CrashMode;
use crate::environment::Environment;
use crate::error::{RunError, catch_panic};
use crate::events::{ClientRequest, Event, NodeEvent};
use crate::network::MessageFaults;
use crate::node::Member;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::world;

/// First key byte of value records (see `docs/storage.md`).
const VALUE_RECORD: u8 = 1;
/// Time in which a majority elects its leaders.
const ELECTION_MS: u64 = 6_000;
/// Time after the return of the witnesses within which they must have yielded.
const RESOLVED_MS: u64 = 20_000;

/// Runs one seed, and returns the number of members that have yielded.
///
/// # Errors
/// Fails if a member stops, or a check fails.
pub fn run(seed: u64) -> Result<usize, RunError> {
    catch_panic(|| Store::new(seed).play())
}

struct Store {
    scenario: Scenario,
    env: Environment,
    members: Vec<Member>,
    map: Arc<Map>,
    writes: u64,
}

impl Store {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let count = *rng.pick(&[3, 3, 5]);
        let mut scenario = Scenario { partitions: 4, replication: count, ..Scenario::quiet(count) };
        scenario.lanes = *rng.pick(&[1, 2]);
        scenario.limits.overlay_age = Duration::from_secs(*rng.pick(&[2, 600]));
        if rng.chance(500) {
            (scenario.log_budget.everyone_bytes, scenario.log_budget.needed_bytes) = (0, 0);
        }
        let members: Vec<Member> = (0..count).map(|index| Member::new(index, &scenario)).collect();
        let (map, env) = (world::first_map(&scenario, &members), Environment::new(&scenario, rng));
        Self { scenario, env, members, map, writes: 0 }
    }

    fn play(&mut self) -> Result<usize, RunError> {
        let mut all: Vec<usize> = (0..self.members.len()).collect();
        all.rotate_left(self.env.rng.index(self.members.len()));
        let half = all.len() / 2;
        let (witnesses, restored, lagging) = (&all[..half], all[half], &all[half + 1..]);
        self.start(&all)?;
        self.write(restored)?;
        let copy = (self.members[restored].disk.copy(), self.members[restored].map.clone());
        self.stop(lagging);
        self.pass(ELECTION_MS)?;
        self.write(restored)?;
        self.change_terms(&all[..=half])?;
        self.stop(&all);
        (self.members[restored].disk, self.members[restored].map) = copy;
        self.start(&all[half..])?;
        self.change_terms(&all[half..])?;
        let served = self.keys(restored);

        if self.env.rng.chance(500) {
            // The witnesses take part in the next elections.
            self.write(restored)?;
            self.stop(&all);
        }
        self.env.network.message_faults =
            MessageFaults { lost: 20, doubled: 20, reordered: 50, late: 10, late_us: 2_000_000 };
        self.launch(&all)?;
        let evidence: Vec<_> = witnesses.iter().map(|witness| self.keys(*witness)).collect();
        self.pass(ELECTION_MS)?;
        self.env.network.heal();
        self.pass(RESOLVED_MS)?;
        self.write(restored)?;

        let kept = self.keys(restored);
        assert!(kept.is_superset(&served) && kept.len() > served.len(), "the majority has not continued its log");
        for member in &all {
            let is_right = if self.yields(*member) { witnesses.contains(member) } else { self.keys(*member) == kept };
            assert!(is_right, "member {member} differs in silence, or yields although it is in the majority");
        }
        for (witness, keys) in witnesses.iter().zip(evidence) {
            assert!(self.keys(*witness).is_superset(&keys), "member {witness} no longer has the lost writes");
        }
        Ok(witnesses.iter().filter(|witness| self.yields(**witness)).count())
    }

    /// Restarts these members a few times, so that either log can have the higher terms and the more entries.
    fn change_terms(&mut self, members: &[usize]) -> Result<(), RunError> {
        for _ in 0..*self.env.rng.pick(&[0, 0, 1, 6]) {
            if self.env.rng.chance(500) {
                self.write(members[0])?;
            }
            self.stop(members);
            self.start(members)?;
        }
        Ok(())
    }

    fn start(&mut self, members: &[usize]) -> Result<(), RunError> {
        self.launch(members)?;
        self.pass(ELECTION_MS)
    }

    fn launch(&mut self, members: &[usize]) -> Result<(), RunError> {
        for member in members.iter().copied() {
            if self.members[member].process.is_none() {
                let started = self.members[member].start(&self.scenario, &self.map, &mut self.env);
                started.map_err(|source| RunError::Stopped { member, source })?;
            }
        }
        Ok(())
    }

    fn stop(&mut self, members: &[usize]) {
        for index in members {
            let member = &mut self.members[*index];
            member.disk.cut_power();
            drop(member.end(&mut self.env));
            member.disk.settle(CrashMode::KeepsAll, &mut self.env.rng);
        }
    }

    /// Puts new keys through a member.
    fn write(&mut self, member: usize) -> Result<(), RunError> {
        for _ in 0..self.env.rng.within(24..=48) {
            self.writes += 1;
            let key = Key::new(Bytes::from(format!("key-{}", self.writes))).expect("a short key");
            let group = self.map.partition_of(key.bytes()).group();
            let (condition, change) = (Condition::Always, Change::Put { value: Bytes::new(), ttl_ms: None });
            let operation =
                Operation::Write(Write { key, condition, change, idempotency_key: None, age_ms: 0, fence: None });
            let request =
                ClientRequest { client: 0, attempt: self.writes, group, timeout_ms: 500, forward: true, operation };
            self.env.events.after(0, Event::Node { member, life: None, what: NodeEvent::Request(request) });
            self.pass(5)?;
        }
        self.pass(1_000)
    }

    fn pass(&mut self, time_ms: u64) -> Result<(), RunError> {
        self.env.events.after(time_ms * 1000, Event::Phase);
        while let Some(event) = self.env.events.pop().filter(|event| !matches!(event, Event::Phase)) {
            let Event::Node { member, life, what } = event else { continue };
            let running = &mut self.members[member];
            if running.process.is_some() && life.is_none_or(|life| life == running.life) {
                let handled = running.handle(what, &self.scenario, &mut self.env);
                handled.map_err(|source| RunError::Stopped { member, source })?;
            }
        }
        Ok(())
    }

    fn yields(&self, index: usize) -> bool {
        let member = &self.members[index];
        let now = member.clock_at(self.env.events.now());
        let replicas = self.map.groups().filter_map(|group| member.replica(group));
        replicas.map(|replica| replica.divergences(now)).sum::<Divergences>().must_yield()
    }

    /// Returns the keys that a member has applied.
    fn keys(&self, index: usize) -> BTreeSet<Vec<u8>> {
        let mut keys = BTreeSet::new();
        for group in self.map.groups().skip(1) {
            let lane = self.members[index].lane(group).expect("the member runs");
            let table = lane.replica(group).expect("each member has all partitions").table();
            let read = lane.state().range(table, &[VALUE_RECORD], Some(&[VALUE_RECORD + 1]), &mut |key, _| {
                keys.insert(key.to_vec());
                std::ops::ControlFlow::Continue(())
            });
            read.expect("the state is readable");
        }
        keys
    }
}
