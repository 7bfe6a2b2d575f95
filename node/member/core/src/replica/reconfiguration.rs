//! Changes a group's configuration to match the map. The leader proposes one step at a time as a log entry.
//!
//! ```text
//!             add X, remove Y                      X has caught up
//!  {1,2,Y} ──AddLearner X──▶ {1,2,Y}+X learns ──Swap──▶ joint {1,2,X}&{1,2,Y} ──LeaveJoint──▶ {1,2,X}
//!     ▲                            │ cancelled                                                  │
//!     └────────RemoveLearner X─────┘                 reported; the map records it, Y drops its replica
//! ```
//!
//! # Invariants
//!
//! - At most one voter of a group changes at a time. A leader proposes a step only after it has applied an entry of its
//!   own term and its own previous step. A replica campaigns only after it has applied all entries that it knows are
//!   committed (Ongaro's thesis, 4.1 to 4.3).
//! - A learner becomes a voter only after it has received the snapshot and nearly all log entries.
//! - The leader is never removed. It transfers leadership first.
//! - A group never changes its configuration because of a map older than one that it has followed.
//!
//! # Why steps carry the epoch of the map
//!
//! The map defines the intended voters and the group's log the actual ones. Reports between the two can be late, lost,
//! or left over from an earlier move. So each step carries the epoch of its leader's map, and the group ignores steps
//! from older epochs. Once a group reports a final configuration at an epoch, no leader with an older map can change
//! it. The map can then record it, and removed members can delete their replicas.
//!
//! If only the epoch is behind, the leader proposes a `Fence` step, so a cancelled move costs one entry. Steps that are
//! valid under any map (`LeaveJoint`, `Fence`) use the group's epoch if that is higher.
//!
//! The configuration entries of raft-rs are not used, because they would pass peer bytes to its protobuf parser. The
//! map group does not drive the steps, because each would wait for two groups, and a new map leader would have to find
//! out which steps were done.
//!
//! # Why a leader waits before it reports
//!
//! A configuration takes effect on each replica when it is applied there. If the old voter deleted its replica
//! immediately, a lagging replica would still need its vote, and one more failure could leave the group permanently
//! without a leader. So the leader reports only after an entry proposed after the change is committed. Every replica
//! with that entry knows that the change is committed.
//!
//! # Why a leader pings before it changes voters
//!
//! If a voter has just failed, removing a healthy one could leave the group without a quorum until the failed one
//! returns. So the leader first waits until a majority of the new voters responds to a fresh heartbeat.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_types::id::MemberId;
use raft::ProgressState;

use crate::bugs::{Bug, planted};
use crate::group::{Configuration, Configure, Step};
use crate::map::{self, Move, Wanted};
use crate::partition::Command;
use crate::replica::error::Error;
use crate::replica::leadership::Leadership;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::records::machine::Machine;
use crate::replica::round::Round;
use crate::time::Instant;

/// Retry interval of the leadership transfer when the leader is being removed.
const HAND_OVER_AGAIN_AFTER: Duration = Duration::from_millis(1500);

/// The leader's next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Propose(Configure),
    /// Transfer leadership to a voter that stays.
    HandOver,
}

