//! The handwritten encodings of `message.rs`.

use super::{Body, Chunk, PeerMessage, Stream};
use crate::codec::{Result, Writer};
use crate::group::Configuration;
use crate::group::old::{
    read_configuration, read_configuration_without_epoch, read_position, write_configuration, write_position,
};
use crate::map::report::Report;
use crate::map::report::old::{read_report, read_usage, write_report, write_usage};
use crate::old::Reader;
use crate::partition::check;
use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

const RAFT: u8 = 1;
const CHUNK_WITHOUT_EPOCH: u8 = 2;
const CHUNK_ACK: u8 = 3;
const REPORT: u8 = 4;
const CHUNK: u8 = 5;
const APPLIED: u8 = 6;
const CHECK: u8 = 7;
const REPORT_WITH_USAGE: u8 = 8;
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

pub(crate) fn write_message(writer: &mut Writer, message: &PeerMessage) {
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
            check::codec::old::write_report(writer, *report);
        }
    }
}

pub(crate) fn read_message(reader: &mut Reader) -> Result<PeerMessage> {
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
        CHECK => Body::Check { index: reader.u64()?, report: check::codec::old::read_report(reader)? },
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

pub(crate) fn write_records(writer: &mut Writer, records: &[(Bytes, Bytes)]) {
    writer.list(records, |writer, (key, value)| {
        writer.bytes(key);
        writer.bytes(value);
    });
}

pub(crate) fn read_records(reader: &mut Reader) -> Result<Vec<(Bytes, Bytes)>> {
    reader.list(|reader| Ok((reader.bytes()?, reader.bytes()?)))
}

pub(crate) fn write_entry(writer: &mut Writer, entry: &Entry) {
    assert_eq!(entry.get_entry_type(), EntryType::EntryNormal, "configuration changes use normal entries");
    writer.u8(0);
    writer.u64(entry.term);
    writer.u64(entry.index);
    writer.bytes(&entry.data);
}

pub(crate) fn read_entry(reader: &mut Reader) -> Result<Entry> {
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
