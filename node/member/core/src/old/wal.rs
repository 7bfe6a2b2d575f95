//! The handwritten encodings of `wal.rs`.

use crate::codec::{Result, Writer};
use crate::group::old::{
    read_configuration, read_configuration_without_epoch, read_position, read_tombstone, write_configuration,
    write_position, write_tombstone,
};
use crate::message::old::{read_entry, read_records, write_entry, write_records};
use crate::old::Reader;
use crate::recovery::Plan;
use crate::replica::{GroupWrite, Installed, Rebased, Staged};
use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::HardState;

const INSTALLED: u8 = 1;
const REBASED: u8 = 2;

pub(crate) fn write_groups(writer: &mut Writer, groups: &[GroupWrite]) {
    writer.list(groups, |writer, write| {
        writer.u32(write.group.0);
        writer.option(write.dropped, write_tombstone);
        writer.list(&write.staged, |writer, staged| {
            writer.u32(staged.generation);
            writer.bool(staged.first);
            write_records(writer, &staged.records);
        });
        match (&write.installed, &write.rebased) {
            (None, None) => writer.u8(0),
            (Some(installed), None) => {
                writer.u8(INSTALLED);
                writer.u32(installed.generation);
                write_position(writer, installed.position);
                write_configuration(writer, &installed.configuration);
            }
            (None, Some(rebased)) => {
                writer.u8(REBASED);
                write_position(writer, rebased.position);
                write_configuration(writer, &rebased.configuration);
                writer.option(rebased.plan.as_ref(), |writer, plan| plan.old_write(writer));
            }
            (Some(_), Some(_)) => unreachable!("a paused replica installs no snapshot"),
        }
        writer.option(write.log_start, write_position);
        writer.option(write.hard_state.as_ref(), |writer, hard| {
            writer.u64(hard.term);
            writer.u64(hard.vote);
            writer.u64(hard.commit);
        });
        writer.list(&write.entries, write_entry);
    });
}

pub(crate) fn read_groups(payload: Bytes, version: u8) -> Result<Vec<GroupWrite>> {
    let mut reader = Reader::new(payload, "WAL record");
    let groups = reader.list(|reader| read_group(reader, version))?;
    reader.end()?;
    Ok(groups)
}

fn read_group(reader: &mut Reader, version: u8) -> Result<GroupWrite> {
    let mut write = GroupWrite::new(GroupId(reader.u32()?));
    write.dropped = if version == 1 { None } else { reader.option(read_tombstone)? };
    write.staged = reader.list(|reader| {
        Ok(Staged { generation: reader.u32()?, first: reader.bool()?, records: read_records(reader)? })
    })?;
    match reader.u8()? {
        0 => {}
        INSTALLED => {
            let (generation, position) = (reader.u32()?, read_position(reader)?);
            let configuration = match version {
                1 => read_configuration_without_epoch(reader)?,
                _ => read_configuration(reader)?,
            };
            write.installed = Some(Installed { generation, position, configuration });
        }
        REBASED => {
            let (position, configuration) = (read_position(reader)?, read_configuration(reader)?);
            write.rebased = Some(Box::new(Rebased { position, configuration, plan: reader.option(Plan::old_read)? }));
        }
        _ => return Err(reader.out_of_range()),
    }
    write.log_start = reader.option(read_position)?;
    write.hard_state = reader.option(|reader| {
        Ok(HardState { term: reader.u64()?, vote: reader.u64()?, commit: reader.u64()?, ..HardState::default() })
    })?;
    write.entries = reader.list(read_entry)?;
    Ok(write)
}
