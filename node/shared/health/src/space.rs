//! Findings about disks and quotas that are nearly full.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use annulus_api::check::MAX_LISTED;
use annulus_api::health::{Finding, FindingKind, Severity};
use annulus_api::overview::MemberReport;
use annulus_api::usage::QuotaUsage;

use crate::facts::Facts;
use crate::text::{about, finding, listed_of};

/// The first percentage is also that of the condition `DiskPressure`.
const WARNING_PERCENT: u64 = 80;
const CRITICAL_PERCENT: u64 = 95;

/// The names of disks or quotas that are nearly full, the fullest first.
struct Full {
    names: Vec<String>,
    /// Each name with its percentage.
    list: String,
    severity: Severity,
}

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    [disks, keyspaces, prefixes].iter().filter_map(|rule| rule(facts)).collect()
}

/// Whether a finding reports this use of a disk or a quota.
pub fn is_nearly_full(used: u64, limit: u64) -> bool {
    percent(used, limit) >= WARNING_PERCENT
}

fn percent(used: u64, limit: u64) -> u64 {
    used.saturating_mul(100).checked_div(limit).unwrap_or(100)
}

impl Full {
    /// `unnamed` more are nearly full. `show` formats a name.
    fn of<'a>(all: impl Iterator<Item = (&'a String, u64)>, unnamed: usize, show: fn(&str) -> String) -> Option<Self> {
        let mut full = Vec::from_iter(all.filter(|(_, percent)| *percent >= WARNING_PERCENT));
        full.sort_by_key(|(name, percent)| (Reverse(*percent), *name));
        let severity = if full.first()?.1 >= CRITICAL_PERCENT { Severity::Critical } else { Severity::Warning };
        let shown = Vec::from_iter(full.iter().map(|(name, percent)| format!("{} {percent} %", show(name))));
        let names = full.iter().take(MAX_LISTED).map(|(name, _)| (*name).clone()).collect();
        Some(Self { names, list: listed_of(&shown, shown.len() + unnamed), severity })
    }
}

fn disks(facts: &Facts) -> Option<Finding> {
    let used = |report: &MemberReport| {
        let total = report.disk_bytes_total.filter(|total| *total > 0)?;
        Some(percent(total.saturating_sub(report.disk_bytes_free?), total))
    };
    let disks = facts.reports().filter_map(|(name, report)| Some((name, used(report)?)));
    let Full { names, list, severity } = Full::of(disks, 0, str::to_owned)?;
    let remedy = "The store rejects writes when a disk is full. Delete keys, remove other files or enlarge the volume. `annulus usage` \
                  shows what uses the space.";
    let message = format!("Disks are full or nearly full: {list}.");
    Some(about(names, finding(FindingKind::DiskSpace, severity, message, remedy)))
}

fn keyspaces(facts: &Facts) -> Option<Finding> {
    let reported = || facts.reports().filter_map(|(_, report)| report.full_keyspaces.as_ref());
    // During a change of the leader, two members can report a keyspace.
    let all = reported().flat_map(|full| &full.fullest).map(|it| (&it.name, percent(it.bytes, it.max_bytes)));
    let unnamed = reported().map(|full| full.count.saturating_sub(full.fullest.len())).sum();
    let Full { names, list, severity } = Full::of(BTreeMap::from_iter(all).into_iter(), unnamed, str::to_owned)?;
    let remedy = "A full keyspace rejects new keys, larger values, leases and locks. Delete keys, or raise the quota with `annulus \
                  keyspaces change NAME --quota SIZE`, or in its StorageKeyspace.";
    let message = format!("Keyspaces are full or nearly full: {list}.");
    Some(Finding { names, ..finding(FindingKind::KeyspaceQuota, severity, message, remedy) })
}

fn prefixes(facts: &Facts) -> Option<Finding> {
    let used = |quota: &QuotaUsage| {
        let limits = [quota.bytes.zip(quota.max_bytes), quota.keys.zip(quota.max_keys)];
        // A quota of 0 blocks a prefix on purpose.
        limits.into_iter().flatten().filter(|(_, limit)| *limit > 0).map(|(used, limit)| percent(used, limit)).max()
    };
    let quotas = facts.quotas.iter().filter_map(|quota| Some((&quota.prefix, used(quota)?)));
    let Full { names, list, severity } = Full::of(quotas, 0, |prefix| format!("{prefix:?}"))?;
    let remedy = "Writes beyond a quota are rejected. Delete keys, or raise the quota. `annulus usage PREFIX` shows what uses it.";
    let message = format!("Prefixes are near or above their quotas: {list}.");
    Some(Finding { names, ..finding(FindingKind::PrefixQuota, severity, message, remedy) })
}
