//! Encoding of the commands and the state of a restore.

use bytes::Bytes;

use crate::codec::{RecordFormat, Result, encodings};
use crate::partition::codec::Records;
use crate::partition::restore::command::{Command, Progress, Stage, Status};

const RECORD: RecordFormat = RecordFormat { what: "restore", version: 1, usual_bytes: 34 };
const ORIGIN: RecordFormat = RecordFormat { what: "origin", version: 1, usual_bytes: 10 };

/// The facts from which a partition knows whether a new keyspace can have had a predecessor.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Origin {
    pub(super) first_version: u64,
    pub(super) has_deleted_keyspace: bool,
}

impl Origin {
    pub(super) fn encode(&self) -> Bytes {
        ORIGIN.encode(self)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        ORIGIN.decode(bytes)
    }
}

encodings! {
    struct Origin { first_version: u64, has_deleted_keyspace: bool }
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
