//! The plan lists the remaining moves and what blocks each of them. It is a status report for users and the operator.
//! The store makes no decisions from it.

pub use super::gate::{Gate, GateKind};

use std::collections::BTreeMap;

use annulus_types::id::{GroupId, MemberId};

use crate::codec::encodings;
use crate::map::model::{Map, Move};
use crate::map::planner::{behind, final_voters, gate, next_move};
use crate::map::report::Reports;
use crate::time::Instant;

/// Maximum number of moves that a plan lists. Its counters include all moves.
pub const MAX_LISTED: usize = 1000;

/// The remaining moves and their progress.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Epoch of the map that the plan describes.
    pub epoch: u64,
    /// See [`Map::is_settled`].
    pub settled: bool,
    /// Number of remaining moves, including those in progress.
    pub moves_left: u32,
    pub moves_under_way: u32,
    /// Estimated number of bytes left to copy.
    pub bytes_left: u64,
    /// Recent copy rate, or 0 if unknown.
    pub bytes_per_second: u64,
    /// Moves in progress first, then waiting moves.
    pub moves: Vec<Planned>,
    /// The last report of each member, sorted by id.
    pub members: Vec<MemberStatus>,
}

/// One move of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    pub group: GroupId,
    pub from: Option<MemberId>,
    pub to: Option<MemberId>,
    pub step: Step,
    pub gate: Option<Gate>,
    /// Estimated number of bytes to copy.
    pub bytes: u64,
    /// Number of bytes already sent.
    pub sent: u64,
}

/// The phase of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Waiting,
    /// The new member is being added as a learner.
    Adding,
    /// The learner is receiving data.
    Copying,
    /// The learner is being promoted and the old voter removed.
    Switching,
    /// The move is being rolled back.
    Cancelling,
    /// The move is complete, but not yet recorded in the map.
    Recording,
}

/// Status of a member, as seen by the map group's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberStatus {
    pub member: MemberId,
    /// Time since the member's last report, or `None` if it has not reported.
    pub ago_ms: Option<u64>,
    /// Map epoch in that report.
    pub epoch: u64,
    /// Number of groups that the member reports to lead.
    pub leads: u32,
}

