//! Releases of members: this one, or an older one that supports only a lower format level. Exchanges the supported levels, and ends processes
//! that are too old for the store.

use annulus_core::frame::FrameWriter;
use annulus_core::id::GroupId;
use annulus_core::map::Map;
use annulus_core::map::level::SUPPORTED;
use annulus_core::replica::Replica;

use crate::disk::CrashMode;
use crate::environment::Environment;
use crate::error::RunError;
use crate::faults::Fault;
use crate::names::{member_id, members_index};
use crate::node::{FrameKind, Member, Release};
use crate::ring_checks::Violation;
use crate::scenario::Scenario;
use crate::world::World;

impl Member {
    /// Chooses the release of a new process. If an older release can't read the map on the disk, this release starts instead.
    pub(super) fn choose_release(&mut self, scenario: &Scenario, env: &mut Environment) {
        let is_older = scenario.older_releases > 0 && env.rng.chance(scenario.older_releases);
        let level = self.map.as_ref().map_or(0, |map| map.level);
        let older = if is_older { env.rng.below(u64::from(SUPPORTED)) as u16 } else { SUPPORTED };
        env.counters.add(Fault::OlderReleaseRejected, u64::from(older < level));
        let supported = if older < level { SUPPORTED } else { older };
        let highest_supported = self.release.highest_supported.max(supported);
        self.release = Release { supported, highest_supported, is_too_old: false };
    }

    /// Whether the process can read this map. If it can't, [`World::end_if_too_old`] ends it.
    pub(super) fn can_read(&mut self, map: &Map) -> bool {
        self.release.is_too_old |= map.level > self.release.supported;
        !self.release.is_too_old
    }

    /// Sends the supported format level in response to a hello. Older releases send nothing.
    pub(super) fn send_supported_level(&mut self, to: usize, env: &mut Environment) {
        if self.release.supported > 0 {
            let frame = FrameWriter::with_supported_level(self.release.supported);
            self.send(to, frame, FrameKind::Greeting, env);
        }
    }

    /// Stores the format level that another member supports, but at most the level of this process: a leader never raises the store's
    /// level above its own. Releases of level 0 ignore it.
    pub(super) fn store_supported_level(&mut self, from: usize, level: u16) {
        if self.release.supported > 0
            && let Some(process) = &mut self.process
        {
            process.levels.insert(member_id(from), level.min(self.release.supported));
        }
    }

    /// Passes the stored levels to the map group's lane, which may raise the format level.
    pub(super) fn pass_levels(&mut self) {
        if self.release.supported == 0 {
            return;
        }
        let process = self.process.as_mut().expect("the member is running");
        // The core is always the current release, so override its own level.
        process.levels.insert(member_id(self.index), self.release.supported);
        let lanes = process.lanes.len();
        let lane = &mut process.lanes[GroupId::MAP.0 as usize % lanes].lane;
        if lane.replica(GroupId::MAP).is_some_and(Replica::may_raise_level) {
            lane.set_member_levels(&process.levels);
        }
    }
}

impl World {
    /// Ends a process that has received a map that it can't read.
    pub(super) fn end_if_too_old(&mut self, index: usize) {
        if self.members[index].release.is_too_old && self.members[index].process.is_some() {
            self.env.counters.add(Fault::OlderReleaseRejected, 1);
            self.crash(index);
        }
    }

    /// Removes the level of a member from all others, because its connections have ended.
    pub(super) fn remove_level(&mut self, index: usize) {
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            process.levels.remove(&member_id(index));
        }
    }

    /// Restarts all members of older releases with this release.
    pub(super) fn update_releases(&mut self) -> Result<(), RunError> {
        self.scenario.older_releases = 0;
        for index in 0..self.members.len() {
            if self.members[index].process.is_some() && self.members[index].release.supported < SUPPORTED {
                self.end(index, CrashMode::KeepsAll);
                self.start(index)?;
            }
        }
        Ok(())
    }

    /// Checks that the format level rises only after each member has supported the new one.
    pub(super) fn check_level(&self, next: &Map) -> Result<(), Violation> {
        if next.level <= self.map.level {
            return Ok(());
        }
        let members = next.members.iter().filter(|member| self.map.member(member.id).is_some());
        let early = members
            .map(|member| members_index(member.id))
            .find(|index| self.members[*index].release.highest_supported < next.level);
        early.map_or(Ok(()), |member| Err(Violation::LevelTooEarly { member, level: next.level, epoch: next.epoch }))
    }

    /// Returns an error text if the format level is below the highest supported one.
    pub(super) fn level_unsettled(&self) -> Option<String> {
        (self.map.level < SUPPORTED).then(|| format!("the format level is {}", self.map.level))
    }
}
