//! The router of a member. Sends each request to a local lane, or forwards it over a link to the leader.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use annulus_api::check::Integrity;
use annulus_core::frame::Ticket;
use annulus_core::frame::{Forward, FrameWriter, Item};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::map::Map;
use annulus_core::partition::{Consistency, Outcome, lock};
use annulus_core::recovery::{self, Phase, Survey};
use tokio::time::{Instant, sleep};

use super::{BootstrapError, Identified, Leadership, NodeStatus, Router, bootstrap_check, identify, recovery_call};
use crate::node::integrity::IntegrityReader;
use crate::node::membership::Membership;
use crate::runtime::{Clock, IoLanes, LaneHandle, LaneInput, Links, ReplyTo, Shared, Waiters, WaitsFor, payload};
use crate::security::Security;

/// Extra wait for a reply after the deadline. Lanes enforce the deadline, so this only ends requests whose reply was
/// lost.
const GRACE: Duration = Duration::from_millis(250);
/// Initial and maximum backoff for a group without a leader.
const MIN_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(80);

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
#[derive(Clone)]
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

impl NodeRouter {
    /// Chooses the group's leader, or else a member that may know it. `attempt` rotates through the replicas.
    fn target(&self, map: &Map, group: GroupId, is_stale: bool, attempt: usize) -> Option<Target> {
        let (replicas, preferred) = map.group(group)?;
        let here = replicas.contains(&self.parts.shared.member);
        if here && is_stale {
            // The local replica rejects the read if it is damaged.
            let member = if attempt == 0 { self.parts.shared.member } else { replicas[attempt % replicas.len()] };
            return Some(if member == self.parts.shared.member { Target::Here } else { Target::Member(member) });
        }
        let target = match self.parts.shared.leader(group) {
            Some(leader) if leader == self.parts.shared.member => Target::Here,
            Some(leader) if self.parts.links.is_up(leader) => Target::Member(leader),
            // The local replica is the first to learn of a new leader.
            _ if here => Target::Here,
            None if attempt == 0 => Target::Member(preferred),
            _ => Target::Member(replicas[attempt % replicas.len()]),
        };
        Some(target)
    }

    /// Sends a request once, and waits for its reply.
    async fn attempt(&self, target: Target, group: GroupId, operation: Operation, deadline: Instant) -> Reply {
        let is_write = operation.is_write();
        let waits_for_lock = operation.waits_for_lock();
        let until = deadline + GRACE;
        let left = deadline.saturating_duration_since(Instant::now());
        let (waiting, receiver) = match target {
            Target::Here => {
                let (waiting, receiver) = self.waiters.wait(WaitsFor { is_write, forwarded_to: None, until });
                let deadline = self.parts.clock.now() + left;
                let reply_to = ReplyTo::Local(waiting.number());
                let input = LaneInput::Request { group, operation, deadline, reply_to };
                if self.lanes.send(self.parts.shared.lane_of(group), input).is_err() {
                    return Reply::Refused(Refusal::Busy);
                }
                (waiting, receiver)
            }
            Target::Member(member) => {
                let bytes = payload::of_write(&operation).filter(|bytes| *bytes >= payload::LARGE_BYTES);
                if bytes.is_some_and(|bytes| !self.parts.links.has_room_to_forward(member, bytes)) {
                    return Reply::Refused(Refusal::Busy);
                }
                let (waiting, receiver) = self.waiters.wait(WaitsFor { is_write, forwarded_to: Some(member), until });
                let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
                let ticket = Ticket { life: self.parts.shared.life, number: waiting.number() };
                let forward = Forward { ticket, group, timeout_ms, operation };
                let mut frame = FrameWriter::default();
                frame.push(&Item::Forward(forward));
                if !self.parts.links.is_up(member) || !self.parts.links.send(member, frame.finish()) {
                    // The request was not sent, so it is safe to retry.
                    return Reply::Refused(Refusal::NotLeader { leader: None });
                }
                (waiting, receiver)
            }
        };
        let number = waiting.number();
        let mut cancel = CancelOnDrop { router: self, target, group, number, is_armed: waits_for_lock };
        let reply = receiver.await;
        cancel.is_armed = false;
        drop(waiting);
        reply.expect("every waiter gets a reply")
    }

    /// Updates the cached leader from a rejection. Returns whether the hint names a reachable leader.
    fn learn(&self, group: GroupId, target: Target, hint: Option<MemberId>) -> bool {
        let responder = match target {
            Target::Here => self.parts.shared.member,
            Target::Member(member) => member,
        };
        let new = hint.filter(|leader| *leader != responder);
        // The local lane announces a leader only once. If a reply from another member has since cleared the cache, only
        // a hint from the local lane restores it.
        if target != Target::Here || new.is_some() {
            self.parts.shared.hint_leader(group, responder, new);
        }
        new.is_some_and(|leader| leader == self.parts.shared.member || self.parts.links.is_up(leader))
    }

