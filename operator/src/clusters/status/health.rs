//! The condition Healthy, which repeats the findings of the store.

use annulus_api::health::{Finding, Health, Verdict};

use crate::text::shortened;

const MAX_MESSAGE_BYTES: usize = 4096;

/// Returns whether the condition holds, its reason and its message.
pub(super) fn describe(health: &Health) -> (Option<bool>, String, String) {
    let problems = Vec::from_iter(health.findings.iter().filter(|finding| finding.needs_action()));
    let Some(Finding { kind, .. }) = problems.first() else {
        return match Verdict::parse(&health.verdict) {
            Some(Verdict::Healthy) => (Some(true), "NoProblems".to_owned(), "the store reports no problem".to_owned()),
            _ => (None, "Unknown".to_owned(), shortened(&health.unchecked.join(" "), MAX_MESSAGE_BYTES)),
        };
    };
    let messages = Vec::from_iter(problems.iter().map(|finding| finding.message.as_str())).join(" ");
    (Some(false), reason(kind), shortened(&messages, MAX_MESSAGE_BYTES))
}

/// Converts `no-leader` to `NoLeader`.
fn reason(kind: &str) -> String {
    let words = kind.split(|character: char| !character.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    words.map(|word| word[..1].to_ascii_uppercase() + &word[1..]).collect()
}

/// Whether two messages differ at most in their figures, such as the percentage of a disk. Those change all the time.
pub(super) fn has_same_words(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|text| text.split(' ').filter(|word| word.parse::<u64>().is_err()));
    one.eq(other)
}
