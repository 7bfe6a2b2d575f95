//! The handwritten encodings of `partition/check/codec.rs`.

use crate::codec::{Result, Writer};
use crate::old::{Reader, read_member, read_tally, write_tally};
use crate::partition::check::command::{Command, Finding, Progress, Report, Status, Verdict};
use bytes::Bytes;

const RECORD_VERSION: u8 = 1;

pub(crate) fn encode_progress(progress: &Progress) -> Bytes {
    let mut writer = Writer::with_capacity(64);
    writer.u8(RECORD_VERSION);
    writer.option(progress.uncounted.as_deref(), Writer::bytes);
    for flag in [progress.is_requested, progress.is_running, progress.is_urgent] {
        writer.bool(flag);
    }
    writer.option(progress.complete_ms, Writer::u64);
    writer.option(progress.last.as_ref(), write_verdict);
    writer.finish()
}

pub(crate) fn decode_progress(bytes: Bytes) -> Result<Progress> {
    let mut reader = Reader::new(bytes, "progress of checks");
    reader.version(RECORD_VERSION)?;
    let progress = Progress {
        uncounted: reader.option(Reader::bytes)?,
        is_requested: reader.bool()?,
        is_running: reader.bool()?,
        is_urgent: reader.bool()?,
        complete_ms: reader.option(Reader::u64)?,
        last: reader.option(read_verdict)?,
    };
    reader.end().map(|()| progress)
}

fn write_verdict(writer: &mut Writer, verdict: &Verdict) {
    writer.u64(verdict.at_ms);
    for members in [&verdict.different, &verdict.missing] {
        writer.list(members, |writer, member| writer.u64(member.get()));
    }
    writer.bool(verdict.is_disputed);
    writer.bool(verdict.is_miscounted);
}

fn read_verdict(reader: &mut Reader) -> Result<Verdict> {
    Ok(Verdict {
        at_ms: reader.u64()?,
        different: reader.list(read_member)?,
        missing: reader.list(read_member)?,
        is_disputed: reader.bool()?,
        is_miscounted: reader.bool()?,
    })
}

pub(crate) fn write_command(writer: &mut Writer, command: &Command) {
    match command {
        Command::Count => writer.u8(1),
        Command::Request => writer.u8(2),
        Command::Start => writer.u8(3),
        Command::Finish(verdict) => {
            writer.u8(4);
            write_verdict(writer, verdict);
        }
    }
}

pub(crate) fn read_command(reader: &mut Reader) -> Result<Command> {
    Ok(match reader.u8()? {
        1 => Command::Count,
        2 => Command::Request,
        3 => Command::Start,
        4 => Command::Finish(read_verdict(reader)?),
        kind => return Err(reader.unknown(kind)),
    })
}

pub(crate) fn write_status(writer: &mut Writer, status: &Status) {
    writer.bool(status.is_pending);
    writer.option(status.complete_ms, Writer::u64);
    writer.option(status.last.as_ref(), write_verdict);
    writer.u64(status.bytes);
}

pub(crate) fn read_status(reader: &mut Reader) -> Result<Status> {
    Ok(Status {
        is_pending: reader.bool()?,
        complete_ms: reader.option(Reader::u64)?,
        last: reader.option(read_verdict)?,
        bytes: reader.u64()?,
    })
}

pub(crate) fn write_report(writer: &mut Writer, report: Report) {
    match report {
        Report::Wanted => writer.u8(1),
        Report::Reading => writer.u8(2),
        Report::Found(Finding { records, is_consistent }) => {
            writer.u8(3);
            write_tally(writer, records);
            writer.bool(is_consistent);
        }
        Report::Unavailable => writer.u8(4),
        Report::SnapshotRejected => writer.u8(5),
    }
}

pub(crate) fn read_report(reader: &mut Reader) -> Result<Report> {
    Ok(match reader.u8()? {
        1 => Report::Wanted,
        2 => Report::Reading,
        3 => Report::Found(Finding { records: read_tally(reader)?, is_consistent: reader.bool()? }),
        4 => Report::Unavailable,
        5 => Report::SnapshotRejected,
        kind => return Err(reader.unknown(kind)),
    })
}

#[test]
fn records_are_the_same() {
    crate::old::Comparison::new("checks", 5000)
        .record("progress", encode_progress, decode_progress, super::encode_progress, super::decode_progress)
        .finish();
}
