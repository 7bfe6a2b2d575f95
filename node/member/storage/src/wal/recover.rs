//! WAL recovery. Replays durable records, truncates a torn tail, and reports lost data as an error.
//!
//! A bad record is corruption if it is known to have been durable: a later segment exists, a later record's `synced`
//! covers it (see [`super::record`]), or the lane's mark does. Otherwise it is a torn tail.
//!
//! Readable data is not necessarily durable. After a failed sync, the operating system still returns the written data,
//! and the next sync succeeds without writing it. So recovery rewrites the records that no later `synced` covers,
//! before anything depends on them.

use std::collections::VecDeque;
use std::sync::Arc;

use annulus_core::bugs::{Bug, planted};
use annulus_core::lane::GroupWrite;

use super::record::{BASE, ROUND, Record, VERSION, find_synced, resembles};
use super::{DroppedTail, Opened, Wal, parse_segment_name, segment_name};
use crate::checkpoint_stages::Segment;
use crate::disk::{Disk, DiskFile};
use crate::error::{Error, Result};
use crate::identity::Mark;
use crate::options::Options;

/// The starting point of a replay.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start {
    pub(crate) lane: u32,
    /// The segment that the last checkpoint named.
    pub(crate) segment: Segment,
    /// Whether the lane may be new. If so, a missing first segment is created.
    pub(crate) fresh: bool,
    /// The position that the WAL is known to have reached.
    pub(crate) mark: Option<Mark>,
}

/// A WAL positioned after its last valid record, and the records to replay.
pub(crate) struct Recovered {
    pub(crate) wal: Wal,
    pub(crate) rounds: Vec<Vec<GroupWrite>>,
}

/// Whether a lane's directory has any segment.
pub(crate) fn has_segments(disk: &dyn Disk, directory: &str) -> Result<bool> {
    Ok(!list_segments(disk, directory)?.is_empty())
}

