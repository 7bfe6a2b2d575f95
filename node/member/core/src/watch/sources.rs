//! Chooses the members that a feed or a watch reads from, and those that keep its bookmarks.

use annulus_types::id::{GroupId, MemberId};

use crate::changes::Request;
use crate::map::Map;
use crate::request::Refusal;

/// Number of pauses before each repetition of a search in which a member gave no answer.
const PAUSES_BEFORE_REPEATS: [u8; 4] = [5, 10, 20, 40];

/// Returns the other members that can keep a bookmark of `own`, in order of preference. A member that gives up its replicas
/// can't, because it may be removed together with `own`.
pub fn bookmark_keepers(map: &Map, own: MemberId) -> impl Iterator<Item = MemberId> {
    let (earlier, later) = map.members.split_at(map.members.partition_point(|member| member.id < own));
    later.iter().chain(earlier).filter(move |member| member.id != own && member.stays()).map(|member| member.id)
}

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
    /// Whether a replica had new changes, although it was not current.
    pub(super) has_advanced: bool,
    /// The reply of a replica whose partition rejects clients.
    pub(super) refusal: Option<Refusal>,
    /// Number of members that lack the requested changes or bookmark.
    pub(super) denials: usize,
    /// Number of earlier searches for the same thing.
    repeats: usize,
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

    /// Returns the repetition of this finished search, and the number of pauses before it. A member that is frozen, behind or
    /// not yet linked may have what the others lack, and a reset costs more than a short wait.
    pub(super) fn repeat(self) -> Option<(Self, u8)> {
        let pauses = PAUSES_BEFORE_REPEATS.get(self.repeats).filter(|_| self.denials < self.candidates)?;
        Some((Self { repeats: self.repeats + 1, ..Self::default() }, *pauses))
    }
}
