//! The retry policy: a pure function that decides whether it is safe to retry an attempt.
//!
//! | Result of the attempt | Read | Write |
//! | --- | --- | --- |
//! | 2xx, 3xx, other 4xx | return | return |
//! | 429, 503 | back off | back off: nothing was changed |
//! | 421 `wrong-cluster` | try another member | try another member: nothing was changed |
//! | 507 | return | return: nothing was changed, and a short wait will not free the disk |
//! | 409 `txn-conflict` | back off | back off: nothing was changed |
//! | no connection | try another member | try another member: nothing was sent |
//! | failed TLS handshake | try another member, for a few rounds | the same: the member has read nothing |
//! | too many open files here | back off | back off: nothing was sent |
//! | 504, other 5xx, broken connection, timeout | try another member | outcome unknown |

use std::time::Duration;

use annulus_api::lock::LocksRenewed;
use annulus_api::problem::Kind;
use annulus_types::UnknownCause;
use http::StatusCode;

use crate::connection::Failure;
use crate::problem::Problem;
use crate::successor::is_not_primary;
use crate::transport::Reply;

/// A call ends after this many rounds in which every handshake failed. One is not enough, because several members can be behind one address.
pub(crate) const MAX_TLS_ROUNDS: u32 = 6;

/// The effect of sending a request more than once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Safety {
    /// Changes nothing, so retries are always safe.
    Read,
    /// Conditional on a version, so it cannot be applied twice. However, a retry cannot distinguish the first attempt
    /// from another client's write.
    Guarded,
    /// Has an idempotency key, so a retry gets the response of the first attempt.
    Keyed,
    /// Repeating it has no further effect, as with a renewal or a release. The last response is authoritative.
    Idempotent,
    /// Applied only once per id. However, the first attempt may still commit after a retry was rejected.
    Transaction,
    /// A retry could apply it twice.
    Once,
}

impl Safety {
    /// Returns whether a retry is safe after an unknown outcome.
    pub(crate) fn repeatable(self) -> bool {
        self != Self::Once
    }
}

/// The cause of a temporary failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryCause {
    /// No leader is available.
    Unavailable,
    Overloaded,
    /// The transaction conflicted with another one.
    Conflict,
    /// This process has too many open files.
    OpenFiles,
}

/// The decision after an attempt.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// A final response.
    Answered(Reply),
    /// Nothing was changed. Try another member.
    Elsewhere(String),
    /// Nothing was changed. Another member may have a valid certificate, but waiting does not help.
    TlsFailed(String),
    /// Nothing was changed. Retry after a delay.
    Later {
        reason: String,
        /// The node's `Retry-After`.
        after: Option<Duration>,
        retry_cause: RetryCause,
        reply: Reply,
    },
    /// Nothing was sent, because this process has too many open files; try again when others are closed.
    NotSent(String),
    /// The request may have been applied.
    Unknown(UnknownAttempt),
}

/// Describes an attempt with an unknown outcome.
#[derive(Debug)]
pub(crate) struct UnknownAttempt {
    pub(crate) reason: String,
    pub(crate) cause: UnknownCause,
}