/// Returns the next action of leader `me` to bring `configuration` closer to `wanted`. `ready` returns whether a
/// learner has caught up.
fn next_step(
    configuration: &Configuration,
    wanted: &Wanted,
    me: MemberId,
    ready: impl Fn(MemberId) -> bool,
) -> Option<Next> {
    let ids = |ids: &[u64]| ids.iter().copied().filter_map(MemberId::new).collect::<BTreeSet<MemberId>>();
    let (voters, learners) = (ids(&configuration.state.voters), ids(&configuration.state.learners));
    let propose = |step| {
        let epoch = wanted.epoch.max(configuration.epoch);
        Some(Next::Propose(Configure { epoch, step }))
    };
    if !configuration.state.voters_outgoing.is_empty() {
        // A joint configuration is always completed, even if the map has changed.
        return if voters.contains(&me) { propose(Step::LeaveJoint) } else { Some(Next::HandOver) };
    }
    if wanted.epoch < configuration.epoch && !planted(Bug::StaleMapObeyed) {
        return None;
    }
    let stray = |but: Option<MemberId>| learners.iter().copied().find(|id| Some(*id) != but);
    let Some(moving) = wanted.moving else {
        return stray(None).and_then(|id| propose(Step::RemoveLearner(id)));
    };
    if voters == wanted.before && !moving.cancelled {
        if let Some(id) = stray(moving.add) {
            return propose(Step::RemoveLearner(id));
        }
        return match moving.add {
            Some(add) if !learners.contains(&add) => propose(Step::AddLearner(add)),
            Some(add) if !ready(add) => None,
            // A sole voter cannot transfer leadership to a learner, so it enters the joint configuration first.
            _ if moving.remove == Some(me) && voters.len() > 1 => Some(Next::HandOver),
            add => propose(Step::Swap { add, remove: moving.remove }),
        };
    }
    match stray(None) {
        Some(id) if !planted(Bug::CancelledMoveLeavesLearner) => propose(Step::RemoveLearner(id)),
        _ if configuration.epoch < moving.epoch => propose(Step::Fence),
        _ => None,
    }
}

/// The progress of a group toward the configuration that the map wants.
#[derive(Default)]
pub struct Reconfiguration {
    /// The target configuration from the newest map.
    wanted: Option<Wanted>,
    /// Index of the latest step of the configuration that this leader has proposed.
    last_configure_index: u64,
    /// The last index of the log when the group's voters last changed: see [`Self::is_established`].
    voters_changed_at_index: u64,
    /// The pending change of voters, and the time at which the leader pinged them for it.
    voters_pinged: Option<(Step, Instant)>,
    /// Time of the last leadership transfer that was started because this leader is being removed.
    handed_over_at: Option<Instant>,
}

impl Reconfiguration {
    /// Sets the target configuration.
    pub fn set_wanted(&mut self, wanted: Option<Wanted>) {
        self.wanted = wanted;
    }

    /// Returns the group's move in the newest map.
    pub fn current_move(&self) -> Option<Move> {
        self.wanted.as_ref()?.moving
    }

    /// Returns whether a move or a configuration change is in progress.
    pub fn is_moving(&self, node: &Node) -> bool {
        self.current_move().is_some()
            || !node.conf_state().voters_outgoing.is_empty()
            || !node.conf_state().learners.is_empty()
    }

    /// Returns whether a majority of the voters is known to have durably learned of the current configuration.
    pub fn is_established(&self, node: &Node) -> bool {
        node.applied().index > self.voters_changed_at_index || planted(Bug::ReportedBeforeKnown)
    }

    /// Forgets the step in flight.
    pub fn leadership_changed(&mut self) {
        (self.last_configure_index, self.voters_pinged, self.handed_over_at) = (0, None, None);
    }

    /// Takes the next step toward the target configuration, if this replica leads and no step is pending.
    pub fn advance(&mut self, node: &mut Node, records: &Records, leadership: &mut Leadership, now: Instant) {
        let Some(wanted) = &self.wanted else { return };
        let is_changing = self.is_moving(node) || !self.is_established(node);
        if !is_changing || !node.leads() || !node.holds_own_term() || self.last_configure_index > node.applied().index {
            return;
        }
        let next =
            next_step(node.configuration(), wanted, node.member(), |learner| may_promote(node, leadership, learner));
        let needs_followup = node.last_index() <= self.voters_changed_at_index;
        let fence = || Next::Propose(Configure { epoch: node.configuration().epoch, step: Step::Fence });
        // The successor must know that it is a voter. Otherwise it would not campaign.
        let next = next.filter(|next| *next != Next::HandOver || self.is_established(node));
        match next.or_else(|| needs_followup.then(fence)) {
            Some(Next::Propose(configure)) if !self.has_majority_after(node, leadership, now, configure.step) => {}
            Some(Next::Propose(configure)) => {
                // The proposal fails during a leadership transfer. The next leader repeats it.
                let entry = match records.machine() {
                    Machine::Map(_) => map::change::Entry::Configure(configure).encode(),
                    Machine::Partition(_) => records.entry(node, now, Command::Configure(configure)).encode(),
                };
                // Do not ping again after a failed proposal. Each ping adds work to the round, so it would never end.
                if let Some(position) = node.propose(entry) {
                    self.voters_pinged = None;
                    self.last_configure_index = position.index;
                }
            }
            Some(Next::HandOver) => self.hand_over_before_going(node, leadership, now),
            None => {}
        }
    }

