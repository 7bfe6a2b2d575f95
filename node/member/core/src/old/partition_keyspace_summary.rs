//! The handwritten encodings of `partition/keyspace/summary.rs`.

use super::{Capture, Keyspace, Loading, Sample, Stage, Unfinished};
use crate::codec::{Result, Writer};
use crate::old::{Reader, read_tally, write_tally};
use crate::partition::keyspace::codec::old::{
    read_lease, read_mode, read_name, read_position, read_settings, write_lease, write_mode, write_position,
    write_settings,
};
use annulus_types::id::MomentId;
use annulus_types::keyspace_record::Summary;
use bytes::Bytes;

const VERSION: u8 = 1;

fn write_sample(writer: &mut Writer, sample: &Sample) {
    writer.u64(sample.revision);
    writer.u64(sample.clock_ms);
}

fn read_sample(reader: &mut Reader) -> Result<Sample> {
    Ok(Sample { revision: reader.u64()?, clock_ms: reader.u64()? })
}

fn write_capture(writer: &mut Writer, capture: &Capture) {
    writer.u64(capture.moment.0);
    writer.option(capture.summary, |writer, Summary { settings, revision, keys, bytes, tally }| {
        write_settings(writer, settings);
        for number in [revision, keys, bytes] {
            writer.u64(number);
        }
        write_tally(writer, tally);
    });
}

fn read_capture(reader: &mut Reader) -> Result<Capture> {
    let summary = |reader: &mut Reader| {
        let (settings, revision) = (read_settings(reader)?, reader.u64()?);
        Ok(Summary { settings, revision, keys: reader.u64()?, bytes: reader.u64()?, tally: read_tally(reader)? })
    };
    Ok(Capture { moment: MomentId(reader.u64()?), summary: reader.option(summary)? })
}

impl Keyspace {
    pub(crate) fn old_encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(384);
        writer.u8(VERSION);
        writer.u64(self.id);
        writer.bytes(self.name.bytes());
        match &self.stage {
            Stage::Active => writer.u8(1),
            Stage::Removed(from) => {
                writer.u8(2);
                writer.bytes(from);
            }
            Stage::Loading(Loading { restore, mode, step, rows, deadline_ms }) => {
                writer.u8(3);
                write_mode(&mut writer, *mode);
                for number in [restore, step, rows, deadline_ms] {
                    writer.u64(*number);
                }
            }
        }
        write_settings(&mut writer, self.settings);
        for number in [self.revision, self.compacted, self.floor] {
            writer.u64(number);
        }
        writer.option(self.next_floor.as_ref(), write_sample);
        write_position(&mut writer, self.swept);
        writer.list(&self.samples, write_sample);
        writer.u64(self.sampled_ms);
        write_tally(&mut writer, self.tally);
        for number in [self.leases, self.bytes, self.history_bytes, self.next_lease_ms] {
            writer.u64(number);
        }
        writer.option(self.unfinished.as_ref(), |writer, unfinished| {
            write_position(writer, unfinished.next);
            writer.bytes(&unfinished.from);
            write_lease(writer, unfinished.lease);
            write_tally(writer, unfinished.tally_before);
        });
        write_tally(&mut writer, self.lease_tally);
        writer.u64(self.restored_ms);
        writer.list(&self.captures, write_capture);
        writer.finish()
    }

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "keyspace");
        reader.version(VERSION)?;
        let keyspace = Self {
            id: reader.u64()?,
            name: read_name(&mut reader)?,
            stage: match reader.u8()? {
                1 => Stage::Active,
                2 => Stage::Removed(reader.bytes()?),
                3 => Stage::Loading(Loading {
                    mode: read_mode(&mut reader)?,
                    restore: reader.u64()?,
                    step: reader.u64()?,
                    rows: reader.u64()?,
                    deadline_ms: reader.u64()?,
                }),
                id => return Err(reader.unknown(id)),
            },
            settings: read_settings(&mut reader)?,
            revision: reader.u64()?,
            compacted: reader.u64()?,
            floor: reader.u64()?,
            next_floor: reader.option(read_sample)?,
            swept: read_position(&mut reader)?,
            samples: reader.list(read_sample)?,
            sampled_ms: reader.u64()?,
            tally: read_tally(&mut reader)?,
            leases: reader.u64()?,
            bytes: reader.u64()?,
            history_bytes: reader.u64()?,
            next_lease_ms: reader.u64()?,
            unfinished: reader.option(|reader| {
                let (next, from) = (read_position(reader)?, reader.bytes()?);
                Ok(Unfinished { next, from, lease: read_lease(reader)?, tally_before: read_tally(reader)? })
            })?,
            lease_tally: read_tally(&mut reader)?,
            restored_ms: reader.u64()?,
            captures: reader.list(read_capture)?,
        };
        reader.end()?;
        Ok(keyspace)
    }
}

#[test]
fn records_are_the_same() {
    crate::old::Comparison::new("keyspaces", 5000)
        .record("keyspace", Keyspace::old_encode, Keyspace::old_decode, Keyspace::encode, Keyspace::decode)
        .finish();
}
