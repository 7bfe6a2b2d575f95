//! A simulated store for tests that control the machines and run the operator. Members start on request, without a map.
//! Clients, faults and checks are the same as in other runs.

use std::sync::Arc;

use annulus_core::id::GroupId;
use annulus_core::lane::Operation;
use annulus_core::map::Map;

use crate::admin::{ADMIN_CLIENT, AdminCommand, AdminRequest, AdminResponse};
use crate::disk::CrashMode;
use crate::error::{RunError, catch_panic};
use crate::events::{ClientRequest, Event, NodeEvent};
use crate::network::Delivery;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::world::{Report, World};

/// Timeout of requests to the map group.
const MAP_TIMEOUT_MS: u32 = 2_000;

/// A simulated store that is driven from outside.
pub struct Operated {
    world: World,
    is_over: bool,
    requests: u64,
}

impl Operated {
    /// Creates a store that is not bootstrapped yet, with room for `slots` members.
    ///
    /// # Errors
    /// Fails if the simulation cannot start.
    pub fn new(seed: u64, mut rng: Rng, partitions: u32, slots: usize) -> Result<Self, RunError> {
        let scenario = Scenario::operated(&mut rng, partitions, slots);
        let mut world = World::new(format_args!("seed {seed}, operated"), scenario, rng);
        world.initialize()?;
        Ok(Self { world, is_over: false, requests: 0 })
    }

    /// The time, in microseconds since the start of the run.
    pub fn now(&self) -> u64 {
        self.world.env.events.now()
    }

    /// Adds a line to the trace.
    pub fn record(&mut self, what: std::fmt::Arguments<'_>) {
        self.world.env.trace.record(self.world.env.events.now(), what);
    }

    /// Processes all events up to `time`.
    ///
    /// # Errors
    /// Fails if a check fails or a member stops unexpectedly.
    pub fn run_until(&mut self, time: u64) -> Result<(), RunError> {
        let (world, is_over) = (&mut self.world, &mut self.is_over);
        catch_panic(|| {
            while let Some(event) = world.env.events.pop_until(time) {
                if world.handle(event)? {
                    *is_over = true;
                    // From now on, stopping members is not a liveness failure.
                    world.phase_ends = u64::MAX;
                }
            }
            Ok(())
        })
    }

    /// Starts the member in `slot` with this name, on the slot's existing disk.
    ///
    /// # Errors
    /// Fails if the member cannot start.
    pub fn start(&mut self, slot: usize, name: &str) -> Result<(), RunError> {
        let member = &mut self.world.members[slot];
        name.clone_into(&mut member.name);
        (member.created, member.gone) = (true, false);
        catch_panic(|| self.world.start(slot))
    }

    /// Stops a member. Unsynced writes may be lost unless `with_power` is set.
    pub fn stop(&mut self, slot: usize, with_power: bool) {
        self.world.members[slot].gone = true;
        if self.world.members[slot].process.is_some() {
            let worst = *self.world.env.rng.pick(&[CrashMode::LosesAll, CrashMode::Mixed]);
            self.world.end(slot, if with_power { CrashMode::KeepsAll } else { worst });
        }
    }

    /// Cuts a member off from all other members for `lasts` microseconds. Clients can still reach it.
    pub fn isolate(&mut self, slot: usize, lasts: u64) {
        let others = (0..self.world.members.len()).filter(|other| *other != slot);
        let pairs = others.flat_map(|other| [(slot, other), (other, slot)]).collect();
        self.world.cut(pairs, lasts);
    }

    /// Sends an admin request. Returns the number that identifies its response.
    pub fn request(&mut self, slot: usize, command: AdminCommand) -> u64 {
        self.requests += 1;
        let number = self.requests;
        self.send(slot, NodeEvent::Admin(AdminRequest { number, command }));
        number
    }

    /// Sends a request to the map group through a member. Returns the number that identifies its response.
    pub fn request_map(&mut self, slot: usize, operation: Operation) -> u64 {
        self.requests += 1;
        let (client, attempt) = (ADMIN_CLIENT, self.requests);
        let (group, timeout_ms, forward) = (GroupId::MAP, MAP_TIMEOUT_MS, true);
        self.send(slot, NodeEvent::Request(ClientRequest { client, attempt, group, timeout_ms, forward, operation }));
        attempt
    }

    fn send(&mut self, member: usize, what: NodeEvent) {
        let env = &mut self.world.env;
        if let Delivery::Arrives(delays) = env.network.send_client(&mut env.rng, &mut env.counters) {
            env.events.after(delays[0], Event::Node { member, life: None, what });
        }
    }

    /// Returns the responses that have arrived since the last call.
    pub fn take_responses(&mut self) -> Vec<(u64, AdminResponse)> {
        std::mem::take(&mut self.world.env.responses)
    }

    /// Sends a readiness probe to a member, and returns whether it succeeds.
    pub fn probe_readiness(&mut self, slot: usize) -> bool {
        self.world.members[slot].probe_readiness(self.world.env.events.now())
    }

    /// Whether the store is settled and can tolerate the loss of a volume.
    pub fn may_lose_volume(&self) -> bool {
        self.world.map.epoch > 0 && self.world.map.is_settled() && self.world.may_lose_volume()
    }

    /// Returns the newest map that any member has applied. Its epoch is 0 before the bootstrap.
    pub fn map(&self) -> &Arc<Map> {
        &self.world.map
    }

    /// Ends all faults in the store and injects no new ones.
    ///
    /// # Errors
    /// Fails if a member cannot restart.
    pub fn end_faults(&mut self) -> Result<(), RunError> {
        let scenario = &mut self.world.scenario;
        scenario.faults.clear();
        (scenario.hit_after_move, scenario.crash_after_election) = (0, 0);
        catch_panic(|| self.world.heal())
    }

    /// Returns the reason why the ring has not settled, if any.
    pub fn unsettled(&self) -> Option<String> {
        self.world.unsettled()
    }

    /// Stops the workload and starts the final checks.
    pub fn finish(&mut self) {
        self.world.phase_ends = self.now();
    }

    /// Whether clients have ended, and all replicas are the same.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Ends the run and checks the history, unless the run has already failed.
    pub fn check_history(mut self, failure: Option<RunError>) -> Report {
        let failure = failure.or_else(|| catch_panic(|| self.world.check_history()).err());
        self.world.report(failure)
    }
}
