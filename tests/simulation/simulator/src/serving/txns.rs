//! Runs transactions on a simulated member. The core's drivers make the decisions, as in `annulus_node::transactions`.
//!
//! ```text
//!  client ─▶ Coordinator, Snapshot ─┬─▶ Driver ──requests──▶ router ─▶ leaders
//!  abandoned ─▶ Recovery ───────────┘     └─▶ respond once the outcome is known, then finish
//! ```
//!
//! An agent is one running state machine. All agents are lost when the process exits.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_core::id::GroupId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::partition::Many;
use annulus_core::partition::txn::{Blocker, Command, Decision, Done, Outcome, Pointer};
use annulus_core::time::Instant;
use annulus_core::txn::driver::{Driver, Input, Output};
use annulus_core::txn::{
    Answer, Coordinator, DeferredCloses, Failure, GroupRequest, Recoveries, Recovery, Seen, Snapshot, Transaction,
};

use crate::calls::Caller;
use crate::environment::Environment;
use crate::events::{ClientEvent, Event, NodeEvent, RunnerEvent, TxnRequest};
use crate::faults::Fault;
use crate::network::Delivery;
use crate::node::{Member, Process};
use crate::router::Submission;
use crate::txns::agents::{Agent, AgentResult, Client, Kind, Progress, TxnRunner};
use crate::txns::plan::Plan;

/// Probability that a snapshot read holds its keys, per mille.
const HOLDS: u32 = 100;
/// An agent that outlives its deadline by this much is considered stuck.
const LONGEST_END: Duration = Duration::from_secs(60);

impl Member {
    fn runner(&mut self) -> &mut TxnRunner {
        &mut self.process.as_mut().expect("the member is running").runner
    }

    /// Starts a client's transaction or snapshot read.
    pub fn start_txn(&mut self, request: TxnRequest, plan: &Plan, env: &mut Environment) {
        let TxnRequest { client, attempt, timeout_ms, transaction } = request;
        let client = Client { number: client, attempt };
        let deadline = self.clock_at(env.events.now()) + Duration::from_millis(timeout_ms.into());
        let Some(map) = &self.process.as_ref().expect("the member is running").map else {
            return respond(client, Answer::Failed(Failure::Refused(Refusal::NoReplica)), env);
        };
        let keys = Snapshot::keys_of(&transaction);
        // Sometimes force the fallback for keys that keep changing, which is otherwise rare.
        let holds = keys.is_some() && env.rng.chance(HOLDS);
        env.counters.add(Fault::SnapshotHeld, u64::from(holds));
        match keys.filter(|_| !holds) {
            Some(keys) => {
                let driver = Driver::new(Snapshot::new(keys, |key| map.partition_of(key)), deadline);
                self.begin(Kind::Snapshot { driver, client, transaction }, deadline, env);
            }
            None => self.coordinate(transaction, client, deadline, env.rng.chance(plan.prechecks), env),
        }
    }

    fn coordinate(
        &mut self,
        transaction: Transaction,
        client: Client,
        deadline: Instant,
        forces_precheck: bool,
        env: &mut Environment,
    ) {
        let process = self.process.as_ref().expect("the member is running");
        let map = process.map.as_ref().expect("the member has a map");
        let (number, priority) = (env.rng.number(), env.events.now() + env.rng.below(20_000));
        let has_conditions = !transaction.conditions.is_empty();
        let coordinator =
            env.meter.run(|| Coordinator::new(transaction, |key| map.partition_of(key), number, priority));
        let checks_first = forces_precheck || process.runner.contention.is_high();
        let coordinator = if checks_first { coordinator.look_first() } else { coordinator };
        let driver = Driver::new(coordinator, deadline);
        self.begin(Kind::Coordinator { driver, client, has_conditions }, deadline, env);
    }

    /// Starts a recovery for each abandoned transaction that does not have one yet.
    pub fn found_abandoned(&mut self, found: Vec<(GroupId, Pointer)>, env: &mut Environment) {
        for (group, pointer) in found {
            if let Some(found_in) = self.runner().recoveries.begin(group, &pointer.id) {
                let write_time = self.calls().monitor.ranking().write_time;
                let (id, deadline) =
                    (pointer.id.clone(), self.clock_at(env.events.now()) + Recoveries::timeout(write_time));
                let driver = Driver::new(Recovery::new(pointer, found_in), deadline);
                self.begin(Kind::Recovery { driver, found_in, id }, deadline, env);
            }
        }
    }

