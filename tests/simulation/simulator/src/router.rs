//! Sends the requests and frames of a member on their paths. [`annulus_core::routing`] and [`annulus_core::health`] make the decisions, as
//! in the server.

use std::time::Duration;

use annulus_core::frame::{self, FrameWriter, Item, Ticket};
use annulus_core::health::{Path, Rank};
use annulus_core::id::{GroupId, MemberId};
use annulus_core::lane::{Input, Operation, Reply};
use annulus_core::map::level::SHARES_LEVEL;
use annulus_core::routing::{NOT_SENT, Next, REPLY_GRACE, Route, View, reply_for_lost_link, reply_for_timeout};
use bytes::Bytes;

use crate::calls::{Call, Caller, Calls};
use crate::environment::Environment;
use crate::events::{ClientEvent, ClientRequest, Event, NodeEvent, RouterEvent};
use crate::faults::Fault;
use crate::names::{member_id, members_index};
use crate::network::Delivery;
use crate::node::{FrameKind, Member, ReplyTo};
use crate::slow::episode::Completed;

/// Time for which a link is down after the member has noticed a failure.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Delay of a reply that the router creates while it sends. The sender's step must end first.
const OWN_REPLY_DELAY: Duration = Duration::from_micros(10);

/// A request to a group.
#[derive(Debug)]
pub(crate) struct Submission {
    pub(crate) caller: Caller,
    pub(crate) group: GroupId,
    pub(crate) operation: Operation,
    pub(crate) timeout: Duration,
    /// If set, only this member gets the request, and only once.
    pub(crate) to: Option<MemberId>,
}

impl Member {
    pub(crate) fn calls(&mut self) -> &mut Calls {
        &mut self.process.as_mut().expect("the member is running").calls
    }

    /// Routes a client's request, or passes it to the local replica if it must not be forwarded.
    pub(crate) fn on_request(&mut self, request: ClientRequest, env: &mut Environment) {
        let ClientRequest { client, attempt, group, timeout_ms, forward, operation } = request;
        let map = self.process.as_ref().expect("the member is running").map.as_ref();
        let replicas = map.and_then(|map| map.group(group)).map_or(&[][..], |(replicas, _)| replicas);
        let to = Some(self.id()).filter(|own| !forward && replicas.contains(own));
        let (caller, timeout) = (Caller::Client { client, attempt }, Duration::from_millis(timeout_ms.into()));
        self.submit(Submission { caller, group, operation, timeout, to }, env);
    }

    /// Starts a call. Its caller gets the reply in a later event.
    pub(crate) fn submit(&mut self, submission: Submission, env: &mut Environment) {
        let Submission { caller, group, operation, timeout, to } = submission;
        let deadline = self.clock_at(env.events.now()) + timeout;
        let route = to.is_none().then(|| Route::new(group, &operation, deadline));
        let started_us = env.events.now();
        self.send_attempt(
            Call { caller, group, operation, deadline, started_us, route, target: to, may_be_applied: false },
            env,
        );
    }

    fn send_attempt(&mut self, mut call: Call, env: &mut Environment) {
        let (own, now) = (self.id(), self.clock_at(env.events.now()));
        let process = self.process.as_mut().expect("the member is running");
        match call.route.as_ref().map(|route| route.target(process.map.as_deref(), &process.calls)) {
            Some(Ok(target)) => call.target = Some(target),
            Some(Err(reply)) => {
                let ended = RouterEvent::Ended { caller: call.caller, reply };
                return self.after(OWN_REPLY_DELAY, NodeEvent::Router(ended), env);
            }
            None => {}
        }
        process.calls.attempts += 1;
        let (attempt, timeout) = (process.calls.attempts, call.deadline.since(now));
        let target = call.target.expect("a call has a route or a target");
        let is_reachable = process.calls.is_reachable(target, call.group);
        if is_reachable && target == own {
            process.count_waits(call.group, &call.operation, env);
            let operation = env.meter.run(|| call.operation.clone());
            process.submit_to_lane(
                now,
                call.group,
                call.caller.client(),
                timeout,
                operation,
                ReplyTo::Call { attempt },
            );
        } else if !is_reachable || !self.forward(target, attempt, &call, timeout, env) {
            self.after(OWN_REPLY_DELAY, NodeEvent::Router(RouterEvent::NotSent { attempt }), env);
        }
        self.calls().open.insert(attempt, call);
    }

