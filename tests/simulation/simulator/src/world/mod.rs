//! The main loop and the phases of one simulated run.
//!
//! ```text
//!  Faulty ──all faults end──────────────▶ Settling ──every key read and written, clients done──▶ Reading
//!                                           │ too long: not live                                   │
//!                                           ▼                                                      ▼
//!                                         failed ◀──too long: replicas differ── Converging ◀── every key read again,
//!                                                   or keep expired keys           │              and put to expire
//!                                                                                  ▼
//!                                                                        the history is checked
//! ```

mod convergence;
mod keyspace_connections;
mod txn_checks;
mod watch_connections;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_core::bugs;
use annulus_core::id::GroupId;
use annulus_core::map::{Desired, Map, Member as MapMember, MemberState};
use annulus_core::partition::Consistency;

use crate::admin::{ADMIN_CLIENT, AdminResponse};
use crate::checks::{self, Monotone};
use crate::clients::key_client::{Client, Order, page_contents};
use crate::clients::keyspace_client::KeyspaceClient;
use crate::clients::listing_client::ListingClient;
use crate::clients::lock_client::{LockClient, Shared};
use crate::clients::moment_checks;
use crate::clients::moment_client::{self, MomentClient};
use crate::clients::restore_client::RestoreClient;
use crate::clients::txn_client::{self, TxnClient};
use crate::damages::Damages;
use crate::environment::{Contents, Environment, Probed};
use crate::error::{RunError, catch_panic};
use crate::events::{ClientEvent, Event, NodeEvent, WatcherEvent};
use crate::faults::{Counters, Fault, FaultEvent};
use crate::history::{History, StaleRead};
use crate::keyspaces::coverage::Coverage;
use crate::keyspaces::record::Record as KeyspaceRecord;
use crate::keyspaces::watcher::KeyspaceWatcher;
use crate::locks::observations::Observations;
use crate::locks::record::Record;
use crate::names::CLUSTER;
use crate::node::Member;
use crate::operator::{Fences, Goal, Operator, Slot, View};
use crate::profile::Profile;
use crate::recoveries::Recoveries;
use crate::requester::WorldView;
use crate::ring_checks::{self, Ring};
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::trace::Trace;
use crate::txns::record::{ListingCase, Record as TxnRecord};
use crate::watches::watcher::Watcher;
use crate::world::convergence::Convergence;
use crate::{locks, moments, txns};

/// Time limit for reading and writing every key after the last fault. Also the limit for replicas to converge.
const SETTLED_WITHIN_US: u64 = 10_000_000;
/// Time limit for the ring to reach its goal after the last fault.
const RING_SETTLED_WITHIN_US: u64 = 60_000_000;
/// Time limit for acquiring and releasing every lock after the workload has ended.
const LOCKS_FREED_WITHIN_US: u64 = 30_000_000;
/// Time limit for all transactions to finish after the workload has ended.
const TXNS_ENDED_WITHIN_US: u64 = 15_000_000;
/// Number of concurrent operators.
const OPERATORS: usize = 2;
/// TTL of the final write to each key.
const LAST_TTL_MS: u64 = 200;
/// Interval between checks of all replicas.
const PROBE_EVERY_US: u64 = 150_000;
/// Interval between checks for the end of a phase.
const PHASE_EVERY_US: u64 = 50_000;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub trace: Trace,
    /// Injected faults.
    pub counters: Counters,
    /// Number of completed client operations.
    pub answered: usize,
    /// Number of requests whose time was checked.
    pub timed_requests: u64,
    pub moments: moments::Counts,
    pub keyspaces: Coverage,
    pub listings: BTreeMap<ListingCase, u64>,
    /// `None` if the run passed.
    pub failure: Option<RunError>,
}

/// The phases in the module's diagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Faulty,
    Settling,
    Reading,
    Converging,
}