    fn begin(&mut self, kind: Kind, deadline: Instant, env: &mut Environment) {
        let (member, now) = (self.index, env.events.now());
        let runner = self.runner();
        runner.started += 1;
        let number = runner.started;
        match &kind {
            Kind::Coordinator { client, .. } | Kind::Snapshot { client, .. } => {
                env.trace.record(now, format_args!("member {member} agent {number}: {client:?}"));
            }
            Kind::Recovery { found_in, id, .. } => {
                env.trace.record(now, format_args!("member {member} agent {number}: recovers {id:?} in {found_in}"));
            }
        }
        runner.agents.insert(number, Agent { kind, deadline, timer: None, turns: 0, groups: BTreeSet::new() });
        self.step(number, Input::Begin, env);
    }

    /// Handles a timer event.
    pub fn runner_event(&mut self, what: RunnerEvent, env: &mut Environment) {
        match what {
            RunnerEvent::Timer { agent, due } => {
                let timer = self.runner().agents.get_mut(&agent).map(|agent| &mut agent.timer);
                if timer.and_then(|timer| timer.take_if(|timer| *timer == due)).is_some() {
                    self.step(agent, Input::Timer, env);
                }
            }
            RunnerEvent::Flush => {
                for (group, operation) in self.runner().closes.flush() {
                    let (caller, timeout) = (Caller::Flush, DeferredCloses::TIMEOUT);
                    self.submit(Submission { caller, group, operation, timeout, to: None }, env);
                }
            }
        }
    }

    /// Handles the final reply to a request of an agent.
    pub(crate) fn on_agent_reply(&mut self, number: u64, request: u32, reply: Reply, env: &mut Environment) {
        let (now, member) = (env.events.now(), self.index);
        let Some(agent) = self.runner().agents.get(&number) else { return };
        env.trace.record(now, format_args!("member {member} agent {number}, request {request}: {}", show(&reply)));
        if matches!(agent.kind, Kind::Coordinator { .. }) {
            count_reply(&reply, env);
        }
        self.step(number, Input::Reply(request, reply), env);
    }

    fn step(&mut self, number: u64, input: Input, env: &mut Environment) {
        let now = self.clock_at(env.events.now());
        let write_time = self.calls().monitor.ranking().write_time;
        let TxnRunner { agents, closes, .. } = self.runner();
        let agent = agents.get_mut(&number).expect("the agent exists");
        assert!(now < agent.deadline + LONGEST_END, "a transaction is stuck: {agent:?}");
        let Progress { output, wake_at, is_over } = env.meter.run(|| agent.kind.step(now, input, write_time, closes));
        let Output { requests, timeout, answer } = output;
        agent.turns += u32::from(!requests.is_empty());
        agent.groups.extend(requests.iter().map(|request| request.group));
        let old_timer = std::mem::replace(&mut agent.timer, wake_at);
        if let Some(delay) = closes.schedule_flush() {
            self.after(delay, NodeEvent::TxnRunner(RunnerEvent::Flush), env);
        }
        if let Some(due) = wake_at.filter(|_| wake_at != old_timer) {
            self.after(due.since(now), NodeEvent::TxnRunner(RunnerEvent::Timer { agent: number, due }), env);
        }
        if let Some(result) = answer {
            self.on_result(number, result, env);
        }
        for GroupRequest { number: request, group, operation } in requests {
            let is_batch = matches!(&operation, Operation::Txn(Command::Finish(steps)) if steps.len() > 1);
            env.counters.add(Fault::FinishBatched, u64::from(is_batch));
            let caller = Caller::Agent { agent: number, request };
            self.submit(Submission { caller, group, operation, timeout, to: None }, env);
        }
        if is_over {
            self.end_agent(number, env);
        }
    }

    /// Removes an agent, and stops the retries of its open requests.
    fn end_agent(&mut self, number: u64, env: &mut Environment) {
        env.trace.record(env.events.now(), format_args!("member {} agent {number} is done", self.index));
        self.calls().open.retain(|_, call| !matches!(call.caller, Caller::Agent { agent, .. } if agent == number));
        let TxnRunner { agents, recoveries, .. } = self.runner();
        if let Kind::Recovery { found_in, id, .. } = agents.remove(&number).expect("the agent exists").kind {
            recoveries.end(found_in, id);
        }
    }

