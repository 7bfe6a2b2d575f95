//! Reasons why a move waits.

use annulus_types::id::MemberId;

/// The reason why a move is blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate {
    pub kind: GateKind,
    /// The member that causes the wait, if any.
    pub member: Option<MemberId>,
}

/// The conditions that can block a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateKind {
    /// The limit on concurrent moves is reached.
    MoveSlots,
    /// The destination member has not reported recently.
    MemberUnreachable,
    /// No leader of the group has reported recently.
    NoLeader,
    /// Too few of the group's voters respond.
    NoQuorum,
    /// The learner is still receiving data.
    CatchingUp,
    /// The outgoing voter is the leader, and must transfer leadership first.
    LeaderMoving,
    /// The map group's leader is new and does not have reports from all members yet.
    NotKnownYet,
}