    /// Returns whether a majority of the voters after `step` has responded. The first call for a step pings them.
    fn has_majority_after(&mut self, node: &mut Node, leadership: &Leadership, now: Instant, step: Step) -> bool {
        let Step::Swap { add, remove } = step else {
            self.voters_pinged = None;
            return true;
        };
        let stay = node.conf_state().voters.iter().copied().filter(|id| remove.is_none_or(|gone| gone.get() != *id));
        let voters: Vec<u64> = stay.chain(add.map(MemberId::get)).collect();
        let pinged_at = match self.voters_pinged {
            Some((pinged_for, at)) if pinged_for == step => at,
            _ => {
                self.voters_pinged = Some((step, now));
                node.ping();
                now
            }
        };
        leadership.has_quorum_since(node, pinged_at, &voters)
    }

    fn hand_over_before_going(&mut self, node: &mut Node, leadership: &mut Leadership, now: Instant) {
        let is_recent = self.handed_over_at.is_some_and(|at| now.since(at) < HAND_OVER_AGAIN_AFTER);
        if !is_recent && let Some(successor) = leadership.successor(node) {
            self.handed_over_at = Some(now);
            leadership.transfer(node, successor);
        }
    }

    /// Applies a committed step, unless the group has already acted on a newer map.
    pub fn apply(&mut self, node: &mut Node, configure: Configure, round: &mut Round) -> Result<(), Error> {
        let known = node.configuration().epoch;
        if configure.epoch < known && !planted(Bug::StaleMapObeyed) {
            return Ok(());
        }
        node.configure(configure.step, configure.epoch.max(known))?;
        let state = node.conf_state();
        let changes_voters = matches!(configure.step, Step::Swap { .. } | Step::LeaveJoint);
        // If this member is leaving a joint configuration, its successor must learn that it is a voter.
        let goes = !state.voters.contains(&node.member().get());
        if changes_voters && (state.voters_outgoing.is_empty() || goes) {
            self.voters_changed_at_index = node.last_index();
        }
        round.moved.push(node.group());
        Ok(())
    }
}

