//! Encoding of checks. Commands and the progress are also stored.

use annulus_types::id::MemberId;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::{RecordFormat, Result, encodings};
use crate::partition::check::command::{Command, Finding, Progress, Report, Status, Verdict};

const RECORD: RecordFormat = RecordFormat { what: "progress of checks", version: 1, usual_bytes: 64 };

encodings! {
    enum Command {
        1 => Count,
        2 => Request,
        3 => Start,
        4 => Finish(verdict: Verdict),
    }
    struct Verdict {
        at_ms: u64, different: Vec<MemberId>, missing: Vec<MemberId>, is_disputed: bool, is_miscounted: bool,
    }
    struct Progress {
        uncounted: Option<Bytes>, is_requested: bool, is_running: bool, is_urgent: bool, complete_ms: Option<u64>,
        last: Option<Verdict>,
    }
    struct Status { is_pending: bool, complete_ms: Option<u64>, last: Option<Verdict>, bytes: u64 }
    enum Report {
        1 => Wanted,
        2 => Reading,
        3 => Found(finding: Finding),
        4 => Unavailable,
        5 => SnapshotRejected,
    }
    struct Finding { records: Tally, is_consistent: bool }
}

/// Encodes the record of a partition's checks.
pub(super) fn encode_progress(progress: &Progress) -> Bytes {
    RECORD.encode(progress)
}

/// Decodes the record of a partition's checks.
pub(super) fn decode_progress(bytes: Bytes) -> Result<Progress> {
    RECORD.decode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::pinned::Examples;

    #[test]
    fn records_keep_their_bytes() {
        Examples::new(include_str!("../../../tests/fixtures/pinned/checks.txt"))
            .record("progress", encode_progress, decode_progress)
            .finish();
    }
}
