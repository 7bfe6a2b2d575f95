//! Requests that a replica has accepted but not replied to.

use std::collections::VecDeque;
use std::time::Duration;

use annulus_types::id::RequestId;

use crate::group::LogPosition;
use crate::replica::lock_waits::LockWaits;
use crate::request::{Operation, Reply, UnknownCause};
use crate::time::Instant;

/// Requests that have no response yet, except those that wait for a transaction.
#[derive(Debug, Default)]
pub struct Pending {
    /// Writes whose entry is not applied.
    pub proposals: Proposals,
    /// Reads without a confirmed leader.
    pub reads: Reads,
    /// Requests that wait for a lock.
    pub lock_waits: LockWaits,
    /// Indexes of the proposed entries that copy stored values.
    pub copying: Vec<u64>,
}

impl Pending {
    /// Number of requests.
    pub fn len(&self) -> usize {
        self.proposals.len() + self.reads.len() + self.lock_waits.len()
    }
}

/// Proposed writes, sorted by index and term.
///
/// A replica that lost and regained leadership can have two proposals for one index. The older one can still commit,
/// because another replica may have its entry and win a later term. So both wait until an entry at that index is
/// committed.
#[derive(Debug, Default)]
pub struct Proposals {
    queue: VecDeque<Proposal>,
}

/// A write that was proposed.
#[derive(Debug)]
pub struct Proposal {
    pub position: LogPosition,
    pub request: RequestId,
    /// Deadline for applying the entry.
    pub deadline: Instant,
    /// Additional time that the client waits for a lock.
    pub lock_wait: Duration,
    /// Time of the proposal.
    pub since: Instant,
    /// In a shared entry, the offset and the number of this request's steps.
    pub share: Option<(usize, usize)>,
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

impl Proposals {
    /// Returns the number of pending proposals.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Inserts a proposal in log order.
    pub fn push(&mut self, proposal: Proposal) {
        let order = |position: LogPosition| (position.index, position.term);
        let position = proposal.position;
        if self.queue.back().is_none_or(|back| order(back.position) <= order(position)) {
            self.queue.push_back(proposal);
        } else {
            let at = self.queue.partition_point(|known| order(known.position) <= order(position));
            self.queue.insert(at, proposal);
        }
    }

    /// Removes all proposals up to the applied `position`, and calls `end` with the outcome of each.
    pub fn applied(&mut self, position: LogPosition, mut end: impl FnMut(&Proposal, ProposalOutcome)) {
        while let Some(front) = self.queue.front().filter(|front| front.position.index <= position.index) {
            let fate = if front.position == position {
                ProposalOutcome::Committed
            } else if front.position.index == position.index {
                ProposalOutcome::Superseded
            } else {
                ProposalOutcome::Unknown
            };
            end(front, fate);
            self.queue.pop_front();
        }
    }

    /// Removes all proposals.
    pub fn drain(&mut self) -> Vec<RequestId> {
        self.queue.drain(..).map(|proposal| proposal.request).collect()
    }

    /// Removes the proposals whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        let mut expired = Vec::new();
        self.queue.retain(|proposal| {
            let late = proposal.deadline <= now;
            if late {
                expired.push(proposal.request);
            }
            !late
        });
        expired
    }
}

/// Reads that use Raft's ReadIndex. They wait until a quorum confirms the leader and the read index is applied.
#[derive(Debug, Default)]
pub struct Reads {
    /// Not yet submitted to Raft.
    waiting: Vec<Read>,
    /// Submitted batches, by batch number.
    submitted: VecDeque<(u64, Vec<Read>)>,
    /// Confirmed batches, each with its read index.
    confirmed: VecDeque<(u64, Vec<Read>)>,
    numbers: u64,
}

/// A read that waits for the confirmation of the leader.
#[derive(Debug)]
pub struct Read {
    pub request: RequestId,
    pub deadline: Instant,
    pub operation: Operation,
}

impl Reads {
    /// Returns the number of pending reads.
    pub fn len(&self) -> usize {
        let count = |queue: &VecDeque<(u64, Vec<Read>)>| queue.iter().map(|(_, reads)| reads.len()).sum::<usize>();
        self.waiting.len() + count(&self.submitted) + count(&self.confirmed)
    }

    /// Returns whether any read is not yet submitted.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Adds a read to the next batch.
    pub fn push(&mut self, read: Read) {
        self.waiting.push(read);
    }

    /// Moves all waiting reads into a new batch and returns its number.
    pub fn submit(&mut self) -> u64 {
        self.numbers += 1;
        self.submitted.push_back((self.numbers, std::mem::take(&mut self.waiting)));
        self.numbers
    }

    /// Confirms all batches up to `number` with the read index `index`.
    pub fn confirm(&mut self, number: u64, index: u64) {
        while let Some((_, reads)) = self.submitted.pop_front_if(|(submitted, _)| *submitted <= number) {
            self.confirmed.push_back((index, reads));
        }
    }

    /// Removes the confirmed reads whose read index is applied.
    pub fn take_ready(&mut self, applied: u64) -> Vec<Read> {
        let mut take_ready = Vec::new();
        while let Some((_, reads)) = self.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            take_ready.extend(reads);
        }
        take_ready
    }

    /// Removes all reads, because the replica no longer leads.
    pub fn drain(&mut self) -> Vec<Read> {
        let mut reads = std::mem::take(&mut self.waiting);
        let queues = self.submitted.drain(..).chain(self.confirmed.drain(..));
        reads.extend(queues.flat_map(|(_, reads)| reads));
        reads
    }

    /// Removes the reads whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        let mut expired = Vec::new();
        let mut remove_expired = |reads: &mut Vec<Read>| {
            reads.retain(|read| {
                let late = read.deadline <= now;
                if late {
                    expired.push(read.request);
                }
                !late
            });
        };
        remove_expired(&mut self.waiting);
        self.submitted.iter_mut().chain(&mut self.confirmed).for_each(|(_, reads)| remove_expired(reads));
        expired
    }
}

/// Returns the reply for a proposal that has no applied result.
pub fn reply_for(fate: ProposalOutcome, not_leader: Reply) -> Reply {
    match fate {
        ProposalOutcome::Superseded => not_leader,
        ProposalOutcome::Committed | ProposalOutcome::Unknown => Reply::OutcomeUnknown(UnknownCause::SnapshotInstalled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { index, term }
    }

    fn proposal(position: LogPosition, request: u64, deadline: Instant) -> Proposal {
        let lock_wait = Duration::ZERO;
        Proposal { position, request: RequestId(request), deadline, lock_wait, since: Instant(0), share: None }
    }

    fn settled(proposals: &mut Proposals, position: LogPosition) -> Vec<(u64, ProposalOutcome)> {
        let mut settled = Vec::new();
        proposals.applied(position, |proposal, fate| settled.push((proposal.request.0, fate)));
        settled
    }

    /// Proposals of a replica that led in term 2, and again in term 4 with a shorter log.
    fn proposed_twice() -> Proposals {
        let mut proposals = Proposals::default();
        for (index, term, request) in [(4, 2, 1), (5, 2, 2), (6, 2, 3), (5, 4, 4)] {
            proposals.push(proposal(at(index, term), request, Instant(100)));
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
        proposals.push(proposal(at(9, 4), 9, Instant(101)));
        assert_eq!(proposals.expired(Instant(99)), []);
        assert_eq!(proposals.expired(Instant(100)).len(), 4);
        assert_eq!(proposals.expired(Instant(100)), []);
        assert_eq!(settled(&mut proposals, at(9, 4)), [(9, ProposalOutcome::Committed)]);
    }
}
