//! The state of a run that loses the majority of a partition. `recovery` advances it.
//!
//! ```text
//!  Serving ─▶ Cut: the survivors fall behind ─▶ Lost ─▶ Pausing ─▶ Finishing ─▶ Serving
//!                                                ▲─────────┴───────────┘ a member has crashed
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::id::GroupId;
use annulus_core::recovery::{Phase, Plan, Survey};
use annulus_core::time::Instant;

use crate::lane::{Error, LaneThreads};
use crate::node::Member;

/// The recoveries of a run.
#[derive(Debug, Default)]
pub(crate) struct Recoveries {
    pub(crate) stage: Stage,
    /// The stage does nothing before this time.
    pub(crate) due_us: u64,
    /// By the index of the member. A crash removes its entry.
    pub(crate) participants: BTreeMap<usize, Participant>,
    pub(crate) finished: usize,
}

#[derive(Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Serving,
    /// These members will be lost.
    Cut(Vec<usize>),
    Lost,
    Pausing {
        number: u32,
    },
    Finishing,
}

/// The process of a member that takes part in a recovery. Its steps have the order of the server's `membership/recovery.rs`.
#[derive(Debug)]
pub(crate) struct Participant {
    life: u64,
    next: Option<Step>,
    /// The time of its last step, on its own clock.
    stepped_at: Instant,
}

#[derive(Debug, Clone)]
pub(crate) enum Step {
    Quiesce { number: u32 },
    Pause,
    Survey,
    Rebase(Arc<Plan>),
    Resume,
}

impl Recoveries {
    /// Whether the groups must match the newest map. That is not so from the loss until the end of the recovery.
    pub(crate) fn is_ring_intact(&self) -> bool {
        matches!(self.stage, Stage::Serving | Stage::Cut(_))
    }
}

impl Participant {
    pub(crate) fn new(member: &Member, step: Step) -> Self {
        Self { life: member.life, next: Some(step), stepped_at: Instant(0) }
    }

    pub(crate) fn has_crashed(&self, member: &Member) -> bool {
        member.process.is_none() || member.life != self.life
    }

    pub(crate) fn has_responded(&self) -> bool {
        self.next.is_none()
    }

    /// Takes the next step, if the lanes have handled their inputs since the last one, and their writes are durable.
    pub(crate) fn advance(&mut self, member: &mut Member, now_us: u64) -> Result<(), Error> {
        let now = member.clock_at(now_us);
        let process = member.process.as_mut().expect("the member is running");
        let is_durable = |threads: &LaneThreads| {
            threads.drained_before_tick() > self.stepped_at && threads.lane.rounds_in_flight() == 0
        };
        let is_ready =
            member.paused_until <= now_us && process.writing.is_none() && process.lanes.iter().all(is_durable);
        let Some(step) = self.next.take_if(|_| is_ready) else { return Ok(()) };
        let (own, count) = (member.map.clone().expect("the member has a map"), process.lanes.len());
        let lanes = process.lanes.iter_mut().map(|threads| &mut threads.lane);
        self.stepped_at = now;
        self.next = match step {
            Step::Quiesce { number } => {
                member.phase = member.phase.pause(&own, number).expect("the number is new");
                lanes.for_each(|lane| lane.quiesce());
                Some(Step::Pause)
            }
            Step::Pause => {
                lanes.for_each(|lane| lane.pause());
                Some(Step::Survey)
            }
            Step::Survey => None,
            Step::Rebase(plan) => {
                member.phase.check_finish(&own, &plan.map).expect("the member waits for this plan");
                (member.map, process.map) = (Some(Arc::clone(&plan.map)), Some(Arc::clone(&plan.map)));
                for (number, lane) in lanes.enumerate() {
                    lane.rebase(&plan, |group: GroupId| group.0 as usize % count == number, now)?;
                }
                Some(Step::Resume)
            }
            Step::Resume => {
                member.phase = Phase::Normal;
                lanes.for_each(|lane| lane.resume(now));
                None
            }
        };
        Ok(())
    }
}

/// Returns the survey of a member, if it is running.
pub(crate) fn survey(member: &Member, now_us: u64) -> Option<Survey> {
    let lanes = member.process.as_ref()?.lanes.iter();
    let copies = lanes.flat_map(|threads| threads.lane.survey(member.clock_at(now_us))).collect();
    Some(Survey { phase: member.phase, map: member.map.as_deref()?.clone(), copies })
}
