//! Consistency checks for keys, on the complete history and on each replica during the run.

use std::collections::BTreeMap;

use annulus_core::partition::Outcome;

use crate::history::{Change, History, Seen, Write, WriteId};
use crate::linearizability::{self, Action, Call};

/// A violated guarantee for keys.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("key {key} is not linearizable: {source}")]
    NotLinearizable { key: usize, source: linearizability::Error },
    #[error("key {key} held {seen:?} at {at}, but no such write had been requested")]
    NeverWritten { key: usize, seen: Seen, at: u64 },
    /// One write was seen with two versions, or two writes with the same version.
    #[error("key {key}: write {write} has versions {version} and {other}, or shares one with another write")]
    TwoVersions { key: usize, write: WriteId, version: u64, other: u64 },
    #[error("write {0} got an idempotency conflict although its key is unique")]
    IdempotencyConflict(WriteId),
    #[error("member {member} regressed on key {key}: from version {before} to {after:?}")]
    Regressed { member: usize, key: usize, before: u64, after: Option<u64> },
}

/// The shortest fraction of a TTL after which a value may expire. The fastest clock runs at 1.1 times real time.
const SHORTEST_TTL_PER_MILLE: u64 = 900;

/// Checks a complete history. Returns the version of each write that a client observed.
pub fn check_history(history: &History, keys: usize) -> Result<BTreeMap<WriteId, u64>, Violation> {
    check_origins(history)?;
    let versions = find_versions(history)?;
    for key in 0..keys {
        let calls = calls_of(history, &versions, key);
        linearizability::check(calls).map_err(|source| Violation::NotLinearizable { key, source })?;
    }
    Ok(versions)
}

/// Checks that every value read, including stale reads, belongs to a write that was already requested.
fn check_origins(history: &History) -> Result<(), Violation> {
    let reads = history.reads.iter().map(|read| (read.key, read.returned, read.seen));
    let stale = history.stale.iter().map(|read| (read.key, read.returned, read.seen));
    for (key, at, seen) in reads.chain(stale).filter_map(|(key, at, seen)| Some((key, at, seen?))) {
        let origin = history.writes.get(seen.write as usize);
        let put = |write: &Write| matches!(write.change, Change::Put { .. }) && !write.refused;
        if !origin.is_some_and(|write| write.key == key && write.invoked <= at && put(write)) {
            return Err(Violation::NeverWritten { key, seen, at });
        }
    }
    Ok(())
}

/// Returns the version of each write that a client observed.
fn find_versions(history: &History) -> Result<BTreeMap<WriteId, u64>, Violation> {
    let mut versions = BTreeMap::new();
    let mut writers: BTreeMap<(usize, u64), WriteId> = BTreeMap::new();
    let mut note = |key: usize, write: WriteId, version: u64| {
        let known = *versions.entry(write).or_insert(version);
        let writer = *writers.entry((key, version)).or_insert(write);
        if known == version && writer == write {
            return Ok(());
        }
        Err(Violation::TwoVersions { key, write, version, other: known })
    };
    for (id, write) in history.writes.iter().enumerate() {
        let id = WriteId::try_from(id).expect("few writes");
        match write.answer {
            Some((_, Outcome::Written { version, .. })) => note(write.key, id, version)?,
            Some((_, Outcome::IdempotencyConflict)) => return Err(Violation::IdempotencyConflict(id)),
            _ => {}
        }
        if let Some((_, version)) = write.committed {
            note(write.key, id, version)?;
        }
    }
    let reads = history.reads.iter().map(|read| (read.key, read.seen));
    let stale = history.stale.iter().map(|read| (read.key, read.seen));
    for (key, seen) in reads.chain(stale) {
        if let Some(seen) = seen {
            note(key, seen.write, seen.version)?;
        }
    }
    Ok(versions)
}

fn calls_of(history: &History, versions: &BTreeMap<WriteId, u64>, key: usize) -> Vec<Call> {
    let mut calls = Vec::new();
    for read in history.reads.iter().filter(|read| read.key == key) {
        calls.push(Call { invoked: read.invoked, returned: Some(read.returned), action: Action::Read(read.seen) });
    }
    for (id, write) in history.writes.iter().enumerate().filter(|(_, write)| write.key == key && !write.refused) {
        let id = WriteId::try_from(id).expect("few writes");
        let (returned, outcome) = write.answer.unzip();
        let returned = returned.or(write.committed.map(|(at, _)| at));
        let condition = write.condition;
        let action = match write.change {
            Change::Put { ttl_ms } => {
                let (version, expires) = (versions.get(&id).copied(), ttl_ms.is_some());
                Action::Put { write: id, condition, outcome, version, expires }
            }
            Change::Delete => Action::Delete { condition, outcome },
        };
        calls.push(Call { invoked: write.invoked, returned, action });
        if let Change::Put { ttl_ms: Some(ttl_ms) } = write.change {
            let invoked = write.invoked + ttl_ms * SHORTEST_TTL_PER_MILLE;
            calls.push(Call { invoked, returned: None, action: Action::Expire(id) });
        }
    }
    calls
}

/// Checks that a key's version never decreases on a replica. A restart may roll a replica back to its last known
/// committed state, so each process is tracked separately.
#[derive(Debug, Default)]
pub struct Monotone {
    /// By member, its process and replica, and key.
    shown: BTreeMap<(usize, (u64, u64), usize), Shown>,
}

#[derive(Debug, Default)]
struct Shown {
    /// The lowest version that may be shown from now on.
    lowest: u64,
    exists: bool,
}

impl Monotone {
    /// Records the version of a key on a replica, and fails if it has decreased.
    pub fn observe(
        &mut self,
        member: usize,
        life: (u64, u64),
        key: usize,
        version: Option<u64>,
    ) -> Result<(), Violation> {
        let shown = self.shown.entry((member, life, key)).or_default();
        match version {
            Some(version) if version < shown.lowest => {
                return Err(Violation::Regressed { member, key, before: shown.lowest, after: Some(version) });
            }
            Some(version) => shown.lowest = version,
            // A deleted key can reappear only with a higher version.
            None if shown.exists => shown.lowest += 1,
            None => {}
        }
        shown.exists = version.is_some();
        Ok(())
    }
}
