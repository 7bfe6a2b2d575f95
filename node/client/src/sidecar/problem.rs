//! Problems that a sidecar reports itself. Those of the store are forwarded unchanged.

pub(super) use annulus_api::problem::Kind;
pub(super) use annulus_http::Problem;
use http::header::{HeaderValue, WWW_AUTHENTICATE};

use crate::call::CallError;
use crate::error::Error;

/// The problem of a request without a response. `remedy` is what the application can do if the outcome is unknown.
pub(super) fn with_remedy(call_error: CallError, remedy: &str) -> Problem {
    let CallError { error, cause } = call_error;
    if !matches!(error, Error::OutcomeUnknown { .. }) {
        return error.into();
    }
    let problem = Problem::new(Kind::OutcomeUnknown, format!("{error}; {remedy}"));
    cause.into_iter().fold(problem, |problem, cause| problem.because(cause.name()))
}

/// Reports that the store denied the sidecar's request for the ring. The application's request was not sent.
fn denied(problem: &crate::problem::Problem) -> Problem {
    let kind = Kind::ALL.iter().copied().find(|kind| problem.is(*kind)).unwrap_or(Kind::Forbidden);
    let denied = Problem::new(kind, format!("the store rejected the sidecar: {}", problem.detail));
    match kind {
        Kind::Unauthenticated => denied.header(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"annulus\"")),
        _ => denied,
    }
}

impl From<CallError> for Problem {
    fn from(without_remedy: CallError) -> Self {
        with_remedy(without_remedy, "repeat the request")
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let detail = error.to_string();
        match error {
            Error::OutcomeUnknown { .. } => Problem::new(Kind::OutcomeUnknown, format!("{detail}; repeat the request")),
            Error::Unavailable { overloaded: true, .. } => {
                Problem::temporary(Kind::Overloaded, format!("{detail}; nothing was changed"))
            }
            Error::Refused(problem) if problem.is_denied() => denied(&problem),
            error if error.is_tls_failure() => Problem::temporary(
                Kind::NotReady,
                format!("{detail}; check the sidecar's --ca and --cert; nothing was changed"),
            ),
            Error::Unavailable { .. } => Problem::temporary(Kind::NoLeader, format!("{detail}; nothing was changed")),
            Error::TxnConflict { .. } => {
                Problem::temporary(Kind::TxnConflict, format!("{detail}; nothing was changed"))
            }
            Error::UnexpectedAnswer { .. } => Problem::new(Kind::UnexpectedAnswer, detail),
            Error::AnswerTooLong { limit } => {
                let detail = format!("{detail}, or give the sidecar more --memory; nothing was changed");
                Problem::new(Kind::AnswerTooLong, detail).with("limit", limit)
            }
            Error::TwoClusters { .. } => {
                let detail = format!(
                    "{detail}; if the store was recreated, the sidecar restarts and uses the new one; otherwise \
                     check its --endpoint"
                );
                Problem::temporary(Kind::NoLeader, detail)
            }
            _ => Problem::new(Kind::Internal, detail),
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_api::problem::TYPE_PREFIX;
    use http::header::{CONTENT_TYPE, RETRY_AFTER};
    use serde_json::Value;

    use super::*;

    #[test]
    fn client_errors_map_to_problems() {
        let reason = || "node-1: gone".to_owned();
        let unavailable = |overloaded| Error::Unavailable { reason: reason(), overloaded, attempts: 3 };
        for (error, status, slug, retry) in [
            (Error::OutcomeUnknown { reason: reason() }, 504, "outcome-unknown", false),
            (unavailable(false), 503, "no-leader", true),
            (unavailable(true), 429, "overloaded", true),
            (Error::TxnConflict { reason: reason(), attempts: 2 }, 409, "txn-conflict", true),
            (Error::UnexpectedAnswer { reason: reason() }, 502, "unexpected-answer", false),
        ] {
            let problem = Problem::from(error);
            let json: Value = serde_json::from_slice(&problem.to_json()).unwrap();
            let response = problem.into_response();
            assert_eq!((response.status().as_u16(), response.headers().contains_key(RETRY_AFTER)), (status, retry));
            assert_eq!(response.headers()[CONTENT_TYPE], "application/problem+json");
            assert_eq!((&json["type"], &json["status"]), (&format!("{TYPE_PREFIX}{slug}").into(), &status.into()));
            assert!(json["detail"].as_str().unwrap().contains("node-1: gone"), "{json}");
        }
        let too_long = Problem::from(Error::AnswerTooLong { limit: 7 });
        let json: Value = serde_json::from_slice(&too_long.to_json()).unwrap();
        assert_eq!((&json["limit"], too_long.kind().status().as_u16()), (&7.into(), 502));
    }
}
