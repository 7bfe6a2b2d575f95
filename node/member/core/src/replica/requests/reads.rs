//! Reads that a leader can't serve with its lease.

use std::collections::VecDeque;

use annulus_types::id::RequestId;

use crate::replica::node::Node;
use crate::replica::waiting::{Caller, WaitList, Waiting};
use crate::request::Operation;
use crate::time::Instant;

/// Reads that use Raft's ReadIndex. They wait until a quorum confirms the leader and the read index is applied.
#[derive(Debug, Default)]
pub struct Reads {
    /// Not yet submitted to Raft.
    waiting: WaitList<Operation>,
    /// Submitted batches, by batch number.
    submitted: VecDeque<(u64, WaitList<Operation>)>,
    /// Confirmed batches, each with its read index. No batch is empty.
    confirmed: VecDeque<(u64, WaitList<Operation>)>,
    numbers: u64,
}

impl Reads {
    /// Returns the number of pending reads.
    pub fn len(&self) -> usize {
        self.waiting.len() + self.submitted.iter().chain(&self.confirmed).map(|(_, reads)| reads.len()).sum::<usize>()
    }

    /// Whether [`Self::drain`] would change nothing.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.submitted.is_empty() && self.confirmed.is_empty()
    }

    /// Returns whether any read is not yet submitted.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Adds a read to the next batch.
    pub fn push(&mut self, caller: Caller, operation: Operation) {
        self.waiting.push(caller, operation);
    }

    /// Submits the waiting reads to Raft as one batch.
    pub fn submit(&mut self, node: &mut Node) {
        // Raft drops ReadIndex requests until an entry of the current term is committed.
        if self.has_waiting() && node.holds_own_term() {
            self.numbers += 1;
            self.submitted.push_back((self.numbers, std::mem::take(&mut self.waiting)));
            node.read_index(self.numbers.to_be_bytes().to_vec());
        }
    }

    /// Confirms all batches up to the number in `context` with the read index `index`.
    pub fn confirm(&mut self, context: &[u8], index: u64) {
        let Ok(number) = context.try_into().map(u64::from_be_bytes) else { return };
        while let Some((_, reads)) = self.submitted.pop_front_if(|(submitted, _)| *submitted <= number) {
            self.confirmed.extend((!reads.is_empty()).then_some((index, reads)));
        }
    }

    /// Whether the read index of the first confirmed read is applied.
    pub fn has_ready(&self, applied: u64) -> bool {
        self.confirmed.front().is_some_and(|(index, _)| *index <= applied)
    }

    /// Removes the first confirmed read.
    pub fn pop_confirmed(&mut self) -> Option<Waiting<Operation>> {
        let read = self.confirmed.front_mut()?.1.pop_if(|_| true);
        self.confirmed.pop_front_if(|(_, reads)| reads.is_empty());
        read
    }

    /// Removes all reads, because the replica no longer leads.
    pub fn drain(&mut self) -> impl Iterator<Item = RequestId> {
        let batches = self.submitted.drain(..).chain(self.confirmed.drain(..)).flat_map(|(_, reads)| reads);
        std::mem::take(&mut self.waiting).into_iter().chain(batches).map(|read| read.caller.request)
    }

    /// Removes the reads whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        let batches = self.submitted.iter_mut().chain(&mut self.confirmed).map(|(_, reads)| reads);
        let expired = std::iter::once(&mut self.waiting).chain(batches).flat_map(|reads| reads.expired(now)).collect();
        self.confirmed.retain(|(_, reads)| !reads.is_empty());
        expired
    }
}
