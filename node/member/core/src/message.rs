//! Messages between the replicas of a group. The protobuf encoding of raft-rs is never used on the network.
//! `docs/storage.md` defines `entry`.
//!
//! ```text
//! raft    := kind:u8 term:u64 present:u16 numbers:u64* entries:list<entry>? context:bytes? outline:bytes?
//!            (bits of `present` from the lowest: log_term index commit commit_term request_snapshot reject_hint priority
//!            stamp; then reject, entries, context, outline)
//!            `priority` of a heartbeat response: -1 the sender takes no leadership, 1 its disk is nearly full, 2 its disk is full
//!            `index` of a heartbeat, from format level 2: the partition's clock in milliseconds
//!            `reject_hint` of a heartbeat: the leader's applied index, if `commit` is lower; older releases ignore it
//!            `index` of a heartbeat response, from format level 6: 1 if the sender is watched
//!            `request_snapshot` of an append response: the sender is damaged, and its log ends at `reject_hint`
//!            `outline`, from format level 16: the last terms of the sender's log; in memory, it is the data of `snapshot`
//! ```

use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use crate::codec::{Codec, JointCodec, Omitted, Present, Reader, Result, Writer, encodings};
use crate::group::{Configuration, LogPosition, WithoutEpoch};
use crate::map::report::{Report, ReportWith, Usage};
use crate::partition::check;

/// A message between two replicas of a group. The link identifies the sender.
#[derive(Debug, Clone, PartialEq)]
pub struct PeerMessage {
    pub group: GroupId,
    pub body: Body,
}

impl PeerMessage {
    /// Whether this is an append of a leader, with or without entries.
    pub fn is_append(&self) -> bool {
        matches!(&self.body, Body::Raft { message, .. } if message.get_msg_type() == MessageType::MsgAppend)
    }

    /// Copies entries and records that take less than half of their frame. A log or an overlay would otherwise keep the whole frame in
    /// memory, and count only these parts.
    pub fn detach(&mut self, frame_bytes: usize) {
        let copy = |bytes: &mut Bytes| *bytes = Bytes::copy_from_slice(bytes);
        match &mut self.body {
            Body::Raft { message, .. } => {
                let small = message.entries.iter_mut().filter(|entry| entry.data.len() < frame_bytes / 2);
                small.for_each(|entry| copy(&mut entry.data));
            }
            Body::Chunk(chunk) if chunk.bytes() < frame_bytes / 2 => {
                chunk.records.iter_mut().flat_map(|(key, value)| [key, value]).for_each(copy);
            }
            _ => {}
        }
    }
}

/// The content of a [`PeerMessage`].
#[derive(Debug, Clone, PartialEq)]
pub enum Body {
    /// A Raft message. `from` and `to` are not sent: the receiver fills them in from the link.
    Raft {
        message: Message,
        /// In a heartbeat, the send time on the leader's clock, in microseconds. In a heartbeat response, the latest
        /// stamp that the follower has accepted in this term. Otherwise 0.
        stamp: u64,
    },
    Chunk(Chunk),
    /// Acknowledges the snapshot chunks that are durable.
    ChunkAck {
        stream: Stream,
        /// Number of the next expected chunk.
        next: u32,
    },
    /// A status report for the map group.
    Report(Report),
    /// The last entry that the leader has applied. Only for followers that have reported that they are watched.
    Applied(LogPosition),
    /// A message about the check or the snapshot at this index. Only from format level 8.
    Check {
        index: u64,
        report: check::Report,
    },
    /// The logs of the sender and the receiver have diverged at this index or earlier. Only from format level 16.
    Diverged {
        index: u64,
        /// Whether the sender leads a majority without the receiver.
        has_majority: bool,
    },
    /// The terms of the entries in the snapshot that follows (see `docs/storage.md`). Only from format level 16.
    Lineage(Bytes),
}

/// Identifies one transfer of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stream {
    /// The leader's term.
    pub term: u64,
    /// The last entry that the snapshot holds.
    pub position: LogPosition,
    /// Sequence number on the leader, which distinguishes retries.
    pub attempt: u32,
}

/// A part of a snapshot, with records in key order.
#[derive(Debug, Clone, PartialEq)]
pub struct Chunk {
    pub stream: Stream,
    /// Position in the stream, starting at 0.
    pub number: u32,
    /// Records of the group's table.
    pub records: Vec<(Bytes, Bytes)>,
    /// Set on the last chunk: the configuration as of the snapshot's last entry.
    pub last: Option<Configuration>,
}

impl Chunk {
    /// Returns the total size of the keys and values.
    pub fn bytes(&self) -> usize {
        self.records.iter().map(|(key, value)| key.len() + value.len()).sum()
    }
}

