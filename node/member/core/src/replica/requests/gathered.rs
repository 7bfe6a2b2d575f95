//! Gathers the writes that a partition gets in one round, so that they share a log entry.
//!
//! # Invariants
//!
//! - The writes are proposed in the round in which they arrive, and before the command of any later request.
//! - The writes of an entry have different keys, because they all get the version of that entry.

use crate::bugs::{Bug, planted};
use crate::partition::{Command, Write};
use crate::replica::waiting::Caller;

/// Maximum number of writes in an entry. More would save little, and the entry waits for the pages of all of them.
const MAX_WRITES: usize = 32;
/// Maximum size of the keys and values of an entry with several writes.
const MAX_BYTES: usize = 32 * 1024;

/// Writes that are admitted, but not proposed.
#[derive(Debug, Default)]
pub struct Gathered {
    writes: Vec<Write>,
    /// The caller of each write.
    callers: Vec<Caller>,
    bytes: usize,
}

impl Gathered {
    /// Number of writes.
    pub fn len(&self) -> usize {
        self.writes.len()
    }

    /// Whether the write can share the entry of the others.
    pub fn fits(&self, write: &Write) -> bool {
        let has_key = self.writes.iter().any(|other| other.key == write.key) && !planted(Bug::KeyTwiceInEntry);
        self.len() < MAX_WRITES && self.bytes + write.size() <= MAX_BYTES && !has_key
    }

    /// Adds a write that fits.
    pub fn push(&mut self, caller: Caller, write: Write) {
        self.bytes += write.size();
        self.writes.push(write);
        self.callers.push(caller);
    }

    /// Removes all writes, and passes their command and their callers to `propose`. A single write keeps the buffers.
    pub fn take(&mut self, propose: impl FnOnce(Command, &[Caller])) {
        let command = match self.writes.len() {
            0 => return,
            1 => Command::Write(self.writes.remove(0)),
            _ => Command::Writes(std::mem::take(&mut self.writes)),
        };
        propose(command, &self.callers);
        self.callers.clear();
        self.bytes = 0;
    }
}
