//! The router of a member. Sends each request to a local lane, or forwards it over a link to the leader.
//!
//! [`annulus_core::routing`] chooses the targets, and decides about retries.

use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use annulus_api::check::Integrity;
use annulus_api::fault::Fault;
use annulus_api::role::LocalRole;
use annulus_core::flow::payload;
use annulus_core::frame::{FrameWriter, Item, Ticket};
use annulus_core::health::Rank;
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::map::level::SHARES_LEVEL;
use annulus_core::partition::Consistency;
use annulus_core::phases::Phases;
use annulus_core::recovery::{self, Phase, Survey};
use annulus_core::routing::{LeaderCache, NOT_SENT, Next, REPLY_GRACE, Route, View};
use annulus_core::time::Instant;
use bytes::Bytes;
use http::{Method, StatusCode};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::faults;
use super::integrity::IntegrityReader;
use super::membership::Membership;
use crate::admin_calls::call::Call;
use crate::admin_calls::{bootstrap_check, identify, recovery_step};
use crate::client_tasks;
use crate::router::{BootstrapError, Identified, Leadership, NodeStatus, Router, timing};
use crate::runtime::{Clock, IoLanes, LaneHandle, LaneInput, Links, ReplyTo, Shared, Waiters, Waiting, WaitsFor};
use crate::security::Security;

/// Largest response to a question.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// State that the routers of all I/O threads share.
#[derive(Clone)]
pub struct NodeParts {
    pub shared: Arc<Shared>,
    /// Indexed by lane number.
    pub lanes: Arc<[LaneHandle]>,
    pub links: Links,
    pub clock: Clock,
    pub membership: Membership,
    /// Certificates and the policy.
    pub security: Arc<Security>,
    pub integrity: IntegrityReader,
}

/// The router of one I/O thread.
pub struct NodeRouter {
    pub parts: NodeParts,
    /// The requests that this thread waits for.
    pub waiters: Waiters,
    pub lanes: IoLanes,
}

/// The destination of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Here,
    Member(MemberId),
}

impl View for NodeParts {
    fn member(&self) -> MemberId {
        self.shared.member
    }

    fn leaders(&self) -> &LeaderCache {
        &self.shared.leaders
    }

    fn is_up(&self, member: MemberId) -> bool {
        self.links.is_up(member)
    }

    fn rank(&self, member: MemberId, group: GroupId) -> Rank {
        self.shared.health.rank(member, group)
    }

    fn is_given_up(&self) -> bool {
        self.shared.phase() == Phase::GivenUp
    }
}

impl NodeRouter {
    /// Whether the local replica has the current leader. With a hung disk, it misses elections, unless it still leads.
    fn replica_knows_leader(&self, group: GroupId) -> bool {
        let NodeParts { shared, clock, .. } = &self.parts;
        let leads = || {
            shared.leader(group) == Some(shared.member) && shared.gauges[shared.lane_of(group)].is_ticking(clock.now())
        };
        self.parts.is_reachable(shared.member, group)
            && (shared.health.ranking().of(shared.member) != Rank::Hung || leads())
    }

    /// Records an attempt at another member, for the list of slow requests.
    fn note_wait(&self, member: MemberId, since: Instant) {
        if member != self.parts.shared.member {
            let name = || Some(self.map()?.member(member)?.name.clone());
            timing::add_wait(self.parts.clock.now().since(since), name);
        }
    }

    /// Sends a request once. Only a local lane needs its own copy of the operation.
    fn attempt(
        &self,
        member: MemberId,
        group: GroupId,
        operation: Cow<'_, Operation>,
        now: Instant,
        deadline: Instant,
    ) -> Attempt<'_> {
        if !self.parts.is_reachable(member, group) {
            return Attempt::NotSent;
        }
        let target = if member == self.parts.shared.member { Target::Here } else { Target::Member(member) };
        if target == Target::Here
            && let Some(reply) = self.lanes.get(self.parts.shared.lane_of(group), group, &operation)
        {
            return Attempt::Served(Some(reply));
        }
        let is_write = operation.is_write();
        let (client, is_armed) = (client_tasks::client(), operation.ends_with_client());
        let until = deadline + REPLY_GRACE;
        let (waiting, receiver) = match target {
            Target::Here => {
                let (waiting, receiver) = self.waiters.wait(WaitsFor { is_write, member, until });
                let reply_to = ReplyTo::Local(waiting.number());
                let input = LaneInput::Request { group, client, operation: operation.into_owned(), deadline, reply_to };
                if self.lanes.send(self.parts.shared.lane_of(group), input).is_err() {
                    return Attempt::Busy;
                }
                (waiting, receiver)
            }
            Target::Member(member) => {
                let bytes = payload::of_write(&operation).filter(|bytes| *bytes >= payload::LARGE_BYTES);
                if bytes.is_some_and(|bytes| !self.parts.links.has_room_to_forward(member, bytes)) {
                    return Attempt::Busy;
                }
                let (waiting, receiver) = self.waiters.wait(WaitsFor { is_write, member, until });
                let timeout_ms = u32::try_from(deadline.since(now).as_millis()).unwrap_or(u32::MAX);
                let ticket = Ticket { life: self.parts.shared.life, number: waiting.number() };
                let mut frame = FrameWriter::default();
                let client = self.map().filter(|map| map.level >= SHARES_LEVEL).map(|_| client);
                frame.push_forward(client, ticket, group, timeout_ms, &operation);
                if !self.parts.links.forward(member, frame.finish(), operation.is_urgent()) {
                    return Attempt::NotSent;
                }
                (waiting, receiver)
            }
        };
        let cancel = CancelOnDrop { router: self, target, group, number: waiting.number(), is_armed };
        Attempt::Sent { receiver, cancel, _waiting: waiting }
    }
}

