//! Runs transactions on a simulated member. Models `annulus_node::transactions` and the server's router.
//!
//! ```text
//!  client ─▶ Coordinator, Snapshot ─┐ calls  ┌─▶ local lane ───┐
//!  abandoned ─▶ Recovery ───────────┴────────┴─▶ the leader ───┴─▶ reply: respond once the outcome is known, then finish
//!                 ▲ deadline: give_up                │ rejected or unknown: retry until the deadline
//!                 └──────────────────────────────────┘
//! ```
//!
//! An agent is one running state machine. All agents are lost when the process exits.

use std::collections::BTreeSet;
use std::mem::take;

use annulus_core::frame::Ticket;
use annulus_core::frame::{Forward, FrameWriter, Item};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Refusal, Reply, UnknownCause};
use annulus_core::partition::txn::{Blocker, Command, Decision, Done, Outcome, Pointer};
use annulus_core::partition::{self, Many, Partition, lock};
use annulus_core::state::MemoryState;
use annulus_core::txn::{Answer, Coordinator, Failure, GroupRequest, Recovery, Seen, Snapshot, Transaction};

use super::agents::{Agent, AgentResult, Call, Caller, Input, Kind, Role, Step, TxnRunner};
use crate::environment::Environment;
use crate::events::{ClientEvent, Event, NodeEvent, RunnerEvent, TxnRequest};
use crate::faults::Fault;
use crate::names::members_index;
use crate::network::Delivery;
use crate::node::{Forwarded, FrameKind, Member, Process, ReplyTo};

/// Timeout of the requests that finish a transaction after its deadline or its response.
const FINISH_TIMEOUT_US: u64 = 2_000_000;
/// Time to wait for a reply beyond the deadline.
const GRACE_US: u64 = 250_000;
/// Initial and maximum backoff for a group without a leader.
const FIRST_PAUSE_US: u64 = 5_000;
const LONGEST_PAUSE_US: u64 = 80_000;
/// Time limit of one recovery. After that, the abandoned transaction must be reported again.
const RECOVERY_US: u64 = 5_000_000;
/// Maximum number of concurrent recoveries.
const MAX_RECOVERIES: usize = 256;
/// Probability that a snapshot read holds its keys, per mille.
const HOLDS: u32 = 100;
/// An agent that outlives its deadline by this much is considered stuck.
const LONGEST_END_US: u64 = 60_000_000;

impl Member {
    fn runner(&mut self) -> &mut TxnRunner {
        &mut self.process.as_mut().expect("the member is running").runner
    }

    /// Starts a client's transaction or snapshot read.
    pub fn start_txn(&mut self, request: TxnRequest, env: &mut Environment) {
        let TxnRequest { client, attempt, timeout_ms, transaction } = request;
        let role = Role::Client { client, attempt };
        let deadline = env.events.now() + u64::from(timeout_ms) * 1000;
        let Some(map) = self.process.as_ref().expect("the member is running").map.clone() else {
            return respond(client, attempt, Answer::Failed(Failure::Refused(Refusal::NoReplica)), env);
        };
        let partition_of = |key: &[u8]| map.partition_of(key);
        let reads = transaction.only_reads();
        // Sometimes force the fallback for keys that keep changing, which is otherwise rare.
        let holds = reads.is_some() && env.rng.chance(HOLDS);
        env.counters.add(Fault::SnapshotHeld, u64::from(holds));
        let machine = match reads.filter(|_| !holds) {
            Some(keys) => Kind::Snapshot(Snapshot::new(keys, partition_of), transaction),
            None => {
                let (number, priority) = (env.rng.number(), env.events.now() + env.rng.below(20_000));
                let coordinator = Coordinator::new(transaction, partition_of, number, priority);
                Kind::Coordinator(if number % 3 == 0 { coordinator.look_first() } else { coordinator })
            }
        };
        self.begin(machine, role, deadline, env);
    }

    /// Starts a recovery for each abandoned transaction that does not have one yet.
    pub fn found_abandoned(&mut self, found: Vec<(GroupId, Pointer)>, env: &mut Environment) {
        for (group, pointer) in found {
            let partition = group.partition().expect("a partition");
            let runner = self.runner();
            if runner.recovering.len() < MAX_RECOVERIES && runner.recovering.insert((group, pointer.id.clone())) {
                let role = Role::Recovery(group, pointer.id.clone());
                let deadline = env.events.now() + RECOVERY_US;
                self.begin(Kind::Recovery(Recovery::new(pointer, partition)), role, deadline, env);
            }
        }
    }

