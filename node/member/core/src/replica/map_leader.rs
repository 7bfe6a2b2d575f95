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

use annulus_types::id::{MemberId, RequestId};

use crate::bugs::{Bug, planted};
use crate::group::{Configure, LogPosition, Step};
use crate::map::balance::Balancer;
use crate::map::change::{Change, Changed, Entry, Reason};
use crate::map::command::{self, Intent};
use crate::map::level::{self, MemberLevels};
use crate::map::plan::Plan;
use crate::map::report::{Report, Reports};
use crate::map::{self, Map, planner};
use crate::replica::error::Error;
use crate::replica::leadership::Leadership;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::replies;
use crate::replica::round::{Context, Round};
use crate::replica::waiting::{Caller, Waiting};
use crate::request::{Operation, Refusal, Reply};
use crate::time::Instant;

/// State of the map group's leader. Followers and replicas of other groups leave it empty.
#[derive(Debug, Default)]
pub struct MapLeader {
    reports: Reports,
    balancer: Balancer,
    /// A command that waits until the current change is applied.
    waiting: Option<Waiting<QueuedCommand>>,
    /// Index of the latest proposed change.
    last_change_index: u64,
    /// Highest proposed fence. Only used by the known bug that does not replicate it.
    fence: u64,
    /// Format levels that connected members support; `None` until the node sets them in this term.
    levels: Option<MemberLevels>,
}

#[derive(Debug)]
struct QueuedCommand {
    intent: Intent,
    /// Index of the entry that confirms this leader, when it has no lease; 0: none was proposed.
    confirming: u64,
}

impl MapLeader {
    /// Rejects the queued command, and starts to collect the reports again.
    pub fn leadership_changed(&mut self, cx: &mut Context, node: &Node) {
        cx.round.reply_to_all(self.drain(), &replies::not_leader(node));
        *self = Self { reports: Reports::new(cx.now, node.tick_interval()), ..Self::default() };
    }

    /// Sets the format levels that connected members support. Returns whether the store's level may now rise.
    pub fn set_member_levels(&mut self, node: &Node, levels: &MemberLevels) -> bool {
        if self.levels.as_ref() == Some(levels) {
            return false;
        }
        self.levels = Some(levels.clone());
        node.leads()
    }

    /// Keeps the report of a lane, if this replica leads.
    pub fn take_report(&mut self, node: &Node, now: Instant, from: MemberId, report: Report) {
        if node.leads() {
            self.reports.take(now, from, report);
        }
    }

    /// Schedules the planner, because the map has changed.
    pub fn map_has_changed(&mut self) {
        self.reports.note_news();
    }

    /// Returns the number of queued commands (0 or 1).
    pub fn commands_waiting(&self) -> usize {
        usize::from(self.waiting.is_some())
    }

    /// Queues a command until no change is in flight. Rejects it if another one is queued.
    pub fn take_command(&mut self, caller: Caller, intent: Intent, round: &mut Round) {
        if self.waiting.is_some() {
            round.reply(caller.request, Reply::Changed(Err(map::Refusal::ChangeInProgress)));
            return;
        }
        self.waiting = Some(Waiting { caller, content: QueuedCommand { intent, confirming: 0 } });
    }

