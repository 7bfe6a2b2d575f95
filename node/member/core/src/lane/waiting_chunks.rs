//! Chunks of snapshots that wait for the disk.
//!
//! Chunks are acknowledged when they are durable, so a sender pauses at its window while its chunks wait here. Chunks without room are
//! dropped, and the sender repeats them.

use std::collections::VecDeque;

use annulus_types::id::{GroupId, MemberId};
use bytes::Bytes;

use crate::message::{Body, Chunk, PeerMessage};

/// Maximum number of chunks: the windows of five senders.
const MAX_CHUNKS: usize = 64;
/// Maximum number of bytes, enough for these chunks unless values are large. A single chunk can be larger.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// Memory of a record in addition to its bytes: the handles of its key and its value.
const RECORD_BYTES: usize = 2 * size_of::<Bytes>();

/// Waiting chunks, in their order of arrival.
#[derive(Debug, Default)]
pub struct WaitingChunks {
    chunks: VecDeque<(MemberId, GroupId, Chunk)>,
    bytes: usize,
}

impl WaitingChunks {
    /// Whether no chunk waits.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Adds a chunk, unless it is a duplicate or the queue is full. Removes chunks of earlier streams to the same
    /// replica, because their sender has abandoned them.
    pub fn push(&mut self, from: MemberId, group: GroupId, chunk: Chunk) {
        self.retain(|(other, of, held)| (*other, *of) != (from, group) || held.stream == chunk.stream);
        let is_same =
            |(other, of, held): &(MemberId, GroupId, Chunk)| (*other, *of, held.number) == (from, group, chunk.number);
        let bytes = self.bytes + size(&chunk);
        let has_room = self.chunks.len() < MAX_CHUNKS && (self.bytes == 0 || bytes <= MAX_BYTES);
        if has_room && !self.chunks.iter().any(is_same) {
            // A reference to the received frame would keep all of it in memory.
            let copy = |(key, value): &(Bytes, Bytes)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            let records = chunk.records.iter().map(copy).collect();
            self.chunks.push_back((from, group, Chunk { records, ..chunk }));
            self.bytes = bytes;
        }
    }

    /// Removes the chunks of a group, because its replica was removed.
    pub fn forget(&mut self, group: GroupId) {
        self.retain(|(_, of, _)| *of != group);
    }

    /// Removes the oldest chunk.
    pub fn pop(&mut self) -> Option<(MemberId, PeerMessage)> {
        let (from, group, chunk) = self.chunks.pop_front()?;
        self.bytes -= size(&chunk);
        Some((from, PeerMessage { group, body: Body::Chunk(chunk) }))
    }

    /// Panics if the number of bytes is wrong.
    pub fn check(&self) {
        assert_eq!(
            self.bytes,
            self.chunks.iter().map(|(_, _, chunk)| size(chunk)).sum(),
            "the number of bytes matches the chunks"
        );
    }

    fn retain(&mut self, stays: impl Fn(&(MemberId, GroupId, Chunk)) -> bool) {
        self.chunks.retain(stays);
        self.bytes = self.chunks.iter().map(|(_, _, chunk)| size(chunk)).sum();
    }
}

fn size(chunk: &Chunk) -> usize {
    chunk.bytes() + chunk.records.len() * RECORD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Stream;

    fn chunk(number: u32) -> Chunk {
        Chunk { stream: Stream::default(), number, records: Vec::new(), last: None }
    }

    fn numbers(waiting: &mut WaitingChunks) -> Vec<u32> {
        std::iter::from_fn(|| waiting.pop())
            .map(|(_, message)| match message.body {
                Body::Chunk(chunk) => chunk.number,
                other => panic!("only chunks wait, not {other:?}"),
            })
            .collect()
    }

    #[test]
    fn queue_is_ordered_deduplicated_and_bounded() {
        let (mut waiting, member, group) = (WaitingChunks::default(), MemberId::new(1).unwrap(), GroupId(1));
        for number in [0, 1, 0, 2, 1] {
            waiting.push(member, group, chunk(number));
        }
        assert_eq!(numbers(&mut waiting), [0, 1, 2]);
        (0..1000).for_each(|number| waiting.push(member, group, chunk(number)));
        assert_eq!(numbers(&mut waiting).len(), MAX_CHUNKS);
        let large = vec![(Bytes::new(), Bytes::from(vec![0; MAX_BYTES / 2 + 1]))];
        (0..3).for_each(|number| waiting.push(member, group, Chunk { records: large.clone(), ..chunk(number) }));
        assert_eq!(numbers(&mut waiting), [0]);
        (0..3).for_each(|number| waiting.push(member, group, chunk(number)));
        waiting.check();
        assert_eq!(numbers(&mut waiting), [0, 1, 2]);
        waiting.check();
    }

    #[test]
    fn drops_chunks_of_abandoned_streams_and_removed_replicas() {
        let (mut waiting, member) = (WaitingChunks::default(), MemberId::new(1).unwrap());
        let again = |number| Chunk { stream: Stream { attempt: 2, ..Stream::default() }, ..chunk(number) };
        waiting.push(member, GroupId(1), chunk(7));
        waiting.push(member, GroupId(2), chunk(8));
        waiting.push(MemberId::new(2).unwrap(), GroupId(1), chunk(9));
        waiting.push(member, GroupId(1), again(0));
        waiting.push(member, GroupId(1), again(1));
        waiting.forget(GroupId(2));
        assert_eq!(numbers(&mut waiting), [9, 0, 1]);
    }
}
