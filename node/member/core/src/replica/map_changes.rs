//! Changes of the map, by the leader of its group. It receives commands and reports, and proposes one change at a time.
//!
//! ```text
//!  command ──▶ MapLeader::waiting ▶ map::command::next ──┐
//!                                                      ├─▶ Change ─▶ entry ─▶ applied ─▶ reply
//!  reports ──▶ MapLeader::reports ▶ map::planner::next ──┤     (the next change starts from its result)
//!                      └─────────▶ Balancer::next ──────┤
//!  links ────▶ supported levels ▶ map::level::next ────┘
//! ```
//!
//! Only the map is replicated. The next leader collects everything else again.

use std::time::Duration;

use annulus_types::id::{MemberId, RequestId};

use crate::bugs::{Bug, planted};
use crate::group::{Configure, LogPosition, Step};
use crate::map;
use crate::map::change::{Change, Changed, Entry, Reason};
use crate::map::command::Intent;
use crate::map::level::MemberLevels;
use crate::map::plan::Plan;
use crate::map::report::{Report, Reports};
use crate::map::{Map, command, level, planner, policy};
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::machine::Machine;
use crate::replica::map_leader::{MapLeader, Waiting};
use crate::replica::pending::Proposal;
use crate::replica::round::Round;
use crate::request::{Refusal, Reply};
use crate::state::State;
use crate::time::Instant;

impl Replica {
    /// Sets the Unix time in milliseconds, for the history, checks and damage.
    pub fn set_wall_clock(&mut self, wall_ms: u64) {
        self.map_leader.wall_ms = wall_ms;
        // Damage can be found while the replica is loaded, before it knows the time.
        if let Some(damage) = self.health.damage.as_mut().filter(|damage| damage.found_ms == 0) {
            damage.found_ms = wall_ms;
        }
    }

    pub(super) fn wall_ms(&self) -> u64 {
        self.map_leader.wall_ms
    }

    /// Whether this is the map group's leader, and this release supports a higher format level than the store has.
    pub fn may_raise_level(&self) -> bool {
        self.leads() && self.map().is_some_and(|map| map.level < level::SUPPORTED)
    }

    /// Sets the format levels that connected members support. Returns whether the store's level may now rise.
    pub fn set_member_levels(&mut self, levels: &MemberLevels) -> bool {
        if self.map_leader.levels.as_ref() == Some(levels) {
            return false;
        }
        self.map_leader.levels = Some(levels.clone());
        self.leads()
    }

    /// The map, if this is a replica of the map group that has one.
    pub fn map(&self) -> Option<&std::sync::Arc<Map>> {
        match &self.machine {
            Machine::Map(machine) => machine.map(),
            Machine::Partition(_) => None,
        }
    }

    /// Resets the map leader's state after a change of leadership.
    pub(super) fn start_leading_map(&mut self, now: Instant, round: &mut Round) {
        let not_leader = self.not_leader();
        round.replies.extend(self.map_leader.waiting.take().map(|waiting| (waiting.request, not_leader)));
        let wall_ms = self.map_leader.wall_ms;
        self.map_leader =
            MapLeader { reports: Reports::new(now, self.settings.tick()), wall_ms, ..MapLeader::default() };
    }

    pub(super) fn take_report(&mut self, now: Instant, from: MemberId, report: Report) {
        if self.leads() {
            self.map_leader.reports.take(now, from, report);
        }
    }

    /// Schedules the planner, because the map has changed.
    pub(super) fn map_has_changed(&mut self) {
        self.map_leader.reports.note_news();
    }

    /// Returns the number of queued commands (0 or 1).
    pub(super) fn commands_waiting(&self) -> usize {
        usize::from(self.map_leader.waiting.is_some())
    }

    /// Queues a command until no change is in flight. Rejects it if another one is queued.
    pub(super) fn take_command(&mut self, request: RequestId, deadline: Instant, intent: Intent, round: &mut Round) {
        if self.map_leader.waiting.is_some() {
            round.replies.push((request, Reply::Changed(Err(map::Refusal::ChangeInProgress))));
            return;
        }
        self.map_leader.waiting = Some(Waiting { request, deadline, intent, confirming: 0 });
    }

    /// Removes the queued command if its deadline has passed.
    pub(super) fn expired_command(&mut self, now: Instant) -> Option<RequestId> {
        let late = self.map_leader.waiting.take_if(|waiting| waiting.deadline <= now);
        late.map(|waiting| waiting.request)
    }

    /// Returns the remaining moves and their progress.
    pub(super) fn plan(&self, now: Instant) -> Option<Plan> {
        self.map().map(|map| Plan::of(map, &self.map_leader.reports, now))
    }

