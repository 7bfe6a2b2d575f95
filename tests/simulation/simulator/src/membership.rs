//! Receives, stores and distributes maps. [`annulus_core::membership`] makes the decisions, as in the server.

use std::sync::Arc;

use annulus_core::frame::{FrameWriter, Hello, Item};
use annulus_core::id::GroupId;
use annulus_core::map::Map;
use annulus_core::membership::{self, Received};
use annulus_core::recovery::Phase;

use crate::admin::AdminResponse;
use crate::admin_port::send_admin_response;
use crate::environment::Environment;
use crate::events::NodeEvent;
use crate::names::members_index;
use crate::node::{FrameKind, LONGEST_DISK_WORK_US, Member};
use crate::scenario::Scenario;

impl Member {
    /// Sends this member's map epoch to all other members.
    pub(super) fn send_hellos(&mut self, env: &mut Environment) {
        let Some(map) = self.process.as_ref().and_then(|process| process.map.clone()) else { return };
        let (cluster, from) = (map.cluster, self.id());
        for to in map.members.iter().map(|member| member.id).filter(|to| *to != from) {
            let mut writer = FrameWriter::default();
            writer.push(&Item::Hello(Hello { cluster, from, to, epoch: map.epoch }));
            self.send(members_index(to), writer, FrameKind::Greeting, env);
        }
    }

    /// Handles a peer's hello, so that the member with the older map receives the newer one.
    pub(super) fn on_hello(&mut self, from: usize, hello: Hello, env: &mut Environment) {
        let map = self.process.as_ref().and_then(|process| process.map.clone());
        let epoch = map.as_ref().map_or(0, |map| map.epoch);
        self.send_supported_level(from, env);
        match map.filter(|map| map.epoch > hello.epoch) {
            Some(map) => self.send_map(from, &map, env),
            None if epoch < hello.epoch => {
                let mut writer = FrameWriter::default();
                writer.push(&Item::Hello(Hello { cluster: hello.cluster, from: hello.to, to: hello.from, epoch }));
                self.send(from, writer, FrameKind::Greeting, env);
            }
            None => {}
        }
    }

    pub(super) fn send_map(&mut self, to: usize, map: &Map, env: &mut Environment) {
        let mut writer = FrameWriter::default();
        writer.push(&Item::Map(map.encode()));
        self.send(to, writer, FrameKind::Messages, env);
    }

    /// Queues a received map for writing, if it is the newest.
    pub(super) fn take_map(&mut self, map: &Arc<Map>, env: &mut Environment) {
        if !self.can_read(map) {
            return;
        }
        let own = self.id();
        self.phase = self.map.as_ref().map_or(self.phase, |known| self.phase.after_map(own, known, map));
        if self.phase != Phase::Normal {
            return;
        }
        let process = self.process.as_mut().expect("the member is running");
        let known = process.writing.as_deref().or(process.map.as_deref());
        let is_accepted = match Received::of(map, known) {
            Received::First => membership::check_first(own, map, None).is_ok(),
            Received::Newer => true,
            Received::NotNewer => false,
            Received::OtherCluster { .. } => unreachable!("there is one cluster"),
        };
        if !is_accepted || process.queued.as_ref().is_some_and(|queued| !membership::replaces(map, queued, known)) {
            return;
        }
        env.trace.record(env.events.now(), format_args!("member {} receives map {}", self.index, map.epoch));
        process.queued = Some(Arc::clone(map));
    }

    /// Starts writing the newest map, and broadcasts it if this member leads the map group.
    pub(super) fn write_map(&mut self, scenario: &Scenario, env: &mut Environment) {
        let process = self.process.as_mut().expect("the member is running");
        if process.writing.is_some() {
            return;
        }
        let Some(map) = process.queued.take() else { return };
        process.writing = Some(Arc::clone(&map));
        let takes = env.rng.within(scenario.map_write_us.clone());
        let longest = LONGEST_DISK_WORK_US.max(*scenario.map_write_us.end());
        env.events.after((takes * self.disk_factor).min(longest), self.event(NodeEvent::MapStored));
        self.broadcast_map(&map, env);
    }

    /// Passes the map to the lanes, now that it is durable.
    pub(super) fn follow_map(&mut self, env: &mut Environment) {
        let process = self.process.as_mut().expect("the member is running");
        let map = process.writing.take().expect("a map was being written");
        process.lanes.iter_mut().for_each(|lane| lane.push_map(Arc::clone(&map)));
        let before = process.map.replace(Arc::clone(&map));
        for number in std::mem::take(&mut process.bootstraps) {
            send_admin_response(number, AdminResponse::Bootstrapped(Ok(())), env);
        }
        self.map = Some(Arc::clone(&map));
        if before.is_none() {
            env.maps.push(map);
            self.send_hellos(env);
        }
    }

    fn broadcast_map(&mut self, map: &Arc<Map>, env: &mut Environment) {
        let own = self.id();
        let process = self.process.as_ref().expect("the member is running");
        let Some(known) = &process.map else { return };
        for to in membership::recipients(own, process.calls.leaders.get(GroupId::MAP), known, map) {
            self.send_map(members_index(to), map, env);
        }
    }

    /// Handles a bootstrap request. Repeating the request succeeds.
    pub(super) fn bootstrap(&mut self, number: u64, map: &Arc<Map>, env: &mut Environment) {
        let own = self.id();
        let process = self.process.as_mut().expect("the member is running");
        let checked = match process.map.as_ref().or(process.writing.as_ref()) {
            Some(known) => membership::check_repeated_bootstrap(map, known),
            None => membership::check_first(own, map, None),
        };
        if checked.is_ok() && process.map.is_none() {
            process.bootstraps.push(number);
            return self.take_map(map, env);
        }
        let result = checked.map_err(|rejection| format!("{rejection:?}"));
        send_admin_response(number, AdminResponse::Bootstrapped(result), env);
    }
}
