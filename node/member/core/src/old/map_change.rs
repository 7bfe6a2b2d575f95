//! The handwritten encodings of `map/change.rs`.

use super::{Change, Entry, Reason};
use crate::codec::{Result, Writer};
use crate::group::Configure;
use crate::map::codec::old::{
    read_assignment, read_level, read_map_member, read_move, write_assignment, write_map_member, write_move,
};
use crate::map::policy;
use crate::old::{Reader, read_member};
use annulus_types::id::{GroupId, MemberId, PartitionId};
use annulus_types::member::MAX_REPLICATION_FACTOR;
use bytes::Bytes;

const VERSION_OF_FACTOR: u8 = 3;
const VERSION_OF_LEVEL: u8 = 2;
const VERSION: u8 = 1;
const CHANGE: u8 = 1;
const CONFIGURE: u8 = 2;
const POLICY: u8 = 3;

pub(crate) fn write_change(writer: &mut Writer, change: &Change) {
    writer.u64(change.base);
    writer.u64(change.at_ms);
    write_reason(writer, &change.reason);
    writer.u64(change.fence);
    writer.option(change.members.as_ref(), |writer, members| writer.list(members, write_map_member));
    writer.list(&change.assignments, |writer, (partition, assignment)| {
        writer.u32(partition.0);
        write_assignment(writer, assignment);
    });
    let ids = |writer: &mut Writer, ids: &Vec<MemberId>| writer.list(ids, |writer, id| writer.u64(id.get()));
    writer.option(change.map_voters.as_ref(), ids);
    writer.list(&change.targets, |writer, (partition, target)| {
        writer.u32(partition.0);
        writer.option(target.as_ref(), write_assignment);
    });
    writer.option(change.map_target.as_ref(), ids);
    writer.list(&change.moves, |writer, (group, moving)| {
        writer.u32(group.0);
        writer.option(moving.as_ref(), write_move);
    });
}

pub(crate) fn read_change(
    reader: &mut Reader,
    level: Option<u16>,
    replication_factor: Option<usize>,
) -> Result<Change> {
    Ok(Change {
        base: reader.u64()?,
        at_ms: reader.u64()?,
        reason: read_reason(reader)?,
        fence: reader.u64()?,
        level,
        replication_factor,
        members: reader.option(|reader| reader.list(read_map_member))?,
        assignments: reader.list(|reader| Ok((PartitionId(reader.u32()?), read_assignment(reader)?)))?,
        map_voters: reader.option(|reader| reader.list(read_member))?,
        targets: reader.list(|reader| Ok((PartitionId(reader.u32()?), reader.option(read_assignment)?)))?,
        map_target: reader.option(|reader| reader.list(read_member))?,
        moves: reader.list(|reader| Ok((GroupId(reader.u32()?), reader.option(read_move)?)))?,
    })
}

pub(crate) fn write_factor(writer: &mut Writer, factor: usize) {
    writer.u8(u8::try_from(factor).expect("it is at most MAX_REPLICATION_FACTOR"));
}

pub(crate) fn read_factor(reader: &mut Reader) -> Result<usize> {
    let factor = usize::from(reader.any_u8()?);
    if (1..=MAX_REPLICATION_FACTOR).contains(&factor) { Ok(factor) } else { Err(reader.out_of_range()) }
}

pub(crate) fn write_reason(writer: &mut Writer, reason: &Reason) {
    let mut text = |id: u8, message: &str| {
        writer.u8(id);
        writer.bytes(message.as_bytes());
    };
    match reason {
        Reason::Bootstrap => writer.u8(1),
        Reason::Members(message) => text(2, message),
        Reason::Drain(message) => text(3, message),
        Reason::Undrain(message) => text(4, message),
        Reason::Remove(message) => text(5, message),
        Reason::Balance(message) => text(8, message),
        Reason::Moves { started, finished, cancelled, message } => {
            text(6, message);
            writer.u32(*started);
            writer.u32(*finished);
            writer.u32(*cancelled);
        }
        Reason::Level(level) => {
            writer.u8(7);
            writer.u16(*level);
        }
    }
}

pub(crate) fn read_reason(reader: &mut Reader) -> Result<Reason> {
    Ok(match reader.u8()? {
        1 => Reason::Bootstrap,
        2 => Reason::Members(reader.text()?),
        3 => Reason::Drain(reader.text()?),
        4 => Reason::Undrain(reader.text()?),
        5 => Reason::Remove(reader.text()?),
        6 => {
            let message = reader.text()?;
            let (started, finished, cancelled) = (reader.u32()?, reader.u32()?, reader.u32()?);
            Reason::Moves { started, finished, cancelled, message }
        }
        7 => Reason::Level(reader.u16()?),
        8 => Reason::Balance(reader.text()?),
        id => return Err(reader.unknown(id)),
    })
}

impl Entry {
    pub(crate) fn old_encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(256);
        match self {
            Self::Change(Change { level: Some(level), replication_factor: None, .. }) => {
                writer.u8(VERSION_OF_LEVEL);
                writer.u16(*level);
            }
            Self::Change(Change { level: None, replication_factor: Some(factor), .. }) => {
                writer.u8(VERSION_OF_FACTOR);
                write_factor(&mut writer, *factor);
            }
            Self::Change(Change { level: None, .. }) | Self::Configure(_) | Self::Policy(_) => writer.u8(VERSION),
            Self::Change(_) => unreachable!("no change raises the level and changes the replication factor"),
        }
        match self {
            Self::Change(change) => {
                writer.u8(CHANGE);
                write_change(&mut writer, change);
            }
            Self::Configure(configure) => {
                writer.u8(CONFIGURE);
                configure.old_write(&mut writer);
            }
            Self::Policy(replace) => {
                writer.u8(POLICY);
                replace.old_write(&mut writer);
            }
        }
        writer.finish()
    }

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "map entry");
        let version = reader.version(VERSION_OF_FACTOR)?;
        let level = (version == VERSION_OF_LEVEL).then(|| read_level(&mut reader)).transpose()?;
        let factor = (version == VERSION_OF_FACTOR).then(|| read_factor(&mut reader)).transpose()?;
        let entry = match reader.u8()? {
            CHANGE => Self::Change(read_change(&mut reader, level, factor)?),
            POLICY if version == VERSION => Self::Policy(policy::Replace::old_read(&mut reader)?),
            CONFIGURE if version == VERSION => Self::Configure(Configure::old_read(&mut reader)?),
            id => return Err(reader.unknown(id)),
        };
        reader.end()?;
        Ok(entry)
    }
}