encodings! {
    struct PeerMessage { group: GroupId, body: Body }
    enum Body {
        1 => Raft { message & stamp: StampedMessage },
        2 => Chunk(chunk: ChunkWith<WithoutEpoch>) if false,
        3 => ChunkAck { stream: Stream, next: u32 },
        4 => Report(report: ReportWith<Omitted>) if report.usage.is_none(),
        5 => Chunk(chunk: ChunkWith<Configuration>),
        6 => Applied(position: LogPosition),
        7 => Check { index: u64, report: check::Report },
        8 => Report(report: ReportWith<Present<Usage>>),
        9 => Diverged { index: u64, has_majority: bool },
        10 => Lineage(lineage: Bytes),
    }
    struct ChunkWith<C: Codec<Configuration>> for Chunk {
        stream: Stream, number: u32, records: Vec<(Bytes, Bytes)>, last: Option<C>,
    }
    struct Stream { term: u64, position: LogPosition, attempt: u32 }
}

impl Codec for Entry {
    fn write(writer: &mut Writer, entry: &Self) {
        assert_eq!(entry.get_entry_type(), EntryType::EntryNormal, "configuration changes use normal entries");
        writer.u8(0);
        writer.u64(entry.term);
        writer.u64(entry.index);
        writer.bytes(&entry.data);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        let mut entry = Entry::default();
        match reader.u8()? {
            0 => entry.set_entry_type(EntryType::EntryNormal),
            id => return Err(reader.unknown(id)),
        }
        entry.term = reader.u64()?;
        entry.index = reader.u64()?;
        entry.data = reader.bytes()?;
        Ok(entry)
    }
}

/// The Raft messages that members exchange, with their stable ids. Snapshots go as chunks; proposals, read requests
/// and local messages never leave the member.
const KINDS: [(u8, MessageType); 9] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgRequestVote),
    (4, MessageType::MsgRequestVoteResponse),
    (5, MessageType::MsgRequestPreVote),
    (6, MessageType::MsgRequestPreVoteResponse),
    (7, MessageType::MsgHeartbeat),
    (8, MessageType::MsgHeartbeatResponse),
    (9, MessageType::MsgTimeoutNow),
];

/// Returns whether this kind of Raft message can be sent to a peer.
pub fn is_sendable(kind: MessageType) -> bool {
    KINDS.iter().any(|(_, known)| *known == kind)
}

/// A Raft message and its stamp, which share the bits of `present`.
struct StampedMessage;

impl JointCodec<Message, u64> for StampedMessage {
    fn write_both(writer: &mut Writer, message: &Message, stamp: &u64) {
        let kind = message.get_msg_type();
        let id = KINDS.iter().find(|(_, known)| *known == kind).map(|(id, _)| *id);
        writer.u8(id.expect("only sendable messages reach the codec"));
        writer.u64(message.term);
        let numbers = optional_numbers(message, *stamp);
        let mut present = 0u16;
        for (bit, number) in numbers.iter().enumerate() {
            present |= u16::from(*number != 0) << bit;
        }
        let extras = [message.reject, !message.entries.is_empty(), !message.context.is_empty(), message.has_snapshot()];
        for (bit, extra) in extras.into_iter().enumerate() {
            present |= u16::from(extra) << (numbers.len() + bit);
        }
        writer.u16(present);
        for number in &numbers {
            if *number != 0 {
                writer.u64(*number);
            }
        }
        if !message.entries.is_empty() {
            writer.list(&message.entries, Entry::write);
        }
        if !message.context.is_empty() {
            writer.bytes(&message.context);
        }
        if message.has_snapshot() {
            writer.bytes(&message.get_snapshot().data);
        }
    }

    fn read_both(reader: &mut Reader) -> Result<(Message, u64)> {
        let mut message = Message::default();
        let id = reader.u8()?;
        let kind = KINDS.iter().find(|(known, _)| *known == id).map(|(_, kind)| *kind);
        message.set_msg_type(kind.ok_or_else(|| reader.unknown(id))?);
        message.term = reader.u64()?;
        let present = reader.u16()?;
        let mut numbers = [0u64; 8];
        for (bit, number) in numbers.iter_mut().enumerate() {
            if present & (1 << bit) != 0 {
                *number = reader.u64()?;
            }
        }
        let [log_term, index, commit, commit_term, request_snapshot, reject_hint, priority, stamp] = numbers;
        message.log_term = log_term;
        message.index = index;
        message.commit = commit;
        message.commit_term = commit_term;
        message.request_snapshot = request_snapshot;
        message.reject_hint = reject_hint;
        message.priority = priority.cast_signed();
        message.reject = present & (1 << 8) != 0;
        if present & (1 << 9) != 0 {
            message.entries = reader.list(Entry::read)?.into();
        }
        if present & (1 << 10) != 0 {
            message.context = reader.bytes()?;
        }
        if present & (1 << 11) != 0 {
            message.mut_snapshot().data = reader.bytes()?;
        }
        if present >> 12 != 0 {
            return Err(reader.out_of_range());
        }
        Ok((message, stamp))
    }
}

fn optional_numbers(message: &Message, stamp: u64) -> [u64; 8] {
    [
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.request_snapshot,
        message.reject_hint,
        message.priority.cast_unsigned(),
        stamp,
    ]
}