    fn begin(&mut self, machine: Kind, role: Role, deadline: u64, env: &mut Environment) {
        let member = self.index;
        let runner = self.runner();
        let number = runner.next();
        let agent = Agent {
            machine,
            role,
            deadline,
            answered: false,
            gave_up: false,
            timers: 0,
            sleeps: false,
            open: 0,
            turns: 0,
            groups: BTreeSet::new(),
        };
        let now = env.events.now();
        env.trace.record(now, format_args!("member {member} agent {number}: {:?}", agent.role));
        runner.agents.insert(number, agent);
        env.events.after(deadline - now, self.event(NodeEvent::TxnRunner(RunnerEvent::Deadline { agent: number })));
        self.step(number, Input::Begin, env);
    }

    /// Handles a timer event.
    pub fn runner_event(&mut self, what: RunnerEvent, env: &mut Environment) {
        match what {
            RunnerEvent::Wake { agent, timer } => {
                let sleeper =
                    self.runner().agents.get_mut(&agent).filter(|agent| agent.sleeps && agent.timers == timer);
                if let Some(sleeper) = sleeper {
                    sleeper.sleeps = false;
                    self.step(agent, Input::Wake, env);
                }
            }
            RunnerEvent::Deadline { agent } => {
                if let Some(late) = self.runner().agents.get_mut(&agent).filter(|agent| !agent.answered) {
                    late.gave_up = true;
                    self.step(agent, Input::GiveUp, env);
                }
            }
            RunnerEvent::Retry { call_id } => self.send_attempt(call_id, env),
            RunnerEvent::Timeout { call_id, attempt } => {
                let is_read = self.runner().calls.get(&call_id).is_some_and(|late| !late.operation.is_write());
                let reply = if is_read {
                    Reply::Refused(Refusal::TimedOut)
                } else {
                    Reply::OutcomeUnknown(UnknownCause::NoReply)
                };
                self.on_call_reply(call_id, attempt, reply, env);
            }
        }
    }

    fn step(&mut self, number: u64, what: Input, env: &mut Environment) {
        let Some(agent) = self.runner().agents.get_mut(&number) else { return };
        if let (Input::Reply(_, reply), Kind::Coordinator(_)) = (&what, &agent.machine) {
            count_reply(reply, env);
        }
        let progress = agent.machine.step(what);
        agent.turns += u32::from(!progress.asks.is_empty());
        agent.groups.extend(progress.asks.iter().map(|request| request.group));
        if let Some(result) = progress.result {
            self.on_result(number, result, env);
        }
        let now = env.events.now();
        // A snapshot agent may have been replaced by a coordinator.
        let Some(agent) = self.runner().agents.get_mut(&number) else { return };
        assert!(now < agent.deadline + LONGEST_END_US, "a transaction is stuck: {agent:?}");
        if progress.is_over {
            return self.agent_done(number, env);
        }
        let until = if agent.gave_up || agent.answered { now + FINISH_TIMEOUT_US } else { agent.deadline };
        agent.open += progress.asks.len();
        if let Some(wake_in) = progress.wake_in {
            (agent.sleeps, agent.timers) = (true, agent.timers + 1);
            let timer = agent.timers;
            let delay = u64::try_from(wake_in.as_micros()).expect("in range");
            env.events.after(delay, self.event(NodeEvent::TxnRunner(RunnerEvent::Wake { agent: number, timer })));
        }
        for request in progress.asks {
            self.submit(number, request, until, env);
        }
        if let Some(agent) = self.runner().agents.get(&number) {
            assert!(agent.open > 0 || agent.sleeps, "a transaction has no pending call or timer: {agent:?}");
        }
    }

    /// Removes a finished agent, and reports an unknown outcome if its client is still waiting.
    fn agent_done(&mut self, number: u64, env: &mut Environment) {
        let agent = self.runner().agents.remove(&number).expect("the agent exists");
        let now = env.events.now();
        env.trace.record(now, format_args!("member {} agent {number} is done", self.index));
        match agent.role {
            Role::Client { client, attempt } if !agent.answered => {
                respond(client, attempt, Answer::Unknown(UnknownCause::NoReply), env)
            }
            Role::Client { .. } => {}
            Role::Recovery(group, id) => {
                self.runner().recovering.remove(&(group, id));
            }
        }
    }

