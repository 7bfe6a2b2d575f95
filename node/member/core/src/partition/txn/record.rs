//! Stored records of open and finished transactions.

use annulus_types::id::PartitionId;
use bytes::Bytes;

use crate::codec::{RecordFormat, Result, encodings};
use crate::partition::txn::codec::{KeptResults, Participants};
use crate::partition::txn::command::{Decision, Part};

const OPEN: RecordFormat = RecordFormat { what: "open transaction", version: 1, usual_bytes: 256 };
const FINISHED: RecordFormat = RecordFormat { what: "finished transaction", version: 1, usual_bytes: 64 };

/// An open attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRecord {
    pub(super) priority: u64,
    pub(super) digest: [u8; 32],
    pub(super) anchor: PartitionId,
    pub(super) participants: Vec<PartitionId>,
    /// Time of the prepare or the decision, on the partition clock.
    pub(super) since_ms: u64,
    pub(super) state: State,
}

/// The stage of an open attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    Prepared {
        /// Index of the prepare entry. It becomes the version of the written keys.
        index: u64,
        /// Whether the conditions in this partition hold.
        holds: bool,
        part: Part,
    },
    /// Decided, but other participants may not have the decision yet.
    Decided {
        decision: Decision,
        /// The encoded results, if they are small enough to store.
        results: Option<Bytes>,
    },
}

/// A finished attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedRecord {
    pub(super) decision: Decision,
    pub(super) digest: [u8; 32],
    pub(super) results: Option<Bytes>,
    /// Expiry time on the partition clock.
    pub(super) deadline_ms: u64,
}

encodings! {
    struct OpenRecord {
        priority: u64, digest: [u8; 32], anchor: PartitionId, participants: Participants, since_ms: u64, state: State,
    }
    enum State {
        1 => Prepared { index: u64, holds: bool, part: Part },
        2 => Decided { decision: Decision, results: Option<KeptResults> },
    }
    struct FinishedRecord { decision: Decision, digest: [u8; 32], results: Option<KeptResults>, deadline_ms: u64 }
}

impl OpenRecord {
    pub(crate) fn encode(&self) -> Bytes {
        OPEN.encode(self)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        OPEN.decode(bytes)
    }
}

impl FinishedRecord {
    pub(super) fn encode(&self) -> Bytes {
        FINISHED.encode(self)
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self> {
        FINISHED.decode(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::pinned::Examples;

    #[test]
    fn records_keep_their_bytes() {
        Examples::new(include_str!("../../../tests/fixtures/pinned/transactions.txt"))
            .record("open", OpenRecord::encode, OpenRecord::decode)
            .record("finished", FinishedRecord::encode, FinishedRecord::decode)
            .finish();
    }
}
