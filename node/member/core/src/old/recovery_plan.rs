//! The handwritten encodings of `recovery/plan.rs`.

use super::Plan;
use crate::codec;
use crate::codec::Writer;
use crate::group::old::{read_position, write_position};
use crate::map::Map;
use crate::old::Reader;
use std::sync::Arc;

impl Plan {
    pub(crate) fn old_write(&self, writer: &mut Writer) {
        writer.bytes(&self.map.old_encode());
        write_position(writer, self.position);
        writer.u64(self.at_ms);
        writer.bytes(self.message.as_bytes());
    }

    pub(crate) fn old_read(reader: &mut Reader) -> codec::Result<Self> {
        let map = Arc::new(Map::old_decode(reader.map_bytes()?)?);
        Ok(Self { map, position: read_position(reader)?, at_ms: reader.u64()?, message: reader.text()? })
    }
}
