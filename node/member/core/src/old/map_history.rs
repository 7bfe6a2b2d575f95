//! The handwritten encodings of `map/history.rs`.

use super::Event;
use crate::codec;
use crate::codec::Writer;
use crate::map::change::old::{read_reason, write_reason};
use crate::old::Reader;

pub(crate) fn write_event(writer: &mut Writer, event: &Event) {
    writer.u64(event.first_epoch);
    writer.u64(event.epoch);
    writer.u64(event.at_ms);
    writer.u64(event.fence);
    write_reason(writer, &event.reason);
}

pub(crate) fn read_event(reader: &mut Reader) -> codec::Result<Event> {
    Ok(Event {
        first_epoch: reader.u64()?,
        epoch: reader.u64()?,
        at_ms: reader.u64()?,
        fence: reader.u64()?,
        reason: read_reason(reader)?,
    })
}
