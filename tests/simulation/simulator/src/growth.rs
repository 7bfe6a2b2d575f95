//! Measures the cost of an operation in stores of different sizes, without faults.
//!
//! In [`measure`], the number of clients is proportional to the number of members. Each client has one request in flight, which it
//! sends directly to the leader.
//!
//! ```text
//!  elect ─▶ every group has a leader ─▶ warm up ─▶ measure N operations ─▶ Growth
//! ```

use std::time::Duration;

use annulus_core::id::GroupId;
use annulus_core::lane::Reply;
use annulus_core::map::level;
use annulus_core::partition::{Outcome, lock};
use annulus_core::replica::Replica;
use annulus_core::txn::Answer;

use crate::environment::Environment;
use crate::events::{ClientEvent, Event};
use crate::lane;
use crate::load::{KEYS, Load, LoadClient, LoadRequest};
use crate::node::Member;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::work::{Meter, Work};
use crate::world;

/// Clients for each member.
const CLIENTS: usize = 43;
/// Size of the store in [`count`].
const COUNTED_MEMBERS: usize = 3;
const COUNTED_CLIENTS: usize = 64;
/// Durations of the warm-up and the measurement in [`count`]. Both fit between two ticks, whose work would add noise.
const WARM_UP_US: u64 = 5_000;
const COUNTED_US: u64 = 25_000;
/// Time limit for the initial elections, and for raising the format level.
const ELECTED_WITHIN_US: u64 = 20_000_000;
/// Time limit for each later phase.
const PHASE_WITHIN_US: u64 = 600_000_000;
/// Backoff after a rejected request.
const BACKOFF_US: u64 = 1_000;

/// The result of a measurement.
#[derive(Debug, Clone, Copy)]
pub struct Growth {
    /// Successful operations.
    pub operations: u64,
    /// Unsuccessful requests.
    pub turned_away: u64,
    pub work: Work,
    /// CPU time spent in member code.
    pub busy: Duration,
    /// Elapsed virtual time.
    pub took: Duration,
}

/// Measures the work for `operations` operations. `clock` returns the CPU time of this thread, and affects only
/// [`Growth::busy`].
///
/// # Errors
/// Fails if a member stops with an error.
pub fn measure(
    members: usize,
    load: Load,
    operations: u64,
    clock: &dyn Fn() -> Duration,
) -> Result<Growth, lane::Error> {
    let mut store = Store::new(members, CLIENTS * members, load, clock);
    store.start()?;
    store.run_until(|store| store.done >= operations / 4)?;
    let until = store.done + operations;
    store.measure_until(|store| store.done >= until)
}

/// Measures the work of three members for 64 clients, whose keys exist. `meter` runs the code of the members during the measurement.
///
/// # Errors
/// Fails if a member stops with an error.
pub fn count(load: Load, meter: Meter) -> Result<Growth, lane::Error> {
    let mut store = Store::new(COUNTED_MEMBERS, COUNTED_CLIENTS, Load::Put, &|| Duration::ZERO);
    store.start()?;
    store.run_until(|store| store.clients.iter().all(|client| client.used_keys > KEYS))?;
    store.load = load;
    let warm_at = store.env.events.now() + WARM_UP_US;
    store.run_until(|store| store.env.events.now() >= warm_at)?;
    store.env.meter = meter;
    store.measure_until(|store| store.env.events.now() >= warm_at + COUNTED_US)
}

struct Store<'a> {
    scenario: Scenario,
    load: Load,
    env: Environment,
    rng: Rng,
    members: Vec<Member>,
    clients: Vec<LoadClient>,
    /// The leader of each group. Empty until all groups have one.
    leaders: Vec<usize>,
    clock: &'a dyn Fn() -> Duration,
    done: u64,
    turned_away: u64,
    busy: Duration,
}

impl<'a> Store<'a> {
    fn new(members: usize, clients: usize, load: Load, clock: &'a dyn Fn() -> Duration) -> Self {
        let scenario = Scenario::quiet(members);
        let mut rng = Rng::new(members as u64);
        Self {
            env: Environment::new(&scenario, rng.fork()),
            members: (0..members).map(|index| Member::new(index, &scenario)).collect(),
            clients: (0..clients).map(LoadClient::new).collect(),
            scenario,
            load,
            rng,
            leaders: Vec::new(),
            clock,
            done: 0,
            turned_away: 0,
            busy: Duration::ZERO,
        }
    }

