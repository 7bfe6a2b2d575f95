//! Chooses the members that a feed or a watch reads from.

use annulus_types::id::{GroupId, MemberId};

use crate::changes::Request;
use crate::map::Map;

/// A request that the runtime must send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    pub group: GroupId,
    /// The member that must respond, without retries. `None`: the group's leader.
    pub to: Option<MemberId>,
    pub request: Request,
}

/// Tries one member after another: this member if it is a candidate, then the others.
#[derive(Debug, Default)]
pub(super) struct Search {
    attempt: usize,
    /// Number of candidates at the last attempt.
    candidates: usize,
    /// The highest index of a replica that has forgotten the requested changes.
    pub(super) forgotten_at: Option<u64>,
    /// Whether a replica has reported an unfinished restore.
    pub(super) is_restoring: bool,
}

impl Search {
    /// Returns the next replica of a partition, or the next member for the map group.
    pub(super) fn candidate(&mut self, map: &Map, own: MemberId, group: GroupId) -> MemberId {
        let (replicas, preferred) = map.group(group).expect("the map has every partition");
        let all: Vec<MemberId>;
        let candidates = if group == GroupId::MAP {
            all = map.members.iter().map(|member| member.id).collect();
            &all
        } else {
            replicas
        };
        self.candidates = candidates.len();
        let at = |wanted| candidates.iter().position(|member| *member == wanted);
        let first = at(own).or(at(preferred)).unwrap_or_default();
        candidates[(first + self.attempt) % candidates.len()]
    }

    /// Records a failed attempt. After the last candidate, starts again and returns the finished search.
    pub(super) fn fail(&mut self) -> Option<Self> {
        self.attempt += 1;
        (self.attempt >= self.candidates).then(|| std::mem::take(self))
    }
}
