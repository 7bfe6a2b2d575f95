//! Errors of membership changes, with their details and remedies.

use annulus_api::problem::Kind;
use annulus_client::{Error, Problem};
use serde_json::Value;

use crate::exit::Failure;
use crate::problem::kind_of;

/// Converts the error of a membership change to a failure with details and a remedy.
pub fn failure(error: Error) -> Failure {
    match &error {
        Error::Conflict(problem) | Error::Refused(problem) => Failure::Refused(explained(problem)).see_error(&error),
        Error::OutcomeUnknown { .. } => Failure::OutcomeUnknown(format!(
            "{error}\n  The change may have been made. Check with `annulus members`, or run the command again, which is safe."
        )).see_error(&error),
        _ => error.into(),
    }
}

fn explained(problem: &Problem) -> String {
    // It is added below, before the hint.
    let detail = problem.detail.strip_suffix("; nothing was changed").unwrap_or(&problem.detail);
    let mut text = format!("refused: {}", Problem { detail: detail.to_owned(), ..problem.clone() });
    if let Some(partitions) = problem.other.get("partitions").and_then(Value::as_array) {
        let listed: Vec<String> = partitions.iter().take(20).map(ToString::to_string).collect();
        let more = if partitions.len() > listed.len() {
            format!(" and {} more", partitions.len() - listed.len())
        } else {
            String::new()
        };
        text.push_str(&format!("\n  Partitions: {}{more}", listed.join(", ")));
    }
    let highest = problem.other.get("highest").map(ToString::to_string).unwrap_or_default();
    let hint = match kind_of(problem) {
        Some(Kind::StaleFence) => format!(
            "Another operator has taken over with fence {highest}; --operator-fence must be at least that number."
        ),
        Some(Kind::MemberHoldsReplicas) => "Without --now its replicas move away first, and then it is removed.".to_owned(),
        Some(Kind::FormatLevel) => "`annulus history` shows when the level rises.".to_owned(),
        Some(Kind::QuorumAtRisk) => "Start the members that `annulus status` lists as not alive. If their data is lost, run `annulus members recover`.".to_owned(),
        Some(Kind::ChangeInProgress) => "Try again in a moment.".to_owned(),
        Some(Kind::MapChanged) => "Another client is changing the members; try again.".to_owned(),
        Some(Kind::UnknownMember) => "`annulus members` lists them.".to_owned(),
        _ => return text + "\n  Nothing was changed.",
    };
    text + "\n  Nothing was changed. " + &hint
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rejection_lists_the_partitions_and_a_remedy() {
        let problem = |kind: &str, more: Value| {
            let mut problem = json!({"type": format!("https://annulus.dev/problems/{kind}"), "detail": "no"});
            problem.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            explained(&serde_json::from_value(problem).unwrap())
        };
        let text = problem("member-holds-replicas", json!({"partitions": (0..30).collect::<Vec<_>>()}));
        assert!(text.contains("0, 1, 2") && text.contains("19 and 10 more") && text.contains("--now"), "{text}");
        assert!(problem("stale-fence", json!({"given": 1, "highest": 7})).contains("fence 7"));
        assert!(problem("something-new", json!({})).ends_with("Nothing was changed."));
        let few = problem("too-few-members", json!({"detail": "add members first; nothing was changed"}));
        assert_eq!(few, "refused: add members first (HTTP status 0)\n  Nothing was changed.");
    }
}
