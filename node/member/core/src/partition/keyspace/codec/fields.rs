//! Encoding of the fields that records, requests and responses share.

use annulus_types::keyspace::{Name, Settings};

use crate::codec::{Reader, Result, Writer};
use crate::partition::keyspace::model::{Head, LeaseId, Position, View};

/// Reads the name of a keyspace.
pub fn read_name(reader: &mut Reader) -> Result<Name> {
    Name::new(reader.bytes()?).map_err(|_| reader.out_of_range())
}

pub(crate) fn write_settings(writer: &mut Writer, settings: Settings) {
    writer.u64(settings.quota_bytes);
    writer.u64(settings.history_ms);
}

pub(crate) fn read_settings(reader: &mut Reader) -> Result<Settings> {
    Ok(Settings { quota_bytes: reader.u64()?, history_ms: reader.u64()? })
}

pub(crate) fn write_lease(writer: &mut Writer, lease: LeaseId) {
    writer.u64(lease.cast_unsigned());
}

pub(crate) fn read_lease(reader: &mut Reader) -> Result<LeaseId> {
    reader.u64().map(u64::cast_signed)
}

pub(crate) fn write_position(writer: &mut Writer, position: Position) {
    writer.u64(position.revision);
    writer.u32(position.operation);
    writer.u32(position.number);
}

pub(crate) fn read_position(reader: &mut Reader) -> Result<Position> {
    Ok(Position { revision: reader.u64()?, operation: reader.u32()?, number: reader.u32()? })
}

pub(super) fn write_view(writer: &mut Writer, view: &View) {
    writer.u64(view.id);
    write_position(writer, view.before);
}

pub(super) fn read_view(reader: &mut Reader) -> Result<View> {
    Ok(View { id: reader.u64()?, before: read_position(reader)? })
}

pub(crate) fn write_head(writer: &mut Writer, head: &Head) {
    write_position(writer, head.position);
    writer.u64(head.create_revision);
    writer.u64(head.version);
    write_lease(writer, head.lease);
    writer.u32(head.value_bytes);
}

pub(super) fn read_head(reader: &mut Reader) -> Result<Head> {
    let (position, create_revision, version) = (read_position(reader)?, reader.u64()?, reader.u64()?);
    Ok(Head { position, create_revision, version, lease: read_lease(reader)?, value_bytes: reader.u32()? })
}