fn may_promote(node: &Node, leadership: &Leadership, learner: MemberId) -> bool {
    // Before the first match, it is unknown whether the learner needs a snapshot.
    let is_replicating =
        node.peer(learner).is_some_and(|peer| peer.state == ProgressState::Replicate && peer.matched > 0);
    is_replicating && leadership.has_caught_up(node, learner)
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::ConfState;

    use super::*;

    fn id(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    fn configuration(voters: &[u64], outgoing: &[u64], learners: &[u64], epoch: u64) -> Configuration {
        let state = ConfState {
            voters: voters.to_vec(),
            voters_outgoing: outgoing.to_vec(),
            learners: learners.to_vec(),
            ..ConfState::default()
        };
        Configuration { state, epoch }
    }

    /// A move from epoch 7 that replaces member 3 with member 4.
    fn swap() -> Move {
        Move { add: Some(id(4)), remove: Some(id(3)), cancelled: false, epoch: 7 }
    }

    fn wanted(before: &[u64], moving: Option<Move>) -> Wanted {
        let before: BTreeSet<MemberId> = before.iter().copied().map(id).collect();
        Wanted { voters: before.clone(), before, moving, leader: id(1), epoch: 9 }
    }

    fn propose(step: Step) -> Option<Next> {
        Some(Next::Propose(Configure { epoch: 9, step }))
    }

    #[test]
    fn each_configuration_has_one_next_step() {
        let cancelled = Move { cancelled: true, ..swap() };
        let both = |add: Option<u64>, remove: Option<u64>| Step::Swap { add: add.map(id), remove: remove.map(id) };
        let learn = propose(Step::AddLearner(id(4)));
        let forget = |number| propose(Step::RemoveLearner(id(number)));
        let table = [
            // A normal move.
            (configuration(&[1, 2, 3], &[], &[], 1), Some(swap()), learn),
            (configuration(&[1, 2, 3], &[], &[4], 7), Some(swap()), propose(both(Some(4), Some(3)))),
            (configuration(&[1, 2, 4], &[1, 2, 3], &[], 7), Some(swap()), propose(Step::LeaveJoint)),
            (configuration(&[1, 2, 4], &[], &[], 7), Some(swap()), None),
            // A learner from an earlier move is removed first.
            (configuration(&[1, 2, 3], &[], &[5], 1), Some(swap()), forget(5)),
            (configuration(&[1, 2, 3], &[], &[5], 1), None, forget(5)),
            // A cancelled move is rolled back if incomplete, and fenced if complete.
            (configuration(&[1, 2, 3], &[], &[], 1), Some(cancelled), propose(Step::Fence)),
            (configuration(&[1, 2, 3], &[], &[4], 6), Some(cancelled), forget(4)),
            (configuration(&[1, 2, 4], &[1, 2, 3], &[], 6), Some(cancelled), propose(Step::LeaveJoint)),
            (configuration(&[1, 2, 4], &[], &[], 6), Some(cancelled), propose(Step::Fence)),
            (configuration(&[1, 2, 3], &[], &[], 7), Some(cancelled), None),
            // A joint configuration is left regardless of the map.
            (configuration(&[1, 2, 4], &[1, 2, 3], &[], 6), None, propose(Step::LeaveJoint)),
            // The group has acted on a newer map.
            (configuration(&[1, 2, 3], &[], &[], 10), Some(swap()), None),
            (configuration(&[1, 2, 3], &[], &[5], 10), None, None),
            // No move.
            (configuration(&[1, 2, 3], &[], &[], 1), None, None),
        ];
        for (configuration, moving, expected) in table {
            let next = next_step(&configuration, &wanted(&[1, 2, 3], moving), id(1), |_| true);
            assert_eq!(next, expected, "{configuration:?} {moving:?}");
        }
    }

    #[test]
    fn lagging_learner_is_not_promoted() {
        let learning = configuration(&[1, 2, 3], &[], &[4], 7);
        assert_eq!(next_step(&learning, &wanted(&[1, 2, 3], Some(swap())), id(1), |_| false), None);
    }

    #[test]
    fn outgoing_leader_transfers_leadership_first() {
        let learning = configuration(&[1, 2, 3], &[], &[4], 7);
        let next = next_step(&learning, &wanted(&[1, 2, 3], Some(swap())), id(3), |_| true);
        assert_eq!(next, Some(Next::HandOver));
        let sole = wanted(&[3], Some(swap()));
        let both = Step::Swap { add: Some(id(4)), remove: Some(id(3)) };
        assert_eq!(next_step(&configuration(&[3], &[], &[4], 7), &sole, id(3), |_| true), propose(both));
        assert_eq!(next_step(&configuration(&[4], &[3], &[], 7), &sole, id(3), |_| true), Some(Next::HandOver));
        assert_eq!(next_step(&configuration(&[4], &[3], &[], 7), &sole, id(4), |_| true), propose(Step::LeaveJoint));
    }

    #[test]
    fn adding_or_removing_one_voter_needs_no_joint_configuration() {
        let more = Move { add: Some(id(4)), remove: None, cancelled: false, epoch: 7 };
        let less = Move { add: None, remove: Some(id(3)), cancelled: false, epoch: 7 };
        let step = |moving: Move, learners: &[u64], me| {
            next_step(&configuration(&[1, 2, 3], &[], learners, 7), &wanted(&[1, 2, 3], Some(moving)), id(me), |_| true)
        };
        assert_eq!(step(more, &[], 1), propose(Step::AddLearner(id(4))));
        assert_eq!(step(more, &[4], 1), propose(Step::Swap { add: Some(id(4)), remove: None }));
        assert_eq!(step(less, &[], 1), propose(Step::Swap { add: None, remove: Some(id(3)) }));
        assert_eq!(step(less, &[], 3), Some(Next::HandOver));
        for change in [Step::Swap { add: Some(id(4)), remove: None }, Step::Swap { add: None, remove: Some(id(3)) }] {
            assert!(change.for_raft().unwrap().enter_joint().is_none());
        }
    }
}