/// The complete state of a run.
pub(crate) struct World {
    pub(crate) scenario: Scenario,
    /// The first map.
    pub(crate) first: Arc<Map>,
    /// The newest map that any member has applied.
    pub(crate) map: Arc<Map>,
    /// Epoch of the last map that the planner would not change.
    planned: Cell<Option<u64>>,
    pub(crate) env: Environment,
    pub(crate) members: Vec<Member>,
    clients: Vec<Client>,
    operators: Vec<Operator>,
    lock_clients: Vec<LockClient>,
    pub(crate) txn_clients: Vec<TxnClient>,
    moment_clients: Vec<MomentClient>,
    keyspace_clients: Vec<KeyspaceClient>,
    restore_clients: Vec<RestoreClient>,
    listing_clients: Vec<ListingClient>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) keyspace_watchers: Vec<KeyspaceWatcher>,
    /// Number of connections that watchers have opened.
    pub(crate) watch_connections: u64,
    fences: Fences,
    pub(crate) ring: Ring,
    history: History,
    monotone: Monotone,
    locks: Record,
    observations: Observations,
    pub(crate) txns: TxnRecord,
    moments: moment_checks::Record,
    /// Deadline for all transactions to finish.
    txns_end: u64,
    pub(crate) phase: Phase,
    pub(crate) phase_ends: u64,
    /// Deadline for the ring to reach its goal.
    ring_ends: u64,
    convergence: Convergence,
    /// The members that were last seen leading a group in a joint configuration.
    pub(crate) joint: BTreeSet<(usize, GroupId)>,
    pub(crate) damages: Damages,
    pub(crate) recoveries: Recoveries,
}

/// Runs one seed to its end.
pub fn run(seed: u64, profile: Profile) -> Report {
    let mut rng = Rng::new(seed);
    let scenario = Scenario::draw(&mut rng, profile);
    let mut world = World::new(format_args!("seed {seed}, {profile:?}"), scenario, rng);
    let ended = bugs::with_small_limits(|| catch_panic(|| world.run()));
    world.report(ended.err())
}

/// Returns a member's entry for the member list.
fn desired(member: &Member, scenario: &Scenario) -> Desired {
    let index = member.index;
    Desired {
        id: member.id(),
        name: member.name.clone(),
        zone: if scenario.zones == 0 { String::new() } else { format!("zone-{}", index % scenario.zones) },
        weight: 100,
        client_address: format!("client-{index}:1"),
        peer_address: format!("peer-{index}:1"),
        admin_address: format!("admin-{index}:1"),
    }
}

/// The map that the members begin with.
pub(crate) fn first_map(scenario: &Scenario, members: &[Member]) -> Arc<Map> {
    let named = members[..scenario.members].iter().map(|member| {
        let Desired { id, name, zone, weight, client_address, peer_address, admin_address } = desired(member, scenario);
        let state = MemberState::Active;
        MapMember { id, name, zone, weight, state, client_address, peer_address, admin_address }
    });
    let map = Map::bootstrap(CLUSTER, scenario.partitions, scenario.replication, named.collect());
    let mut map = map.expect("the scenario is valid");
    map.check();
    if scenario.needs_bootstrap {
        // This map only provides the number of partitions. Any real map supersedes it.
        map.epoch = 0;
    }
    Arc::new(map)
}

