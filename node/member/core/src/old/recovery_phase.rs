//! The handwritten encodings of `recovery/phase.rs`.

use super::Phase;
use crate::codec;
use crate::codec::Writer;
use crate::old::Reader;

impl Phase {
    pub(crate) fn old_write(self, writer: &mut Writer) {
        match self {
            Self::Normal => writer.u8(1),
            Self::Paused(number) => {
                writer.u8(2);
                writer.u32(number);
            }
            Self::GivenUp => writer.u8(3),
        }
    }

    pub(crate) fn old_read(reader: &mut Reader) -> codec::Result<Self> {
        match reader.u8()? {
            1 => Ok(Self::Normal),
            2 => Ok(Self::Paused(reader.u32()?)),
            3 => Ok(Self::GivenUp),
            id => Err(reader.unknown(id)),
        }
    }
}
