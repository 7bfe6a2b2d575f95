//! Sends concurrent requests to the leaders of partitions, and retries them until a deadline, like the server's router.

use std::collections::BTreeMap;

use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;

use crate::environment::Environment;
use crate::events::{ClientEvent, ClientRequest, Event, NodeEvent};
use crate::names::members_index;
use crate::network::Delivery;
use crate::rng::Rng;

/// Maximum delay of a retry without a known leader.
const RETRY_DELAY_US: u64 = 20_000;

/// The requests of one client.
#[derive(Debug)]
pub struct Calls {
    client: usize,
    rng: Rng,
    /// The last number that an attempt or a timer has used.
    numbers: u64,
    /// The member that has served each partition last.
    leaders: BTreeMap<PartitionId, usize>,
    open: Vec<Call>,
    timer: u64,
    deadline: u64,
}

#[derive(Debug)]
struct Call {
    partition: PartitionId,
    operation: Operation,
    attempt: u64,
    member: usize,
    reply: Option<Reply>,
}

/// The times of a batch of requests.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub delay_us: u64,
    /// Maximum additional delay of each request.
    pub skew_us: u64,
    /// Starts after `delay_us`.
    pub timeout_us: u64,
}

impl Calls {
    /// Creates the calls of the client with this number.
    pub fn new(client: usize, rng: Rng) -> Self {
        Self { client, rng, numbers: 0, leaders: BTreeMap::new(), open: Vec::new(), timer: 0, deadline: 0 }
    }

    /// Sends a batch. The previous one must have ended.
    pub fn start(&mut self, batch: Vec<(PartitionId, Operation)>, timing: Timing, map: &Map, env: &mut Environment) {
        assert!(self.open.is_empty() && !batch.is_empty(), "one batch is open at a time");
        let Timing { delay_us, skew_us, timeout_us } = timing;
        self.numbers += 1;
        (self.timer, self.deadline) = (self.numbers, env.events.now() + delay_us + timeout_us);
        let what = ClientEvent::Timeout { attempt: self.timer };
        env.events.after(delay_us + timeout_us, Event::Client { client: self.client, what });
        for (partition, operation) in batch {
            self.open.push(Call { partition, operation, attempt: 0, member: 0, reply: None });
            let delay_us = delay_us + self.rng.within(0..=skew_us);
            self.send(self.open.len() - 1, delay_us, map, env);
        }
    }

    fn send(&mut self, at: usize, delay_us: u64, map: &Map, env: &mut Environment) {
        self.numbers += 1;
        let call = &mut self.open[at];
        let known = self.leaders.remove(&call.partition);
        let member = known.unwrap_or_else(|| members_index(self.rng.pick(&map.members).id));
        (call.attempt, call.member) = (self.numbers, member);
        let (client, attempt, group, now) = (self.client, call.attempt, call.partition.group(), env.events.now());
        let timeout_ms = u32::try_from(self.deadline.saturating_sub(now + delay_us) / 1000 + 1).expect("in range");
        let (operation, forward) = (call.operation.clone(), self.rng.chance(500));
        env.trace.record(now, format_args!("client {client} sends to member {member}: {group} {operation:?}"));
        if let Delivery::Arrives(delays) = env.network.send_client(&mut self.rng, &mut env.counters) {
            let what = NodeEvent::Request(ClientRequest { client, attempt, group, timeout_ms, forward, operation });
            env.events.after(delay_us + delays[0], Event::Node { member, life: None, what });
        }
    }

    /// Handles a response or a timeout. Returns the replies, in the order of the requests, when the batch has ended.
    pub fn handle(&mut self, what: ClientEvent, map: &Map, env: &mut Environment) -> Option<Vec<Reply>> {
        let is_over = match what {
            ClientEvent::Timeout { attempt } => attempt == self.timer && !self.open.is_empty(),
            ClientEvent::Response { attempt, reply } => {
                let at = self.open.iter().position(|call| call.attempt == attempt)?;
                self.on_reply(at, reply, map, env);
                self.open.iter().all(|call| call.reply.is_some())
            }
            ClientEvent::Next | ClientEvent::TxnResponse { .. } => unreachable!("the event is not for a call"),
        };
        let reply = |call: Call| call.reply.unwrap_or(Reply::Refused(Refusal::TimedOut));
        is_over.then(|| self.open.drain(..).map(reply).collect())
    }

    fn on_reply(&mut self, at: usize, reply: Reply, map: &Map, env: &mut Environment) {
        let call = &mut self.open[at];
        match reply {
            Reply::Refused(Refusal::NotLeader { leader: Some(leader) }) => {
                self.leaders.insert(call.partition, members_index(leader));
                self.send(at, 500, map, env);
            }
            Reply::Refused(Refusal::NotLeader { .. } | Refusal::NoReplica) | Reply::OutcomeUnknown(_) => {
                let delay_us = self.rng.within(1000..=RETRY_DELAY_US);
                self.send(at, delay_us, map, env);
            }
            reply => {
                self.leaders.insert(call.partition, call.member);
                call.reply = Some(reply);
            }
        }
    }
}