impl Router for NodeRouter {
    #[expect(clippy::manual_async_fn, reason = "the future of an `async fn` would store the operation twice")]
    fn submit(&self, group: GroupId, operation: Operation, timeout: Duration) -> impl Future<Output = Reply> {
        async move {
            let mut now = self.parts.clock.now();
            let deadline = now + timeout;
            let mut route = Route::new(group, &operation, deadline);
            loop {
                let member = match route.target(self.map().as_deref(), &self.parts) {
                    Ok(member) => member,
                    Err(reply) => return reply,
                };
                let timed = timing::current();
                let reply = self.attempt(member, group, Cow::Borrowed(&operation), now, deadline).await;
                self.note_wait(member, now);
                let lacks_leader = matches!(
                    reply,
                    Reply::OutcomeUnknown(_)
                        | Reply::Refused(Refusal::NotLeader { .. } | Refusal::NoReplica | Refusal::TimedOut)
                );
                let delay = match route.on_reply(member, reply, &self.parts, || self.parts.clock.now()) {
                    Next::Reply(reply) if !lacks_leader => return reply,
                    Next::Reply(reply) => {
                        add_wait_for_leader(self.parts.clock.now().since(now), timed);
                        return reply;
                    }
                    Next::Retry(delay) => delay,
                };
                if !delay.is_zero() {
                    // Few requests back off, so the timer is not part of every future.
                    Box::pin(sleep(delay)).await;
                }
                let began = std::mem::replace(&mut now, self.parts.clock.now());
                if lacks_leader {
                    add_wait_for_leader(now.since(began), timed);
                }
            }
        }
    }

    async fn submit_to(&self, member: MemberId, group: GroupId, operation: Operation, timeout: Duration) -> Reply {
        let now = self.parts.clock.now();
        let reply = self.attempt(member, group, Cow::Owned(operation), now, now + timeout).await;
        self.note_wait(member, now);
        reply
    }

    fn lane_of_read(&self, map: &Map, group: GroupId, consistency: Consistency) -> Option<(MemberId, usize)> {
        let is_stale = consistency == Consistency::Stale;
        // The request checks the link to this leader, once for all its partitions.
        let leader = self.parts.shared.leaders.get(group).filter(|_| !is_stale);
        let member = leader.or_else(|| self.parts.choose_target(map, group, is_stale, 0))?;
        // The members of a store usually have the same number of lanes.
        Some((member, self.parts.shared.lane_of(group)))
    }

    fn map(&self) -> Option<Arc<Map>> {
        self.parts.shared.map()
    }

    fn leadership(&self, map: &Map, group: GroupId) -> Leadership {
        let NodeParts { shared, links, clock, .. } = &self.parts;
        let voters = map.group(group).map_or(&[][..], |(voters, _)| voters);
        if voters.contains(&shared.member) && self.replica_knows_leader(group) {
            // A replica with a hung disk still names a leader that has failed, and its hint can be in the cache.
            let leader = shared.leader(group).filter(|leader| *leader == shared.member || links.is_up(*leader));
            return leader.map_or(Leadership::Leaderless, Leadership::Led);
        }
        let reported = shared.reported_leaders().leadership(clock.now(), group, voters, |member| links.is_up(member));
        match shared.leader(group).filter(|leader| reported == Leadership::Unknown && links.is_up(*leader)) {
            // This leader has replied to requests for the group.
            Some(leader) => Leadership::Led(leader),
            None => reported,
        }
    }

    fn other_leader(&self, group: GroupId) -> Option<MemberId> {
        self.parts.shared.leader(group).filter(|leader| *leader != self.parts.shared.member)
    }

    fn is_given_up(&self) -> bool {
        self.parts.is_given_up()
    }

    fn role(&self) -> Option<LocalRole> {
        self.parts.shared.role()
    }

    fn integrity(&self) -> Option<Integrity> {
        Some(self.parts.integrity.status())
    }

    fn faults(&self) -> Vec<Fault> {
        faults::list(&self.parts.shared, self.parts.clock.now())
    }

    fn led_keyspaces(&self) -> Vec<(u64, annulus_core::partition::keyspace::Status)> {
        let NodeParts { shared, clock, .. } = &self.parts;
        // A lane whose round does not end may have lost its leaderships.
        shared
            .gauges
            .iter()
            .filter(|lane| lane.is_ticking(clock.now()))
            .flat_map(|lane| lane.keyspaces().clone())
            .collect()
    }

