//! The handwritten encodings of `map/policy.rs`.

use super::{Outcome, Record, Replace};
use crate::codec::{Result, Writer};
use crate::old::Reader;

const FORMAT: u8 = 1;

impl Record {
    pub(crate) fn old_write(&self, writer: &mut Writer) {
        writer.u8(FORMAT);
        writer.u64(self.stamp.version);
        writer.bytes(&self.document);
    }

    pub(crate) fn old_read(reader: &mut Reader) -> Result<Self> {
        reader.version(FORMAT)?;
        Ok(Self::new(reader.u64()?, reader.bytes()?))
    }
}

impl Replace {
    pub(crate) fn old_write(&self, writer: &mut Writer) {
        writer.option(self.fence, Writer::u64);
        writer.u64(self.base);
        self.record.old_write(writer);
    }

    pub(crate) fn old_read(reader: &mut Reader) -> Result<Self> {
        Ok(Self { fence: reader.option(Reader::u64)?, base: reader.u64()?, record: Record::old_read(reader)? })
    }
}

impl Outcome {
    pub(crate) fn old_write(self, writer: &mut Writer) {
        match self {
            Self::Replaced => writer.u8(1),
            Self::Conflict(version) => {
                writer.u8(2);
                writer.u64(version);
            }
            Self::StaleFence(highest) => {
                writer.u8(3);
                writer.u64(highest);
            }
        }
    }

    pub(crate) fn old_read(reader: &mut Reader) -> Result<Self> {
        match reader.u8()? {
            1 => Ok(Self::Replaced),
            2 => Ok(Self::Conflict(reader.u64()?)),
            3 => Ok(Self::StaleFence(reader.u64()?)),
            id => Err(reader.unknown(id)),
        }
    }
}
