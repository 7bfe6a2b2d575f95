//! Handles the requests to the admin port of a simulated member.

use annulus_core::id::GroupId;
use annulus_core::map::MemberState;

use crate::admin::{AdminCommand, AdminResponse, Eviction, Status};
use crate::environment::Environment;
use crate::events::Event;
use crate::network::Delivery;
use crate::node::Member;

/// An eviction request returns after the first duration, or after the second one without progress.
const EVICTION_TIMEOUT_US: u64 = 5_000_000;
const EVICTION_STALLS_AFTER_US: u64 = 600_000;
/// Time for which a member declines leadership after an eviction.
const EVICTED_FOR_US: u64 = 60_000_000;

/// Sends a response to the operator over the simulated network.
pub(super) fn send_admin_response(number: u64, answer: AdminResponse, env: &mut Environment) {
    if let Delivery::Arrives(delays) = env.network.send_client(&mut env.rng, &mut env.counters) {
        env.events.after(delays[0], Event::Admin { number, answer });
    }
}

impl Member {
    pub(super) fn admin(&mut self, number: u64, command: AdminCommand, env: &mut Environment) {
        match command {
            AdminCommand::Status => {
                let status = Box::new(self.status());
                send_admin_response(number, AdminResponse::Status(status), env);
            }
            AdminCommand::Ring => {
                let process = self.process.as_ref().expect("the member is running");
                let groups = process.map.iter().flat_map(|map| map.groups());
                let leaders = groups.map(|group| process.calls.leaders.get(group)).collect();
                send_admin_response(number, AdminResponse::Ring(process.map.clone(), leaders), env);
            }
            AdminCommand::Bootstrap(map) => self.bootstrap(number, &map, env),
            AdminCommand::Evict => {
                let now = env.events.now();
                let left = self.led();
                let process = self.process.as_mut().expect("the member is running");
                process.eviction = Some(Eviction { pending_request: Some(number), began: now, left, moved: now });
                process.lanes.iter_mut().for_each(|lane| lane.push_evict(true));
                self.poll_eviction(env);
            }
        }
    }

    /// Responds to the eviction request and ends the eviction, each when due.
    pub(super) fn poll_eviction(&mut self, env: &mut Environment) {
        let (now, led) = (env.events.now(), self.led());
        let process = self.process.as_mut().expect("the member is running");
        let Some(eviction) = &mut process.eviction else { return };
        if led < eviction.left {
            eviction.moved = now;
        }
        eviction.left = led;
        let is_late = now >= eviction.began + EVICTION_TIMEOUT_US || now >= eviction.moved + EVICTION_STALLS_AFTER_US;
        if (led == 0 || is_late)
            && let Some(number) = eviction.pending_request.take()
        {
            send_admin_response(number, AdminResponse::Evicted(led), env);
        }
        if now >= eviction.began + EVICTED_FOR_US {
            process.eviction = None;
            process.lanes.iter_mut().for_each(|lane| lane.push_evict(false));
        }
    }

    fn led(&self) -> u64 {
        let lanes = self.process.as_ref().map_or(&[][..], |process| &process.lanes[..]);
        let replicas = lanes.iter().flat_map(|lane| lane.lane.replicas());
        replicas.filter(|replica| replica.is_voter() && replica.leads()).count() as u64
    }

    fn status(&self) -> Status {
        let map = self.process.as_ref().and_then(|process| process.map.as_ref());
        Status {
            id: self.id(),
            name: self.name.clone(),
            cluster: map.map(|map| map.cluster),
            epoch: map.map_or(0, |map| map.epoch),
            ready: self.why_not_ready().is_none(),
        }
    }

    /// Returns the reason why the member is not ready, if any. Mirrors the server's `membership` module.
    pub fn why_not_ready(&self) -> Option<&'static str> {
        let Some(process) = &self.process else { return Some("the process is not running") };
        let Some(map) = &process.map else { return Some("the member is not bootstrapped") };
        let Some(member) = map.member(self.id()) else { return Some("the member was removed") };
        let (mut replicas, mut settled) = (0, 0);
        for replica in process.lanes.iter().flat_map(|lane| lane.lane.replicas()).filter(|it| it.is_voter()) {
            replicas += 1;
            settled += usize::from(replica.is_settled());
        }
        let is_assigned = |group: &GroupId| map.group(*group).is_some_and(|(voters, _)| voters.contains(&self.id()));
        if settled < replicas {
            return Some("some replicas have no leader or are behind it");
        }
        if replicas < map.groups().filter(is_assigned).count() {
            return Some("some replicas are still being created");
        }
        (member.state == MemberState::Joining).then_some("the member is joining")
    }
}
