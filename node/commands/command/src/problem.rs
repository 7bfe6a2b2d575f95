//! Identifies the problems that a store reports.

use annulus_api::problem::Kind;
use annulus_client::Problem;

/// Whether the request limit of the subject has rejected the last attempt.
pub fn is_rate_limited(error: &annulus_client::Error) -> bool {
    matches!(error, annulus_client::Error::Unavailable { reason, overloaded: true, .. } if reason.contains("requests per second"))
}

/// Returns the kind of a problem. `None` if it is from a newer release or from a proxy.
pub fn kind_of(problem: &Problem) -> Option<Kind> {
    Kind::ALL.iter().copied().find(|kind| kind.slug() == problem.kind())
}
