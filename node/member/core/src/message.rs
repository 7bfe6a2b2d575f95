//! Messages between the replicas of a group. The protobuf encoding of raft-rs is never used on the network.
//! `docs/storage.md` defines `position`, `records`, `configuration` and `entry`.
//!
//! ```text
//! message := group:u32 body
//! body    := 1 raft | 3 chunk_ack | 4 report | 5 chunk | 6 position | 7 index:u64 check | 8 report usage
//!            (2: a chunk whose `last` had no epoch; read, not written)
//! raft    := kind:u8 term:u64 present:u16 numbers:u64* entries:list<entry>? context:bytes?
//!            (bits of `present` from the lowest: log_term index commit commit_term request_snapshot reject_hint priority
//!            stamp; then reject, entries, context)
//!            `priority` of a heartbeat response: -1 the sender takes no leadership, 1 its disk is nearly full, 2 its disk is full
//!            `index` of a heartbeat, from format level 2: the partition's clock in milliseconds
//!            `reject_hint` of a heartbeat: the leader's applied index, if `commit` is lower; older releases ignore it
//!            `index` of a heartbeat response, from format level 6: 1 if the sender is watched
//!            `request_snapshot` of an append response: the sender is damaged, and its log ends at `reject_hint`
//! check   := 1 (wanted) | 2 (reading) | 3 count:u64 hash:u64 is_consistent:bool | 4 (unavailable) | 5 (snapshot rejected)
//! chunk   := stream number:u32 records last:option<configuration>
//! chunk_ack := stream next:u32
//! stream  := term:u64 position attempt:u32
//! report  := epoch:u64 list<group:u32 term:u64 configuration behind:list<u64> bytes:u64 sent:option<u64>>
//! usage   := option<free_bytes:u64 total_bytes:u64> list<group:u32 keyspace_bytes:u64>
//! ```

use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use crate::codec::{Reader, Result, Writer};
use crate::group::{
    Configuration, LogPosition, read_configuration, read_configuration_without_epoch, read_position,
    write_configuration, write_position,
};
use crate::map::report::{Report, read_report, read_usage, write_report, write_usage};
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

const RAFT: u8 = 1;
const CHUNK_WITHOUT_EPOCH: u8 = 2;
const CHUNK_ACK: u8 = 3;
const REPORT: u8 = 4;
const CHUNK: u8 = 5;
const APPLIED: u8 = 6;
const CHECK: u8 = 7;
const REPORT_WITH_USAGE: u8 = 8;

/// Writes a message.
pub fn write_message(writer: &mut Writer, message: &PeerMessage) {
    writer.u32(message.group.0);
    match &message.body {
        Body::Raft { message, stamp } => {
            writer.u8(RAFT);
            write_raft(writer, message, *stamp);
        }
        Body::Chunk(chunk) => {
            writer.u8(CHUNK);
            write_stream(writer, chunk.stream);
            writer.u32(chunk.number);
            write_records(writer, &chunk.records);
            writer.option(chunk.last.as_ref(), write_configuration);
        }
        Body::ChunkAck { stream, next } => {
            writer.u8(CHUNK_ACK);
            write_stream(writer, *stream);
            writer.u32(*next);
        }
        Body::Report(report) => {
            writer.u8(if report.usage.is_some() { REPORT_WITH_USAGE } else { REPORT });
            write_report(writer, report);
            report.usage.iter().for_each(|usage| write_usage(writer, usage));
        }
        Body::Applied(position) => {
            writer.u8(APPLIED);
            write_position(writer, *position);
        }
        Body::Check { index, report } => {
            writer.u8(CHECK);
            writer.u64(*index);
            check::codec::write_report(writer, *report);
        }
    }
}