    /// Proposes the next change of the map, if there is one and none is in flight.
    pub(super) fn propose_map_change(&mut self, now: Instant, round: &mut Round) {
        let (Machine::Map(_), true) = (&self.machine, self.leads() && self.holds_own_term()) else { return };
        if self.map_leader.last_change_index > self.applied().index || self.node.raft.lead_transferee.is_some() {
            return;
        }
        let Some(map) = self.map().cloned() else { return };
        if self.map_leader.waiting.is_some() && self.is_confirmed(now) {
            let waiting = self.map_leader.waiting.take().expect("just seen");
            self.decide(now, &map, waiting, round);
        } else if let Some(levels) = &self.map_leader.levels
            && let Some((next, reason)) = level::next(&map, self.settings.member, levels)
        {
            self.propose_change(&map, &next, reason);
        } else if self.map_leader.reports.take_news()
            && let Some((next, reason)) = planner::next(&map, &self.map_leader.reports, now)
                .or_else(|| self.map_leader.balancer.next(&map, &self.map_leader.reports, now))
        {
            self.propose_change(&map, &next, reason);
        }
    }

    /// Returns whether this replica was still the leader after the queued command arrived. The lease proves that.
    /// Without a lease, for example after an attempted transfer, it proposes an entry and waits until it is applied.
    fn is_confirmed(&mut self, now: Instant) -> bool {
        if self.lease_holds(now) {
            return true;
        }
        let confirming = self.map_leader.waiting.as_ref().map_or(0, |waiting| waiting.confirming);
        if confirming > 0 {
            return confirming <= self.applied().index;
        }
        let configure = Configure { epoch: self.configuration().epoch, step: Step::Fence };
        let proposed = self.propose(Entry::Configure(configure).encode());
        if let (Some(waiting), Some(position)) = (&mut self.map_leader.waiting, proposed) {
            waiting.confirming = position.index;
        }
        false
    }

    fn decide(&mut self, now: Instant, map: &Map, waiting: Waiting, round: &mut Round) {
        let Waiting { request, deadline, intent, .. } = waiting;
        let mut known = map.clone();
        if planted(Bug::FenceNotReplicated) {
            known.fence = self.map_leader.fence;
        }
        let decided = command::next(&known, &intent, &self.map_leader.reports, now);
        let (next, reason) = match decided {
            Ok(decided) => decided,
            Err(refusal) => {
                round.replies.push((request, Reply::Changed(Err(refusal))));
                return;
            }
        };
        self.map_leader.fence = next.fence;
        match self.propose_change(map, &next, reason) {
            Some(Some(position)) => {
                let lock_wait = Duration::ZERO;
                self.pending.proposals.push(Proposal {
                    position,
                    request,
                    deadline,
                    lock_wait,
                    since: now,
                    share: None,
                });
            }
            Some(None) => round.replies.push((request, self.busy_or_not_leader())),
            None => round.replies.push((request, Reply::Changed(Ok(Changed::between(map, &next))))),
        }
    }

    /// Proposes the change from `map` to `next`. Returns `None` if they are equal, and `Some(None)` if Raft rejects the
    /// proposal.
    fn propose_change(&mut self, map: &Map, next: &Map, reason: Reason) -> Option<Option<LogPosition>> {
        let change = Change::between(map, next, reason, self.map_leader.wall_ms)?;
        assert!(change.apply(map).is_some(), "a computed change is valid");
        let position = self.propose(Entry::Change(change).encode());
        self.map_leader.last_change_index =
            position.map_or(self.map_leader.last_change_index, |position| position.index);
        Some(position)
    }

    /// Proposes another policy. It does not wait for a change of the map, because it is checked when it is applied.
    pub(super) fn propose_policy(
        &mut self,
        now: Instant,
        request: RequestId,
        deadline: Instant,
        replace: policy::Replace,
        round: &mut Round,
    ) {
        let Some(position) = self.propose(Entry::Policy(replace).encode()) else {
            return round.replies.push((request, self.busy_or_not_leader()));
        };
        let lock_wait = Duration::ZERO;
        self.pending.proposals.push(Proposal { position, request, deadline, lock_wait, since: now, share: None });
    }

    fn busy_or_not_leader(&self) -> Reply {
        if self.leads() { Reply::Refused(Refusal::Busy) } else { self.not_leader() }
    }

    /// Reads the history, or the map at `epoch`.
    pub(super) fn read_history(&self, epoch: Option<u64>, state: &dyn State) -> Result<Reply, Error> {
        let Machine::Map(machine) = &self.machine else { return Ok(Reply::Refused(Refusal::NoReplica)) };
        Ok(match epoch {
            None => Reply::History(machine.events(state)?),
            Some(epoch) => Reply::PastMap(machine.map_at(state, epoch)?),
        })
    }
}
