//! Writes whose entry is proposed, but not applied.

use std::time::Duration;

use annulus_types::id::RequestId;

use crate::group::LogPosition;
use crate::replica::requests::txns::finish_queue::Share;
use crate::replica::waiting::{Caller, WaitList, Waiting};
use crate::time::Instant;

/// Proposed writes, sorted by index and term.
///
/// A replica that lost and regained leadership can have two proposals for one index. The older one can still commit,
/// because another replica may have its entry and win a later term. So both wait until an entry at that index is
/// committed.
#[derive(Debug, Default)]
pub struct Proposals {
    queue: WaitList<Proposal>,
}

/// A write that was proposed. Its deadline is that for applying the entry.
#[derive(Debug)]
pub struct Proposal {
    pub position: LogPosition,
    /// Additional time that the client waits for a lock.
    pub lock_wait: Duration,
    /// Time of the proposal.
    pub since: Instant,
    /// In a shared entry, the place of this request's steps.
    pub share: Option<Share>,
    /// In an entry with several writes, the place of this one.
    pub place: usize,
}

/// The outcome of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// Its entry was committed.
    Committed,
    /// Another entry was committed at its index, so it will never take effect.
    Superseded,
    /// An installed snapshot may or may not contain it.
    Unknown,
}

impl Proposal {
    /// Describes a write that waits only for its entry.
    pub fn new(position: LogPosition, now: Instant) -> Self {
        Self { position, lock_wait: Duration::ZERO, since: now, share: None, place: 0 }
    }
}

impl Proposals {
    /// Returns the number of pending proposals.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Inserts a proposal in log order.
    pub fn push(&mut self, caller: Caller, proposal: Proposal) {
        self.queue.insert_sorted(caller, proposal, |proposal| (proposal.position.index, proposal.position.term));
    }

    /// Removes the next proposal up to the applied `position`, and returns it with its outcome.
    pub fn pop_applied(&mut self, position: LogPosition) -> Option<(Waiting<Proposal>, ProposalOutcome)> {
        let first = self.queue.pop_if(|proposal| proposal.position.index <= position.index)?;
        let outcome = match first.content.position {
            proposed if proposed == position => ProposalOutcome::Committed,
            proposed if proposed.index == position.index => ProposalOutcome::Superseded,
            _ => ProposalOutcome::Unknown,
        };
        Some((first, outcome))
    }

    /// Removes all proposals.
    pub fn drain(&mut self) -> impl Iterator<Item = RequestId> {
        self.queue.drain()
    }

    /// Removes the proposals whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        self.queue.expired(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { index, term }
    }

    fn propose(proposals: &mut Proposals, position: LogPosition, request: u64, deadline: Instant) {
        proposals.push(
            Caller { request: RequestId(request), client: crate::request::Client::STORE, deadline },
            Proposal::new(position, Instant(0)),
        );
    }

    fn settled(proposals: &mut Proposals, position: LogPosition) -> Vec<(u64, ProposalOutcome)> {
        let settled = std::iter::from_fn(|| proposals.pop_applied(position));
        settled.map(|(proposal, outcome)| (proposal.caller.request.0, outcome)).collect()
    }

    /// Proposals of a replica that led in term 2, and again in term 4 with a shorter log.
    fn proposed_twice() -> Proposals {
        let mut proposals = Proposals::default();
        for (index, term, request) in [(4, 2, 1), (5, 2, 2), (6, 2, 3), (5, 4, 4)] {
            propose(&mut proposals, at(index, term), request, Instant(100));
        }
        proposals
    }

    #[test]
    fn displaced_proposal_waits_for_the_commit_at_its_index() {
        let mut proposals = proposed_twice();
        assert_eq!(settled(&mut proposals, at(4, 3)), [(1, ProposalOutcome::Superseded)]);
        assert_eq!(
            settled(&mut proposals, at(5, 4)),
            [(2, ProposalOutcome::Superseded), (4, ProposalOutcome::Committed)]
        );
        assert_eq!(settled(&mut proposals, at(6, 4)), [(3, ProposalOutcome::Superseded)]);
        assert_eq!(proposals.len(), 0);
    }

    #[test]
    fn displaced_proposal_can_still_commit() {
        let mut proposals = proposed_twice();
        assert_eq!(settled(&mut proposals, at(4, 2)), [(1, ProposalOutcome::Committed)]);
        assert_eq!(
            settled(&mut proposals, at(5, 2)),
            [(2, ProposalOutcome::Committed), (4, ProposalOutcome::Superseded)]
        );
    }

    #[test]
    fn proposals_covered_by_a_snapshot_have_an_unknown_outcome() {
        let mut proposals = proposed_twice();
        assert_eq!(
            settled(&mut proposals, at(6, 2)),
            [
                (1, ProposalOutcome::Unknown),
                (2, ProposalOutcome::Unknown),
                (4, ProposalOutcome::Unknown),
                (3, ProposalOutcome::Committed)
            ]
        );
    }

    #[test]
    fn proposal_expires_once_at_its_deadline() {
        let mut proposals = proposed_twice();
        propose(&mut proposals, at(9, 4), 9, Instant(101));
        assert_eq!(proposals.expired(Instant(99)), []);
        assert_eq!(proposals.expired(Instant(100)).len(), 4);
        assert_eq!(proposals.expired(Instant(100)), []);
        assert_eq!(settled(&mut proposals, at(9, 4)), [(9, ProposalOutcome::Committed)]);
    }
}