impl World {
    pub(crate) fn new(title: std::fmt::Arguments<'_>, scenario: Scenario, mut rng: Rng) -> Self {
        let members: Vec<Member> = (0..scenario.slots()).map(|index| Member::new(index, &scenario)).collect();
        let map = first_map(&scenario, &members);
        // The last client of each kind runs only prescribed operations.
        let clients = (0..=scenario.clients).map(|number| Client::new(number, scenario.keys, rng.fork())).collect();
        let operators = 0..if scenario.command_gap_us.is_some() { OPERATORS } else { 0 };
        let operators: Vec<Operator> =
            operators.map(|number| Operator::new(scenario.clients + 1 + number, rng.fork())).collect();
        let first = scenario.clients + 1 + operators.len();
        let lock_clients =
            first..if scenario.locks.lock_clients == 0 { first } else { first + scenario.locks.lock_clients + 1 };
        let lock_clients: Vec<LockClient> = lock_clients.map(|number| LockClient::new(number, rng.fork())).collect();
        let first = first + lock_clients.len();
        let txn_clients =
            first..if scenario.txns.txn_clients == 0 { first } else { first + scenario.txns.txn_clients + 1 };
        let moment_clients = txn_clients.end..txn_clients.end + scenario.moment_clients;
        let keyspace_clients = moment_clients.end..moment_clients.end + scenario.keyspaces.clients;
        let restore_clients = keyspace_clients.end..keyspace_clients.end + scenario.keyspaces.restore_clients;
        let listing_clients = restore_clients.end..restore_clients.end + scenario.txns.listing_clients;
        let restore_clients = restore_clients.map(|number| RestoreClient::new(number, rng.fork())).collect();
        let listing_clients = listing_clients.map(|number| ListingClient::new(number, rng.fork())).collect();
        let keyspace_clients =
            keyspace_clients.map(|number| KeyspaceClient::new(number, &scenario, rng.fork())).collect();
        let moment_clients = moment_clients.map(|number| MomentClient::new(number, rng.fork())).collect();
        let txn_clients = txn_clients.map(|number| TxnClient::new(number, &scenario, rng.fork())).collect();
        let watchers =
            (0..scenario.watches.watchers).map(|number| Watcher::new(number, scenario.keys, rng.fork())).collect();
        let keyspace_watcher = |number| KeyspaceWatcher::new(number, &scenario.keyspaces, rng.fork());
        let keyspace_watchers = (0..scenario.keyspaces.watchers).map(keyspace_watcher).collect();
        let txns = TxnRecord { accounts: scenario.txns.accounts, ..TxnRecord::default() };
        let mut env = Environment { trace: Trace::default(), ..Environment::new(&scenario, rng) };
        env.keyspaces = (scenario.keyspaces.clients > 0).then(|| KeyspaceRecord::new(Arc::clone(&map)));
        env.trace.record(0, format_args!("{title}: {scenario:?}"));
        Self {
            phase_ends: scenario.faulty_us,
            scenario,
            first: Arc::clone(&map),
            map,
            planned: Cell::new(None),
            env,
            members,
            clients,
            operators,
            lock_clients,
            txn_clients,
            moment_clients,
            keyspace_clients,
            restore_clients,
            listing_clients,
            watchers,
            keyspace_watchers,
            watch_connections: 0,
            fences: Fences::default(),
            ring: Ring::default(),
            ring_ends: 0,
            convergence: Convergence::default(),
            joint: BTreeSet::new(),
            damages: Damages::default(),
            recoveries: Recoveries::default(),
            history: History::default(),
            monotone: Monotone::default(),
            locks: Record::default(),
            observations: Observations::default(),
            txns,
            moments: moment_checks::Record::default(),
            txns_end: 0,
            phase: Phase::Faulty,
        }
    }

    fn run(&mut self) -> Result<(), RunError> {
        self.initialize()?;
        while let Some(event) = self.env.events.pop() {
            if self.handle(event)? {
                return self.check_history();
            }
        }
        unreachable!("ticks never end")
    }

    /// Ends the run and builds its report.
    pub(crate) fn report(mut self, failure: Option<RunError>) -> Report {
        if let Some(failure) = &failure {
            self.env.trace.record(self.env.events.now(), format_args!("BROKEN: {failure}"));
        }
        let answered = self.history.reads.len() + self.history.writes.iter().filter(|w| w.answer.is_some()).count();
        let answered = answered + self.locks.answered() + self.txns.answered();
        let keyspaces = self.env.keyspaces.as_ref().map(KeyspaceRecord::coverage).unwrap_or_default();
        Report {
            trace: self.env.trace,
            counters: self.env.counters,
            answered,
            timed_requests: self.env.episode.map_or(0, |episode| episode.checked_requests),
            moments: self.moments.counts,
            keyspaces,
            listings: self.txns.listings,
            failure,
        }
    }

