//! Encoding of transaction commands and outcomes. Commands are stored as log entries (see `docs/storage.md`). Outcomes
//! are only sent between members.

use annulus_types::id::PartitionId;
use annulus_types::key::Key;
use annulus_types::lock;
use annulus_types::txn::{MAX_OPERATIONS, Name};
use bytes::Bytes;

use crate::codec::{Codec, Omitted, Reader, Result, Writer, encodings};
use crate::partition::codec::{Ttl, Value};
use crate::partition::command::Item;
use crate::partition::fence::Fence;
use crate::partition::txn::command::{
    Action, Alone, Check, Command, Condition, Decision, Done, FailedConditions, FinishResult, FinishStep, Finished, Id,
    Known, LockHeld, MAX_KEPT_RESULTS_BYTES, Outcome, Part, Pointer, Prepare, Prepared, View,
};

/// Precedes an outcome that has failed conditions. Only from format level 10.
const WITH_FAILED_CONDITIONS: u8 = 14;

// Commands.
encodings! {
    convert Name { Bytes, |name| name.bytes(), |bytes| Name::stored(bytes).ok() }
    struct Id { name: Name, coordinator: u64, attempt: u32 }
    pub(super) check KeptResults for Bytes { |results| results.len() <= MAX_KEPT_RESULTS_BYTES }
    pub(crate) check Participants for Vec<PartitionId> {
        |partitions| partitions.is_sorted_by(|a, b| a < b) && partitions.len() <= MAX_OPERATIONS
    }

    enum Command {
        1 => Alone(alone: Alone),
        2 => Prepare(prepare: Prepare),
        3 => Probe(id: Id),
        4 => Finish(steps: Vec<FinishStep>),
    }
    struct Alone { id: Id, digest: [u8; 32], part: Part }
    struct Prepare {
        id: Id, priority: u64, digest: [u8; 32], anchor: PartitionId, participants: Participants, without_else: bool,
        is_patient: bool, part: Part,
    }
    enum FinishStep {
        1 => Decide { id: Id, decision: Decision, results: Option<KeptResults> },
        2 => Resolve { id: Id, decision: Decision },
        3 => Close { id: Id },
    }
    enum Decision {
        1 => Then,
        2 => Otherwise,
        3 => Abort,
    }

    struct Part {
        conditions: Vec<Condition>, locks: Vec<LockHeld>, then: Vec<Action>, otherwise: Vec<Action>,
        fence: Option<Fence>
        where conditions.len() + locks.len() + then.len() + otherwise.len() <= MAX_OPERATIONS
    }
    struct Condition { key: Key, check: Check }
    enum Check {
        1 => Version(version: u64),
        2 => Exists(exists: bool),
        3 => Value(value: Bytes),
    }
    struct LockHeld { lock: lock::Name, token: u64 }
    enum Action {
        1 => Put { key: Key, ttl_ms: Option<Ttl>, value: Value },
        2 => Delete { key: Key },
        3 => Get { key: Key },
        4 => Update { key: Key, value: Value },
        5 => Increment { key: Key, by: i64 },
    }
}

// Outcomes and views.
encodings! {
    /// An outcome without its failed conditions, which precede it.
    enum PlainOutcome for Outcome {
        1 => Done { decision: Decision, results: Vec<Done>, failed: Omitted },
        2 => Prepared(prepared: Prepared),
        3 => ConditionFailed(failed: Omitted),
        4 => Blocked { by: Pointer, waits: bool },
        5 => Finished(finished: Finished),
        6 => UnderWay(pointer: Pointer),
        7 => NameConflict,
        8 => StaleFence { newest: Option<u64> },
        9 => TooManyFences,
        10 => TooManyOpen,
        11 => ReadsTooMuch,
        12 => Finish(results: Vec<FinishResult>),
        13 => NotANumber;
        reserved WITH_FAILED_CONDITIONS
    }
    struct Prepared { holds: bool, failed: Omitted, then: Vec<Done>, otherwise: Vec<Done>, participants: Participants }
    struct Finished { id: Id, decision: Decision, results: Option<KeptResults>, participants: Participants }
    struct Pointer { id: Id, anchor: PartitionId }
    enum Done {
        1 => Put(version: u64),
        2 => Deleted(existed: bool),
        3 => Got(item: Option<Item>),
        4 => Incremented { version: u64, number: i64 },
    }
    enum FinishResult {
        1 => Decided(decision: Decision),
        2 => Done,
        3 => Unknown,
        4 => Other { id: Id, decision: Option<Decision> },
    }

    enum Known {
        1 => Open(view: View),
        2 => Finished(finished: Finished),
    }
    struct View { pointer: Pointer, participants: Participants, decision: Option<Decision>, age_ms: u64, keys: u32 }
}

impl Codec for Outcome {
    fn write(writer: &mut Writer, outcome: &Self) {
        if !outcome.failed().is_empty() {
            writer.u8(WITH_FAILED_CONDITIONS);
            outcome.failed().0.into_iter().for_each(|bits| writer.u64(bits));
        }
        PlainOutcome::write(writer, outcome);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        if reader.peek()? != WITH_FAILED_CONDITIONS {
            return PlainOutcome::read(reader);
        }
        reader.u8()?;
        let failed = FailedConditions([reader.u64()?, reader.u64()?]);
        // Only the first three rows have conditions.
        if reader.peek()? > 3 || failed.is_empty() {
            return Err(reader.out_of_range());
        }
        match PlainOutcome::read(reader)? {
            Self::Done { decision, results, .. } => Ok(Self::Done { decision, results, failed }),
            Self::Prepared(prepared) => Ok(Self::Prepared(Prepared { failed, ..prepared })),
            Self::ConditionFailed(_) => Ok(Self::ConditionFailed(failed)),
            _ => Err(reader.out_of_range()),
        }
    }
}

/// Writes one partition's part of a transaction.
pub fn write_part(writer: &mut Writer, part: &Part) {
    Part::write(writer, part);
}

/// Writes the results of operations.
pub fn write_dones(writer: &mut Writer, results: &[Done]) {
    writer.list(results, Done::write);
}

/// Reads the results of operations.
pub fn read_dones(reader: &mut Reader) -> Result<Vec<Done>> {
    reader.list(Done::read)
}