    fn elections(&self) -> u64 {
        self.parts.shared.health.elections.get()
    }

    fn write_time(&self) -> Duration {
        self.parts.shared.health.write_time()
    }

    fn sheds_clients(&self) -> bool {
        self.parts.shared.health.sheds_clients.load(Ordering::Relaxed)
    }

    fn relay(&self, member: MemberId) -> Option<MemberId> {
        self.parts.links.relay(member).map(|relay| relay.through)
    }

    fn status(&self) -> NodeStatus {
        let mut status = self.parts.membership.status(&self.parts.shared, &self.parts.links, &self.parts.clock);
        if status.can_serve && self.parts.security.awaits_policy(|| self.map()) {
            status.can_serve = false;
            status.not_ready.push("this member has not received the store's policy yet".to_owned());
        }
        status
    }

    fn bootstrap(&self, map: Map) -> impl Future<Output = Result<(), BootstrapError>> {
        let (membership, here) = (self.parts.membership.clone(), self.parts.shared.member);
        let is_first = self.map().is_none() && map.member(here).is_some();
        async move {
            if is_first {
                bootstrap_check::check_others(self.parts.security.admin_tls(), &map, here).await?;
            }
            membership.bootstrap(map).await
        }
    }

    fn identify(&self, admin_address: &str) -> impl Future<Output = Result<Identified, String>> {
        identify::fetch(self.parts.security.admin_tls(), admin_address, identify::TIMEOUT)
    }

    fn evict(&self, duration: Duration) -> impl Future<Output = usize> {
        let membership = self.parts.membership.clone();
        async move { membership.evict(duration).await }
    }

    fn end_eviction(&self) {
        self.parts.membership.end_eviction();
    }

    async fn recovery_step(&self, at: Option<&str>, request: recovery::Request) -> Result<Survey, String> {
        match at {
            Some(admin_address) => recovery_step::send(self.parts.security.admin_tls(), admin_address, &request).await,
            None => self.parts.membership.recovery_step(request).await,
        }
    }

    async fn ask(&self, at: &str, body: Bytes, timeout: Duration) -> Result<Bytes, String> {
        let path = annulus_api::route::Route::AdminQuestions.path();
        let call = Call { method: Method::POST, path, body, timeout, max_response_bytes: MAX_ANSWER_BYTES };
        match call.send(self.parts.security.admin_tls(), at).await? {
            (StatusCode::OK, body) => Ok(body),
            (StatusCode::NOT_FOUND, _) => Err("it runs an older release, which sends no such report".to_owned()),
            (status, _) => Err(format!("it responded with the status {status}")),
        }
    }

    fn is_linked(&self, member: MemberId) -> bool {
        self.parts.links.is_up(member)
    }
}

/// Counts the time of a failed attempt as consensus, except for the phases that were reported after `timed`.
fn add_wait_for_leader(took: Duration, timed: Phases) {
    let reported = timing::current().total().saturating_sub(timed.total());
    timing::add(Phases { consensus_us: Phases::micros(took.saturating_sub(reported)), ..Phases::default() });
}

/// The future reply to one attempt.
enum Attempt<'a> {
    Sent {
        receiver: oneshot::Receiver<Reply>,
        cancel: CancelOnDrop<'a>,
        _waiting: Waiting,
    },
    /// A get that needed no round.
    Served(Option<Reply>),
    /// The queue of the lane or the link has no room.
    Busy,
    /// The member is not reachable, or the link has not accepted the frame.
    NotSent,
}

impl Future for Attempt<'_> {
    type Output = Reply;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Reply> {
        Poll::Ready(match self.get_mut() {
            Self::Sent { receiver, cancel, .. } => {
                let reply = ready!(Pin::new(receiver).poll(context));
                cancel.is_armed = false;
                match reply.expect("every waiter gets a reply") {
                    Reply::Slow(phases, reply) => {
                        timing::add(phases);
                        *reply
                    }
                    reply => reply,
                }
            }
            Self::Served(reply) => reply.take().expect("a future is not polled after its end"),
            Self::Busy => Reply::Refused(Refusal::Busy),
            Self::NotSent => NOT_SENT,
        })
    }
}

/// Cancels a request at the leader if the client disconnects before the reply.
struct CancelOnDrop<'a> {
    router: &'a NodeRouter,
    target: Target,
    group: GroupId,
    number: u64,
    is_armed: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.is_armed {
            return;
        }
        let NodeParts { shared, links, .. } = &self.router.parts;
        // If the message is dropped, the request continues until its deadline.
        match self.target {
            Target::Here => {
                let input = LaneInput::Cancel { group: self.group, reply_to: ReplyTo::Local(self.number) };
                let _ = self.router.lanes.send(shared.lane_of(self.group), input);
            }
            Target::Member(member) => {
                let ticket = Ticket { life: shared.life, number: self.number };
                let mut frame = FrameWriter::default();
                frame.push(&Item::Cancel { ticket, group: self.group });
                links.forward(member, frame.finish(), true);
            }
        }
    }
}
