//! Sends batches of concurrent requests through the router of one member, as the server's coordinator of moments does.

use annulus_core::id::PartitionId;
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;

use crate::environment::Environment;
use crate::events::{ClientEvent, ClientRequest, Event, NodeEvent};
use crate::names::members_index;
use crate::network::Delivery;
use crate::rng::Rng;

/// The requests of one client.
#[derive(Debug)]
pub struct Calls {
    client: usize,
    rng: Rng,
    /// The member that routes the requests. The client chooses again after a failure.
    member: Option<usize>,
    /// The number of the batch's timer. Its requests have the following numbers.
    timer: u64,
    /// The number of the next batch's timer.
    next: u64,
    replies: Vec<Option<Reply>>,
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
        Self { client, rng, member: None, timer: 0, next: 0, replies: Vec::new() }
    }

    /// Sends a batch. The previous one must have ended.
    pub fn start(&mut self, batch: Vec<(PartitionId, Operation)>, timing: Timing, map: &Map, env: &mut Environment) {
        assert!(self.replies.is_empty() && !batch.is_empty(), "one batch is open at a time");
        let Timing { delay_us, skew_us, timeout_us } = timing;
        let (client, now) = (self.client, env.events.now());
        let member = *self.member.get_or_insert_with(|| members_index(self.rng.pick(&map.members).id));
        (self.timer, self.next) = (self.next, self.next + 1 + batch.len() as u64);
        self.replies.resize(batch.len(), None);
        let what = ClientEvent::Timeout { attempt: self.timer };
        env.events.after(delay_us + timeout_us, Event::Client { client, what });
        for (attempt, (partition, operation)) in (self.timer + 1..).zip(batch) {
            let (group, skew_us) = (partition.group(), self.rng.within(0..=skew_us));
            let timeout_ms = u32::try_from(timeout_us.saturating_sub(skew_us) / 1000 + 1).expect("in range");
            env.trace.record(now, format_args!("client {client} sends to member {member}: {group} {operation:?}"));
            if let Delivery::Arrives(delays) = env.network.send_client(&mut self.rng, &mut env.counters) {
                let request = ClientRequest { client, attempt, group, timeout_ms, forward: true, operation };
                let what = NodeEvent::Request(request);
                env.events.after(delay_us + skew_us + delays[0], Event::Node { member, life: None, what });
            }
        }
    }

    /// Handles a response or a timeout. Returns the replies, in the order of the requests, when the batch has ended.
    pub fn handle(&mut self, what: ClientEvent) -> Option<Vec<Reply>> {
        let is_over = match what {
            ClientEvent::Timeout { attempt } => attempt == self.timer && !self.replies.is_empty(),
            ClientEvent::Response { attempt, reply } => {
                let at = usize::try_from(attempt.checked_sub(self.timer + 1)?).expect("in range");
                *self.replies.get_mut(at)? = Some(reply);
                self.replies.iter().all(Option::is_some)
            }
            ClientEvent::Next | ClientEvent::TxnResponse { .. } => unreachable!("the event is not for a call"),
        };
        let reply = |reply: Option<Reply>| reply.unwrap_or(Reply::Refused(Refusal::TimedOut));
        let replies: Vec<_> = is_over.then(|| self.replies.drain(..).map(reply).collect())?;
        if replies.iter().any(|reply| matches!(reply, Reply::Refused(_) | Reply::OutcomeUnknown(_))) {
            self.member = None;
        }
        Some(replies)
    }
}
