//! A lane during a [recovery](crate::recovery).
//!
//! ```text
//!  Serving ──quiesce──▶ Quiescing ──pause──▶ Paused ──rebase──▶ Paused ──resume──▶ Serving
//! ```

use std::collections::BTreeMap;

use annulus_types::id::GroupId;

use crate::lane::{Lane, Mode, configuration_of};
use crate::recovery::{GroupCopy, Plan};
use crate::replica::{Error, GroupWrite, Life, Rebased, Recovering, Replica};
use crate::request::Refusal;
use crate::state::State;
use crate::time::Instant;

impl<S: State> Lane<S> {
    /// Rejects requests, but continues to replicate. Followers that catch up before the pause keep their copies.
    pub fn quiesce(&mut self) {
        if self.mode == Mode::Serving {
            self.mode = Mode::Quiescing;
        }
    }

    /// Stops all replicas. A member that was paused calls this after a restart, instead of [`Lane::adopt`]. Then take the output.
    pub fn pause(&mut self) {
        self.mode = Mode::Paused;
        self.cold.reject(&mut self.round, Refusal::NotLeader { leader: None }, |_| true);
        for replica in self.replicas.iter_mut().flatten() {
            self.waiting_chunks.forget(replica.group());
            replica.pause(&mut self.round);
        }
    }

    /// Describes the copies of this lane. The result is final if the lane is paused and its writes are durable.
    pub fn survey(&self, now: Instant) -> BTreeMap<GroupId, GroupCopy> {
        self.replicas().filter_map(|replica| Some((replica.group(), replica.survey(now)?))).collect()
    }

    /// Rebases the copies that the plan uses, and removes the others. The plan's map must be on the disk. Then take the output.
    pub fn rebase(&mut self, plan: &Plan, mine: impl Fn(GroupId) -> bool, now: Instant) -> Result<(), Error> {
        assert_eq!(self.mode, Mode::Paused, "logs must not change during a recovery");
        for group in plan.map.groups_of(self.settings.member).into_iter().filter(|group| mine(*group)) {
            let (voters, _) = plan.map.group(group).expect("the map knows its groups");
            if self.replica(group).is_some_and(Replica::is_damaged) {
                // The survey had no copy here, so the plan starts from an empty one.
                self.remove(group);
            }
            let mut write = GroupWrite::new(group);
            write.rebased = Some(Box::new(Rebased {
                position: plan.position,
                configuration: configuration_of(voters, &plan.map),
                plan: (group == GroupId::MAP).then(|| plan.clone()),
            }));
            let mut recovering = match self.replicas.get_mut(group.0 as usize).and_then(Option::take) {
                Some(replica) => replica.into_recovering(&mut self.state),
                None => Recovering::new(group, self.tombstones.remove(&group)),
            };
            recovering.replay(write.clone(), &mut self.state)?;
            self.add_written(recovering, write, Life::Recovered, now)?;
        }
        self.adopt(&plan.map, mine, now)
    }

    /// Serves again, after the writes of [`Lane::rebase`] are durable.
    pub fn resume(&mut self, now: Instant) {
        self.mode = Mode::Serving;
        self.last_tick = now;
    }
}
