//! Client errors. The most important distinction is whether a write may have been applied.

use annulus_types::id::ClusterId;
use annulus_types::key::KeyError;

use crate::holder::Held;
use crate::problem::Problem;
use crate::version::Version;

/// The result of a client call.
pub type Result<T> = std::result::Result<T, Error>;

/// The error of a client call. After [`OutcomeUnknown`](Error::OutcomeUnknown), a write may have been applied. After
/// any other error, nothing was changed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The key is invalid. Nothing was sent.
    #[error(transparent)]
    InvalidKey(#[from] KeyError),
    /// An endpoint or an option is invalid. Nothing was sent.
    #[error("{what} `{value}`: {reason}")]
    InvalidOption {
        /// The name of the option.
        what: &'static str,
        value: String,
        reason: String,
    },
    /// The endpoints do not all belong to one store.
    #[error("{}", two_clusters_text(&.first.0, .first.1, &.second.0, .second.1))]
    TwoClusters {
        /// An endpoint and its cluster.
        first: Box<(String, ClusterId)>,
        /// An endpoint of a different cluster.
        second: Box<(String, ClusterId)>,
    },
    /// The condition of the write was not met.
    #[error("the condition does not hold: {}", current_text(*.current))]
    ConditionFailed {
        /// The current version, or `None` if the key does not exist or the store did not report it.
        current: Option<Version>,
    },
    /// The request conflicts with the state of the store. The idempotency key was used for a different write, the id
    /// was used for a different transaction, or the member list was changed concurrently.
    #[error("conflict: {0}")]
    Conflict(Box<Problem>),
    /// The transaction kept conflicting with others until the deadline or the attempt limit.
    #[error("the transaction conflicted with another one ({attempts} tried): {reason}", attempts = attempts_text(*.attempts))]
    TxnConflict {
        /// The error of the last attempt.
        reason: String,
        attempts: u32,
    },
    /// Other clients hold the lock or are waiting for it, and the wait time, if any, has elapsed.
    #[error("the lock is {0}")]
    LockHeld(Box<Held>),
    /// The caller tried to renew or release a lock that it no longer holds.
    #[error("the lock is no longer held: {0}")]
    LockNotHeld(Box<Problem>),
    /// The fence of the write is stale: its token no longer holds the lock, or the store has seen a newer token.
    #[error("stale token: {0}")]
    StaleToken(Box<Problem>),
    /// The store rejected the request. Retrying will not help.
    #[error("refused: {0}")]
    Refused(Box<Problem>),
    /// The store could not serve the request before the deadline or the attempt limit.
    #[error("not available ({attempts} tried): {reason}", attempts = attempts_text(*.attempts))]
    Unavailable {
        /// The error of the last attempt.
        reason: String,
        /// True if the store is overloaded (429) or full (507), false if it is unreachable.
        overloaded: bool,
        attempts: u32,
    },
    /// The write may have been applied, may be applied later, or may never be applied.
    ///
    /// - Put or delete: read the key, or retry with the same idempotency key if the write had one.
    /// - Change of members: check the plan, or retry.
    /// - Lock request: the lock may stay held for its whole lease unless you retry with the same idempotency key.
    /// - Transaction: call [`Client::txn_fate`](crate::Client::txn_fate), or retry with the same id.
    #[error("outcome unknown: {reason}")]
    OutcomeUnknown {
        /// The error of the attempt whose outcome is unknown.
        reason: String,
    },
    /// The response is not a valid Annulus response.
    #[error("unexpected response: {reason}")]
    UnexpectedAnswer { reason: String },
    /// The response exceeds the size limit.
    #[error("the response is larger than the limit of {limit} bytes; request less data at a time")]
    AnswerTooLong {
        /// The limit in bytes.
        limit: usize,
    },
}

