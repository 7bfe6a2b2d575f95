//! Crashes and restarts of member processes.

use annulus_core::id::GroupId;
use annulus_core::replica::Replica;

use crate::disk::CrashMode;
use crate::error::RunError;
use crate::events::Event;
use crate::faults::{Fault, FaultEvent};
use crate::lane;
use crate::world::World;

impl World {
    /// Turns an injected disk fault into a crash. Any other error fails the run.
    pub(super) fn after_disk_work(&mut self, index: usize, result: Result<(), lane::Error>) -> Result<(), RunError> {
        if self.members[index].disk.is_off() {
            self.env.counters.add(Fault::CrashInDiskOperation, 1);
            self.crash(index);
            return Ok(());
        }
        match result {
            Ok(()) => Ok(()),
            // The process must exit after a failed sync. Its successor can still read the unwritten data until a power
            // loss.
            Err(_) if self.members[index].disk.take_failed_syncs() > 0 => {
                self.env.counters.add(Fault::FailedSync, 1);
                self.crash_with(index, CrashMode::KeepsAll);
                Ok(())
            }
            // A new member has no reserve yet.
            Err(lane::Error::Storage(error)) if error.is_disk_full() && self.members[index].process.is_none() => {
                self.crash(index);
                Ok(())
            }
            Err(source) if self.stop_for_damage(index, &source) => Ok(()),
            Err(source) => Err(RunError::Stopped { member: index, source }),
        }
    }

    pub(super) fn start(&mut self, index: usize) -> Result<(), RunError> {
        let member = &mut self.members[index];
        if member.process.is_some() || member.gone || !member.created {
            return Ok(());
        }
        let result = member.start(&self.scenario, &self.first, &mut self.env);
        self.after_disk_work(index, result)
    }

    /// Crashes the process, with or without a power loss, and schedules its restart.
    pub(super) fn crash(&mut self, index: usize) {
        let mode = *self.env.rng.pick(&[CrashMode::KeepsAll, CrashMode::LosesAll, CrashMode::Mixed, CrashMode::Mixed]);
        self.crash_with(index, mode);
    }

    pub(super) fn crash_with(&mut self, index: usize, mode: CrashMode) {
        self.end(index, mode);
        let down = self.env.rng.within(self.scenario.down_us.clone());
        self.env.events.after(down, Event::Fault(FaultEvent::Start { member: index }));
    }

    /// Stops the process. `mode` determines which unsynced writes survive.
    pub(super) fn end(&mut self, index: usize, mode: CrashMode) {
        self.count_crash(index);
        self.remove_level(index);
        let member = &mut self.members[index];
        if let Some(process) = member.end(&mut self.env) {
            let (disk, rng) = (&member.disk, &mut self.env.rng);
            for lane in process.lanes {
                lane.crash_during_work(|| disk.lose_power_after(rng.below(8) * rng.below(8)));
            }
        }
        member.disk.cut_power();
        member.paused_until = 0;
        let losses = member.disk.settle(mode, &mut self.env.rng);
        let now = self.env.events.now();
        self.env.trace.record(now, format_args!("member {index} dies, its disk {mode:?}: {losses:?}"));
        self.env.counters.add(Fault::WriteLost, losses.lost);
        self.env.counters.add(Fault::WriteTorn, losses.torn);
        self.env.counters.add(Fault::NameLost, losses.names);
    }

    fn count_crash(&mut self, index: usize) {
        let leads = |group: GroupId| self.members[index].replica(group).is_some_and(Replica::leads);
        let (leads_map, leads_moving) = (leads(GroupId::MAP), self.map.moves.keys().any(|group| leads(*group)));
        let coordinators = self.members[index].process.as_ref().map_or(0, |process| process.runner.coordinators());
        self.env.counters.add(Fault::CoordinatorCrashed, coordinators);
        self.env.counters.add(Fault::MapLeaderCrashed, u64::from(leads_map && self.map.epoch > 1));
        self.env.counters.add(Fault::MovingLeaderCrashed, u64::from(leads_moving));
    }
}
