//! Destroys the majority of a keyspace's partition, and recovers the store as a user would. All other faults continue.
//!
//! A recovery loses acknowledged writes. Only the model of keyspaces can follow that, so these runs have no other workload
//! until the last recovery has ended.
//!
//! They also have no restores. A copy that has missed a restore does not know its revision, so a recovery can continue below that.

use std::sync::Arc;

use annulus_core::map::level::SUPPORTED;
use annulus_core::recovery::{Plan, Surveys, next_number, remains};

use crate::error::RunError;
use crate::events::Event;
use crate::faults::FaultEvent;
use crate::keyspaces::coverage::Case;
use crate::names::members_index;
use crate::node::Member;
use crate::recoveries::{Participant, Stage, Step, survey};
use crate::world::World;

/// Time for which a store serves before a loss, and at least after a recovery.
const SERVING_US: u64 = 4_000_000;
/// Time from the loss to the recovery. No message of a lost member is still in the network then.
const LOST_US: u64 = 1_200_000;
/// Time limit for all recoveries of a run.
const RECOVERED_WITHIN_US: u64 = 300_000_000;
/// Probability that a member crashes while the plan is executed, per mille.
const CRASH_WITH_PLAN: u32 = 300;

impl World {
    /// Takes the steps that are due. Extends the faulty phase until the last recovery has ended.
    pub(super) fn advance_recovery(&mut self) -> Result<(), RunError> {
        let now = self.env.events.now();
        if self.recoveries.finished == self.scenario.keyspaces.recoveries {
            return Ok(());
        }
        if now > RECOVERED_WITHIN_US {
            return Err(RunError::NotRecovered(RECOVERED_WITHIN_US / 1_000_000, format!("{:?}", self.recoveries)));
        }
        self.phase_ends = now + SERVING_US;
        if now < self.recoveries.due_us.max(SERVING_US) || !self.advance_participants()? {
            return Ok(());
        }
        let is_complete = self.recoveries.participants.len() == self.survivors().count();
        self.recoveries.stage = match std::mem::take(&mut self.recoveries.stage) {
            Stage::Serving => self.cut_off_majority().map_or(Stage::Serving, Stage::Cut),
            Stage::Cut(lost) => {
                for index in lost {
                    self.crash(index);
                    self.members[index].gone = true;
                }
                self.recoveries.due_us = now + LOST_US;
                Stage::Lost
            }
            Stage::Lost => self.surveys().map_or(Stage::Lost, |surveys| {
                let number = next_number(&surveys);
                self.send_to_survivors(&Step::Quiesce { number });
                Stage::Pausing { number }
            }),
            Stage::Pausing { .. } | Stage::Finishing if !is_complete => {
                self.env.keyspaces().count(Case::RecoveryInterrupted);
                Stage::Lost
            }
            Stage::Pausing { number } => self.send_plan(number).map(|()| Stage::Finishing)?,
            Stage::Finishing => {
                self.ring.forget_configurations();
                self.recoveries.finished += 1;
                self.recoveries.due_us = now + SERVING_US;
                Stage::Serving
            }
        };
        self.env.trace.record(now, format_args!("recovery: {:?}", self.recoveries.stage));
        Ok(())
    }

    /// Returns whether each participant has responded or crashed.
    fn advance_participants(&mut self) -> Result<bool, RunError> {
        for (index, mut participant) in std::mem::take(&mut self.recoveries.participants) {
            // The members are not equally fast.
            if !participant.has_crashed(&self.members[index]) && self.env.rng.chance(600) {
                let result = participant.advance(&mut self.members[index], self.env.events.now());
                self.after_disk_work(index, result)?;
            }
            if !participant.has_crashed(&self.members[index]) {
                self.recoveries.participants.insert(index, participant);
            }
        }
        Ok(self.recoveries.participants.values().all(Participant::has_responded))
    }

    fn survivors(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.gone)
    }

    /// Returns `None` while a survivor is down.
    fn surveys(&self) -> Option<Surveys> {
        self.survivors().map(|member| Some((member.id(), survey(member, self.env.events.now())?))).collect()
    }

    fn send_to_survivors(&mut self, step: &Step) {
        let participants = self.survivors().map(|member| (member.index, Participant::new(member, step.clone())));
        self.recoveries.participants = participants.collect();
    }

    /// Chooses the members that will be lost, and cuts them off from the others. Waits until all members can serve keyspaces.
    fn cut_off_majority(&mut self) -> Option<Vec<usize>> {
        if self.survivors().any(|member| member.map.as_ref().is_none_or(|map| map.level < SUPPORTED)) {
            return None;
        }
        let (voters, _) = self.map.group(self.map.partition_of(self.scenario.keyspaces.name(0).bytes()).group())?;
        let mut lost: Vec<usize> = voters.iter().copied().map(members_index).collect();
        // Sometimes no copy is left.
        if lost.len() == self.survivors().count() || lost.len() > 1 && self.env.rng.chance(800) {
            lost.remove(self.env.rng.index(lost.len()));
        }
        let others = self.survivors().map(|member| member.index).filter(|index| !lost.contains(index));
        let pairs = others.flat_map(|other| lost.iter().flat_map(move |one| [(*one, other), (other, *one)])).collect();
        let lasts_us = *self.env.rng.pick(&[0, 300_000, 1_500_000]);
        self.cut(pairs, lasts_us + lasts_us / 2);
        self.recoveries.due_us = self.env.events.now() + lasts_us;
        Some(lost)
    }

    /// Plans with the paused members, and lets the checks continue from the copies of that plan.
    fn send_plan(&mut self, number: u32) -> Result<(), RunError> {
        let (surveys, now) = (self.surveys().expect("all survivors have responded"), self.env.events.now());
        let plan = Arc::new(Plan::new(&surveys, number, now / 1000));
        self.env.trace.record(now, format_args!("recovery: {plan:?} for {surveys:?}"));
        for group in plan.map.groups().skip(1) {
            let left = remains(&surveys, group);
            let newest = left.copies.first().and_then(|(id, _)| self.members[members_index(*id)].replica(group));
            self.env.keyspaces().recover(group, newest, left.loss, plan.position.index, now)?;
        }
        if self.env.rng.chance(CRASH_WITH_PLAN) {
            let member = members_index(self.env.rng.pick(&plan.map.members).id);
            let crash = FaultEvent::Crash { member, life: self.members[member].life };
            self.env.events.after(self.env.rng.below(250_000), Event::Fault(crash));
        }
        self.map = Arc::clone(&plan.map);
        self.send_to_survivors(&Step::Rebase(plan));
        Ok(())
    }
}