impl Error {
    /// Whether no connection to the store could be made: it may not be running, or the endpoints may be wrong.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unavailable { reason, .. } if reason.contains(NO_CONNECTION))
    }

    /// Whether an endpoint is not the client port of a member: another server, or another port of Annulus.
    pub fn is_wrong_port(&self) -> bool {
        matches!(self, Self::Unavailable { reason, .. } if reason.contains(WRONG_PORT))
    }

    /// Whether a TLS handshake failed: one side rejected a certificate, or the port does not use TLS.
    pub fn is_tls_failure(&self) -> bool {
        matches!(self, Self::Unavailable { reason, .. } if reason.contains(TLS_FAILED))
    }

    /// Whether the store denied access (see [`Problem::is_denied`]).
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.is_denied())
    }

    /// Whether the store was reached, but partitions have no leader: too few of their members respond, or an election is in progress.
    pub fn has_no_leader(&self) -> bool {
        let (Self::Unavailable { reason, .. } | Self::OutcomeUnknown { reason }) = self else { return false };
        reason.contains(NO_LEADER)
    }

    /// Whether the store refused a write because a disk is full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Unavailable { reason, overloaded: true, .. } if reason.contains(DISK_FULL))
    }

    /// Whether the store rejects clients until its restore has finished.
    pub fn is_restoring(&self) -> bool {
        matches!(self, Self::Unavailable { reason, .. } if reason.contains(RESTORING))
    }

    /// Whether a node was reached that belongs to no store yet.
    pub fn is_uninitialised(&self) -> bool {
        let Self::Unavailable { reason, .. } = self else { return false };
        UNINITIALISED.iter().any(|text| reason.contains(text))
    }

    /// Whether the store is a standby, which serves only stale reads.
    pub fn is_standby(&self) -> bool {
        matches!(self, Self::Unavailable { reason, .. } if reason.contains(STANDBY))
    }

    /// Whether the store has stopped its writes for a switchover, or because its standby was promoted.
    pub fn is_former_primary(&self) -> bool {
        matches!(self, Self::Unavailable { reason, .. } if reason.contains(FORMER_PRIMARY))
    }

    /// Returns a stable, machine-readable name for the kind of error.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::InvalidKey(_) => "invalid-key",
            Self::InvalidOption { .. } => "invalid-option",
            Self::TwoClusters { .. } => "two-clusters",
            Self::ConditionFailed { .. } => "condition-failed",
            Self::Conflict(_) => "conflict",
            Self::TxnConflict { .. } => "txn-conflict",
            Self::LockHeld(_) => "lock-held",
            Self::LockNotHeld(_) => "lock-not-held",
            Self::StaleToken(_) => "stale-token",
            Self::Refused(_) => "refused",
            Self::Unavailable { overloaded: true, .. } => "overloaded",
            Self::Unavailable { overloaded: false, .. } => "unavailable",
            Self::OutcomeUnknown { .. } => "outcome-unknown",
            Self::UnexpectedAnswer { .. } => "unexpected-answer",
            Self::AnswerTooLong { .. } => "answer-too-long",
        }
    }
}

/// Substring of the reason if connecting failed.
pub(crate) const NO_CONNECTION: &str = "no connection (";
/// Substring of the reason if an endpoint is not a client port.
pub(crate) const WRONG_PORT: &str = "not an Annulus client port";
/// Start of the reason if a TLS handshake failed.
pub(crate) const TLS_FAILED: &str = "TLS failed: ";
/// Substring of the reason if a disk is full.
const DISK_FULL: &str = "HTTP status 507";
/// Substring of the reason if a restore is unfinished.
const RESTORING: &str = "only after its restore has finished";
/// Substrings of the reason if a node has no store: since 0.4.0, and before.
const UNINITIALISED: [&str; 2] = ["belongs to no store yet", "has not been bootstrapped"];
/// Substrings of the reason if the store is not a primary.
const STANDBY: &str = "the store is a standby";
const FORMER_PRIMARY: &str = "the store is no longer the primary";
/// Substring of the reason if partitions have no leader.
pub(crate) const NO_LEADER: &str = " no leader";

pub(crate) fn invalid(what: &'static str, value: &str, reason: &str) -> Error {
    Error::InvalidOption { what, value: value.to_owned(), reason: reason.to_owned() }
}

pub(crate) fn unexpected_read(reason: &str) -> Error {
    Error::UnexpectedAnswer { reason: reason.to_owned() }
}

fn current_text(current: Option<Version>) -> String {
    current.map_or_else(|| "there is no such key".to_owned(), |version| format!("the key has version {version}"))
}

fn two_clusters_text(first: &str, first_id: ClusterId, second: &str, second_id: ClusterId) -> String {
    if first == second {
        return format!(
            "the store at {first} was replaced: it was cluster {first_id}, and is now cluster {second_id}; restart the client"
        );
    }
    format!(
        "{first} belongs to cluster {first_id}, but {second} to cluster {second_id}: give the endpoints of one store only"
    )
}

fn attempts_text(attempts: u32) -> String {
    if attempts == 1 { "1 request".to_owned() } else { format!("{attempts} requests") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_unreachable_only_without_a_connection() {
        let error = |reason: &str| Error::Unavailable { reason: reason.to_owned(), overloaded: false, attempts: 1 };
        assert!(error("a:1: no connection (Connection refused (os error 111))").is_unreachable());
        assert!(!error("a:1: no leader of the partition (HTTP status 503)").is_unreachable());
    }
}
