//! Simulated operators, which send random map changes through any member, one at a time.
//!
//! ```text
//!  Next ─▶ read some member's map ─▶ draw a command ─▶ attempt ─▶ Changed: done ─▶ Next
//!                                                      ▲ │
//!                                                      │ ├─ rejected: drop the command; stale fence: maybe take over again
//!                                                      └─┴─ not the leader, unknown, timed out: retry
//! ```
//!
//! Two operators run concurrently without coordination. Each has a fence, like a real operator's lease generation, and
//! the last to take over has the highest. At the end of a run, one operator gets a goal and sends commands until the
//! map matches it.

use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::history::Event as Past;
use annulus_core::map::{self, Command, Desired, Intent, Map, MemberState};

use crate::environment::Environment;
use crate::events::{ClientEvent, ClientRequest, Event, NodeEvent};
use crate::faults::Fault;
use crate::names::members_index;
use crate::network::Delivery;
use crate::ring_checks::Violation;
use crate::rng::Rng;
use crate::scenario::Scenario;

/// Maximum number of attempts of a random command.
const MAX_TRIES: u32 = 8;
/// Highest replication factor that operators ask for.
const MAX_REPLICAS: usize = 5;
/// Polling interval of an operator with a goal.
const POLL_EVERY_US: u64 = 100_000;

/// An actual or potential member, as operators see it.
#[derive(Debug, Clone)]
pub struct Slot {
    pub index: usize,
    /// The entry for the member list.
    pub desired: Desired,
    /// Whether the member still has its volume and has not been replaced.
    pub is_usable: bool,
}

/// The inputs of an operator's decisions.
pub struct View<'a> {
    pub scenario: &'a Scenario,
    /// A member's map, often not the newest.
    pub map: &'a Map,
    pub slots: &'a [Slot],
}

/// Fence state shared by all operators.
#[derive(Debug, Default)]
pub struct Fences {
    /// The highest fence that an operator has.
    issued: u64,
    /// The highest fence of any accepted command.
    accepted: u64,
}

/// A client that changes the map.
#[derive(Debug)]
pub struct Operator {
    /// The client number.
    number: usize,
    rng: Rng,
    fence: u64,
    attempts: u64,
    pending: Option<Pending>,
    /// The member list before this operator's last change.
    before: Option<Vec<Desired>>,
    /// Set at the end of the run.
    goal: Option<Goal>,
    /// The history of the map, read at the end of the run.
    pub history: Option<Vec<Past>>,
}

/// The target state of the ring at the end of a run.
#[derive(Debug)]
pub struct Goal {
    /// Sorted by id.
    members: Vec<Desired>,
    /// Number of replicas of each partition, at most the number of members.
    replication_factor: usize,
}

#[derive(Debug)]
struct Pending {
    operation: Operation,
    fence: u64,
    /// The highest accepted fence at the time of the first attempt.
    floor: u64,
    attempt: Option<u64>,
    tries: u32,
    hint: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
enum Choice {
    Join,
    Leave,
    Exchange,
    Drain,
    Undrain,
    Remove,
    Alter,
    Back,
    Resize,
}

impl Goal {
    /// Draws a subset of the usable members, and a replication factor that fits. With `needs_majority`, the factor does not
    /// decrease, because two replicas that differ can't repair each other.
    pub fn draw(slots: &[Slot], map: &Map, needs_majority: bool, rng: &mut Rng) -> Self {
        let mut members: Vec<Desired> = slots.iter().filter(|s| s.is_usable).map(|s| s.desired.clone()).collect();
        members.sort_by_key(|desired| desired.id);
        let fewest = if map.is_resizable() && !needs_majority { 1 } else { map.replication_factor };
        while members.len() > fewest && rng.chance(500) {
            members.remove(rng.index(members.len()));
        }
        let most = members.len().min(MAX_REPLICAS);
        let replication_factor = fewest + rng.index(most + 1 - fewest);
        Self { members, replication_factor }
    }
}

impl Operator {
    /// Creates an operator with its own random number stream.
    pub fn new(number: usize, rng: Rng) -> Self {
        Self { number, rng, fence: 0, attempts: 0, pending: None, before: None, goal: None, history: None }
    }

