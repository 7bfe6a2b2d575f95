//! The history of client operations in virtual time, which is the input of the checkers.
//!
//! A write without a response may take effect at any time after it was invoked, or never. A rejected write must never
//! take effect, so reading its value is a violation.

use annulus_core::partition::{Condition, Outcome};
use bytes::{BufMut, Bytes, BytesMut};

/// Index into [`History::writes`]. Each put embeds its id in its value.
pub type WriteId = u32;

/// A value as it was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Seen {
    pub write: WriteId,
    pub version: u64,
}

/// The kind of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Put this write's own value.
    Put {
        ttl_ms: Option<u64>,
    },
    Delete,
}

/// The token of a lock, carried by a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence {
    /// The number of the lock.
    pub lock: usize,
    pub token: u64,
}

/// A recorded put or delete.
#[derive(Debug, Clone)]
pub struct Write {
    /// The number of the key.
    pub key: usize,
    pub condition: Condition,
    pub change: Change,
    pub fence: Option<Fence>,
    pub invoked: u64,
    /// The time and outcome of the response.
    pub answer: Option<(u64, Outcome)>,
    /// For a put in a committed transaction: the time of the response, and the version.
    pub committed: Option<(u64, u64)>,
    /// The write definitely had no effect.
    pub refused: bool,
}

/// A linearizable read, which takes effect between `invoked` and `returned`.
#[derive(Debug, Clone, Copy)]
pub struct Read {
    /// The number of the key.
    pub key: usize,
    pub invoked: u64,
    pub returned: u64,
    pub seen: Option<Seen>,
}

/// A read of one replica's local state.
#[derive(Debug, Clone, Copy)]
pub struct StaleRead {
    /// The number of the key.
    pub key: usize,
    pub returned: u64,
    pub seen: Option<Seen>,
}

/// All key operations of a run.
#[derive(Debug, Default)]
pub struct History {
    /// All writes, by id.
    pub writes: Vec<Write>,
    /// Completed reads. A scan counts as one read per key.
    pub reads: Vec<Read>,
    /// Completed stale reads. A scan counts as one read per key.
    pub stale: Vec<StaleRead>,
}

impl History {
    /// Records the start of a write.
    pub fn invoke(
        &mut self,
        now: u64,
        key: usize,
        condition: Condition,
        change: Change,
        fence: Option<Fence>,
    ) -> WriteId {
        let id = u32::try_from(self.writes.len()).expect("few writes");
        self.writes.push(Write {
            key,
            condition,
            change,
            fence,
            invoked: now,
            answer: None,
            committed: None,
            refused: false,
        });
        id
    }

    /// Records the response to a write.
    pub fn answer(&mut self, id: WriteId, now: u64, outcome: Outcome) {
        self.writes[id as usize].answer = Some((now, outcome));
    }

    /// Records a put of a committed transaction. Its response does not show whether the key existed before.
    pub fn commit(&mut self, id: WriteId, now: u64, version: u64) {
        self.writes[id as usize].committed = Some((now, version));
    }

    /// Records that a write had no effect and never will.
    pub fn refuse(&mut self, id: WriteId) {
        self.writes[id as usize].refused = true;
    }
}

/// Removes the remaining TTL from an outcome, because it differs between retries.
pub fn without_ttl(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Written { version, created, .. } => Outcome::Written { version, created, ttl_ms: None },
        other => other,
    }
}

/// Returns the value of a write, which encodes the write's id and the length.
pub fn value_of(write: WriteId, bytes: usize) -> Bytes {
    let mut value = BytesMut::with_capacity(8 + bytes);
    value.put_u32(write);
    value.put_u32(u32::try_from(bytes).expect("values are small"));
    value.put_bytes(filler(write), bytes);
    value.freeze()
}

/// Returns the id that is encoded in a value, or `None` if the value is malformed.
pub fn write_of(value: &Bytes) -> Option<WriteId> {
    let write = u32::from_be_bytes(value.get(..4)?.try_into().ok()?);
    let bytes = u32::from_be_bytes(value.get(4..8)?.try_into().ok()?);
    let rest = &value[8..];
    (rest.len() == bytes as usize && rest.iter().all(|byte| *byte == filler(write))).then_some(write)
}

fn filler(write: WriteId) -> u8 {
    u8::try_from(write % 251).expect("less than 251")
}