impl Plan {
    /// Builds the plan from the map and the latest reports.
    pub fn of(map: &Map, reports: &Reports, now: Instant) -> Self {
        let mut moves: Vec<Planned> =
            map.moves.iter().map(|(group, moving)| under_way(map, *group, moving, reports, now)).collect();
        let moves_under_way = count(moves.len());
        moves.extend(waiting(map, reports, now));
        let lacking = moves.iter().map(|planned| planned.bytes.saturating_sub(planned.sent));
        let bytes_left = lacking.fold(0, u64::saturating_add);
        let moves_left = count(moves.len());
        moves.truncate(MAX_LISTED);
        let mut led: BTreeMap<MemberId, u32> = BTreeMap::new();
        for (leader, _) in map.groups().filter_map(|group| reports.group(now, group)) {
            *led.entry(leader).or_default() += 1;
        }
        let members = map.members.iter().map(|member| {
            let heard = reports.heard(now, member.id);
            MemberStatus {
                member: member.id,
                ago_ms: heard.map(|(ago, _)| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
                epoch: heard.map_or(0, |(_, epoch)| epoch),
                leads: led.get(&member.id).copied().unwrap_or_default(),
            }
        });
        Self {
            epoch: map.epoch,
            settled: map.is_settled(),
            moves_left,
            moves_under_way,
            bytes_left,
            bytes_per_second: reports.bytes_per_second(),
            moves,
            members: members.collect(),
        }
    }

    /// Estimates the remaining time from the recent copy rate. Returns `None` if the rate is unknown.
    pub fn seconds_left(&self) -> Option<u64> {
        if self.moves_left == 0 {
            return Some(0);
        }
        (self.bytes_per_second > 0).then(|| self.bytes_left.div_ceil(self.bytes_per_second))
    }
}

fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

fn under_way(map: &Map, group: GroupId, moving: &Move, reports: &Reports, now: Instant) -> Planned {
    let report = reports.group(now, group);
    // A move that adds no voter needs no learner.
    let (mut step, mut wait) = (if moving.add.is_some() { Step::Adding } else { Step::Switching }, None);
    let gate = |kind, member| Some(Gate { kind, member });
    match report {
        None if reports.is_informed(now) => wait = gate(GateKind::NoLeader, None),
        None => wait = gate(GateKind::NotKnownYet, None),
        Some((leader, report)) => {
            let state = &report.configuration.state;
            let is = |ids: &[u64], id: Option<MemberId>| id.is_some_and(|id| ids.contains(&id.get()));
            let is_leader = moving.remove == Some(leader);
            if final_voters(map, group, moving, &report.configuration).is_some() {
                step = Step::Recording;
            } else if !state.voters_outgoing.is_empty() {
                step = Step::Switching;
                // A leader removes itself like this only if it is the sole voter (see `replica::reconfiguration`).
                wait = gate(GateKind::LeaderMoving, moving.remove).filter(|_| is_leader);
            } else if is(&state.learners, moving.add) {
                (step, wait) = (Step::Copying, gate(GateKind::CatchingUp, moving.add));
                if moving.add.is_some_and(|add| !reports.is_reachable(now, add)) {
                    wait = gate(GateKind::MemberUnreachable, moving.add);
                } else if is_leader && report.sent.is_none() && state.voters.len() > 1 {
                    wait = gate(GateKind::LeaderMoving, moving.remove);
                }
            } else if moving.add.is_none() {
                wait = gate(GateKind::LeaderMoving, moving.remove).filter(|_| is_leader);
            }
        }
    }
    if moving.cancelled && step != Step::Recording {
        step = Step::Cancelling;
        wait = wait.filter(|_| report.is_none());
    }
    let last = reports.last(group);
    let bytes = last.map_or(0, |report| report.bytes);
    let sent = match step {
        Step::Switching | Step::Recording => bytes,
        Step::Copying => last.and_then(|report| report.sent).unwrap_or_default().min(bytes),
        _ => 0,
    };
    Planned { group, from: moving.remove, to: moving.add, step, gate: wait, bytes, sent }
}

/// Returns the moves that have not started, one for each voter that must still change.
fn waiting(map: &Map, reports: &Reports, now: Instant) -> Vec<Planned> {
    let mut planned = Vec::new();
    for group in map.groups_off_target() {
        let voters = map.group(group).map_or(Vec::new(), |(voters, _)| voters.to_vec());
        let mut projection = Projection { map, group, voters, behind: behind(reports, now, group) };
        if let Some(moving) = map.moves.get(&group).filter(|moving| !moving.cancelled) {
            projection.step(moving.add, moving.remove);
        }
        let mut is_first = !map.moves.contains_key(&group);
        // The gate of a group's first move also blocks its later moves.
        let mut first_gate = None;
        while let Some((add, remove)) = projection.next_move(|id| reports.is_reachable(now, id)) {
            if is_first {
                first_gate = gate(map, group, add, remove, reports, now);
            }
            let wait = first_gate.unwrap_or(Gate { kind: GateKind::MoveSlots, member: add });
            let bytes = add.and_then(|_| reports.last(group)).map_or(0, |report| report.bytes);
            planned.push(Planned {
                group,
                from: remove,
                to: add,
                step: Step::Waiting,
                gate: Some(wait),
                bytes,
                sent: 0,
            });
            projection.step(add, remove);
            is_first = false;
        }
    }
    planned
}

/// A group's voters as they will be after some of its moves.
struct Projection<'a> {
    map: &'a Map,
    group: GroupId,
    voters: Vec<MemberId>,
    behind: &'a [MemberId],
}

impl Projection<'_> {
    fn next_move(&self, is_reachable: impl Fn(MemberId) -> bool) -> Option<(Option<MemberId>, Option<MemberId>)> {
        next_move(self.map, &self.voters, self.map.target(self.group), self.behind, is_reachable)
    }

    fn step(&mut self, add: Option<MemberId>, remove: Option<MemberId>) {
        self.voters.retain(|id| Some(*id) != remove);
        self.voters.extend(add);
    }
}

encodings! {
    struct Plan {
        epoch: u64, settled: bool, moves_left: u32, moves_under_way: u32, bytes_left: u64, bytes_per_second: u64,
        moves: Vec<Planned>, members: Vec<MemberStatus>,
    }
    struct MemberStatus { member: MemberId, ago_ms: Option<u64>, epoch: u64, leads: u32 }
    struct Planned {
        group: GroupId, from: Option<MemberId>, to: Option<MemberId>, step: Step, gate: Option<Gate>, bytes: u64,
        sent: u64,
    }
    enum Step {
        1 => Waiting,
        2 => Adding,
        3 => Copying,
        4 => Switching,
        5 => Cancelling,
        6 => Recording,
    }
    struct Gate { kind: GateKind, member: Option<MemberId> }
    enum GateKind {
        1 => MoveSlots,
        2 => MemberUnreachable,
        3 => NoLeader,
        4 => NoQuorum,
        5 => CatchingUp,
        6 => LeaderMoving,
        7 => NotKnownYet,
    }
}