    /// Takes over, and works towards `goal` instead of sending random commands.
    pub fn set_goal(&mut self, goal: Goal, fences: &mut Fences, env: &mut Environment) {
        self.take_over(fences);
        (self.goal, self.pending) = (Some(goal), None);
        env.events.after(1000, Event::Client { client: self.number, what: ClientEvent::Next });
    }

    /// Whether the map matches the goal and no request is in flight.
    pub fn has_reached_goal(&self, map: &Map) -> bool {
        self.pending.is_none() && self.goal.as_ref().is_none_or(|goal| next_towards(goal, map).is_none())
    }

    /// Whether the operator has read the history up to this map.
    pub fn has_read(&self, map: &Map) -> bool {
        let newest = self.history.as_ref().and_then(|events| events.first());
        newest.is_some_and(|event| event.epoch >= map.epoch)
    }

    fn take_over(&mut self, fences: &mut Fences) {
        fences.issued += 1;
        self.fence = fences.issued;
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(
        &mut self,
        what: ClientEvent,
        view: &View<'_>,
        fences: &mut Fences,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        match what {
            ClientEvent::Next => self.next(view, fences, env),
            ClientEvent::Timeout { attempt } => {
                if let Some(current) = self.pending.as_mut().filter(|current| current.attempt == Some(attempt)) {
                    current.attempt = None;
                    self.retry(env);
                }
            }
            ClientEvent::TxnResponse { .. } => unreachable!("operators send no transactions"),
            ClientEvent::Response { attempt, reply } => {
                let current = self.pending.take_if(|current| current.attempt == Some(attempt));
                if let Some(current) = current {
                    self.on_reply(current, reply, fences, env)?;
                    if self.pending.is_none() {
                        self.think(view.scenario, env);
                    }
                }
            }
        }
        Ok(())
    }

    fn think(&mut self, scenario: &Scenario, env: &mut Environment) {
        let gap = match (&self.goal, &scenario.command_gap_us) {
            (None, Some(gap)) => self.rng.within(gap.clone()),
            _ => POLL_EVERY_US,
        };
        env.events.after(gap, Event::Client { client: self.number, what: ClientEvent::Next });
    }

    fn retry(&mut self, env: &mut Environment) {
        let pause = self.rng.within(1_000..=100_000);
        env.events.after(pause, Event::Client { client: self.number, what: ClientEvent::Next });
    }

    fn next(&mut self, view: &View<'_>, fences: &mut Fences, env: &mut Environment) {
        if let Some(current) = &self.pending {
            if current.attempt.is_some() {
                return;
            }
            if current.tries < MAX_TRIES || self.goal.is_some() {
                return self.attempt(view, env);
            }
            self.pending = None;
        }
        if self.fence == 0 {
            self.take_over(fences);
        }
        let command = match &self.goal {
            Some(goal) => next_towards(goal, view.map),
            None => self.draw(view),
        };
        let is_over = self.goal.is_some() && view.map.is_settled() && !self.has_read(view.map);
        let (operation, fence) = match command {
            Some(command) => {
                // Sometimes mimic a manual change by an administrator.
                let fence = if self.goal.is_none() && self.rng.chance(100) { view.map.fence } else { self.fence };
                let epoch = (self.goal.is_none() && self.rng.chance(200)).then_some(view.map.epoch);
                (Operation::ChangeMap(Intent { fence, epoch, command }), fence)
            }
            None if is_over => (Operation::ReadHistory { epoch: None }, self.fence),
            None => return self.think(view.scenario, env),
        };
        let now = env.events.now();
        env.trace.record(now, format_args!("operator {} sends {}", self.number, show(&operation)));
        let floor = fences.accepted;
        self.pending = Some(Pending { operation, fence, floor, attempt: None, tries: 0, hint: None });
        self.attempt(view, env);
    }

    fn attempt(&mut self, view: &View<'_>, env: &mut Environment) {
        let Some(current) = self.pending.as_mut() else { return };
        self.attempts += 1;
        let (client, attempt) = (self.number, self.attempts);
        current.attempt = Some(attempt);
        current.tries += 1;
        let any = || members_index(view.map.members[self.rng.index(view.map.members.len())].id);
        let member = current.hint.take().unwrap_or_else(any);
        let timeout_ms = if self.rng.chance(500) { 300 } else { 1000 };
        let operation = current.operation.clone();
        let request = ClientRequest { client, attempt, group: GroupId::MAP, timeout_ms, forward: true, operation };
        let timeout_us = u64::from(timeout_ms) * 1000 + 20_000;
        env.events.after(timeout_us, Event::Client { client, what: ClientEvent::Timeout { attempt } });
        if let Delivery::Arrives(delays) = env.network.send_client(&mut self.rng, &mut env.counters) {
            env.events.after(delays[0], Event::Node { member, life: None, what: NodeEvent::Request(request) });
        }
    }

    fn on_reply(
        &mut self,
        mut current: Pending,
        reply: Reply,
        fences: &mut Fences,
        env: &mut Environment,
    ) -> Result<(), Violation> {
        let now = env.events.now();
        match reply {
            Reply::Changed(Ok(changed)) => {
                env.trace.record(now, format_args!("operator {}: {changed:?}", self.number));
                if current.fence < current.floor {
                    return Err(Violation::StaleFenceAccepted { fence: current.fence, highest: current.floor });
                }
                fences.accepted = fences.accepted.max(current.fence);
            }
            Reply::Changed(Err(refusal)) => {
                env.trace.record(now, format_args!("operator {} is refused: {refusal}", self.number));
                self.refused(&refusal, fences, env);
            }
            Reply::History(events) => self.history = Some(events),
            Reply::Refused(refusal) => {
                if let Refusal::NotLeader { leader: Some(leader) } = refusal {
                    current.hint = Some(members_index(leader));
                }
                current.attempt = None;
                self.pending = Some(current);
                self.retry(env);
            }
            Reply::OutcomeUnknown(_) => {
                env.trace.record(now, format_args!("operator {} has an unknown outcome", self.number));
                current.attempt = None;
                self.pending = Some(current);
                self.retry(env);
            }
            other => return Err(Violation::WrongAnswer(format!("{other:?}"))),
        }
        Ok(())
    }

    fn refused(&mut self, refusal: &map::Refusal, fences: &mut Fences, env: &mut Environment) {
        if let map::Refusal::StaleFence { .. } = refusal {
            env.counters.add(Fault::OperatorDeposed, 1);
            if self.goal.is_some() || self.rng.chance(300) {
                self.take_over(fences);
            }
        }
    }

    fn draw(&mut self, view: &View<'_>) -> Option<Command> {
        let mut desired = desired_of(view.map);
        if self.rng.chance(700) && replace(&mut desired, view.slots) {
            return Some(Command::Members(desired));
        }
        let weights = view.scenario.commands;
        let choices = [
            (weights.join, Choice::Join),
            (weights.leave, Choice::Leave),
            (weights.exchange, Choice::Exchange),
            (weights.drain, Choice::Drain),
            (weights.undrain, Choice::Undrain),
            (weights.remove, Choice::Remove),
            (weights.alter, Choice::Alter),
            (weights.back, Choice::Back),
            (weights.resize, Choice::Resize),
        ];
        let choice = self.rng.weighted(&choices).expect("some weight is not 0");
        let staying: Vec<MemberId> = view.map.members.iter().filter(|m| m.stays()).map(|m| m.id).collect();
        let has_spare = staying.len() > view.map.replication_factor;
        let is_out = |slot: &&Slot| slot.is_usable && desired.iter().all(|other| other.id != slot.desired.id);
        let out: Vec<&Slot> = view.slots.iter().filter(is_out).collect();
        let draining: Vec<MemberId> =
            view.map.members.iter().filter(|m| m.state == MemberState::Draining).map(|m| m.id).collect();
        match choice {
            Choice::Drain if has_spare => return Some(Command::Drain(*self.rng.pick(&staying))),
            Choice::Undrain if !draining.is_empty() => return Some(Command::Undrain(*self.rng.pick(&draining))),
            Choice::Remove if !draining.is_empty() => return Some(Command::Remove(*self.rng.pick(&draining))),
            Choice::Remove if has_spare => return Some(Command::Remove(*self.rng.pick(&staying))),
            Choice::Back => {
                let fits = |before: &Vec<Desired>| self.keeps_enough(before, view);
                return self.before.clone().filter(fits).map(Command::Members);
            }
            Choice::Resize => {
                // Members that may lose their volumes need other replicas.
                let least = if view.scenario.replacements > 0 { 3 } else { 1 };
                let factors: Vec<usize> = (least..=staying.len().min(MAX_REPLICAS)).collect();
                return (!factors.is_empty()).then(|| Command::ReplicationFactor(*self.rng.pick(&factors)));
            }
            Choice::Alter => self.alter(&mut desired, view.scenario),
            Choice::Join if !out.is_empty() => desired.push(self.rng.pick(&out).desired.clone()),
            Choice::Leave if has_spare => {
                let leaves = *self.rng.pick(&staying);
                desired.retain(|other| other.id != leaves);
            }
            Choice::Exchange if !out.is_empty() && !staying.is_empty() => {
                let leaves = *self.rng.pick(&staying);
                let joins = self.rng.pick(&out).desired.clone();
                desired.retain(|other| other.id != leaves);
                desired.push(joins);
            }
            _ => return None,
        }
        self.before = Some(desired_of(view.map));
        self.keeps_enough(&desired, view).then_some(Command::Members(desired))
    }

    /// Whether enough members would remain for the replication factor.
    fn keeps_enough(&self, desired: &[Desired], view: &View<'_>) -> bool {
        let drains = |id: MemberId| view.map.member(id).is_some_and(|m| m.state == MemberState::Draining);
        desired.iter().filter(|desired| !drains(desired.id)).count() >= view.map.replication_factor
    }

    fn alter(&mut self, desired: &mut [Desired], scenario: &Scenario) {
        let altered = self.rng.index(desired.len());
        let altered = &mut desired[altered];
        match self.rng.below(3) {
            0 => altered.weight = *self.rng.pick(&[50, 100, 200]),
            1 if scenario.zones > 0 => altered.zone = format!("zone-{}", self.rng.index(scenario.zones)),
            _ => altered.client_address = format!("client-{}-{}:1", altered.id, self.rng.below(1000)),
        }
    }
}

/// Returns the map's member list, without members that are leaving.
pub fn desired_of(map: &Map) -> Vec<Desired> {
    let staying = map.members.iter().filter(|member| member.state != MemberState::Leaving);
    let desired = staying.map(|member| Desired {
        id: member.id,
        name: member.name.clone(),
        zone: member.zone.clone(),
        weight: member.weight,
        client_address: member.client_address.clone(),
        peer_address: member.peer_address.clone(),
        admin_address: member.admin_address.clone(),
    });
    desired.collect()
}

/// Substitutes replacements for members that lost their volumes. Returns whether the list changed.
fn replace(desired: &mut [Desired], slots: &[Slot]) -> bool {
    let mut replaced = false;
    for member in desired {
        let is_unfit = slots.iter().any(|slot| slot.desired.id == member.id && !slot.is_usable);
        let replacement = slots.iter().find(|slot| slot.is_usable && slot.desired.name == member.name);
        if let Some(replacement) = replacement.filter(|_| is_unfit) {
            *member = replacement.desired.clone();
            replaced = true;
        }
    }
    replaced
}

/// The next command that leads to the goal.
fn next_towards(goal: &Goal, map: &Map) -> Option<Command> {
    let factor = goal.replication_factor;
    // Fewer replicas first, or the members of the goal could be too few for them.
    if map.replication_factor > factor {
        return Some(Command::ReplicationFactor(factor));
    }
    // Undrain first, or too few members would remain when others leave.
    let is_meant = |id: MemberId| goal.members.iter().any(|desired| desired.id == id);
    let drains = map.members.iter().find(|member| member.state == MemberState::Draining && is_meant(member.id));
    if let Some(member) = drains {
        return Some(Command::Undrain(member.id));
    }
    if desired_of(map) != goal.members {
        return Some(Command::Members(goal.members.clone()));
    }
    // This change is rejected until the format level has risen.
    (map.is_resizable() && map.replication_factor < factor).then_some(Command::ReplicationFactor(factor))
}

fn show(operation: &Operation) -> String {
    match operation {
        Operation::ChangeMap(Intent { fence, epoch, command: Command::Members(desired) }) => {
            let ids: Vec<u64> = desired.iter().map(|desired| desired.id.get()).collect();
            format!("the member list {ids:?} with fence {fence} at {epoch:?}")
        }
        other => format!("{other:?}"),
    }
}
