//! Findings about damaged and lost data.

use std::collections::BTreeSet;

use annulus_api::check::Integrity;
use annulus_api::health::Severity::{Critical, Info, Warning};
use annulus_api::health::{Finding, FindingKind};

use crate::facts::Facts;
use crate::text::{about, finding, listed};

/// Repaired damage is reported for this time.
const RECENT_MS: u64 = 24 * 3600 * 1000;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    [lost_writes, damage, disputes, clones, repairs].iter().filter_map(|rule| rule(facts)).collect()
}

fn all(facts: &Facts) -> impl Iterator<Item = &Integrity> {
    facts.reports().filter_map(|(_, report)| report.integrity.as_ref())
}

/// Returns the members whose report matches, if there are any.
fn members(facts: &Facts, matches: impl Fn(&Integrity) -> bool) -> Option<Vec<String>> {
    Some(facts.names(|report| report.integrity.as_ref().is_some_and(&matches))).filter(|names| !names.is_empty())
}

fn lost_writes(facts: &Facts) -> Option<Finding> {
    let lost = all(facts).find_map(|integrity| integrity.lost_writes.as_ref())?;
    let message = format!("Acknowledged writes were lost: {}.", lost.reason.trim_end_matches('.'));
    let found = finding(FindingKind::WritesLost, Critical, message, "See `docs/damage.md#lost-writes`.");
    Some(about(members(facts, |integrity| integrity.lost_writes.is_some())?, found))
}

fn damage(facts: &Facts) -> Option<Finding> {
    let names = members(facts, |integrity| integrity.damaged > 0)?;
    let message = format!("Damaged data on {} is not repaired yet.", listed(&names));
    let remedy = "The store copies the replicas again if a majority is running and undamaged. See `docs/damage.md#repair-of-a-replica`.";
    Some(about(names, finding(FindingKind::Damage, Critical, message, remedy)))
}

fn disputes(facts: &Facts) -> Option<Finding> {
    let names = members(facts, |integrity| !integrity.disputed.is_empty())?;
    let partitions = BTreeSet::from_iter(all(facts).flat_map(|integrity| &integrity.disputed));
    let noun = if partitions.len() == 1 { "partition" } else { "partitions" };
    let partitions = listed(&Vec::from_iter(partitions.iter().map(ToString::to_string)));
    let message = format!("The replicas of {noun} {partitions} differ, and no majority agrees.");
    let remedy = "The store keeps serving. Make a backup. Then see `docs/damage.md#when-no-majority-agrees`.";
    Some(about(names, finding(FindingKind::ReplicasDiffer, Critical, message, remedy)))
}

fn clones(facts: &Facts) -> Option<Finding> {
    let clones = BTreeSet::from_iter(all(facts).flat_map(|it| &it.clones).map(|it| (&it.name, &it.peer_address)));
    let places = Vec::from_iter(clones.iter().map(|(name, address)| format!("{name} at {address}")));
    let message = format!("A second process runs as {}.", listed(&places));
    let found = finding(FindingKind::ClonedMember, Warning, message, "The store rejects it. Stop that process.");
    (!clones.is_empty()).then(|| about(clones.iter().map(|(name, _)| (*name).clone()).collect(), found))
}

fn repairs(facts: &Facts) -> Option<Finding> {
    let is_recent = |found_ms: u64| found_ms.saturating_add(RECENT_MS) > facts.now_ms;
    let names = members(facts, |integrity| {
        integrity.quarantine.is_some() || integrity.damage.iter().any(|it| it.repaired && is_recent(it.found_ms))
    })?;
    let message = format!("The store has replaced damaged data on {}.", listed(&names));
    Some(about(names, finding(FindingKind::Repaired, Info, message, "Inspect the disks.")))
}
