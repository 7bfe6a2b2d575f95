//! The handwritten encodings of `group.rs`.

use super::{Configuration, Configure, LogPosition, Step, Tombstone};
use crate::codec::{Result, Result as CodecResult, Writer};
use crate::old::{Reader, read_member};
use raft::eraftpb::ConfState;

pub(crate) fn write_position(writer: &mut Writer, position: LogPosition) {
    writer.u64(position.index);
    writer.u64(position.term);
}

pub(crate) fn read_position(reader: &mut Reader) -> Result<LogPosition> {
    Ok(LogPosition { index: reader.u64()?, term: reader.u64()? })
}

pub(crate) fn write_conf_state(writer: &mut Writer, conf: &ConfState) {
    for ids in [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next] {
        writer.list(ids, |writer, id| writer.u64(*id));
    }
    writer.bool(conf.auto_leave);
}

pub(crate) fn read_conf_state(reader: &mut Reader) -> Result<ConfState> {
    Ok(ConfState {
        voters: reader.list(Reader::u64)?,
        learners: reader.list(Reader::u64)?,
        voters_outgoing: reader.list(Reader::u64)?,
        learners_next: reader.list(Reader::u64)?,
        auto_leave: reader.bool()?,
        ..ConfState::default()
    })
}

pub(crate) fn write_configuration(writer: &mut Writer, configuration: &Configuration) {
    write_conf_state(writer, &configuration.state);
    writer.u64(configuration.epoch);
}

pub(crate) fn read_configuration(reader: &mut Reader) -> Result<Configuration> {
    Ok(Configuration { state: read_conf_state(reader)?, epoch: reader.u64()? })
}

pub(crate) fn read_configuration_without_epoch(reader: &mut Reader) -> Result<Configuration> {
    Ok(Configuration { state: read_conf_state(reader)?, epoch: 0 })
}

pub(crate) fn write_tombstone(writer: &mut Writer, tombstone: Tombstone) {
    writer.u64(tombstone.term);
    writer.u64(tombstone.vote);
}

pub(crate) fn read_tombstone(reader: &mut Reader) -> Result<Tombstone> {
    Ok(Tombstone { term: reader.u64()?, vote: reader.u64()? })
}

impl Configure {
    pub(crate) fn old_write(&self, writer: &mut Writer) {
        writer.u64(self.epoch);
        match self.step {
            Step::Fence => writer.u8(1),
            Step::AddLearner(id) => {
                writer.u8(2);
                writer.u64(id.get());
            }
            Step::RemoveLearner(id) => {
                writer.u8(3);
                writer.u64(id.get());
            }
            Step::Swap { add, remove } => {
                writer.u8(4);
                writer.option(add, |writer, id| writer.u64(id.get()));
                writer.option(remove, |writer, id| writer.u64(id.get()));
            }
            Step::LeaveJoint => writer.u8(5),
        }
    }

    pub(crate) fn old_read(reader: &mut Reader) -> CodecResult<Self> {
        let epoch = reader.u64()?;
        let step = match reader.u8()? {
            1 => Step::Fence,
            2 => Step::AddLearner(read_member(reader)?),
            3 => Step::RemoveLearner(read_member(reader)?),
            4 => Step::Swap { add: reader.option(read_member)?, remove: reader.option(read_member)? },
            5 => Step::LeaveJoint,
            id => return Err(reader.unknown(id)),
        };
        Ok(Self { epoch, step })
    }
}
