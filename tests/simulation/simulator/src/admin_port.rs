//! Handles the requests to the admin port of a simulated member.

use std::time::Duration;

use annulus_core::membership::{EvictionProgress, Unsettled, Voters};
use annulus_core::replica::Replica;

use crate::admin::{AdminCommand, AdminResponse, Eviction, Status};
use crate::environment::Environment;
use crate::events::Event;
use crate::network::Delivery;
use crate::node::Member;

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
                let status = Box::new(self.status(env.events.now()));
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
                let progress = EvictionProgress::default();
                let process = self.process.as_mut().expect("the member is running");
                process.eviction = Some(Eviction { pending_request: Some(number), began: now, progress });
                process.lanes.iter_mut().for_each(|lane| lane.push_evict(true));
                self.poll_eviction(env);
            }
        }
    }

    /// Responds to the eviction request and ends the eviction, each when due.
    pub(super) fn poll_eviction(&mut self, env: &mut Environment) {
        let (now, led) = (env.events.now(), self.voters().filter(|replica| replica.leads()).count());
        let process = self.process.as_mut().expect("the member is running");
        let Some(eviction) = &mut process.eviction else { return };
        if eviction.progress.update(Duration::from_micros(now - eviction.began), led)
            && let Some(number) = eviction.pending_request.take()
        {
            send_admin_response(number, AdminResponse::Evicted(led as u64), env);
        }
        if now >= eviction.began + EVICTED_FOR_US {
            process.eviction = None;
            process.lanes.iter_mut().for_each(|lane| lane.push_evict(false));
        }
    }

    fn voters(&self) -> impl Iterator<Item = &Replica> {
        let lanes = self.process.iter().flat_map(|process| &process.lanes);
        lanes.flat_map(|lane| lane.lane.replicas()).filter(|replica| replica.is_voter())
    }

    fn status(&self, now_us: u64) -> Status {
        let map = self.process.as_ref().and_then(|process| process.map.as_deref());
        Status {
            id: self.id(),
            name: self.name.clone(),
            cluster: map.map(|map| map.cluster),
            epoch: map.map_or(0, |map| map.epoch),
            ready: Unsettled::of(self.id(), map, self.count_voters(now_us)).is_none(),
        }
    }

    fn count_voters(&self, now_us: u64) -> Voters {
        let now = self.clock_at(now_us);
        Voters {
            all: self.voters().count(),
            settled: self.voters().filter(|replica| replica.is_settled()).count(),
            in_contact: self.voters().filter(|replica| replica.is_in_contact(now)).count(),
        }
    }

    pub(super) fn tick_readiness(&mut self, now_us: u64) {
        let (id, voters) = (self.id(), self.count_voters(now_us));
        let process = self.process.as_mut().expect("the member is running");
        process.readiness.tick(id, process.map.as_deref(), voters);
    }

    /// Responds to a readiness probe.
    pub fn probe_readiness(&self, now_us: u64) -> bool {
        let Some(process) = &self.process else { return false };
        process.readiness.can_serve(self.id(), process.map.as_deref(), self.count_voters(now_us), self.phase)
            && process.calls.monitor.obstacle(self.clock_at(now_us)).is_none()
    }
}
