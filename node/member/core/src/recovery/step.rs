//! Requests of the coordinator. A member responds to each with its survey.

use annulus_types::id::MemberId;
use bytes::Bytes;

use crate::codec::{RecordFormat, Result, encodings};
use crate::recovery::plan::Plan;

const FORMAT: RecordFormat = RecordFormat { what: "step of a recovery", version: 1, usual_bytes: 0 };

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

encodings! {
    struct Request { member: MemberId, step: Step }
    enum Step {
        1 => Survey,
        2 => Pause(number: u32),
        3 => Finish(plan: Plan),
    }
}

impl Request {
    /// Encodes the request with a version byte.
    pub fn encode(&self) -> Bytes {
        FORMAT.encode(self)
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: Bytes) -> Result<Self> {
        FORMAT.decode(bytes)
    }
}
