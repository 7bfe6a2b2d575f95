//! Encodes WAL records and finds them in a segment. No I/O.
//!
//! ```text
//! record := length:u32 crc32:u32 body[length]      (the checksum is of the length and the body)
//! body   := version:u8 kind:u8 segment:u64 sequence:u64 synced:u64 groups
//! ```
//!
//! `synced` is the sequence of the last record that was durable when this one was written. It classifies a bad record
//! that is followed by a good one. If `synced` covers the bad record, the disk has lost durable data. Otherwise both
//! belong to a batch that a crash interrupted, and a disk can persist the later part of a batch first.

use std::ops::Range;

use annulus_core::codec::{Result, Writer};
use annulus_core::lane::GroupWrite;
use annulus_core::wal::{read_groups, write_groups};
use bytes::Bytes;

/// Version of the record format.
pub(super) const VERSION: u8 = annulus_core::wal::VERSION;
/// The first record of a segment, with all earlier state that a replay needs.
pub(super) const BASE: u8 = 1;
/// The writes of one round.
pub(super) const ROUND: u8 = 2;

/// Bytes before the body.
const PREFIX_BYTES: usize = 8;
/// Bytes of the body before the groups.
const FIXED_BODY_BYTES: usize = 26;
/// Offset of the segment number in a record.
const SEGMENT_OFFSET: usize = PREFIX_BYTES + 2;
/// Minimum size of a record.
const HEADER_BYTES: usize = PREFIX_BYTES + FIXED_BODY_BYTES;

/// The fixed fields of a record's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: u8,
    pub(super) segment: u64,
    pub(super) sequence: u64,
    pub(super) synced: u64,
}

/// Encodes a record with its length and checksum.
pub(super) fn encode(header: Header, groups: &[GroupWrite]) -> Bytes {
    let mut buffer = Vec::new();
    append(&mut buffer, header, groups);
    buffer.into()
}

/// Like [`encode`], at the end of `buffer`.
pub(super) fn append(buffer: &mut Vec<u8>, header: Header, groups: &[GroupWrite]) {
    let start = buffer.len();
    buffer.reserve(1024 + groups.iter().map(estimated_bytes).sum::<usize>());
    let mut writer = Writer::after(std::mem::take(buffer));
    writer.u64(0);
    writer.u8(VERSION);
    writer.u8(header.kind);
    writer.u64(header.segment);
    writer.u64(header.sequence);
    writer.u64(header.synced);
    write_groups(&mut writer, groups);
    let bytes = &mut writer.written()[start..];
    let length = u32::try_from(bytes.len() - PREFIX_BYTES).expect("a round is far below 4 GiB");
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    let checksum = checksum(bytes);
    bytes[4..PREFIX_BYTES].copy_from_slice(&checksum.to_le_bytes());
    *buffer = writer.into_buffer();
}

/// Returns a little more than the size of a group's entries and records. A buffer that grows needs up to three times its content.
fn estimated_bytes(write: &GroupWrite) -> usize {
    let entries = write.entries.iter().map(|entry| 32 + entry.data.len());
    let records = write.staged.iter().flat_map(|staged| &staged.records);
    64 + entries.chain(records.map(|(key, value)| 16 + key.len() + value.len())).sum::<usize>()
}

fn checksum(record: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&record[..4]);
    hasher.update(&record[PREFIX_BYTES..]);
    hasher.finalize()
}

/// A record with a valid checksum.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) version: u8,
    pub(super) header: Header,
    groups: &'a [u8],
    /// Bytes of the whole record.
    pub(super) length: usize,
}

impl<'a> Record<'a> {
    /// The record at the start of these bytes, if there is one.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let length = PREFIX_BYTES + u32_at(bytes, 0)? as usize;
        if length < HEADER_BYTES {
            return None;
        }
        let record = bytes.get(..length)?;
        if u32_at(record, 4)? != checksum(record) {
            return None;
        }
        let header = Header {
            kind: record[PREFIX_BYTES + 1],
            segment: u64_at(record, SEGMENT_OFFSET)?,
            sequence: u64_at(record, SEGMENT_OFFSET + 8)?,
            synced: u64_at(record, SEGMENT_OFFSET + 16)?,
        };
        Some(Self { version: record[PREFIX_BYTES], header, groups: &record[HEADER_BYTES..], length })
    }

    /// Decodes the writes from a copy of the bytes, so that a log entry does not keep the whole segment in memory.
    pub(super) fn groups(&self) -> Result<Vec<GroupWrite>> {
        read_groups(Bytes::copy_from_slice(self.groups), self.version)
    }
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes.get(offset..)?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    bytes.get(offset..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

/// Returns the highest `synced` of the valid records that start in `range`. Tries every offset, because the length of a
/// bad record can't be trusted. Ignores stale records with an older segment number.
pub(super) fn find_synced(bytes: &[u8], range: Range<usize>, segment: u64) -> Option<u64> {
    let number = segment.to_le_bytes();
    let mut synced = None;
    let mut place = range.start;
    while place < range.end {
        let numbers = bytes.get(place + SEGMENT_OFFSET..).unwrap_or_default();
        let Some(skipped) = numbers.windows(number.len()).position(|found| found == number) else { break };
        place += skipped;
        let record = Record::parse(&bytes[place..]);
        if let Some(record) = &record {
            synced = synced.max(Some(record.header.synced));
        }
        place += record.map_or(1, |record| record.length);
    }
    synced
}

/// Whether invalid bytes start like the record with these numbers. One damaged number leaves the other.
pub(super) fn resembles(bytes: &[u8], segment: u64, sequence: u64) -> bool {
    u64_at(bytes, SEGMENT_OFFSET) == Some(segment) || u64_at(bytes, SEGMENT_OFFSET + 8) == Some(sequence)
}
