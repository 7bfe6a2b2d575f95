//! The handwritten encodings of `partition/restore/codec.rs`.

use crate::codec::{Result, Writer};
use crate::old::Reader;
use crate::partition::codec::old::{read_records, write_records};
use crate::partition::restore::command::{Command, Progress, Stage, Status};
use bytes::Bytes;

const RECORD_VERSION: u8 = 1;
const STAGES: [Stage; 4] = [Stage::None, Stage::Loading, Stage::Cancelling, Stage::Finished];

pub(crate) fn write_command(writer: &mut Writer, command: &Command) {
    let mut write = |kind, numbers: &[&u64]| {
        writer.u8(kind);
        numbers.iter().for_each(|number| writer.u64(**number));
    };
    match command {
        Command::Begin { id, time_ms, version_base } => write(1, &[id, time_ms, version_base]),
        Command::Load { id, step, records } => {
            write(2, &[id, step]);
            write_records(writer, records);
        }
        Command::Finish { id, version_base } => write(3, &[id, version_base]),
        Command::Cancel => write(4, &[]),
    }
}

pub(crate) fn read_command(reader: &mut Reader) -> Result<Command> {
    Ok(match reader.u8()? {
        1 => Command::Begin { id: reader.u64()?, time_ms: reader.u64()?, version_base: reader.u64()? },
        2 => Command::Load { id: reader.u64()?, step: reader.u64()?, records: read_records(reader)? },
        3 => Command::Finish { id: reader.u64()?, version_base: reader.u64()? },
        4 => Command::Cancel,
        kind => return Err(reader.unknown(kind)),
    })
}

pub(crate) fn write_status(writer: &mut Writer, status: &Status) {
    write_progress(writer, &status.progress);
    writer.u64(status.bytes);
}

pub(crate) fn read_status(reader: &mut Reader) -> Result<Status> {
    Ok(Status { progress: read_progress(reader)?, bytes: reader.u64()? })
}

pub(crate) fn encode_progress(progress: &Progress) -> Bytes {
    let mut writer = Writer::with_capacity(34);
    writer.u8(RECORD_VERSION);
    write_progress(&mut writer, progress);
    writer.finish()
}

pub(crate) fn decode_progress(bytes: Bytes) -> Result<Progress> {
    let mut reader = Reader::new(bytes, "restore");
    reader.version(RECORD_VERSION)?;
    let progress = read_progress(&mut reader)?;
    reader.end().map(|()| progress)
}

fn write_progress(writer: &mut Writer, &Progress { stage, id, time_ms, step, version_base }: &Progress) {
    writer
        .u8((0..).zip(STAGES).find_map(|(number, known)| (known == stage).then_some(number)).expect("all are listed"));
    for number in [id, time_ms, step, version_base] {
        writer.u64(number);
    }
}

fn read_progress(reader: &mut Reader) -> Result<Progress> {
    let number = reader.u8()?;
    let stage = *STAGES.get(usize::from(number)).ok_or_else(|| reader.unknown(number))?;
    Ok(Progress { stage, id: reader.u64()?, time_ms: reader.u64()?, step: reader.u64()?, version_base: reader.u64()? })
}

#[test]
fn records_are_the_same() {
    crate::old::Comparison::new("none", 5000)
        .record("progress", encode_progress, decode_progress, super::encode_progress, super::decode_progress)
        .finish();
}