/// Reads a message.
pub fn read_message(reader: &mut Reader) -> Result<PeerMessage> {
    let group = GroupId(reader.u32()?);
    let body = match reader.u8()? {
        RAFT => {
            let (message, stamp) = read_raft(reader)?;
            Body::Raft { message, stamp }
        }
        CHUNK => Body::Chunk(read_chunk(reader, read_configuration)?),
        CHUNK_WITHOUT_EPOCH => Body::Chunk(read_chunk(reader, read_configuration_without_epoch)?),
        CHUNK_ACK => Body::ChunkAck { stream: read_stream(reader)?, next: reader.u32()? },
        REPORT => Body::Report(read_report(reader)?),
        REPORT_WITH_USAGE => {
            let report = read_report(reader)?;
            Body::Report(Report { usage: Some(read_usage(reader)?), ..report })
        }
        APPLIED => Body::Applied(read_position(reader)?),
        CHECK => Body::Check { index: reader.u64()?, report: check::codec::read_report(reader)? },
        id => return Err(reader.unknown(id)),
    };
    Ok(PeerMessage { group, body })
}

fn read_chunk(reader: &mut Reader, last: impl FnOnce(&mut Reader) -> Result<Configuration>) -> Result<Chunk> {
    Ok(Chunk {
        stream: read_stream(reader)?,
        number: reader.u32()?,
        records: read_records(reader)?,
        last: reader.option(last)?,
    })
}

fn write_stream(writer: &mut Writer, stream: Stream) {
    writer.u64(stream.term);
    write_position(writer, stream.position);
    writer.u32(stream.attempt);
}

fn read_stream(reader: &mut Reader) -> Result<Stream> {
    Ok(Stream { term: reader.u64()?, position: read_position(reader)?, attempt: reader.u32()? })
}

/// Writes records of a table.
pub fn write_records(writer: &mut Writer, records: &[(Bytes, Bytes)]) {
    writer.list(records, |writer, (key, value)| {
        writer.bytes(key);
        writer.bytes(value);
    });
}

/// Reads records of a table.
pub fn read_records(reader: &mut Reader) -> Result<Vec<(Bytes, Bytes)>> {
    reader.list(|reader| Ok((reader.bytes()?, reader.bytes()?)))
}

/// Writes a log entry.
pub fn write_entry(writer: &mut Writer, entry: &Entry) {
    assert_eq!(entry.get_entry_type(), EntryType::EntryNormal, "configuration changes use normal entries");
    writer.u8(0);
    writer.u64(entry.term);
    writer.u64(entry.index);
    writer.bytes(&entry.data);
}

/// Reads a log entry.
pub fn read_entry(reader: &mut Reader) -> Result<Entry> {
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

fn write_raft(writer: &mut Writer, message: &Message, stamp: u64) {
    let kind = message.get_msg_type();
    let id = KINDS.iter().find(|(_, known)| *known == kind).map(|(id, _)| *id);
    writer.u8(id.expect("only sendable messages reach the codec"));
    writer.u64(message.term);
    let numbers = optional_numbers(message, stamp);
    let mut present = 0u16;
    for (bit, number) in numbers.iter().enumerate() {
        present |= u16::from(*number != 0) << bit;
    }
    let extras = [message.reject, !message.entries.is_empty(), !message.context.is_empty()];
    for (bit, extra) in extras.into_iter().enumerate() {
        present |= u16::from(extra) << (numbers.len() + bit);
    }
    writer.u16(present);
    for number in numbers.into_iter().filter(|number| *number != 0) {
        writer.u64(number);
    }
    if !message.entries.is_empty() {
        writer.list(&message.entries, write_entry);
    }
    if !message.context.is_empty() {
        writer.bytes(&message.context);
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

fn read_raft(reader: &mut Reader) -> Result<(Message, u64)> {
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
        message.entries = reader.list(read_entry)?.into();
    }
    if present & (1 << 10) != 0 {
        message.context = reader.bytes()?;
    }
    if present >> 11 != 0 {
        return Err(reader.out_of_range());
    }
    Ok((message, stamp))
}
