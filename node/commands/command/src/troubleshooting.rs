//! Links from help texts to the documentation, and from messages to the entries of docs/troubleshooting.md.

use annulus_api::problem::TYPE_PREFIX;
use annulus_client::Error;

/// Links at the end of the top-level help.
pub const DOCUMENTATION: &str = "\
Documentation:
  docs/cli.md              Commands, options and examples
  docs/troubleshooting.md  Errors and how to fix them";

/// The entry for a store that can't be reached.
pub const CANNOT_CONNECT: &str = "cannot-connect";
/// The entry for slow members, hung disks and links that are down.
pub const FAULTS: &str = "faults";
/// The entry for the findings about the health of a store.
pub const FINDINGS: &str = "findings";
/// The general entry, for failures without a known cause.
pub const FIRST_STEPS: &str = "first-steps";
/// The entry for a partition without a leader.
pub const NO_LEADER: &str = "no-leader";
/// The entry for a write that may have been applied.
pub const OUTCOME_UNKNOWN: &str = "outcome-unknown";

/// Returns a sentence that points to the entry of a problem type, gate or condition.
pub fn link(entry: &str) -> String {
    format!("See docs/troubleshooting.md#{}", entry.to_ascii_lowercase())
}

/// Returns the entry that explains `error`. Usage errors and ordinary results, such as a failed condition, have none.
pub(crate) fn entry(error: &Error) -> Option<&str> {
    Some(match error {
        Error::InvalidKey(_)
        | Error::InvalidOption { .. }
        | Error::TwoClusters { .. }
        | Error::ConditionFailed { .. }
        | Error::LockHeld(_) => return None,
        Error::Conflict(problem)
        | Error::Refused(problem)
        | Error::LockNotHeld(problem)
        | Error::StaleToken(problem) => {
            // A proxy can send an error without a type, or with a type of its own.
            return problem.r#type.strip_prefix(TYPE_PREFIX);
        }
        Error::Unavailable { .. } if error.is_disk_full() => "disk-full",
        Error::Unavailable { .. } if crate::problem::is_rate_limited(error) => "rate-limited",
        Error::Unavailable { overloaded: true, .. } => "overloaded",
        Error::Unavailable { .. } if error.is_tls_failure() || error.is_wrong_port() => CANNOT_CONNECT,
        Error::Unavailable { .. } if error.is_uninitialised() => "not-bootstrapped",
        Error::Unavailable { .. } if error.is_restoring() => "restoring",
        Error::Unavailable { .. } if error.is_standby() => "standby",
        Error::Unavailable { .. } if error.is_former_primary() => "not-primary",
        Error::Unavailable { .. } if error.has_no_leader() => NO_LEADER,
        Error::Unavailable { .. } if error.is_unreachable() => CANNOT_CONNECT,
        Error::Unavailable { .. } => FIRST_STEPS,
        Error::OutcomeUnknown { .. } => OUTCOME_UNKNOWN,
        Error::TxnConflict { .. } => "txn-conflict",
        Error::UnexpectedAnswer { .. } => "unexpected-answer",
        Error::AnswerTooLong { .. } => "answer-too-long",
    })
}

#[cfg(test)]
mod tests {
    use annulus_client::Problem;

    use super::*;
    use crate::exit::Failure;

    fn refused(r#type: &str) -> Error {
        Error::Refused(Box::new(Problem { r#type: r#type.to_owned(), ..Problem::default() }))
    }

    #[test]
    fn store_errors_end_with_a_link_to_an_existing_entry() {
        let page = include_str!("../../../../docs/troubleshooting.md").to_lowercase().replace(' ', "-");
        let unavailable =
            |reason: &str, overloaded| Error::Unavailable { reason: reason.to_owned(), overloaded, attempts: 1 };
        for (error, expected) in [
            (refused("https://annulus.dev/problems/forbidden"), "forbidden"),
            (unavailable("HTTP status 507", true), "disk-full"),
            (unavailable("HTTP status 429", true), "overloaded"),
            (unavailable("`a` has reached its limit of 5 requests per second", true), "rate-limited"),
            (unavailable("no connection (refused)", false), "cannot-connect"),
            (unavailable("not an Annulus client port", false), "cannot-connect"),
            (unavailable("TLS failed: expired", false), "cannot-connect"),
            (unavailable("partition 1 has no leader; no connection (refused)", false), "no-leader"),
            (unavailable("no response", false), "first-steps"),
            (Error::OutcomeUnknown { reason: String::new() }, "outcome-unknown"),
            (Error::TxnConflict { reason: String::new(), attempts: 1 }, "txn-conflict"),
            (Error::UnexpectedAnswer { reason: String::new() }, "unexpected-answer"),
            (Error::AnswerTooLong { limit: 1 }, "answer-too-long"),
        ] {
            let message = Failure::from(error).to_string();
            assert!(message.ends_with(&format!("\n  See docs/troubleshooting.md#{expected}")), "{message}");
            assert!(page.contains(&format!("##-{expected}\n")), "the page has no heading for {expected}");
        }
    }

    #[test]
    fn ordinary_results_and_proxy_errors_have_no_entry() {
        for error in [Error::ConditionFailed { current: None }, refused(""), refused("about:blank")] {
            assert_eq!(entry(&error), None, "{error}");
        }
    }
}
