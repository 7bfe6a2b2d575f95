//! Identifies the problems that a store reports.

use annulus_api::problem::Kind;
use annulus_client::Problem;

/// Returns the kind of a problem. `None` if it is from a newer release or from a proxy.
pub fn kind_of(problem: &Problem) -> Option<Kind> {
    Kind::ALL.iter().copied().find(|kind| kind.slug() == problem.kind())
}
