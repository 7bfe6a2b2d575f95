//! The ways in which a run can fail.

use std::panic::{AssertUnwindSafe, catch_unwind};

use annulus_core::id::GroupId;
use annulus_core::partition::Outcome;

use crate::history::WriteId;
use crate::watches::watcher;
use crate::{checks, keyspaces, lane, locks, moments, ring_checks, slow, txns};

/// The reason for a failed run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Check(#[from] checks::Violation),
    #[error(transparent)]
    Ring(#[from] ring_checks::Violation),
    #[error(transparent)]
    Locks(#[from] locks::violation::Violation),
    #[error(transparent)]
    Txns(#[from] txns::violation::Violation),
    #[error(transparent)]
    Watches(#[from] watcher::Violation),
    #[error(transparent)]
    Moments(#[from] moments::violation::Violation),
    #[error(transparent)]
    Keyspaces(#[from] keyspaces::violation::Violation),
    #[error(transparent)]
    Progress(#[from] slow::episode::Violation),
    #[error("the ring had not settled {0} s after the last fault: {1}")]
    RingNotSettled(u64, String),
    #[error("the store was not recovered within {0} s: {1}")]
    NotRecovered(u64, String),
    #[error("member {member} stopped: {}", chain(source))]
    Stopped { member: usize, source: lane::Error },
    #[error("the replica of {group} on member {member} {problem}")]
    Damage { member: usize, group: GroupId, problem: &'static str },
    /// An assertion failed.
    #[error("panicked: {0}")]
    Panicked(String),
    /// A client received an impossible response.
    #[error("{0}")]
    BadResponse(&'static str),
    #[error("write {write} returned {first:?}, but {second:?} when it was repeated")]
    RepeatDiffers { write: WriteId, first: Outcome, second: Outcome },
    #[error("some keys were still unavailable {0} s after the last fault")]
    NotLive(u64),
    #[error("some locks were still unavailable {0} s after the workload ended")]
    LocksNotFreed(u64),
    #[error("transactions were still open {0} s after the workload ended: {1}")]
    TxnsNotEnded(u64, String),
    #[error("the replicas of {group} did not converge, or kept expired data: {replicas}")]
    Different { group: GroupId, replicas: String },
}

fn chain(error: &lane::Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

/// Runs `work`, and converts a panic into an error.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> Result<T, RunError>) -> Result<T, RunError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(RunError::Panicked(text.unwrap_or("non-string panic payload").to_owned()))
    })
}
