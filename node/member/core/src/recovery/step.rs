//! Requests of the coordinator. A member responds to each with its survey.

use annulus_types::id::MemberId;
use bytes::Bytes;

use crate::codec::{Reader, Result, Writer, read_member};
use crate::recovery::plan::Plan;

const VERSION: u8 = 1;

/// One step of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Changes nothing.
    Survey,
    /// Pauses the member for the recovery with this number.
    Pause(u32),
    /// Continues with this plan.
    Finish(Plan),
}

/// A step for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The receiver. Another member may have its address by now.
    pub member: MemberId,
    pub step: Step,
}

impl Request {
    /// Encodes the request with a version byte.
    pub fn encode(&self) -> Bytes {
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
                plan.write(&mut writer);
            }
        }
        writer.finish()
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "step of a recovery");
        reader.version(VERSION)?;
        let member = read_member(&mut reader)?;
        let step = match reader.u8()? {
            1 => Step::Survey,
            2 => Step::Pause(reader.u32()?),
            3 => Step::Finish(Plan::read(&mut reader)?),
            id => return Err(reader.unknown(id)),
        };
        reader.end()?;
        Ok(Self { member, step })
    }
}
