//! Converts unsuccessful responses into errors.

use annulus_api::problem::Kind;
use http::StatusCode;

use crate::error::{Error, unexpected_read};
use crate::problem::Problem;
use crate::transport::Reply;

/// Converts an unsuccessful response to a write into an error.
pub(crate) fn write_refusal(reply: &Reply) -> Error {
    match reply.status {
        StatusCode::PRECONDITION_FAILED => Error::ConditionFailed { current: reply.version() },
        StatusCode::CONFLICT => match Box::new(reply.problem()) {
            problem if problem.is(Kind::StaleToken) => Error::StaleToken(problem),
            problem if problem.is(Kind::IdempotencyForgotten) => Error::OutcomeUnknown { reason: problem.to_string() },
            problem => Error::Conflict(problem),
        },
        // Only a request with a token names its store.
        StatusCode::MISDIRECTED_REQUEST => Error::StaleToken(Box::new(reply.problem())),
        StatusCode::INSUFFICIENT_STORAGE => {
            Error::Unavailable { reason: reply.problem().to_string(), overloaded: true, attempts: 1 }
        }
        status if status.is_client_error() => refused(reply.problem()),
        _ => unexpected_write(reply),
    }
}

/// Returns the error for a status that nodes never send for a write. The outcome is unknown.
pub(crate) fn unexpected_write(reply: &Reply) -> Error {
    Error::OutcomeUnknown { reason: format!("unexpected response to a write: {}", reply.problem()) }
}

pub(crate) fn read_refusal(reply: &Reply) -> Error {
    if reply.status.is_client_error() {
        refused(reply.problem())
    } else {
        unexpected_read(&reply.problem().to_string())
    }
}

fn refused(problem: Problem) -> Error {
    Error::Refused(Box::new(problem))
}
