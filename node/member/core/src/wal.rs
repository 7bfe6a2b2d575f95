//! The payload of a WAL record: the writes of one round.

use annulus_types::id::GroupId;
use bytes::Bytes;
use raft::eraftpb::{Entry, HardState};

use crate::codec::{Codec, Omitted, Reader, Result, Writer, encodings};
use crate::group::{Configuration, LogPosition, Tombstone, WithoutEpoch};
use crate::recovery::Plan;
use crate::replica::{GroupWrite, Installed, Rebased, Staged};

const INSTALLED: u8 = 1;
/// Only from format level 4.
const REBASED: u8 = 2;

encodings! {
    struct Staged { generation: u32, first: bool, records: Vec<(Bytes, Bytes)> }
    struct Installed { generation: u32, position: LogPosition, configuration: Configuration }
    struct InstalledVersion1 for Installed { generation: u32, position: LogPosition, configuration: WithoutEpoch }
    struct Rebased { position: LogPosition, configuration: Configuration, plan: Option<Plan> }
    struct HardState { term: u64, vote: u64, commit: u64, unknown_fields: Omitted, cached_size: Omitted }
}

/// Encodes the writes of a round.
pub fn write_groups(writer: &mut Writer, groups: &[GroupWrite]) {
    writer.list(groups, |writer, write| {
        writer.u32(write.group.0);
        writer.option(write.dropped.as_ref(), Tombstone::write);
        writer.list(&write.staged, Staged::write);
        match (&write.installed, &write.rebased) {
            (None, None) => writer.u8(0),
            (Some(installed), None) => {
                writer.u8(INSTALLED);
                Installed::write(writer, installed);
            }
            (None, Some(rebased)) => {
                writer.u8(REBASED);
                Rebased::write(writer, rebased);
            }
            (Some(_), Some(_)) => unreachable!("a paused replica installs no snapshot"),
        }
        writer.option(write.log_start.as_ref(), LogPosition::write);
        writer.option(write.hard_state.as_ref(), HardState::write);
        writer.list(&write.entries, Entry::write);
    });
}

/// Current version of the encoding. Version 1 had no tombstones and no configuration epochs.
pub const VERSION: u8 = 2;

/// Decodes the writes of a round in the given version.
pub fn read_groups(payload: Bytes, version: u8) -> Result<Vec<GroupWrite>> {
    let mut reader = Reader::new(payload, "WAL record");
    let groups = reader.list(|reader| read_group(reader, version))?;
    reader.end()?;
    Ok(groups)
}

fn read_group(reader: &mut Reader, version: u8) -> Result<GroupWrite> {
    let mut write = GroupWrite::new(GroupId(reader.u32()?));
    write.dropped = if version == 1 { None } else { reader.option(Tombstone::read)? };
    write.staged = reader.list(Staged::read)?;
    match reader.u8()? {
        0 => {}
        INSTALLED if version == 1 => write.installed = Some(InstalledVersion1::read(reader)?),
        INSTALLED => write.installed = Some(Installed::read(reader)?),
        REBASED => write.rebased = Some(Box::new(Rebased::read(reader)?)),
        _ => return Err(reader.out_of_range()),
    }
    write.log_start = reader.option(LogPosition::read)?;
    write.hard_state = reader.option(HardState::read)?;
    write.entries = reader.list(Entry::read)?;
    Ok(write)
}