/// Classifies the result of an attempt.
pub(crate) fn classify(safety: Safety, result: Result<Reply, Failure>) -> Verdict {
    let doubtful = |reason, cause| {
        if safety == Safety::Read {
            Verdict::Elsewhere(reason)
        } else {
            Verdict::Unknown(UnknownAttempt { reason, cause })
        }
    };
    let reply = match result {
        Err(Failure::OpenFiles(reason)) => return Verdict::NotSent(reason),
        Err(failure @ Failure::Connect(_)) => return Verdict::Elsewhere(failure.to_string()),
        Err(failure @ (Failure::Tls(_) | Failure::PlainResponse)) => return Verdict::TlsFailed(failure.to_string()),
        Err(failure @ Failure::Broken(_)) => return doubtful(failure.to_string(), UnknownCause::ConnectionLost),
        Err(failure @ Failure::NoReply(_)) => return doubtful(failure.to_string(), UnknownCause::NoReply),
        Ok(reply) => reply,
    };
    let later = |retry_cause, reply: Reply| {
        let (reason, after) = (reply.problem().to_string(), reply.retry_after());
        Verdict::Later { reason, after, retry_cause, reply }
    };
    match reply.status {
        StatusCode::TOO_MANY_REQUESTS => later(RetryCause::Overloaded, reply),
        StatusCode::SERVICE_UNAVAILABLE => later(RetryCause::Unavailable, reply),
        StatusCode::CONFLICT if reply.problem().is(Kind::TxnConflict) => later(RetryCause::Conflict, reply),
        StatusCode::INSUFFICIENT_STORAGE => Verdict::Answered(reply),
        StatusCode::MISDIRECTED_REQUEST => Verdict::Elsewhere(reply.problem().to_string()),
        status if status.is_server_error() => {
            let problem = reply.problem();
            let cause = problem.other.get("cause").and_then(|cause| cause.as_str()).unwrap_or_default();
            doubtful(problem.to_string(), UnknownCause::from_name(cause))
        }
        _ => Verdict::Answered(reply),
    }
}

/// Returns whether the store has rejected a request, or a renewal in it, because it is not a primary.
pub(crate) fn needs_primary(reply: &Reply) -> bool {
    if reply.status != StatusCode::OK {
        return is_not_primary(&reply.problem());
    }
    let renewed = serde_json::from_slice::<LocksRenewed<'_, Problem>>(&reply.body);
    renewed.is_ok_and(|renewed| renewed.locks.iter().filter_map(|lock| lock.problem.as_ref()).any(is_not_primary))
}

/// Returns whether this status determines the outcome, although an earlier attempt may have been applied.
pub(crate) fn settles(safety: Safety, status: StatusCode) -> bool {
    let remembered = [StatusCode::NOT_FOUND, StatusCode::CONFLICT, StatusCode::PRECONDITION_FAILED];
    match safety {
        Safety::Read => true,
        // Either the store would have returned the result of the first attempt, or that result does not matter.
        Safety::Keyed | Safety::Idempotent => status.is_success() || remembered.contains(&status),
        // The first attempt itself may have made the condition fail.
        Safety::Guarded | Safety::Transaction | Safety::Once => status.is_success(),
    }
}

#[cfg(test)]
mod tests {
    use annulus_clock::BootInstant;
    use bytes::Bytes;
    use http::HeaderMap;

    use super::*;

    const ALL: [Safety; 6] =
        [Safety::Read, Safety::Guarded, Safety::Keyed, Safety::Idempotent, Safety::Transaction, Safety::Once];