    async fn route(self, group: GroupId, operation: Operation, timeout: Duration) -> Reply {
        let deadline = Instant::now() + timeout;
        let mut backoff = MIN_BACKOFF;
        let mut attempt = 0;
        // Set if an earlier attempt had an unknown outcome.
        let mut unknown = None;
        // A removed member can't reach the others, so fail without retrying.
        let is_removed = |map: Arc<Map>| map.member(self.parts.shared.member).is_none();
        if self.map().is_none_or(is_removed) {
            return Reply::Refused(Refusal::NoReplica);
        }
        loop {
            let target = self.map().and_then(|map| self.target(&map, group, is_stale_read(&operation), attempt));
            let Some(target) = target else { return Reply::Refused(Refusal::NoReplica) };
            let reply = self.attempt(target, group, operation.clone(), deadline).await;
            let known = match reply {
                Reply::Refused(_) if self.parts.shared.phase() == Phase::GivenUp => {
                    return unknown.map_or(Reply::Refused(Refusal::NoReplica), Reply::OutcomeUnknown);
                }
                Reply::Refused(Refusal::NotLeader { leader }) => self.learn(group, target, leader),
                Reply::Refused(Refusal::NoReplica) => self.learn(group, target, None),
                Reply::OutcomeUnknown(cause) if operation.is_repeatable() => {
                    unknown = Some(cause);
                    self.learn(group, target, None)
                }
                // An earlier attempt may have changed something, although this one did not.
                Reply::Refused(_) | Reply::OutcomeUnknown(_) => return unknown.map_or(reply, Reply::OutcomeUnknown),
                // A transaction blocks the request. It will finish soon.
                Reply::Write(Outcome::Blocked) | Reply::Lock(lock::Outcome::Pinned) => {
                    if Instant::now() + backoff >= deadline {
                        return Reply::Refused(Refusal::TimedOut);
                    }
                    true
                }
                reply => {
                    if let Target::Member(leader) = target
                        && !is_stale_read(&operation)
                    {
                        self.parts.shared.hint_leader(group, leader, Some(leader));
                    }
                    return reply;
                }
            };
            attempt += 1;
            // Follow the first hint immediately. Back off if members keep pointing at each other.
            if known && attempt == 1 {
                continue;
            }
            if Instant::now() + backoff >= deadline {
                let not_led = Reply::Refused(Refusal::NotLeader { leader: None });
                return unknown.map_or(not_led, Reply::OutcomeUnknown);
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}

impl Router for NodeRouter {
    fn submit(&self, group: GroupId, operation: Operation, timeout: Duration) -> impl Future<Output = Reply> {
        self.clone().route(group, operation, timeout)
    }

    fn submit_to(
        &self,
        member: MemberId,
        group: GroupId,
        operation: Operation,
        timeout: Duration,
    ) -> impl Future<Output = Reply> {
        let target = if member == self.parts.shared.member { Target::Here } else { Target::Member(member) };
        self.attempt(target, group, operation, Instant::now() + timeout)
    }

    fn lane_of_read(&self, map: &Map, group: GroupId, consistency: Consistency) -> Option<(MemberId, usize)> {
        let member = match self.target(map, group, consistency == Consistency::Stale, 0)? {
            Target::Here => self.parts.shared.member,
            Target::Member(member) => member,
        };
        // The members of a store usually have the same number of lanes.
        Some((member, self.parts.shared.lane_of(group)))
    }

    fn map(&self) -> Option<Arc<Map>> {
        self.parts.shared.map()
    }

    fn leadership(&self, map: &Map, group: GroupId) -> Leadership {
        let NodeParts { shared, links, clock, .. } = &self.parts;
        let voters = map.group(group).map_or(&[][..], |(voters, _)| voters);
        if voters.contains(&shared.member) {
            // The local replica knows whether it has a leader.
            return shared.leader(group).map_or(Leadership::Leaderless, Leadership::Led);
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
        self.parts.shared.phase() == Phase::GivenUp
    }

    fn integrity(&self) -> Option<Integrity> {
        Some(self.parts.integrity.status())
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
            Some(admin_address) => recovery_call::send(self.parts.security.admin_tls(), admin_address, &request).await,
            None => self.parts.membership.recovery_step(request).await,
        }
    }

    fn is_linked(&self, member: MemberId) -> bool {
        self.parts.links.is_up(member)
    }
}

/// Cancels a lock wait at the leader if the client disconnects before the reply.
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
        // If the message is dropped, the request leaves the lock's queue when its wait expires.
        match self.target {
            Target::Here => {
                let input = LaneInput::Cancel { group: self.group, reply_to: ReplyTo::Local(self.number) };
                let _ = self.router.lanes.send(shared.lane_of(self.group), input);
            }
            Target::Member(member) => {
                let ticket = Ticket { life: shared.life, number: self.number };
                let mut frame = FrameWriter::default();
                frame.push(&Item::Cancel { ticket, group: self.group });
                links.send(member, frame.finish());
            }
        }
    }
}

fn is_stale_read(operation: &Operation) -> bool {
    operation.consistency() == Some(Consistency::Stale)
}