fn list_segments(disk: &dyn Disk, directory: &str) -> Result<Vec<u64>> {
    let names = disk.list(directory).map_err(|source| Error::io("list", disk.path(directory), source))?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| parse_segment_name(name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Reads a lane's WAL and makes it ready to be appended to.
pub(crate) fn recover(disk: &Arc<dyn Disk>, directory: &str, start: Start, options: &Options) -> Result<Recovered> {
    let numbers = list_segments(&**disk, directory)?;
    let (mut spare, numbers): (Vec<u64>, Vec<u64>) =
        numbers.into_iter().partition(|number| *number < start.segment.number);
    if disk.is_short_of_space() {
        // Startup may need their space.
        for number in spare.drain(..) {
            let name = segment_name(directory, number);
            disk.remove(&name).map_err(|source| Error::io("remove", disk.path(&name), source))?;
        }
    }
    let mut rounds = Vec::new();
    let mut last: Option<Read> = None;
    let (mut expected, mut dropped) = (start.segment, None);
    for (place, number) in numbers.iter().enumerate() {
        check_present(&**disk, directory, start, expected.number, *number)?;
        let is_last = place + 1 == numbers.len();
        let segment = SegmentFile { disk: &**disk, name: segment_name(directory, *number), expected, is_last };
        let Some(read) = segment.read(&mut rounds, &mut dropped)? else {
            check_mark(start, expected)?;
            // The rotation never finished, so nothing depends on this segment.
            disk.remove(&segment.name).map_err(|source| segment.error("remove", source))?;
            break;
        };
        expected = Segment { number: number + 1, sequence: read.appended + 1 };
        last = Some(read);
    }
    let (file, current, end, allocated, appended) = match last {
        Some(read) => {
            check_mark(start, expected)?;
            let name = segment_name(directory, read.segment.number);
            read.write_again().map_err(|source| Error::io("write again", disk.path(&name), source))?;
            (read.file, read.segment, read.end, read.end, read.appended)
        }
        None if start.fresh => create_first(&**disk, directory, start.segment, options)?,
        None => return Err(missing(&**disk, directory, start, start.segment.number)),
    };
    let name = segment_name(directory, current.number);
    file.sync_data().map_err(|source| Error::io("sync", disk.path(&name), source))?;
    disk.sync_directory(directory).map_err(|source| Error::io("sync", disk.path(directory), source))?;
    let first = start.segment.number;
    let opened = Opened { file, current, first, spare, end, allocated, appended };
    let mut wal = Wal::new(Arc::clone(disk), directory.to_owned(), options, opened);
    wal.dropped = dropped;
    Ok(Recovered { wal, rounds })
}

/// Fails if the mark covers the first record that is missing. Call it before a file is changed, to keep the evidence.
fn check_mark(start: Start, next: Segment) -> Result<()> {
    let is_lost = |mark: &Mark| mark.sequence >= next.sequence || mark.segment >= next.number;
    let Some(mark) = start.mark.filter(|mark| is_lost(mark) && !planted(Bug::WalTailTrusted)) else { return Ok(()) };
    let reason = format!(
        "its WAL was durable up to record {} in segment {}, but ends with record {} in segment {}",
        mark.sequence,
        mark.segment,
        next.sequence - 1,
        next.number - 1
    );
    Err(Error::LostState { lane: start.lane, reason })
}

fn check_present(disk: &dyn Disk, directory: &str, start: Start, expected: u64, found: u64) -> Result<()> {
    if found == expected { Ok(()) } else { Err(missing(disk, directory, start, expected)) }
}

fn missing(disk: &dyn Disk, directory: &str, start: Start, number: u64) -> Error {
    let file = disk.path(&segment_name(directory, number));
    Error::LostState { lane: start.lane, reason: format!("its WAL segment `{file}` is missing or empty") }
}

type FirstSegment = (Box<dyn DiskFile>, Segment, u64, u64, u64);

fn create_first(disk: &dyn Disk, directory: &str, segment: Segment, options: &Options) -> Result<FirstSegment> {
    let name = segment_name(directory, segment.number);
    let error = |operation, source| Error::io(operation, disk.path(&name), source);
    let file = disk.create(&name).map_err(|source| error("create", source))?;
    let header =
        super::Header { kind: BASE, segment: segment.number, sequence: segment.sequence, synced: segment.sequence - 1 };
    let record = super::encode(header, &[]);
    let end = record.len() as u64;
    let allocated =
        super::allocate(&*file, 0, end, options.wal_step_bytes).map_err(|source| error("extend", source))?;
    file.write_at(0, &record).map_err(|source| error("write", source))?;
    Ok((file, segment, end, allocated, segment.sequence))
}

/// A segment that was read.
struct Read {
    file: Box<dyn DiskFile>,
    segment: Segment,
    end: u64,
    appended: u64,
    /// The last records, which no later record's `synced` covers.
    unproven: Vec<u8>,
}

impl Read {
    /// Rewrites the last records, so that the next sync covers them, and truncates the rest. Otherwise a later crash
    /// could revive a discarded record, either directly after a new record or completed by parts of new ones.
    fn write_again(&self) -> std::io::Result<()> {
        self.file.set_len(self.end)?;
        self.file.write_at(self.end - self.unproven.len() as u64, &self.unproven)
    }
}

/// A segment to be read.
struct SegmentFile<'a> {
    disk: &'a dyn Disk,
    name: String,
    /// Its number, and the sequence that its base must have.
    expected: Segment,
    is_last: bool,
}

impl SegmentFile<'_> {
    /// Appends the segment's records to `rounds`. Returns `None` if its base was never completed. Sets `dropped` if
    /// there are other bytes than zeros after them.
    fn read(&self, rounds: &mut Vec<Vec<GroupWrite>>, dropped: &mut Option<DroppedTail>) -> Result<Option<Read>> {
        let file = self.disk.open(&self.name).map_err(|source| self.error("open", source))?;
        let length = file.len().map_err(|source| self.error("measure", source))?;
        let mut bytes = vec![0; usize::try_from(length).map_err(|_| self.corrupt(0, "it is too large"))?];
        file.read_at(0, &mut bytes).map_err(|source| self.error("read", source))?;

        let mut end = 0;
        let mut sequence = self.expected.sequence;
        // The last records and their places; earlier ones are durable.
        let mut unproven = VecDeque::new();
        while let Some(record) = self.record(&bytes, end, sequence)? {
            rounds.push(record.groups().map_err(|error| self.corrupt(end, &error.to_string()))?);
            while unproven.pop_front_if(|(sequence, _)| *sequence <= record.header.synced).is_some() {}
            unproven.push_back((sequence, end));
            end += record.length;
            sequence += 1;
        }
        // No record begins in the zeros at the file's end, though the last one may end there.
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1).max(end);
        if find_synced(&bytes, end..used, self.expected.number).is_some_and(|synced| synced >= sequence) {
            return Err(
                self.corrupt(end, &format!("record {sequence} is invalid, but later records show that it was durable"))
            );
        }
        if self.is_last && used > end {
            let is_record = resembles(&bytes[end..], self.expected.number, sequence);
            let (file, offset, bytes) = (self.disk.path(&self.name), end as u64, (used - end) as u64);
            *dropped = Some(DroppedTail { file, offset, bytes, is_record });
        }
        if end == 0 {
            let begun = !self.is_last;
            let reason = "its first record is invalid, but a later segment shows that it was durable";
            return if begun { Err(self.corrupt(0, reason)) } else { Ok(None) };
        }
        let first_unproven = unproven.front().map_or(end, |(_, place)| *place);
        let unproven = bytes[first_unproven..end].to_vec();
        Ok(Some(Read { file, segment: self.expected, end: end as u64, appended: sequence - 1, unproven }))
    }

    /// Returns the record at this offset if it is valid and has the expected segment and sequence.
    fn record<'a>(&self, bytes: &'a [u8], place: usize, sequence: u64) -> Result<Option<Record<'a>>> {
        let Some(record) = Record::parse(&bytes[place..]) else { return Ok(None) };
        if record.header.segment != self.expected.number || record.header.sequence != sequence {
            return Ok(None);
        }
        if record.version > VERSION {
            let (found, known) = (u32::from(record.version), u32::from(VERSION));
            return Err(Error::NewerFormat { file: self.disk.path(&self.name), found, known });
        }
        let kind = if place == 0 { BASE } else { ROUND };
        if record.header.kind != kind {
            return Err(self.corrupt(place, &format!("unexpected record of kind {}", record.header.kind)));
        }
        Ok(Some(record))
    }

    fn error(&self, operation: &'static str, source: std::io::Error) -> Error {
        Error::io(operation, self.disk.path(&self.name), source)
    }

    fn corrupt(&self, offset: usize, reason: &str) -> Error {
        Error::Corrupt { file: self.disk.path(&self.name), offset: offset as u64, reason: reason.to_owned() }
    }
}