    /// Handles an agent's result.
    fn on_result(&mut self, number: u64, result: AgentResult, env: &mut Environment) {
        let index = self.index;
        let process = self.process.as_mut().expect("the member is running");
        let agent = process.runner.agents.get_mut(&number).expect("the agent exists");
        agent.answered = true;
        let answer = match result {
            AgentResult::Answer(answer) => {
                let Kind::Coordinator(coordinator) = &agent.machine else { unreachable!("expected a coordinator") };
                let moving =
                    process.map.as_ref().is_some_and(|map| agent.groups.iter().any(|g| map.moves.contains_key(g)));
                count_answer(&answer, coordinator, moving, env);
                answer
            }
            AgentResult::Seen(Seen::Items(items)) => {
                // A snapshot without conflicts takes two rounds.
                env.counters.add(Fault::SnapshotRetried, u64::from(agent.turns > 2));
                let results = items.into_iter().map(Done::Got).collect();
                Answer::Committed { then: true, results: Some(results), failed: Default::default() }
            }
            AgentResult::Seen(Seen::Refused(refusal)) => Answer::Failed(Failure::Refused(refusal)),
            AgentResult::Seen(Seen::ReadsTooMuch) => Answer::Failed(Failure::ReadsTooMuch),
            AgentResult::Seen(Seen::Changing) => {
                let agent = process.runner.agents.remove(&number).expect("the agent exists");
                env.counters.add(Fault::SnapshotHeld, 1);
                let Kind::Snapshot(_, transaction) = agent.machine else { unreachable!("expected a snapshot") };
                return self.hold_instead(transaction, agent.role, agent.deadline, env);
            }
            AgentResult::Decision(decision) => {
                let fault = match decision {
                    Some(Decision::Abort) => Some(Fault::RecoveryAborted),
                    Some(_) => Some(Fault::RecoveryCommitted),
                    None => None,
                };
                fault.into_iter().for_each(|fault| env.counters.add(fault, 1));
                env.trace.record(
                    env.events.now(),
                    format_args!("member {index} agent {number}: recovery decided {decision:?}"),
                );
                return;
            }
        };
        if let Role::Client { client, attempt } = agent.role {
            env.trace
                .record(env.events.now(), format_args!("member {index} agent {number} responds to client {client}"));
            respond(client, attempt, answer, env);
        }
    }

    fn hold_instead(&mut self, transaction: Transaction, role: Role, deadline: u64, env: &mut Environment) {
        let map = self.process.as_ref().expect("the member is running").map.clone().expect("the member has a map");
        let (number, now) = (env.rng.number(), env.events.now());
        let coordinator = Coordinator::new(transaction, |key: &[u8]| map.partition_of(key), number, now);
        self.begin(Kind::Coordinator(coordinator), role, deadline.max(now + 1), env);
    }

    /// Starts an agent's call. Finish steps are usually batched per group.
    fn submit(&mut self, agent: u64, request: GroupRequest, until: u64, env: &mut Environment) {
        let GroupRequest { number, group, operation } = request;
        let unbatched = env.rng.chance(self.unbatched);
        let caller = match &operation {
            Operation::Txn(Command::Finish(steps)) if !unbatched && steps.len() == 1 => {
                let step = Step { agent, number, settle: steps[0].clone(), until };
                let runner = self.runner();
                if let Some(queue) = runner.finish_queues.get_mut(&group) {
                    queue.push(step);
                    return;
                }
                runner.finish_queues.insert(group, Vec::new());
                Caller::Steps(vec![step], true)
            }
            _ => Caller::Agent(agent, number),
        };
        self.start_call(caller, group, operation, until, env);
    }

    fn start_call(&mut self, caller: Caller, group: GroupId, operation: Operation, until: u64, env: &mut Environment) {
        let runner = self.runner();
        let call_id = runner.next();
        let call = Call {
            caller,
            group,
            operation,
            until,
            pause: FIRST_PAUSE_US,
            attempt: 0,
            sent_to: None,
            is_open: false,
            unknown: None,
        };
        runner.calls.insert(call_id, call);
        self.send_attempt(call_id, env);
    }

    /// Chooses the recipient of a call, like the server's router.
    fn target(&self, group: GroupId, attempt: usize, env: &mut Environment) -> Option<MemberId> {
        let process = self.process.as_ref().expect("the member is running");
        let (replicas, preferred) = process.map.as_ref()?.group(group)?;
        let here = replicas.contains(&self.id());
        Some(match process.leaders[group.0 as usize] {
            Some(leader) => leader,
            None if here => self.id(),
            None if attempt == 0 => preferred,
            None => *env.rng.pick(replicas),
        })
    }