    /// Sends an attempt to another member. Returns `false` if this member knows that it was not sent.
    fn forward(&mut self, to: MemberId, attempt: u64, call: &Call, timeout: Duration, env: &mut Environment) -> bool {
        let ticket = Ticket { life: self.life, number: attempt };
        let timeout_ms = u32::try_from(timeout.as_millis()).expect("in range");
        let mut writer = env.meter.run(FrameWriter::default);
        let client = self.map.as_ref().filter(|map| map.level >= SHARES_LEVEL).map(|_| call.caller.client());
        env.meter.run(|| writer.push_forward(client, ticket, call.group, timeout_ms, &call.operation));
        // A member does not always notice a cut.
        self.send(members_index(to), writer, FrameKind::Forward, env) != Delivery::Unreachable || env.rng.chance(500)
    }

    /// Handles a timer of the router.
    pub(crate) fn router_event(&mut self, what: RouterEvent, env: &mut Environment) {
        match what {
            RouterEvent::Retry { after_attempt } => {
                if let Some(call) = self.calls().open.remove(&after_attempt) {
                    self.send_attempt(call, env);
                }
            }
            RouterEvent::NotSent { attempt } => self.on_attempt_reply(attempt, NOT_SENT, env),
            RouterEvent::Ended { caller, reply } => self.deliver(caller, reply, env),
        }
    }

    /// Handles the reply to an attempt, unless that has already ended.
    pub(crate) fn on_attempt_reply(&mut self, attempt: u64, reply: Reply, env: &mut Environment) {
        let now = self.clock_at(env.events.now());
        let calls = self.calls();
        let Some(target) = calls.open.get_mut(&attempt).and_then(|call| call.target.take()) else { return };
        let mut call = calls.open.remove(&attempt).expect("the call is open");
        let Some(route) = &mut call.route else { return self.deliver(call.caller, reply, env) };
        call.may_be_applied |= matches!(reply, Reply::OutcomeUnknown(_));
        let next = route.on_reply(target, reply, calls, || now);
        route.check();
        match next {
            Next::Reply(reply) => {
                let is_rejected = matches!(reply, Reply::Refused(_));
                assert!(!(is_rejected && call.may_be_applied), "a write that may be applied is reported as rejected");
                self.check_progress(&call, &reply, env);
                self.deliver(call.caller, reply, env);
            }
            Next::Retry(Duration::ZERO) => self.send_attempt(call, env),
            Next::Retry(delay) => {
                calls.open.insert(attempt, call);
                self.after(delay, NodeEvent::Router(RouterEvent::Retry { after_attempt: attempt }), env);
            }
        }
    }

    fn check_progress(&self, call: &Call, reply: &Reply, env: &mut Environment) {
        let Some(episode) = &mut env.episode else { return };
        let Call { group, ref operation, deadline, started_us, .. } = *call;
        let timeout_us = deadline.0 - self.clock_at(started_us).0;
        let request = Completed { member: self.index, group, operation, reply, started_us, timeout_us };
        episode.check_request(env.events.now(), &request);
    }

    fn deliver(&mut self, caller: Caller, reply: Reply, env: &mut Environment) {
        match caller {
            Caller::Client { client, attempt } => {
                if let Delivery::Arrives(delays) = env.network.send_client(&mut env.rng, &mut env.counters) {
                    env.events
                        .after(delays[0], Event::Client { client, what: ClientEvent::Response { attempt, reply } });
                }
            }
            Caller::Agent { agent, request } => self.on_agent_reply(agent, request, reply, env),
            Caller::Watch { call } => self.on_watch_reply(call, reply, env),
            Caller::Stream { call } => self.on_stream_reply(call, reply, env),
            Caller::Flush => {}
        }
    }

    /// Marks the link to a peer as down, and ends the attempts that were sent over it.
    pub(crate) fn link_lost(&mut self, peer: MemberId, env: &mut Environment) {
        if self.calls().monitor.paths().contains_key(&peer) {
            return;
        }
        self.lanes().iter_mut().for_each(|lane| lane.push(Input::Unreachable(peer)));
        let until = self.clock_at(env.events.now()) + RECONNECT_DELAY;
        self.calls().down_until.insert(peer, until);
        self.end_attempts(|call| call.target == Some(peer), reply_for_lost_link, env);
    }

    /// Restores links, and ends the attempts whose replies are overdue. Like the server, a member checks that periodically.
    pub(crate) fn tick_router(&mut self, env: &mut Environment) {
        let (own, now) = (self.id(), self.clock_at(env.events.now()));
        let is_overdue = |call: &Call| call.deadline + REPLY_GRACE <= now;
        let Calls { down_until, open, .. } = self.calls();
        down_until.retain(|_, until| now < *until);
        // The network does not report crashed peers. A real connection to a silent peer would break.
        let silent = open.values().filter(|call| is_overdue(call)).filter_map(|call| call.target);
        down_until.extend(silent.filter(|peer| *peer != own).map(|peer| (peer, now + RECONNECT_DELAY)));
        self.end_attempts(is_overdue, reply_for_timeout, env);
    }