    fn verdict(safety: Safety, status: u16) -> &'static str {
        let status = StatusCode::from_u16(status).unwrap();
        ended_with(safety, status, "")
    }

    fn ended_with(safety: Safety, status: StatusCode, body: &'static str) -> &'static str {
        let (headers, body) = (HeaderMap::new(), Bytes::from_static(body.as_bytes()));
        name(&classify(
            safety,
            Ok(Reply {
                status,
                headers,
                body,
                long_body: None,
                exceeded_limit: None,
                sent: BootInstant::now(),
                after_unknown_attempt: false,
            }),
        ))
    }

    fn name(verdict: &Verdict) -> &'static str {
        match verdict {
            Verdict::Answered(_) => "answered",
            Verdict::Elsewhere(_) | Verdict::TlsFailed(_) => "elsewhere",
            Verdict::Later { retry_cause: RetryCause::Unavailable, .. } => "later",
            Verdict::Later { retry_cause: RetryCause::Overloaded, .. } => "overloaded",
            Verdict::Later { retry_cause: RetryCause::Conflict, .. } => "conflict",
            Verdict::NotSent(_) | Verdict::Later { retry_cause: RetryCause::OpenFiles, .. } => "not sent",
            Verdict::Unknown(_) => "unknown",
        }
    }

    #[test]
    fn only_ambiguous_statuses_differ_for_reads_and_writes() {
        for safety in ALL {
            for status in [200, 201, 204, 304, 400, 403, 404, 409, 412, 413, 422, 423, 507] {
                assert_eq!(verdict(safety, status), "answered", "{safety:?} {status}");
            }
            assert_eq!(verdict(safety, 429), "overloaded");
            assert_eq!(verdict(safety, 503), "later");
            let doubtful = if safety == Safety::Read { "elsewhere" } else { "unknown" };
            for status in [500, 502, 504, 599] {
                assert_eq!(verdict(safety, status), doubtful, "{safety:?} {status}");
            }
        }
    }

    #[test]
    fn only_transaction_conflicts_are_retried() {
        for safety in ALL {
            let judged = |body| ended_with(safety, StatusCode::CONFLICT, body);
            assert_eq!(judged(r#"{"type":"https://annulus.dev/problems/txn-conflict"}"#), "conflict");
            assert_eq!(judged(r#"{"type":"https://annulus.dev/problems/idempotency-conflict"}"#), "answered");
        }
    }

    #[test]
    fn outcome_is_unknown_only_if_a_write_may_have_been_sent() {
        for safety in ALL {
            assert_eq!(name(&classify(safety, Err(Failure::Connect(String::new())))), "elsewhere");
            assert_eq!(name(&classify(safety, Err(Failure::OpenFiles(String::new())))), "not sent");
        }
        assert_eq!(name(&classify(Safety::Read, Err(Failure::Broken(String::new())))), "elsewhere");
        assert_eq!(name(&classify(Safety::Read, Err(Failure::NoReply(String::new())))), "elsewhere");
        for safety in ALL.into_iter().filter(|safety| *safety != Safety::Read) {
            assert_eq!(name(&classify(safety, Err(Failure::Broken(String::new())))), "unknown");
            assert_eq!(name(&classify(safety, Err(Failure::NoReply(String::new())))), "unknown");
        }
    }

    #[test]
    fn an_unknown_outcome_has_the_cause_that_the_member_reported() {
        let cause = |result| match classify(Safety::Once, result) {
            Verdict::Unknown(unknown_attempt) => unknown_attempt.cause,
            verdict => panic!("{verdict:?}"),
        };
        let reply = |status, body: &'static str| {
            let (headers, body) = (HeaderMap::new(), Bytes::from_static(body.as_bytes()));
            Ok(Reply {
                status,
                headers,
                body,
                long_body: None,
                exceeded_limit: None,
                sent: BootInstant::now(),
                after_unknown_attempt: false,
            })
        };
        let reported = r#"{"type":"https://annulus.dev/problems/outcome-unknown","cause":"replica-moved"}"#;
        assert_eq!(cause(reply(StatusCode::GATEWAY_TIMEOUT, reported)), UnknownCause::ReplicaMoved);
        assert_eq!(cause(reply(StatusCode::BAD_GATEWAY, "<html>")), UnknownCause::Unreported);
        assert_eq!(cause(Err(Failure::Broken(String::new()))), UnknownCause::ConnectionLost);
        assert_eq!(cause(Err(Failure::NoReply(String::new()))), UnknownCause::NoReply);
    }

    #[test]
    fn rejection_after_an_unknown_attempt_is_final_only_if_idempotent() {
        for (safety, refusal, success) in [
            (Safety::Keyed, true, true),
            (Safety::Idempotent, true, true),
            (Safety::Guarded, false, true),
            (Safety::Transaction, false, true),
            (Safety::Read, true, true),
        ] {
            assert_eq!(settles(safety, StatusCode::PRECONDITION_FAILED), refusal, "{safety:?}");
            assert_eq!(settles(safety, StatusCode::NOT_FOUND), refusal, "{safety:?}");
            assert_eq!(settles(safety, StatusCode::CREATED), success, "{safety:?}");
        }
    }
}