    /// Starts the members, and schedules the first client, fault and check events.
    pub(crate) fn initialize(&mut self) -> Result<(), RunError> {
        for member in 0..self.members.len() {
            self.start(member)?;
        }
        let orders = self.clients.len() - 1;
        self.clients[orders].free = false;
        for client in 0..orders {
            self.env.events.after(300_000, Event::Client { client, what: ClientEvent::Next });
        }
        for operator in 0..self.operators.len() {
            let client = orders + 1 + operator;
            self.env.events.after(1_000_000, Event::Client { client, what: ClientEvent::Next });
        }
        if let Some(last) = self.lock_clients.last_mut() {
            last.free = false;
        }
        let first = orders + 1 + self.operators.len();
        if let Some(last) = self.txn_clients.last_mut() {
            last.free = false;
        }
        let users = self.lock_clients.len() + self.txn_clients.len() + self.moment_clients.len();
        let users = users + self.keyspace_clients.len() + self.restore_clients.len() + self.listing_clients.len();
        for client in first..first + users {
            self.env.events.after(300_000, Event::Client { client, what: ClientEvent::Next });
        }
        for watcher in 0..self.watchers.len() {
            self.env.events.after(300_000, Event::Watcher { watcher, what: WatcherEvent::Reconnect { after: 0 } });
        }
        for watcher in 0..self.keyspace_watchers.len() {
            self.env.events.after(300_000, Event::KeyspaceWatcher { watcher, received: None });
        }
        self.env.events.after(500_000, Event::Fault(FaultEvent::Draw));
        self.env.events.after(PROBE_EVERY_US, Event::Probe);
        self.env.events.after(PHASE_EVERY_US, Event::Phase);
        Ok(())
    }

    /// Checks the histories of keys, locks, transactions and moments.
    pub(crate) fn check_history(&mut self) -> Result<(), RunError> {
        let found = locks::checks::places_found_again(&self.locks, &self.observations);
        self.env.counters.add(Fault::PlaceFoundAgain, found);
        let versions = checks::check_history(&self.history, self.scenario.keys)?;
        locks::checks::check(&self.locks, &self.observations, &self.history, &versions, &self.map)?;
        txns::checks::check(&self.txns)?;
        txns::checks::check_keys(&self.txns, &versions)?;
        moment_checks::check(&self.moments, &self.scenario, &mut self.history, &mut self.txns)
    }

    /// Handles one event. Returns whether the run is over.
    pub(crate) fn handle(&mut self, event: Event) -> Result<bool, RunError> {
        match event {
            Event::Node { member, life, what } => self.node_event(member, life, what)?,
            Event::Client { client: ADMIN_CLIENT, what } => {
                if let ClientEvent::Response { attempt, reply } = what {
                    self.env.responses.push((attempt, AdminResponse::Reply(reply)));
                }
            }
            Event::Admin { number, answer } => self.env.responses.push((number, answer)),
            Event::Client { client, what } if client >= self.clients.len() + self.operators.len() => {
                self.user_event(client - self.clients.len() - self.operators.len(), what)?;
            }
            Event::Client { client, what } if client >= self.clients.len() => self.operator_event(client, what)?,
            Event::Client { client, what } => {
                let world = WorldView { scenario: &self.scenario, map: &self.map };
                self.clients[client].handle(what, world, &mut self.env, &mut self.history)?;
            }
            Event::Watcher { watcher, what } => self.watcher_event(watcher, what)?,
            Event::KeyspaceWatcher { watcher, received: None } => self.wake_keyspace_watcher(watcher),
            Event::KeyspaceWatcher { watcher, received: Some(it) } => self.pass_to_keyspace_watcher(watcher, it)?,
            Event::Fault(fault) => self.fault_event(fault)?,
            Event::Probe => {
                self.env.events.after(PROBE_EVERY_US, Event::Probe);
                let now = self.env.events.now();
                for member in self.members.iter_mut().filter(|m| m.process.is_some() && m.paused_until <= now) {
                    member.probe(&self.scenario, &mut self.env);
                }
                if self.recoveries.is_ring_intact() {
                    ring_checks::check_elections(&self.members, &self.map)?;
                    ring_checks::check_survival(&self.members, &self.map)?;
                }
            }
            Event::Phase => {
                self.env.events.after(PHASE_EVERY_US, Event::Phase);
                self.advance_recovery()?;
                return self.next_phase();
            }
        }
        Ok(false)
    }