    fn send_attempt(&mut self, call_id: u64, env: &mut Environment) {
        let Some(call) = self.runner().calls.get(&call_id) else { return };
        let (group, attempt, until) = (call.group, call.attempt, call.until);
        let operation = call.operation.clone();
        let now = env.events.now();
        let Some(to) = self.target(group, attempt, env) else {
            let no_replica = Reply::Refused(Refusal::NoReplica);
            return self.complete_call(call_id, no_replica, env);
        };
        let own = self.id();
        let clock = self.clock_at(now);
        let process = self.process.as_mut().expect("the member is running");
        let call = process.runner.calls.get_mut(&call_id).expect("the call exists");
        call.attempt += 1;
        call.is_open = true;
        let attempt = call.attempt;
        call.sent_to = (to != own).then_some(to);
        let timeout_ms = u32::try_from(until.saturating_sub(now) / 1000).expect("in range").max(1);
        let late = until.saturating_sub(now) + GRACE_US;
        env.events.after(late, self.event(NodeEvent::TxnRunner(RunnerEvent::Timeout { call_id, attempt })));
        let process = self.process.as_mut().expect("the member is running");
        let reply_to = ReplyTo::TxnRunner { call_id, attempt };
        if to == own {
            process.count_waits(group, &operation, env);
            return process.submit_to_lane(clock, group, timeout_ms, operation, reply_to);
        }
        process.forwards += 1;
        let number = process.forwards;
        process.forwarded.insert(number, Forwarded { reply_to, group, to, is_cancellable: false });
        let ticket = Ticket { life: process.life, number };
        let mut writer = FrameWriter::default();
        writer.push(&Item::Forward(Forward { ticket, group, timeout_ms, operation }));
        let fate = self.send(members_index(to), writer, FrameKind::Forward, env);
        // If the link is known to be down, the request is not sent.
        if fate == Delivery::Unreachable && env.rng.chance(500) {
            self.process.as_mut().expect("the member is running").forwarded.remove(&number);
            self.on_call_reply(call_id, attempt, Reply::Refused(Refusal::NotLeader { leader: None }), env);
        }
    }

    /// Fails all calls in flight to a peer. The outcome of writes is unknown.
    pub fn link_lost(&mut self, peer: MemberId, env: &mut Environment) {
        let open = |call: &Call| call.is_open && call.sent_to == Some(peer);
        let lost = self.runner().calls.iter().filter(|(_, call)| open(call));
        let lost: Vec<_> = lost.map(|(number, call)| (*number, call.attempt, call.operation.is_write())).collect();
        for (call_id, attempt, is_write) in lost {
            let not_led = Reply::Refused(Refusal::NotLeader { leader: None });
            self.on_call_reply(
                call_id,
                attempt,
                if is_write { Reply::OutcomeUnknown(UnknownCause::ConnectionLost) } else { not_led },
                env,
            );
        }
    }

    /// Handles the reply to an attempt, and either retries or completes the call.
    pub fn on_call_reply(&mut self, call_id: u64, attempt: usize, reply: Reply, env: &mut Environment) {
        let now = env.events.now();
        let own = self.id();
        let process = self.process.as_mut().expect("the member is running");
        let Some(call) = process.runner.calls.get_mut(&call_id) else { return };
        if call.attempt != attempt || !call.is_open {
            return;
        }
        call.is_open = false;
        let recipient = call.sent_to.unwrap_or(own);
        let leader = &mut process.leaders[call.group.0 as usize];
        let follows = match reply {
            Reply::Refused(Refusal::NotLeader { leader: hint }) => {
                let new = hint.filter(|leader| *leader != recipient);
                if (leader.is_none() || *leader == Some(recipient)) && (recipient != own || new.is_some()) {
                    *leader = new;
                }
                new.is_some()
            }
            Reply::Refused(Refusal::NoReplica) => {
                leader.take_if(|leader| *leader == recipient && recipient != own);
                false
            }
            Reply::OutcomeUnknown(cause) if call.operation.is_repeatable() => {
                call.unknown = Some(cause);
                leader.take_if(|leader| *leader == recipient && recipient != own);
                false
            }
            // A transaction holds the key or the lock, so retry soon.
            Reply::Write(partition::Outcome::Blocked) | Reply::Lock(lock::Outcome::Pinned) => true,
            // This attempt was rejected, but an earlier one may have been applied.
            Reply::Refused(_) if call.unknown.is_some() => {
                let reply = call.unknown.map_or(reply, Reply::OutcomeUnknown);
                return self.complete_call(call_id, reply, env);
            }
            reply => {
                if recipient != own && !matches!(reply, Reply::Refused(_) | Reply::OutcomeUnknown(_)) {
                    leader.get_or_insert(recipient);
                }
                return self.complete_call(call_id, reply, env);
            }
        };
        if follows && call.attempt == 1 {
            return self.send_attempt(call_id, env);
        }
        if now + call.pause >= call.until {
            let not_led = Reply::Refused(Refusal::NotLeader { leader: None });
            let reply = call.unknown.map_or(not_led, Reply::OutcomeUnknown);
            return self.complete_call(call_id, reply, env);
        }
        let pause = call.pause;
        call.pause = (pause * 2).min(LONGEST_PAUSE_US);
        env.events.after(pause, self.event(NodeEvent::TxnRunner(RunnerEvent::Retry { call_id })));
    }

