//! The health of a store, as both status commands print it.

use annulus_api::health::{Finding, FindingKind, Health};

use crate::troubleshooting;

/// Returns the summary, unless it would repeat a finding that needs action.
pub fn summary(health: &Health) -> Option<String> {
    (!health.findings.iter().any(Finding::needs_action)).then(|| escape(&health.summary))
}

/// Returns the findings with their remedies, and then the missing checks. With `has_damage_details`, the caller
/// prints the remedies for damage, which depend on its platform.
pub fn lines(health: &Health, has_damage_details: bool) -> Vec<String> {
    let needs_action = health.findings.iter().any(Finding::needs_action);
    let mut lines = Vec::new();
    for Finding { kind, severity, message, remedy, .. } in &health.findings {
        lines.push(format!("{severity} ({kind}): {message}"));
        let remedy = remedy.as_ref().filter(|_| !(has_damage_details && is_about_damage(kind)));
        lines.extend(remedy.map(|remedy| format!("  {remedy}")));
    }
    lines.extend(health.unchecked.iter().map(|check| format!("unknown: {check}")));
    lines.extend(needs_action.then(|| troubleshooting::link(troubleshooting::FINDINGS)));
    lines.iter().map(|line| escape(line)).collect()
}

fn is_about_damage(kind: &str) -> bool {
    use FindingKind::{ClonedMember, Damage, Repaired, ReplicasDiffer, WritesLost};
    matches!(FindingKind::parse(kind), Some(Damage | WritesLost | ReplicasDiffer | Repaired | ClonedMember))
}

/// A reason can come from a file or another member, and must not control the terminal.
fn escape(line: &str) -> String {
    line.chars().map(|it| if it.is_control() { it.escape_default().to_string() } else { it.to_string() }).collect()
}
