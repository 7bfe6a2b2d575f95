//! Encoding of the commands that restore a keyspace, and of their results.

use annulus_types::keyspace_record::{KeyState, Row};

use crate::codec::{Reader, Result, Writer};
use crate::partition::keyspace::codec::fields::{read_lease, read_settings, write_lease, write_settings};
use crate::partition::keyspace::request::{Load, LoadMode};
use crate::partition::keyspace::response::Loaded;
use crate::partition::tallies::{read_tally, write_tally};

pub(crate) fn write_mode(writer: &mut Writer, mode: LoadMode) {
    writer.u8(match mode {
        LoadMode::New => 1,
        LoadMode::Replace => 2,
        LoadMode::Store => 3,
        LoadMode::Import { replaces: false } => 4,
        LoadMode::Import { replaces: true } => 5,
    });
}

pub(crate) fn read_mode(reader: &mut Reader) -> Result<LoadMode> {
    Ok(match reader.u8()? {
        1 => LoadMode::New,
        2 => LoadMode::Replace,
        3 => LoadMode::Store,
        4 => LoadMode::Import { replaces: false },
        5 => LoadMode::Import { replaces: true },
        id => return Err(reader.unknown(id)),
    })
}

pub(super) fn write_load(writer: &mut Writer, load: &Load) {
    match load {
        Load::Begin { restore, mode, settings } => {
            writer.u8(1);
            writer.u64(*restore);
            write_mode(writer, *mode);
            write_settings(writer, *settings);
        }
        Load::Rows { id, step, rows } => {
            writer.u8(2);
            writer.u64(*id);
            writer.u64(*step);
            writer.list(rows, write_row);
        }
        Load::Finish { id, tally, version_base } => {
            writer.u8(3);
            writer.u64(*id);
            write_tally(writer, *tally);
            writer.u64(*version_base);
        }
        Load::Cancel { id } => {
            writer.u8(4);
            writer.u64(*id);
        }
    }
}

pub(super) fn read_load(reader: &mut Reader) -> Result<Load> {
    Ok(match reader.u8()? {
        1 => Load::Begin { restore: reader.u64()?, mode: read_mode(reader)?, settings: read_settings(reader)? },
        2 => Load::Rows { id: reader.u64()?, step: reader.u64()?, rows: reader.list(read_row)? },
        3 => Load::Finish { id: reader.u64()?, tally: read_tally(reader)?, version_base: reader.u64()? },
        4 => Load::Cancel { id: reader.u64()? },
        id => return Err(reader.unknown(id)),
    })
}

pub(super) fn write_row(writer: &mut Writer, row: &Row) {
    match row {
        Row::Lease { lease, ttl_ms } => {
            writer.u8(1);
            write_lease(writer, *lease);
            writer.option(*ttl_ms, Writer::u64);
        }
        Row::Key { key, state } => {
            writer.u8(2);
            writer.bytes(key);
            writer.option(state.as_ref(), |writer, state| {
                for number in [state.create_revision, state.mod_revision, state.version] {
                    writer.u64(number);
                }
                write_lease(writer, state.lease);
                writer.bytes(&state.value);
            });
        }
    }
}

pub(super) fn read_row(reader: &mut Reader) -> Result<Row> {
    let state = |reader: &mut Reader| {
        let (create_revision, mod_revision, version) = (reader.u64()?, reader.u64()?, reader.u64()?);
        Ok(KeyState { create_revision, mod_revision, version, lease: read_lease(reader)?, value: reader.bytes()? })
    };
    Ok(match reader.u8()? {
        1 => Row::Lease { lease: read_lease(reader)?, ttl_ms: reader.option(Reader::u64)? },
        2 => Row::Key { key: reader.bytes()?, state: reader.option(state)? },
        id => return Err(reader.unknown(id)),
    })
}

pub(super) fn write_loaded(writer: &mut Writer, loaded: Loaded) {
    match loaded {
        Loaded::Loading { id, step } => {
            writer.u8(1);
            writer.u64(id);
            writer.u64(step);
        }
        Loaded::Serving => writer.u8(2),
        Loaded::Gone => writer.u8(3),
        Loaded::Mismatch => writer.u8(4),
    }
}

pub(super) fn read_loaded(reader: &mut Reader) -> Result<Loaded> {
    Ok(match reader.u8()? {
        1 => Loaded::Loading { id: reader.u64()?, step: reader.u64()? },
        2 => Loaded::Serving,
        3 => Loaded::Gone,
        4 => Loaded::Mismatch,
        id => return Err(reader.unknown(id)),
    })
}
