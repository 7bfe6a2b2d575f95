//! The handwritten encodings of `recovery/step.rs`.

use super::{Request, Step};
use crate::codec::{Result, Writer};
use crate::old::{Reader, read_member};
use crate::recovery::plan::Plan;
use bytes::Bytes;

const VERSION: u8 = 1;

impl Request {
    pub(crate) fn old_encode(&self) -> Bytes {
        let mut writer = Writer::default();
        writer.u8(VERSION);
        writer.u64(self.member.get());
        match &self.step {
            Step::Survey => writer.u8(1),
            Step::Pause(number) => {
                writer.u8(2);
                writer.u32(*number);
            }
            Step::Finish(plan) => {
                writer.u8(3);
                plan.old_write(&mut writer);
            }
        }
        writer.finish()
    }

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "step of a recovery");
        reader.version(VERSION)?;
        let member = read_member(&mut reader)?;
        let step = match reader.u8()? {
            1 => Step::Survey,
            2 => Step::Pause(reader.u32()?),
            3 => Step::Finish(Plan::old_read(&mut reader)?),
            id => return Err(reader.unknown(id)),
        };
        reader.end()?;
        Ok(Self { member, step })
    }
}