    fn node_event(&mut self, index: usize, life: Option<u64>, what: NodeEvent) -> Result<(), RunError> {
        let now = self.env.events.now();
        let member = &mut self.members[index];
        if member.process.is_none() || life.is_some_and(|life| life != member.life) {
            return Ok(());
        }
        if let Some(until) = member.slowness.paused_until(now).filter(|until| *until > member.paused_until) {
            member.paused_until = until;
            member.source_lag_us.fill(0);
        }
        if member.paused_until > now {
            let source = match &what {
                NodeEvent::Frame { from, .. } => *from,
                NodeEvent::Request(_) => self.scenario.slots(),
                _ => index,
            };
            // After a pause, the backlog of each source is processed in order, at its own pace.
            member.source_lag_us[source] += self.env.rng.below(300);
            let delay = member.paused_until - now + member.source_lag_us[source];
            self.env.events.after(delay, Event::Node { member: index, life, what });
            return Ok(());
        }
        let is_round = matches!(what, NodeEvent::Round { .. });
        let result = member.handle(what, &self.scenario, &mut self.env);
        self.after_disk_work(index, result)?;
        if let Some(violation) = self.env.keyspaces.as_mut().and_then(|record| record.violation.take()) {
            return Err(violation.into());
        }
        if let Some(violation) = self.env.episode.as_mut().and_then(|episode| episode.violation.take()) {
            return Err(violation.into());
        }
        if is_round {
            self.check_damage(index)?;
            self.ring.check_leases(&self.members[index], &self.map, now)?;
        }
        self.end_if_too_old(index);
        self.silence_in_joint(index);
        self.check_ring()?;
        if self.recoveries.is_ring_intact() {
            self.ring.check_configurations(&self.members[index], &self.map)?;
        }
        self.check_probed()
    }

    /// Passes an event to an operator, sometimes with an outdated map.
    fn operator_event(&mut self, client: usize, what: ClientEvent) -> Result<(), RunError> {
        let slots = self.slots();
        let operator = &mut self.operators[client - self.clients.len()];
        if self.phase == Phase::Faulty {
            let known = self.members.iter().filter_map(|member| member.process.as_ref()?.map.clone());
            let known: Vec<Arc<Map>> = known.collect();
            let is_old = !known.is_empty() && self.env.rng.chance(300);
            let map = if is_old { Arc::clone(self.env.rng.pick(&known)) } else { Arc::clone(&self.map) };
            let view = View { scenario: &self.scenario, map: &map, slots: &slots };
            operator.handle(what, &view, &mut self.fences, &mut self.env)?;
        } else if client == self.clients.len() {
            let view = View { scenario: &self.scenario, map: &self.map, slots: &slots };
            operator.handle(what, &view, &mut self.fences, &mut self.env)?;
        }
        Ok(())
    }

    /// Passes an event to a client of locks, transactions, moments, keyspaces, restores or listings.
    fn user_event(&mut self, number: usize, what: ClientEvent) -> Result<(), RunError> {
        let Self { scenario, map, locks, txns, moments, history, env, .. } = self;
        let others = self.lock_clients.len() + self.txn_clients.len() + self.moment_clients.len();
        if let Some(number) = number.checked_sub(others + self.keyspace_clients.len()) {
            if let Some(number) = number.checked_sub(self.restore_clients.len()) {
                let mut shared = txn_client::Shared { scenario, map, record: txns, history, env };
                return Ok(self.listing_clients[number].handle(what, &mut shared)?);
            }
            return Ok(self.restore_clients[number].handle(what, &scenario.keyspaces, map, env)?);
        }
        if let Some(number) = number.checked_sub(self.lock_clients.len() + self.txn_clients.len()) {
            if let Some(number) = number.checked_sub(self.moment_clients.len()) {
                return Ok(self.keyspace_clients[number].handle(what, WorldView { scenario, map }, env)?);
            }
            return self.moment_clients[number].handle(what, &mut moment_client::Shared { map, record: moments, env });
        }
        if let Some(number) = number.checked_sub(self.lock_clients.len()) {
            let record = txns;
            return self.txn_clients[number]
                .handle(what, &mut txn_client::Shared { scenario, map, record, history, env });
        }
        self.lock_clients[number].handle(what, &mut Shared { scenario, map, record: locks, history, env })
    }

    /// The number of the first client that uses transactions.
    pub(crate) fn first_txn_client(&self) -> usize {
        self.clients.len() + self.operators.len() + self.lock_clients.len()
    }

    fn slots(&self) -> Vec<Slot> {
        let created = self.members.iter().filter(|member| member.created);
        let slot = |member: &Member| Slot {
            index: member.index,
            desired: desired(member, &self.scenario),
            is_usable: !member.gone && !member.replaced,
        };
        created.map(slot).collect()
    }

