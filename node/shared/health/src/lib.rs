//! The rules by which a store judges its health. All tools show their result, so that they never disagree.
//!
//! ```text
//!  ring, faults, quotas ──┐
//!  reports of all members ┴─▶ Facts ─▶ judge ─▶ GET /v1/health ─▶ annulus status, the plugin, the console, the condition Healthy
//! ```
//!
//! Members of older releases lack that route. For them, `annulus status` collects the facts itself.
//!
//! # Invariants
//!
//! No finding is derived from a missing fact. A missing fact is listed in `unchecked`, and then the verdict is never `healthy`.

mod data;
mod facts;
mod members;
mod partitions;
mod space;
mod text;

#[cfg(test)]
mod tests;

use annulus_api::health::{Finding, Health, Severity, Verdict};

pub use facts::{Facts, Leader, Member, Partition, Presence};
pub use space::is_nearly_full;

use crate::text::{counted, listed};

/// Returns the health of a store.
pub fn judge(facts: &Facts) -> Health {
    let rules = [partitions::findings, data::findings, members::findings, space::findings];
    let mut findings: Vec<Finding> = rules.iter().flat_map(|rule| rule(facts)).collect();
    findings.sort_by_key(|finding| Severity::parse(&finding.severity));
    let unchecked = unchecked(facts);
    let (verdict, summary) = match findings.first().filter(|worst| worst.needs_action()) {
        Some(worst) if worst.severity == Severity::Critical.name() => (Verdict::Critical, worst.message.clone()),
        Some(worst) => (Verdict::Warning, worst.message.clone()),
        None if unchecked.is_empty() => (Verdict::Healthy, format!("The store is healthy: {}.", working(facts))),
        None => (Verdict::Unknown, format!("No problem is known: {}. Some checks are missing.", leaders(facts))),
    };
    Health { verdict: verdict.name().to_owned(), summary, findings, unchecked }
}

fn working(facts: &Facts) -> String {
    let state = if facts.reports().all(|(_, report)| report.ready) { "ready" } else { "running" };
    match facts.members.len() {
        1 => format!("its member is {state}, and {}", leaders(facts)),
        count => format!("all {count} members are {state}, and {}", leaders(facts)),
    }
}

fn leaders(facts: &Facts) -> String {
    match facts.partitions.len() {
        1 => "its partition has a leader".to_owned(),
        count => format!("all {count} partitions have a leader"),
    }
}

fn unchecked(facts: &Facts) -> Vec<String> {
    let silent = facts.members.iter().filter_map(|member| match &member.presence {
        Presence::NoReport(reason) => Some((member.name.clone(), reason)),
        _ => None,
    });
    let (names, reasons): (Vec<_>, Vec<_>) = silent.unzip();
    let silent = reasons.first().map(|reason| format!("The state of {} is unknown: {reason}.", listed(&names)));
    let older = facts.names(|report| report.full_keyspaces.is_none());
    let older = (!older.is_empty()).then(|| format!("The keyspaces that {} may lead are not checked.", listed(&older)));
    let uncounted = facts.quotas.iter().filter(|quota| quota.bytes.is_none()).count();
    let uncounted =
        (uncounted > 0).then(|| format!("The use of {} is not counted yet.", counted(uncounted, "quota", "quotas")));
    facts.unchecked.iter().cloned().chain(silent).chain(older).chain(uncounted).collect()
}