    /// Delivers the final reply of a call to its agents.
    fn complete_call(&mut self, call_id: u64, reply: Reply, env: &mut Environment) {
        let Some(call) = self.runner().calls.remove(&call_id) else { return };
        let (now, member) = (env.events.now(), self.index);
        env.trace.record(now, format_args!("member {member} gets a reply from {}: {}", call.group, show(&reply)));
        match call.caller {
            Caller::Agent(agent, number) => self.deliver(agent, number, reply, env),
            Caller::Steps(steps, sends_next) => {
                let mut settled = match reply {
                    Reply::Txn(Outcome::Finish(settled)) if settled.len() == steps.len() => Ok(settled.into_iter()),
                    reply => Err(reply),
                };
                if sends_next {
                    self.send_next_batch(call.group, env);
                }
                for Step { agent, number, .. } in steps {
                    let reply = match &mut settled {
                        Ok(settled) => Reply::Txn(Outcome::Finish(settled.next().into_iter().collect())),
                        Err(reply) => reply.clone(),
                    };
                    self.deliver(agent, number, reply, env);
                }
            }
        }
    }

    /// Sends a group's queued finish steps as one batch.
    fn send_next_batch(&mut self, group: GroupId, env: &mut Environment) {
        let runner = self.runner();
        let steps = take(runner.finish_queues.get_mut(&group).expect("a batch was in flight"));
        let Some(until) = steps.iter().map(|step| step.until).max() else {
            runner.finish_queues.remove(&group);
            return;
        };
        env.counters.add(Fault::FinishBatched, u64::from(steps.len() > 1));
        let operation = Operation::Txn(Command::Finish(steps.iter().map(|step| step.settle.clone()).collect()));
        self.start_call(Caller::Steps(steps, true), group, operation, until, env);
    }

    fn deliver(&mut self, agent: u64, number: u32, reply: Reply, env: &mut Environment) {
        if let Some(running) = self.runner().agents.get_mut(&agent) {
            running.open -= 1;
            self.step(agent, Input::Reply(number, reply), env);
        }
    }
}

impl Process {
    /// Counts the operation if a transaction will block it on a local leader.
    pub fn count_waits(&self, group: GroupId, operation: &Operation, env: &mut Environment) {
        let lanes = self.lanes.len();
        let lane = &self.lanes[group.0 as usize % lanes].lane;
        let Some(replica) = lane.replica(group).filter(|replica| replica.leads() && group != GroupId::MAP) else {
            return;
        };
        // A damaged partition holds no keys.
        let empty = |_| Partition::load(&MemoryState::default(), replica.table()).expect("an empty table is valid");
        let load = || Partition::load(lane.state(), replica.table()).unwrap_or_else(empty);
        let fault = match operation {
            Operation::Get { key, .. } if load().hides(key).is_some() => Fault::ReadWaited,
            Operation::GetMany { keys, .. } => {
                let partition = load();
                if !keys.iter().any(|key| partition.hides(key).is_some()) {
                    return;
                }
                Fault::ReadWaited
            }
            Operation::Write(write) if load().holds_key(&write.key).is_some() => Fault::WriteWaited,
            Operation::Txn(Command::Prepare(prepare)) => match load().blocks_part(&prepare.part, prepare.priority) {
                Some(Blocker { by, waits: true, .. }) if by.id.name != prepare.id.name => Fault::TxnWaited,
                _ => return,
            },
            _ => return,
        };
        env.counters.add(fault, 1);
    }
}

/// Sends a transaction's result to its client.
fn respond(client: usize, attempt: u64, answer: Answer, env: &mut Environment) {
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