    fn check_ring(&mut self) -> Result<(), RunError> {
        for map in std::mem::take(&mut self.env.maps) {
            self.ring.observe(&map, &mut self.env.counters)?;
            self.check_level(&map)?;
            if map.epoch > self.map.epoch {
                let before = std::mem::replace(&mut self.map, map);
                self.hit_after_move(&before);
            }
        }
        let elected = std::mem::take(&mut self.env.elected);
        for (group, term, member) in &elected {
            self.ring.lead(*group, *term, *member)?;
            let now = self.env.events.now();
            self.env.episode.iter_mut().for_each(|episode| episode.check_election(now, *group));
            self.members.iter().try_for_each(|member| self.ring.check_leases(member, &self.map, now))?;
        }
        if !elected.is_empty() && self.phase == Phase::Faulty {
            self.crash_after_election();
        }
        Ok(())
    }

    fn check_probed(&mut self) -> Result<(), RunError> {
        let now = self.env.events.now();
        for Probed { member, life, group, contents } in std::mem::take(&mut self.env.probed) {
            let page = match contents {
                Contents::Keys(page) => page,
                Contents::Locks(views) => {
                    views.iter().try_for_each(|view| self.observations.observe(now, member, life, view))?;
                    continue;
                }
            };
            for (key, seen) in page_contents(&page, &self.scenario, &self.map, group)? {
                self.monotone.observe(member, life, key, seen.map(|seen| seen.version))?;
                self.history.stale.push(StaleRead { key, returned: now, seen });
            }
        }
        Ok(())
    }

    /// Returns why the ring has not settled.
    pub(crate) fn unsettled(&self) -> Option<String> {
        let unsettled = ring_checks::unsettled(&self.members, &self.map);
        if unsettled.is_some() || self.planned.get() == Some(self.map.epoch) {
            return unsettled;
        }
        let otherwise = ring_checks::planner_diff(&self.map);
        self.planned.set(otherwise.is_none().then_some(self.map.epoch));
        otherwise
    }

    /// Returns the reason why the ring has not reached its goal, if any.
    fn ring_unsettled(&self) -> Option<String> {
        let level = self.level_unsettled();
        if level.is_some() {
            return level;
        }
        if self.recoveries.finished > 0 {
            return self.unsettled();
        }
        let operator = self.operators.first()?;
        let off_goal =
            (!operator.has_reached_goal(&self.map)).then(|| format!("map {} is not the goal", self.map.epoch));
        let unsettled = off_goal.or_else(|| self.unsettled());
        unsettled.or_else(|| (!operator.has_read(&self.map)).then(|| "the history was not read".to_owned()))
    }

