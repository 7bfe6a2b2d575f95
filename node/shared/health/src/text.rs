//! Builds findings, and the lists in their messages.

use annulus_api::check::MAX_LISTED;
use annulus_api::health::{Finding, FindingKind, Severity};

/// Maximum number of names in a message.
const MAX_NAMED: usize = 8;

/// Returns a finding. An empty remedy is omitted.
pub(crate) fn finding(kind: FindingKind, severity: Severity, message: String, remedy: &str) -> Finding {
    let (kind, severity) = (kind.name().to_owned(), severity.name().to_owned());
    let remedy = (!remedy.is_empty()).then(|| remedy.to_owned());
    Finding { kind, severity, message, remedy, ..Finding::default() }
}

/// Returns the finding with the members that it is about.
pub(crate) fn about(mut members: Vec<String>, finding: Finding) -> Finding {
    members.truncate(MAX_LISTED);
    Finding { members, ..finding }
}

/// Returns `a, b and c`, or the first names and the number of the others.
pub(crate) fn listed(names: &[String]) -> String {
    listed_of(names, names.len())
}

/// Like [`listed`], for the first of `total` names.
pub(crate) fn listed_of(names: &[String], total: usize) -> String {
    let named = &names[..names.len().min(MAX_NAMED)];
    match named {
        _ if total > named.len() => format!("{} and {} more", named.join(", "), total - named.len()),
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => named.concat(),
    }
}

/// Returns `1 partition has` or `7 partitions have`.
pub(crate) fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Returns `a is` or `a and b are`.
pub(crate) fn named(names: &[String], one: &str, many: &str) -> String {
    format!("{} {}", listed(names), if names.len() == 1 { one } else { many })
}
