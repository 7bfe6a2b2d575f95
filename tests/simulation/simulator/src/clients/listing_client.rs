//! A client that lists the accounts and the baton in pages, while other clients run transactions on them.
//!
//! It runs the core's [`Listing`] as the edge of a member does, with its own clock and memory, and the router of that member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::listing::{Call, Error, Host, Limits, Listing, Next, Query};
use annulus_core::map::Map;
use annulus_core::map::level::SUPPORTED;
use annulus_core::partition::{Consistency, Item};
use annulus_core::time::Instant;
use bytes::Bytes;

use crate::clients::txn_client::Shared;
use crate::events::{ClientEvent, ClientRequest, Event, NodeEvent};
use crate::names::members_index;
use crate::network::Delivery;
use crate::rng::Rng;
use crate::txns::pages;
use crate::txns::record::ListingCase;
use crate::txns::violation::Violation;

const TIMEOUT_MS: u32 = 1500;
/// Sets of prefixes that a caller may see.
const PREFIXES: [&[&str]; 5] =
    [&[""], &["account-"], &["baton-"], &["account-", "baton-"], &["account-00", "account-01", "account-03"]];

/// A client that reads one page at a time. After the last fault, it must read one more.
#[derive(Debug)]
pub struct ListingClient {
    number: usize,
    rng: Rng,
    running: Option<Running>,
    /// The request for the next page of the last listing.
    continuation: Option<Query>,
    last_attempt: u64,
    is_finishing: bool,
    is_done: bool,
}

#[derive(Debug)]
struct Running {
    listing: Listing<Item>,
    query: Query,
    invoked: u64,
    edge: Edge,
    open: BTreeMap<u64, Call>,
}

/// The conditions under which a member runs one listing.
#[derive(Debug)]
struct Edge {
    member: usize,
    clock_per_mille: u64,
    /// Maximum delay of a request.
    skew_us: u64,
    /// Whether the router expects all partitions in one lane. That is usually wrong for some of them.
    expects_one_lane: bool,
    reserved_bytes: usize,
    max_bytes: usize,
}

impl Edge {
    fn clock(&self, now_us: u64) -> Instant {
        Instant(now_us * self.clock_per_mille / 1000)
    }
}

impl Host for Edge {
    fn lane_of_read(&self, map: &Map, _: GroupId, _: Consistency) -> Option<(MemberId, usize)> {
        self.expects_one_lane.then(|| (map.members[0].id, 0))
    }

    fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.reserved_bytes + bytes <= self.max_bytes;
        self.reserved_bytes += if fits { bytes } else { 0 };
        fits
    }

    fn shrink_to(&mut self, bytes: usize) {
        self.reserved_bytes = self.reserved_bytes.min(bytes);
    }
}

impl ListingClient {
    /// Creates a client with its own random number stream.
    pub fn new(number: usize, rng: Rng) -> Self {
        Self { number, rng, running: None, continuation: None, last_attempt: 0, is_finishing: false, is_done: false }
    }

    /// Lets the client end after its next page.
    pub fn finish(&mut self) {
        self.is_finishing = true;
    }

    /// Whether the client has finished all its work.
    pub fn is_idle(&self) -> bool {
        self.is_done
    }