    /// Enters the next phase if it is due. Returns whether the run is over.
    fn next_phase(&mut self) -> Result<bool, RunError> {
        let now = self.env.events.now();
        let has_converged = self.phase == Phase::Converging && self.has_converged(now);
        match self.phase {
            Phase::Faulty if now >= self.phase_ends => {
                self.heal()?;
                self.clients.iter_mut().for_each(|client| client.free = false);
                self.lock_clients.iter_mut().for_each(|lock_client| lock_client.free = false);
                self.txn_clients.iter_mut().for_each(|txn_client| txn_client.free = false);
                self.moment_clients.iter_mut().for_each(|moment_client| moment_client.healed_at = Some(now));
                self.keyspace_clients.iter_mut().for_each(KeyspaceClient::finish);
                self.restore_clients.iter_mut().for_each(RestoreClient::finish);
                self.listing_clients.iter_mut().for_each(ListingClient::finish);
                let keys = 0..self.scenario.keys;
                self.order(keys.flat_map(|key| [Order::Read(key, Consistency::Linearizable), Order::Put(key, None)]));
                self.set_goal();
                self.enter(Phase::Settling);
                self.ring_ends = now + RING_SETTLED_WITHIN_US;
            }
            Phase::Settling if self.are_idle() => {
                if let Some(unsettled) = self.ring_unsettled() {
                    let seconds = RING_SETTLED_WITHIN_US / 1_000_000;
                    let late = now >= self.ring_ends;
                    return if late { Err(RunError::RingNotSettled(seconds, unsettled)) } else { Ok(false) };
                }
                if let Some(history) = self.operators.first().and_then(|operator| operator.history.as_ref()) {
                    ring_checks::check_history(history, &self.map)?;
                }
                let reads = [Consistency::Linearizable, Consistency::Quorum];
                let keys = 0..self.scenario.keys;
                let each = keys.flat_map(|key| reads.map(|consistency| Order::Read(key, consistency)));
                self.order(each);
                self.order_locks();
                self.order_txns(txn_client::Order::Snapshot);
                self.enter(Phase::Reading);
                self.txns_end = now + TXNS_ENDED_WITHIN_US;
                self.phase_ends = now + LOCKS_FREED_WITHIN_US;
            }
            Phase::Reading if self.are_idle() => {
                if let Some(left) = self.txns_left() {
                    let seconds = TXNS_ENDED_WITHIN_US / 1_000_000;
                    return if now >= self.txns_end { Err(RunError::TxnsNotEnded(seconds, left)) } else { Ok(false) };
                }
                self.check_known()?;
                self.order_txns(txn_client::Order::Clear);
                self.order((0..self.scenario.keys).map(|key| Order::Put(key, Some(LAST_TTL_MS))));
                self.enter(Phase::Converging);
            }
            Phase::Converging if has_converged => {
                return match self.check_final_state() {
                    Err(_) if now < self.phase_ends => Ok(false),
                    checked => checked.map(|()| true),
                };
            }
            Phase::Faulty => {}
            _ if now < self.phase_ends => {}
            Phase::Converging if self.are_idle() => {
                return Err(self.convergence.failure(now, &self.map, &self.members));
            }
            Phase::Reading if !self.lock_clients.iter().all(LockClient::is_idle) => {
                return Err(RunError::LocksNotFreed(LOCKS_FREED_WITHIN_US / 1_000_000));
            }
            _ => return Err(RunError::NotLive(SETTLED_WITHIN_US / 1_000_000)),
        }
        Ok(false)
    }

    fn has_converged(&mut self, now: u64) -> bool {
        self.are_idle() && self.convergence.compare(now, self.phase_ends, &self.map, &self.members)
    }

    /// Fails if a watcher lags, or a keyspace has work left.
    fn check_final_state(&mut self) -> Result<(), RunError> {
        self.check_watchers_are_current()?;
        self.keyspace_watchers.iter().try_for_each(|watcher| watcher.check_current(self.env.keyspaces()))?;
        Ok(self.env.keyspaces.iter().try_for_each(KeyspaceRecord::check_idle)?)
    }

    /// Gives the first operator a random final state of the ring.
    fn set_goal(&mut self) {
        let slots = self.slots();
        if let Some(operator) = self.operators.first_mut() {
            let goal = Goal::draw(&slots, &self.map, self.scenario.check_interval.is_some(), &mut self.env.rng);
            operator.set_goal(goal, &mut self.fences, &mut self.env);
        }
    }

    fn enter(&mut self, phase: Phase) {
        let now = self.env.events.now();
        self.env.trace.record(now, format_args!("phase {phase:?}"));
        self.phase = phase;
        self.phase_ends = now + SETTLED_WITHIN_US;
    }

    fn order(&mut self, orders: impl Iterator<Item = Order>) {
        let client = self.clients.len() - 1;
        self.clients[client].orders.extend(orders);
        self.env.events.after(1000, Event::Client { client, what: ClientEvent::Next });
    }

    /// Makes the last lock client acquire every lock, which must now be available.
    fn order_locks(&mut self) {
        let client = self.clients.len() + self.operators.len() + self.lock_clients.len() - 1;
        if let Some(last) = self.lock_clients.last_mut() {
            last.orders.extend(0..self.scenario.locks.locks);
            self.env.events.after(1000, Event::Client { client, what: ClientEvent::Next });
        }
    }

    fn are_idle(&self) -> bool {
        let are_idle = self.clients.iter().all(Client::is_idle) && self.lock_clients.iter().all(LockClient::is_idle);
        let are_idle = are_idle && self.moment_clients.iter().all(MomentClient::is_idle);
        let are_idle = are_idle && self.keyspace_clients.iter().all(KeyspaceClient::is_idle);
        let are_idle = are_idle && self.restore_clients.iter().all(RestoreClient::is_idle);
        let are_idle = are_idle && self.listing_clients.iter().all(ListingClient::is_idle);
        are_idle && self.txn_clients.iter().all(TxnClient::is_idle)
    }
}
