//! A client that sends one random request at a time. After the last fault, it must write and read its keyspace.

use std::collections::BTreeMap;

use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::partition::Consistency;
use annulus_core::partition::keyspace::{Command, KEYSPACE_LEVEL, Name, Read, Request, Txn};

use crate::environment::Environment;
use crate::events::{ClientEvent, Event};
use crate::keyspaces::coverage::Case;
use crate::keyspaces::generate::Generator;
use crate::keyspaces::record::Call;
use crate::keyspaces::violation::Violation;
use crate::names::members_index;
use crate::requester::{Attempt, RequestOptions, Requester, WorldView};
use crate::rng::Rng;
use crate::scenario::Scenario;

/// A client of one keyspace.
#[derive(Debug)]
pub struct KeyspaceClient {
    name: Name,
    generator: Generator,
    requester: Requester,
    /// The member for the next request. The client stays with one that responds, even if that is a former leader.
    member: Option<usize>,
    /// The attempt that the client waits for.
    open: Option<u64>,
    /// Includes the attempts that have timed out, because a paused leader responds late.
    unanswered: BTreeMap<u64, (Attempt, Call)>,
    continuation: Option<Request>,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Random,
    LastWrite,
    LastRead,
    Done,
}

impl KeyspaceClient {
    /// Creates the client with this number.
    pub fn new(number: usize, scenario: &Scenario, rng: Rng) -> Self {
        let (name, generator) =
            (scenario.keyspaces.name(number), Generator { rng, workload: scenario.keyspaces.workload });
        let requester = Requester::new(number);
        Self {
            name,
            generator,
            requester,
            member: None,
            open: None,
            unanswered: BTreeMap::new(),
            continuation: None,
            stage: Stage::Random,
        }
    }

    /// Ends the random requests.
    pub fn finish(&mut self) {
        self.stage = Stage::LastWrite;
    }

    /// Whether the client has finished all its work.
    pub fn is_idle(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(&mut self, what: ClientEvent, world: WorldView<'_>, env: &mut Environment) -> Result<(), Violation> {
        let ended = match what {
            // Like the server, the client sends nothing that a member of an older release can't decode.
            ClientEvent::Next if world.map.level < KEYSPACE_LEVEL => None,
            ClientEvent::Next if self.is_idle() => None,
            ClientEvent::Next => {
                self.send(world, env);
                return Ok(());
            }
            ClientEvent::Response { attempt, reply } => Some((attempt, Some(reply))),
            ClientEvent::Timeout { attempt } => Some((attempt, None)),
            ClientEvent::TxnResponse { .. } => unreachable!("the client uses no coordinator"),
        };
        if let Some((number, reply)) = ended {
            if let Some(reply) = reply {
                let (attempt, call) = self.unanswered.remove(&number).expect("an attempt has one reply");
                self.receive(attempt, &call, reply, env)?;
            }
            if self.open.take_if(|open| *open == number).is_none() {
                return Ok(());
            }
        }
        if !self.is_idle() {
            let delay_us = self.generator.rng.within(100..=world.scenario.keyspaces.think_us);
            env.events.after(delay_us, Event::Client { client: self.requester.client, what: ClientEvent::Next });
        }
        Ok(())
    }

    fn send(&mut self, world: WorldView<'_>, env: &mut Environment) {
        let (name, now, client) = (self.name.clone(), env.events.now(), self.requester.client);
        let request = match (self.stage, env.keyspaces().truth(&name).current(&name)) {
            (Stage::LastWrite, Some(_)) => Request::Write(name, Command::Txn(Txn::of(self.generator.put(0)))),
            (Stage::LastRead, Some(_)) => Request::Read(name, Read::Status, Consistency::Linearizable),
            (_, model) => self.continuation.take().unwrap_or_else(|| self.generator.request(name, model)),
        };
        env.trace.record(now, format_args!("client {client} requests {request:?}"));
        let (group, rng) = (world.map.partition_of(self.name.bytes()).group(), &mut self.generator.rng);
        let (operation, hint) = (&Operation::Keyspace(request.clone()), self.member.take().filter(|_| rng.chance(900)));
        let limit_us = *rng.pick(&[100_000, 300_000, u64::MAX]);
        let attempt =
            self.requester.send(RequestOptions { group, operation, hint, wait_ms: 0, limit_us }, world, rng, env);
        self.open = Some(attempt.number);
        self.unanswered.insert(attempt.number, (attempt, env.keyspaces().send(self.name.clone(), request, now)));
    }

    fn receive(&mut self, attempt: Attempt, call: &Call, reply: Reply, env: &mut Environment) -> Result<(), Violation> {
        env.trace.record(env.events.now(), format_args!("client {} receives {reply:?}", self.requester.client));
        let record = env.keyspaces();
        match reply {
            Reply::Keyspace(response) => {
                record.respond(call, &response)?;
                self.member = Some(attempt.member);
                self.continuation = self.generator.continuation(&call.request, &response);
                self.stage = match (self.stage, &call.request, response.result) {
                    (Stage::LastWrite, Request::Write(_, Command::Txn(_)), Ok(_)) => Stage::LastRead,
                    (Stage::LastRead, Request::Read(..), Ok(_)) => Stage::Done,
                    (stage, ..) => stage,
                };
            }
            Reply::Refused(refusal) => {
                record.reject(call)?;
                if let Refusal::NotLeader { leader } = refusal {
                    self.member = leader.map(members_index);
                }
            }
            Reply::OutcomeUnknown(_) => record.truth(&self.name).coverage.add(Case::UnknownOutcome, true),
            other => return Err(Violation(format!("{other:?} is no reply to {call:?}"))),
        }
        Ok(())
    }
}