    fn end_attempts(&mut self, is_over: impl Fn(&Call) -> bool, reply: fn(bool) -> Reply, env: &mut Environment) {
        let over = self.calls().open.iter().filter(|(_, call)| is_over(call));
        for (attempt, is_write) in over.map(|(at, call)| (*at, call.operation.is_write())).collect::<Vec<_>>() {
            self.on_attempt_reply(attempt, reply(is_write), env);
        }
    }

    /// Cancels the lock wait of a disconnected client, locally or at the member to which it was forwarded.
    pub(crate) fn on_disconnect(&mut self, client: usize, attempt: u64, env: &mut Environment) {
        let is_match =
            |call: &Call| call.caller == Caller::Client { client, attempt } && call.operation.ends_with_client();
        let Some((attempt, call)) = self.calls().open.extract_if(.., |_, call| is_match(call)).next() else { return };
        match call.target {
            Some(target) if target == self.id() => {
                self.process.as_mut().expect("the member is running").cancel(ReplyTo::Call { attempt }, env);
            }
            Some(target) => {
                let mut writer = FrameWriter::default();
                writer.push(&Item::Cancel { ticket: Ticket { life: self.life, number: attempt }, group: call.group });
                self.send(members_index(target), writer, FrameKind::Forward, env);
            }
            None => {}
        }
    }
}

/// Paths.
impl Member {
    /// Passes a sample to the monitor, and executes its decisions.
    pub(super) fn tick_monitor(&mut self, interval: Duration, env: &mut Environment) {
        let (own, index, now) = (self.id(), self.index, self.clock_at(env.events.now()));
        let process = self.process.as_mut().expect("the member is running");
        let Calls { monitor, sensors, .. } = &mut process.calls;
        if monitor.needs_probes(now) {
            sensors.reads.add(Duration::from_micros(self.slowness.read_us().unwrap_or_default()));
        }
        let (sample, rank) = (sensors.sample(now, interval), monitor.ranking().of(own));
        let Some(map) = &process.map else { return };
        let update = monitor.sample(now, sample, map, |member| sensors.is_connected(member, now));
        monitor.check();
        process.lanes.iter_mut().for_each(|lane| lane.lane.set_ranking(monitor.ranking()));
        if monitor.ranking().of(own) != rank {
            env.counters.add(Fault::MemberDemoted, u64::from(rank == Rank::Healthy));
            env.trace.record(env.events.now(), format_args!("member {index} has {:?}", monitor.vitals()));
        }
        for (to, path) in update.sends {
            let vitals = frame::of_item(&Item::Vitals(Box::new(self.calls().monitor.vitals().clone())));
            self.send_on(path, to, vitals, FrameKind::Messages, env);
        }
        self.end_attempts(
            |call| call.target.is_some_and(|target| update.lost.contains(&target)),
            reply_for_lost_link,
            env,
        );
    }

    /// Sends a frame to another member, and returns whether it will be delivered.
    pub(super) fn send(&mut self, to: usize, writer: FrameWriter, kind: FrameKind, env: &mut Environment) -> Delivery {
        let bytes = env.meter.run(|| writer.finish());
        let relay = self.calls().monitor.paths().get(&member_id(to));
        let path = relay
            .filter(|_| !matches!(kind, FrameKind::Greeting))
            .map_or(Path::Direct, |relay| Path::Through(relay.through));
        self.send_on(path, member_id(to), bytes, kind, env)
    }

    pub(super) fn send_on(
        &mut self,
        path: Path,
        member: MemberId,
        bytes: Bytes,
        kind: FrameKind,
        env: &mut Environment,
    ) -> Delivery {
        if let Path::Through(relay) = path {
            return self.send_on(
                Path::Direct,
                relay,
                frame::of_item(&Item::Relay { to: member, frame: bytes }),
                kind,
                env,
            );
        }
        let to = members_index(member);
        env.work.frames += 1;
        env.work.frame_bytes += bytes.len() as u64;
        let may_double = matches!(kind, FrameKind::Messages | FrameKind::Greeting);
        let now = env.events.now();
        let fate = env.network.send(now, self.index, to, may_double, &mut env.rng, &mut env.counters);
        let now = self.clock_at(now);
        self.calls().sensors.sent(member, now, fate == Delivery::Unreachable);
        match &fate {
            Delivery::Arrives(delays) => {
                for delay in delays {
                    let what = NodeEvent::Frame { from: self.index, bytes: bytes.clone() };
                    env.events.after(*delay, Event::Node { member: to, life: None, what });
                }
            }
            Delivery::Lost => {}
            Delivery::Unreachable => {
                if env.rng.chance(50) {
                    env.events.after(1000, self.event(NodeEvent::Unreachable { peer: to }));
                }
            }
        }
        fate
    }
}