    /// Handles an agent's result.
    fn on_result(&mut self, number: u64, result: AgentResult, env: &mut Environment) {
        let (member, now) = (self.index, env.events.now());
        let Process { runner, map, .. } = self.process.as_mut().expect("the member is running");
        let agent = &runner.agents[&number];
        let (client, answer) = match (&agent.kind, result) {
            (Kind::Coordinator { driver, client, has_conditions }, AgentResult::Answer(answer)) => {
                let coordinator = driver.machine();
                runner.contention.record(*has_conditions, coordinator.participants(), coordinator.attempts(), &answer);
                let moving = map.as_ref().is_some_and(|map| agent.groups.iter().any(|g| map.moves.contains_key(g)));
                count_answer(&answer, coordinator, moving, env);
                (*client, answer)
            }
            (Kind::Snapshot { client, transaction, .. }, AgentResult::Seen(seen)) => match seen {
                Seen::Items(items) => {
                    // A snapshot without conflicts takes two rounds.
                    env.counters.add(Fault::SnapshotRetried, u64::from(agent.turns > 2));
                    let results = items.into_iter().map(Done::Got).collect();
                    (*client, Answer::Committed { then: true, results: Some(results), failed: Default::default() })
                }
                Seen::Refused(refusal) => (*client, Answer::Failed(Failure::Refused(refusal))),
                Seen::ReadsTooMuch => (*client, Answer::Failed(Failure::ReadsTooMuch)),
                Seen::Changing => {
                    env.counters.add(Fault::SnapshotHeld, 1);
                    let (transaction, client, deadline) = (transaction.clone(), *client, agent.deadline);
                    return self.coordinate(transaction, client, deadline, false, env);
                }
            },
            (Kind::Recovery { .. }, AgentResult::Decision(decision)) => {
                let is_abort = decision == Some(Decision::Abort);
                env.counters.add(Fault::RecoveryAborted, u64::from(is_abort));
                env.counters.add(Fault::RecoveryCommitted, u64::from(decision.is_some() && !is_abort));
                return env.trace.record(now, format_args!("member {member} agent {number}: decided {decision:?}"));
            }
            _ => unreachable!("each kind of agent has its own kind of result"),
        };
        env.trace.record(now, format_args!("member {member} agent {number} responds to client {}", client.number));
        respond(client, answer, env);
    }
}

impl Process {
    /// Counts the operation if a transaction will block it on a local leader.
    pub fn count_waits(&self, group: GroupId, operation: &Operation, env: &mut Environment) {
        let lanes = self.lanes.len();
        let lane = &self.lanes[group.0 as usize % lanes].lane;
        let Some(replica) = lane.replica(group).filter(|replica| replica.leads()) else {
            return;
        };
        let Some(partition) = replica.partition() else { return };
        let fault = match operation {
            Operation::Get { key, .. } if partition.hides(key).is_some() => Fault::ReadWaited,
            Operation::GetMany { keys, .. } => {
                if !keys.iter().any(|key| partition.hides(key).is_some()) {
                    return;
                }
                Fault::ReadWaited
            }
            Operation::Write(write) if partition.holds_key(&write.key).is_some() => Fault::WriteWaited,
            Operation::Txn(Command::Prepare(prepare)) => match partition.blocks_part(&prepare.part, prepare.priority) {
                Some(Blocker { by, waits: true, .. }) if by.id.name != prepare.id.name => Fault::TxnWaited,
                _ => return,
            },
            _ => return,
        };
        env.counters.add(fault, 1);
    }
}

/// Sends a transaction's result to its client.
fn respond(client: Client, answer: Answer, env: &mut Environment) {
    let Client { number: client, attempt } = client;
    if let Delivery::Arrives(delays) = env.network.send_client(&mut env.rng, &mut env.counters) {
        env.events.after(delays[0], Event::Client { client, what: ClientEvent::TxnResponse { attempt, answer } });
    }
}

fn count_reply(reply: &Reply, env: &mut Environment) {
    let fault = match reply {
        Reply::Txn(Outcome::Blocked { waits: false, .. }) => Fault::TxnYielded,
        Reply::Txn(Outcome::ConditionFailed(_)) => Fault::TxnFailedFast,
        Reply::Txn(Outcome::UnderWay(_)) => Fault::TxnFoundUnderWay,
        Reply::Txn(Outcome::Finished(finished)) if finished.decision == Decision::Abort => Fault::PreparePrevented,
        _ => return,
    };
    env.counters.add(fault, 1);
}

fn count_answer(answer: &Answer, coordinator: &Coordinator, moving: bool, env: &mut Environment) {
    env.counters.add(Fault::TxnAttemptAborted, u64::from(coordinator.attempts().saturating_sub(1)));
    if let Answer::Committed { then: true, .. } = answer {
        let across = coordinator.participants() > 1;
        env.counters.add(Fault::TxnAcrossPartitions, u64::from(across));
        env.counters.add(Fault::TxnAlone, u64::from(!across));
        env.counters.add(Fault::TxnWhileMoving, u64::from(moving));
    }
}

/// Formats a reply without its values.
fn show(reply: &Reply) -> String {
    match reply {
        Reply::Many(Many { items, .. }) => {
            format!("{:?}", items.iter().map(|i| i.as_ref().map(|i| i.version)).collect::<Vec<_>>())
        }
        Reply::Txn(Outcome::Prepared(prepared)) => format!("prepared, holds: {}", prepared.holds),
        other => format!("{other:?}"),
    }
}
