//! Damages the disk and the records of a running member, and checks that the damage stays there.
//!
//! One member at a time is the victim, because the store tolerates only one bad copy. If it sets its volume aside, its
//! replacement becomes the victim. The other checks of a run find wrong responses and missing repairs.

use std::ops::ControlFlow;

use annulus_core::id::GroupId;
use annulus_core::replica::{self, Replica};
use annulus_core::state::State;
use bytes::Bytes;

use crate::bad_blocks::Harm;
use crate::damages::{Damages, Found};
use crate::disk::CrashMode;
use crate::error::RunError;
use crate::faults::Fault;
use crate::lane;
use crate::names::members_index;
use crate::world::World;

/// First key byte of a record that no entry writes. The index of its first member follows.
const STRAY_RECORD: u8 = 0xfe;
const HARMS: [(Harm, Fault); 4] = [
    (Harm::FlippedBit, Fault::BitFlipped),
    (Harm::ZeroedBlock, Fault::BlockZeroed),
    (Harm::LostWrite, Fault::SyncedWriteLost),
    (Harm::MisdirectedWrite, Fault::WriteMisdirected),
];

impl World {
    /// Returns the victim if it runs, and the store could replace it now.
    fn victim(&mut self) -> Option<usize> {
        if !self.may_lose_volume() || self.members.iter().all(|member| member.created) {
            return None;
        }
        let ids: Vec<usize> = self.map.members.iter().map(|member| members_index(member.id)).collect();
        let victim = *self.damages.victim.get_or_insert_with(|| *self.env.rng.pick(&ids));
        self.members[victim].process.is_some().then_some(victim)
    }

    /// Damages a few places of a redb file.
    pub(super) fn damage_state(&mut self) {
        let Some(victim) = self.victim() else { return };
        let (harm, fault) = *self.env.rng.pick(&HARMS);
        let lane = self.env.rng.below(u64::from(self.scenario.lanes));
        self.env.counters.add(fault, 1);
        self.members[victim].disk.damage(&format!("lane-{lane}/state.redb"), harm, &mut self.env.rng);
    }

    /// Stops the victim cleanly, and damages the last record of a WAL.
    pub(super) fn damage_wal(&mut self) {
        let Some(victim) = self.victim() else { return };
        let lane = self.env.rng.index(self.scenario.lanes as usize);
        let Some(end) = self.members[victim].lanes()[lane].close() else { return };
        self.env.counters.add(Fault::WalTailDamaged, 1);
        self.crash_with(victim, CrashMode::KeepsAll);
        let ((harm, _), lane) = (*self.env.rng.pick(&HARMS), u32::try_from(lane).expect("few lanes"));
        self.members[victim].disk.damage_wal(lane, end, harm, &mut self.env.rng);
    }

    /// Adds a record to one replica, as a bug in the state machine would. Only the tallies and checks can notice it.
    pub(super) fn change_record(&mut self) {
        let Some(victim) = self.victim() else { return };
        let group = GroupId(1 + u32::try_from(self.env.rng.below(u64::from(self.scenario.partitions))).expect("few"));
        let is_counted = |replica: &&Replica| replica.checks().is_some_and(|checks| checks.uncounted.is_none());
        let Some(table) = self.members[victim].replica(group).filter(is_counted).map(Replica::table) else { return };
        let key = Bytes::from(vec![STRAY_RECORD, u8::try_from(victim).expect("few members")]);
        let lanes = self.members[victim].lanes();
        let lane = group.0 as usize % lanes.len();
        lanes[lane].lane.state_mut().put(table, key, Bytes::new());
    }

    /// Handles a fatal error like a member does. Returns whether the damage of its disk explains the error.
    pub(super) fn stop_for_damage(&mut self, index: usize, error: &lane::Error) -> bool {
        match error {
            _ if self.damages.victim != Some(index) => return false,
            lane::Error::Storage(error) if error.is_damage() => {
                self.env.counters.add(Fault::VolumeSetAside, 1);
                self.damages = Damages::default();
                self.replace_volume(index);
            }
            lane::Error::Core(replica::Error::State(error)) if error.group.0 == u32::MAX => self.crash(index),
            _ => return false,
        }
        true
    }

    /// Checks a member after its round.
    pub(super) fn check_damage(&mut self, index: usize) -> Result<(), RunError> {
        let member = &self.members[index];
        if let Some(group) =
            self.map.groups().find(|group| member.replica(*group).and_then(Replica::divergence).is_some())
        {
            return Err(RunError::Damage { member: index, group, problem: "has diverged without an old volume" });
        }
        if self.scenario.check_interval.is_none() {
            return Ok(());
        }
        for replica in self.map.groups().filter_map(|group| member.replica(group)) {
            let (group, generation, applied) = (replica.group(), replica.table().generation, replica.applied().index);
            let failure = |problem| Err(RunError::Damage { member: index, group, problem });
            let state = member.lane(group).expect("it has the replica").state();
            if self.damages.victim != Some(index) {
                let mut has_stray = false;
                let read = state.range(replica.table(), &[STRAY_RECORD], None, &mut |_, _| {
                    has_stray = true;
                    ControlFlow::Break(())
                });
                match (has_stray, replica.is_damaged() || read.is_err() && !member.disk.is_off()) {
                    (true, _) => return failure("has received a record that only a damaged replica had"),
                    (_, true) => return failure("is damaged without a cause"),
                    _ => continue,
                }
            }
            match (self.damages.found.get(&group), replica.is_damaged()) {
                (Some(found), _) if found.generation < generation => {
                    self.env.counters.add(Fault::ReplicaRepaired, 1);
                    self.damages.found.remove(&group);
                }
                (Some(Found { verdict: Some(verdict), generation: found }), false)
                    if *found == generation && applied >= *verdict =>
                {
                    return failure("serves again without a repair");
                }
                (None, true) => {
                    let is_different = replica.damage().is_some_and(|damage| damage.reason.contains("majority"));
                    self.env.counters.add(if is_different { Fault::ReplicaDiffered } else { Fault::PageRejected }, 1);
                    self.damages.found.insert(group, Found { generation, verdict: is_different.then_some(applied) });
                }
                _ => {}
            }
        }
        Ok(())
    }
}
