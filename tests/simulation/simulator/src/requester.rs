//! Sends requests and closes connections, for all kinds of simulated clients.

use annulus_core::id::GroupId;
use annulus_core::lane::Operation;
use annulus_core::map::Map;
use annulus_core::txn::Transaction;

use crate::environment::Environment;
use crate::events::{ClientEvent, ClientRequest, Event, NodeEvent, TxnRequest};
use crate::names::members_index;
use crate::network::Delivery;
use crate::rng::Rng;
use crate::scenario::Scenario;

/// Time that a client waits beyond the timeout of its request.
const GRACE_US: u64 = 20_000;

/// Sends the requests of one client and numbers its attempts.
#[derive(Debug)]
pub struct Requester {
    pub client: usize,
    attempts: u64,
}

/// Parameters of one attempt of an operation.
#[derive(Debug)]
pub struct RequestOptions<'a> {
    pub group: GroupId,
    pub operation: &'a Operation,
    /// The presumed leader. With `None`, a random member is used.
    pub hint: Option<usize>,
    /// Added to the request's timeout.
    pub wait_ms: u64,
    /// The client gives up after this time, even if the request has a longer timeout.
    pub limit_us: u64,
}

/// Parameters of one attempt of a transaction.
#[derive(Debug)]
pub struct TxnOptions<'a> {
    pub transaction: &'a Transaction,
    pub member: usize,
    pub timeout_ms: u32,
    /// Time that the client waits beyond `timeout_ms`.
    pub grace_us: u64,
}

/// A request in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempt {
    pub number: u64,
    pub member: usize,
    pub sent: u64,
}

/// The part of a run that a client knows.
#[derive(Clone, Copy)]
pub struct WorldView<'a> {
    pub scenario: &'a Scenario,
    /// The newest map.
    pub map: &'a Map,
}

impl Requester {
    /// Creates the requester for the client with this number.
    pub fn new(client: usize) -> Self {
        Self { client, attempts: 0 }
    }

    /// Sends a request. The client then receives a response or [`ClientEvent::Timeout`].
    pub fn send(
        &mut self,
        options: RequestOptions<'_>,
        world: WorldView<'_>,
        rng: &mut Rng,
        env: &mut Environment,
    ) -> Attempt {
        self.attempts += 1;
        let (client, attempt, now) = (self.client, self.attempts, env.events.now());
        let RequestOptions { group, operation, hint, wait_ms, limit_us } = options;
        let batch_at = world.scenario.batch_us.map(|batch_us| (now + 1).next_multiple_of(batch_us));
        let member = hint.unwrap_or_else(|| match batch_at {
            Some(at) => members_index(Rng::new(at).pick(&world.map.members).id),
            None => members_index(rng.pick(&world.map.members).id),
        });
        let timeout_ms = u32::try_from(*rng.pick(&[100, 300, 1000]) + wait_ms).expect("in range");
        let forward = rng.chance(world.scenario.forward);
        let request = ClientRequest { client, attempt, group, timeout_ms, forward, operation: operation.clone() };
        env.trace.record(now, format_args!("client {client} sends to member {member}, attempt {attempt}"));
        let timeout_us = limit_us.min(u64::from(timeout_ms) * 1000 + GRACE_US);
        env.events.after(timeout_us, Event::Client { client, what: ClientEvent::Timeout { attempt } });
        if let Delivery::Arrives(delays) = env.network.send_client(rng, &mut env.counters) {
            let delay = batch_at.map_or(delays[0], |at| at - now);
            env.events.after(delay, Event::Node { member, life: None, what: NodeEvent::Request(request) });
        }
        Attempt { number: attempt, member, sent: now }
    }

    /// Sends a transaction and returns the attempt number. The client then receives a response or
    /// [`ClientEvent::Timeout`].
    pub fn send_txn(&mut self, options: &TxnOptions<'_>, rng: &mut Rng, env: &mut Environment) -> u64 {
        self.attempts += 1;
        let (client, attempt, now) = (self.client, self.attempts, env.events.now());
        let TxnOptions { transaction, member, timeout_ms, grace_us } = *options;
        env.trace.record(now, format_args!("client {client} sends to member {member}, attempt {attempt}"));
        let timeout_us = u64::from(timeout_ms) * 1000 + grace_us;
        env.events.after(timeout_us, Event::Client { client, what: ClientEvent::Timeout { attempt } });
        if let Delivery::Arrives(delays) = env.network.send_client(rng, &mut env.counters) {
            let what =
                NodeEvent::TxnRequest(TxnRequest { client, attempt, timeout_ms, transaction: transaction.clone() });
            env.events.after(delays[0], Event::Node { member, life: None, what });
        }
        attempt
    }

    /// Closes the connection of an attempt. The member may not notice.
    pub fn disconnect(&self, attempt: Attempt, rng: &mut Rng, env: &mut Environment) {
        let (client, Attempt { number, member, .. }) = (self.client, attempt);
        env.trace.record(
            env.events.now(),
            format_args!("client {client} disconnects from member {member}, attempt {number}"),
        );
        if let Delivery::Arrives(delays) = env.network.send_client(rng, &mut env.counters) {
            let what = NodeEvent::Disconnect { client, attempt: number };
            env.events.after(delays[0], Event::Node { member, life: None, what });
        }
    }
}