    /// Removes the queued command if its deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Option<RequestId> {
        let late = self.waiting.take_if(|waiting| waiting.caller.deadline <= now);
        late.map(|waiting| waiting.caller.request)
    }

    /// Removes the queued command.
    pub fn drain(&mut self) -> Option<RequestId> {
        self.waiting.take().map(|waiting| waiting.caller.request)
    }

    /// Proposes the next change of the map, if there is one and none is in flight. Returns the request that waits for its entry.
    pub fn advance(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        records: &Records,
        leadership: &Leadership,
    ) -> Option<Waiting<LogPosition>> {
        let map = records.map().filter(|_| node.leads() && node.holds_own_term())?;
        if self.last_change_index > node.applied().index || node.is_transferring() {
            return None;
        }
        if self.waiting.is_some() && self.is_confirmed(node, leadership, cx.now) {
            let waiting = self.waiting.take().expect("just seen");
            return self.decide(cx, node, records, map, waiting);
        }
        if let Some(levels) = &self.levels
            && let Some((next, reason)) = level::next(map, node.member(), levels)
        {
            self.propose_change(node, records, map, &next, reason);
        } else if self.reports.take_news()
            && let Some((next, reason)) =
                planner::next(map, &self.reports, cx.now).or_else(|| self.balancer.next(map, &self.reports, cx.now))
        {
            self.propose_change(node, records, map, &next, reason);
        }
        None
    }

    /// Returns whether this replica was still the leader after the queued command arrived. The lease proves that.
    /// Without a lease, for example after an attempted transfer, it proposes an entry and waits until it is applied.
    fn is_confirmed(&mut self, node: &mut Node, leadership: &Leadership, now: Instant) -> bool {
        if leadership.lease_holds(node, now) {
            return true;
        }
        let confirming = self.waiting.as_ref().map_or(0, |waiting| waiting.content.confirming);
        if confirming > 0 {
            return confirming <= node.applied().index;
        }
        let configure = Configure { epoch: node.configuration().epoch, step: Step::Fence };
        let proposed = node.propose(Entry::Configure(configure).encode());
        if let (Some(waiting), Some(position)) = (&mut self.waiting, proposed) {
            waiting.content.confirming = position.index;
        }
        false
    }

    fn decide(
        &mut self,
        cx: &mut Context,
        node: &mut Node,
        records: &Records,
        map: &Map,
        waiting: Waiting<QueuedCommand>,
    ) -> Option<Waiting<LogPosition>> {
        let Waiting { caller, content: QueuedCommand { intent, .. } } = waiting;
        let mut known = map.clone();
        if planted(Bug::FenceNotReplicated) {
            known.fence = self.fence;
        }
        let reply = match command::next(&known, &intent, &self.reports, cx.now) {
            Err(refusal) => Reply::Changed(Err(refusal)),
            Ok((next, reason)) => {
                self.fence = next.fence;
                match self.propose_change(node, records, map, &next, reason) {
                    Some(Some(position)) => return Some(Waiting { caller, content: position }),
                    Some(None) => replies::busy_or_not_leader(node),
                    None => Reply::Changed(Ok(Changed::between(map, &next))),
                }
            }
        };
        cx.round.reply(caller.request, reply);
        None
    }

    /// Proposes the change from `map` to `next`. Returns `None` if they are equal, and `Some(None)` if Raft rejects the
    /// proposal.
    fn propose_change(
        &mut self,
        node: &mut Node,
        records: &Records,
        map: &Map,
        next: &Map,
        reason: Reason,
    ) -> Option<Option<LogPosition>> {
        let change = Change::between(map, next, reason, records.wall_ms())?;
        assert!(change.apply(map).is_some(), "a computed change is valid");
        let position = node.propose(Entry::Change(change).encode());
        self.last_change_index = position.map_or(self.last_change_index, |position| position.index);
        Some(position)
    }

    /// Serves a read of the map group. The caller has checked its consistency.
    pub fn read(&self, cx: &Context, machine: &map::machine::Machine, operation: &Operation) -> Result<Reply, Error> {
        Ok(match (operation, machine.map()) {
            (Operation::ReadMap { .. }, Some(map)) => Reply::Map(map.encode()),
            (Operation::ReadPlan, Some(map)) => Reply::Plan(Plan::of(map, &self.reports, cx.now)),
            (Operation::ReadHistory { epoch: None }, _) => Reply::History(machine.events(cx.state)?),
            (Operation::ReadHistory { epoch: Some(epoch) }, _) => Reply::PastMap(machine.map_at(cx.state, *epoch)?),
            (Operation::ReadPolicy { known }, _) => {
                Reply::Policy((machine.policy().stamp() != *known).then(|| machine.policy().clone()))
            }
            // This replica has no map yet, or the operation is for a partition.
            _ => Reply::Refused(Refusal::NoReplica),
        })
    }
}