    /// Handles a response, a timeout or a wake-up.
    pub fn handle(&mut self, what: ClientEvent, shared: &mut Shared<'_>) -> Result<(), Violation> {
        let (client, now) = (self.number, shared.env.events.now());
        let ended = match what {
            ClientEvent::Next => None,
            ClientEvent::Response { attempt, reply } => Some((attempt, reply)),
            ClientEvent::Timeout { attempt } => Some((attempt, Reply::Refused(Refusal::TimedOut))),
            ClientEvent::TxnResponse { .. } => unreachable!("the client uses no coordinator"),
        };
        let mut result = Ok(());
        if let Some((attempt, reply)) = ended {
            let Some(Running { listing, edge, open, .. }) = &mut self.running else { return Ok(()) };
            let Some(call) = open.remove(&attempt) else { return Ok(()) };
            shared.env.trace.record(now, format_args!("client {client} receives for attempt {attempt}: {reply:?}"));
            let has_merged = matches!(&reply, Reply::ScanMany(merged) if merged.indexes.iter().flatten().count() > 1);
            shared.record.count(ListingCase::MergedByLane, has_merged);
            result = listing.on_reply(edge.clock(now), call, reply, edge);
        } else if shared.map.level == SUPPORTED {
            self.running = Some(self.start(shared));
        }
        while let Some(Running { listing, query, invoked, edge, open }) = &mut self.running {
            let next = std::mem::replace(&mut result, Ok(())).and_then(|()| {
                listing.check(edge);
                listing.next(edge.clock(now), edge)
            });
            match next {
                Ok(Next::Call(call)) => self.send(call, shared),
                Ok(Next::Wait) => return Ok(()),
                Ok(Next::CancelCalls) => {
                    shared.record.count(ListingCase::Conflict, true);
                    open.clear();
                }
                Ok(Next::Page(page)) => {
                    pages::check(shared.record, shared.scenario.txns.places, query, *invoked, &page)?;
                    let last = page.items.last().filter(|_| page.more);
                    self.continuation = last.map(|(last, _)| Query { after: Some(last.clone()), ..query.clone() });
                    (self.running, self.is_done) = (None, self.is_finishing);
                }
                Err(Error::Read(reply)) if matches!(*reply, Reply::Refused(_)) => self.running = None,
                Err(Error::NoMemory | Error::Contended | Error::PrefixesTimedOut) => self.running = None,
                Err(error) => return Err(Violation::ListingFailed(error.to_string())),
            }
        }
        if !self.is_done {
            shared.env.events.after(self.rng.within(1000..=80_000), Event::Client { client, what: ClientEvent::Next });
        }
        Ok(())
    }

    fn start(&mut self, shared: &mut Shared<'_>) -> Running {
        let (rng, invoked) = (&mut self.rng, shared.env.events.now());
        let query = self.continuation.take().unwrap_or_else(|| Query {
            prefixes: rng.pick(&PREFIXES).iter().copied().map(Bytes::from).collect(),
            after: None,
            limit: *rng.pick(&[2, 3, 8, 100]),
            values: true,
            sizes: false,
            consistency: if rng.chance(800) { Consistency::Linearizable } else { Consistency::Quorum },
            moment: None,
        });
        let edge = Edge {
            member: members_index(rng.pick(&shared.map.members).id),
            clock_per_mille: *rng.pick(&[900, 1000, 1100]),
            skew_us: *rng.pick(&[0, 5000, 50_000, 300_000]),
            expects_one_lane: rng.chance(500),
            reserved_bytes: 0,
            max_bytes: *rng.pick(&[200, usize::MAX, usize::MAX]),
        };
        shared.env.trace.record(invoked, format_args!("client {} lists {query:?} at {edge:?}", self.number));
        let limits = Limits { max_page_bytes: *rng.pick(&[60, 200, 1 << 20, 1 << 20]), max_value_bytes: 1 << 20 };
        let (map, now) = (Arc::new(shared.map.clone()), edge.clock(invoked));
        let listing = Listing::new(query.clone(), limits, map, now, now + Duration::from_millis(TIMEOUT_MS.into()));
        Running { listing, query, invoked, edge, open: BTreeMap::new() }
    }

    fn send(&mut self, mut call: Call, shared: &mut Shared<'_>) {
        let Running { listing, edge, open, .. } = self.running.as_mut().expect("a listing runs");
        self.last_attempt += 1;
        let (client, attempt, env) = (self.number, self.last_attempt, &mut *shared.env);
        let (group, operation) = listing.request(edge.clock(env.events.now()), &mut call).expect("the keys are valid");
        open.insert(attempt, call);
        shared.record.count(ListingCase::SingleRead, matches!(operation, Operation::Get { .. }));
        env.trace
            .record(env.events.now(), format_args!("client {client} sends attempt {attempt}: {group} {operation:?}"));
        env.events
            .after(u64::from(TIMEOUT_MS) * 1000, Event::Client { client, what: ClientEvent::Timeout { attempt } });
        if let Delivery::Arrives(delays) = env.network.send_client(&mut self.rng, &mut env.counters) {
            let skew_us = if self.rng.chance(400) { self.rng.within(0..=edge.skew_us) } else { 0 };
            let request = ClientRequest { client, attempt, group, timeout_ms: TIMEOUT_MS, forward: true, operation };
            let what = NodeEvent::Request(request);
            env.events.after(skew_us + delays[0], Event::Node { member: edge.member, life: None, what });
        }
    }
}
