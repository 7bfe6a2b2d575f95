//! Encoding of the commands and the state of a restore.

use bytes::Bytes;

use crate::codec::{RecordFormat, Result, encodings};
use crate::partition::codec::Records;
use crate::partition::restore::command::{Command, Progress, Stage, Status};

const RECORD: RecordFormat = RecordFormat { what: "restore", version: 1, usual_bytes: 34 };

encodings! {
    enum Command {
        1 => Begin { id: u64, time_ms: u64, version_base: u64 },
        2 => Load { id: u64, step: u64, records: Records },
        3 => Finish { id: u64, version_base: u64 },
        4 => Cancel,
    }
    struct Status { progress: Progress, bytes: u64 }
    struct Progress { stage: Stage, id: u64, time_ms: u64, step: u64, version_base: u64 }
    enum Stage {
        0 => None,
        1 => Loading,
        2 => Cancelling,
        3 => Finished,
    }
}

/// Encodes the record of a restore.
pub(super) fn encode_progress(progress: &Progress) -> Bytes {
    RECORD.encode(progress)
}

/// Decodes the record of a restore.
pub(super) fn decode_progress(bytes: Bytes) -> Result<Progress> {
    RECORD.decode(bytes)
}