    fn so_far(&self) -> Growth {
        let disk_bytes = self.members.iter().map(|member| member.disk.written()).sum();
        Growth {
            operations: self.done,
            turned_away: self.turned_away,
            work: Work { disk_bytes, ..self.env.work },
            busy: self.busy,
            took: Duration::ZERO,
        }
    }

    /// Starts all members, waits for the elections and the newest format level, and sends each client's first request.
    fn start(&mut self) -> Result<(), lane::Error> {
        let map = world::first_map(&self.scenario, &self.members);
        for member in &mut self.members {
            member.start(&self.scenario, &map, &mut self.env)?;
        }
        while self.leaders.is_empty() {
            assert!(self.env.events.now() < ELECTED_WITHIN_US, "some group has no leader, or the format level is old");
            self.one_event()?;
            let leads = |group: GroupId| {
                let leads = |member: &Member| member.replica(group).is_some_and(Replica::leads);
                self.members.iter().position(leads)
            };
            let is_current = |member: &Member| member.map.as_ref().is_some_and(|map| map.level == level::SUPPORTED);
            if self.env.elected.len() > self.scenario.partitions as usize && self.members.iter().all(is_current) {
                self.leaders = map.groups().map(leads).collect::<Option<_>>().unwrap_or_default();
            }
        }
        // The clients start at a tick.
        let tick_us = u64::try_from((self.scenario.election_timeout / 10).as_micros()).expect("in range");
        let next_tick = self.env.events.now().next_multiple_of(tick_us);
        self.run_until(|store| store.env.events.now() >= next_tick)?;
        (0..self.clients.len()).for_each(|client| self.send_request(client));
        Ok(())
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<(), lane::Error> {
        let limit = self.env.events.now() + PHASE_WITHIN_US;
        while !is_done(self) {
            assert!(self.env.events.now() < limit, "the store makes no progress");
            self.one_event()?;
        }
        Ok(())
    }

    /// Returns the work from now until `is_done`.
    fn measure_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<Growth, lane::Error> {
        let (before, since) = (self.so_far(), self.env.events.now());
        self.run_until(is_done)?;
        let after = self.so_far();
        Ok(Growth {
            operations: after.operations - before.operations,
            turned_away: after.turned_away - before.turned_away,
            work: after.work - before.work,
            busy: after.busy - before.busy,
            took: Duration::from_micros(self.env.events.now() - since),
        })
    }

    fn one_event(&mut self) -> Result<(), lane::Error> {
        let event = self.env.events.pop().expect("ticks never end");
        match event {
            Event::Node { member, life, what } => {
                let member = &mut self.members[member];
                if life.is_none_or(|life| life == member.life) {
                    let began = (self.clock)();
                    member.handle(what, &self.scenario, &mut self.env)?;
                    self.busy += (self.clock)() - began;
                }
                self.env.maps.clear();
            }
            Event::Client { client, what } => self.client_event(client, what),
            Event::Admin { .. }
            | Event::Watcher { .. }
            | Event::KeyspaceWatcher { .. }
            | Event::Fault(_)
            | Event::Probe
            | Event::Phase => {}
        }
        Ok(())
    }

    fn client_event(&mut self, client: usize, what: ClientEvent) {
        match what {
            ClientEvent::Next => self.send_request(client),
            ClientEvent::Response { reply: Reply::Lock(lock::Outcome::Granted { token, .. }), .. } => {
                let map = self.members[0].map.as_ref().expect("the member is bootstrapped");
                self.send(self.clients[client].release(token, map));
            }
            ClientEvent::Response {
                reply: Reply::Get(_) | Reply::Write(Outcome::Written { .. }) | Reply::Lock(lock::Outcome::Released),
                ..
            }
            | ClientEvent::TxnResponse { answer: Answer::Committed { then: true, .. }, .. } => {
                self.done += 1;
                self.send_request(client);
            }
            _ => {
                self.turned_away += 1;
                self.env.events.after(BACKOFF_US, Event::Client { client, what: ClientEvent::Next });
            }
        }
    }

    fn send_request(&mut self, client: usize) {
        let map = self.members[0].map.as_ref().expect("the member is bootstrapped");
        let request = self.clients[client].next_request(self.load, map);
        self.send(request);
    }

    fn send(&mut self, request: LoadRequest) {
        let (low, high) = self.scenario.latency_us;
        let (member, delay) = (self.leaders[request.group.0 as usize], self.rng.within(low..=high));
        self.env.events.after(delay, Event::Node { member, life: None, what: request.event });
    }
}
