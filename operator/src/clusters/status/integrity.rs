//! `status.integrity`: the checks and the damage that members report, and the sentences that describe them.
//!
//! The entries of a member that does not respond are kept. Otherwise its damage would seem repaired, and its events would be repeated.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use annulus_client::check::Integrity;
use annulus_crds::integrity::{DamageStatus, DisputeStatus, IntegrityStatus, LostWritesStatus, QuarantineStatus};
use annulus_crds::storage_cluster::MemberStatus;
use k8s_openapi::jiff::Timestamp;

use crate::clusters::model::Observed;
use crate::text::{replicas, shortened};

/// Repaired damage is reported for this time after it was found.
const RECENT_SECONDS: i64 = 24 * 3600;
/// Maximum number of entries in each list.
const MAX_ENTRIES: usize = 128;
const MAX_TEXT_BYTES: usize = 200;
/// Maximum number of members that one message names.
const MAX_NAMED: usize = 8;

/// Computes everything except the time of the last check. See [`update_last_check`].
pub(super) fn status(
    observed: &Observed,
    members: &[MemberStatus],
    before: Option<&IntegrityStatus>,
) -> Option<IntegrityStatus> {
    let mut now = before.cloned().unwrap_or_default();
    let current = members.iter().filter(|member| member.state != "Left");
    let answers =
        current.map(|it| (&it.name, observed.members.get(&it.name).and_then(|actual| actual.answer.as_ref())));
    let silent: BTreeSet<&String> = answers.clone().filter(|(_, it)| it.is_none()).map(|(name, _)| name).collect();
    now.damage.retain(|damage| silent.contains(&damage.member));
    now.quarantines.retain(|quarantine| silent.contains(&quarantine.member));
    now.lost_writes.retain(|lost| silent.contains(&lost.member));
    let mut disputed: BTreeMap<i64, BTreeSet<String>> = BTreeMap::new();
    for DisputeStatus { partition, members } in std::mem::take(&mut now.disputed) {
        for member in members.into_iter().filter(|member| silent.contains(member)) {
            disputed.entry(partition).or_default().insert(member);
        }
    }
    let mut is_reported = before.is_some();
    for (name, answer) in answers {
        let Some(integrity) = answer.and_then(|answer| answer.integrity()) else { continue };
        is_reported = true;
        for partition in &integrity.disputed {
            disputed.entry(i64::from(*partition)).or_default().insert(name.clone());
        }
        add(&mut now, name, &integrity, answer.is_some_and(|answer| answer.cluster.is_some()));
    }
    now.damage.retain(|damage| !damage.repaired || is_recent(&damage.found_at, observed.now_s));
    now.damage.sort_by_cached_key(|it| (it.repaired, Reverse(parse(&it.found_at)), it.member.clone(), it.partition));
    now.damage.truncate(MAX_ENTRIES);
    now.quarantines.sort_by_cached_key(|it| (it.rejoined, Reverse(parse(&it.found_at)), it.member.clone()));
    now.quarantines.truncate(MAX_ENTRIES);
    now.lost_writes.sort_by(|one, other| one.member.cmp(&other.member));
    now.lost_writes.truncate(MAX_ENTRIES);
    let disputed = disputed.into_iter().take(MAX_ENTRIES);
    now.disputed = disputed.map(|(partition, it)| DisputeStatus { partition, members: Vec::from_iter(it) }).collect();
    is_reported.then_some(now)
}

fn add(status: &mut IntegrityStatus, member: &str, integrity: &Integrity, is_in_a_store: bool) {
    status.damage.extend(integrity.damage.iter().map(|damage| DamageStatus {
        member: member.to_owned(),
        partition: damage.partition.map(i64::from),
        reason: shortened(&damage.reason, MAX_TEXT_BYTES),
        found_at: time(damage.found_ms),
        repaired: damage.repaired,
    }));
    let reason = integrity.lost_writes.as_ref().map(|lost| shortened(&lost.reason, MAX_TEXT_BYTES));
    status.lost_writes.extend(reason.map(|reason| LostWritesStatus { member: member.to_owned(), reason }));
    status.quarantines.extend(integrity.quarantine.iter().map(|quarantine| QuarantineStatus {
        member: member.to_owned(),
        folder: shortened(&quarantine.folder, MAX_TEXT_BYTES),
        reason: shortened(&quarantine.reason, MAX_TEXT_BYTES),
        found_at: time(quarantine.found_ms),
        rejoined: is_in_a_store,
    }));
}

/// Writes the time of the last complete check into the status, if every member with partitions reports one.
pub(super) fn update_last_check(observed: &Observed, members: &[MemberStatus], status: &mut IntegrityStatus) {
    let checked_ms =
        |member: &MemberStatus| observed.members.get(&member.name)?.answer.as_ref()?.integrity()?.checked_ms;
    if let Some(oldest_ms) = members.iter().filter(|member| member.replicas > 0).map(checked_ms).min().flatten() {
        status.last_complete_check = Some(time(oldest_ms / 1000 * 1000));
    }
}

fn time(time_ms: u64) -> String {
    Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX).to_string()
}

fn parse(time: &str) -> Option<Timestamp> {
    time.parse().ok()
}

/// Whether this time is at most 24 hours ago.
pub(super) fn is_recent(time: &str, now_s: i64) -> bool {
    parse(time).is_some_and(|time| now_s.saturating_sub(time.as_second()) <= RECENT_SECONDS)
}

/// Names the members and replicas: `demo-a in partitions 3, 5; demo-b in the map`. `None` if there is no entry.
pub fn describe_damage<'a>(damage: impl IntoIterator<Item = &'a DamageStatus>) -> Option<String> {
    let mut members: BTreeMap<&str, Vec<Option<i64>>> = BTreeMap::new();
    for damage in damage {
        members.entry(&damage.member).or_default().push(damage.partition);
    }
    join(members.into_iter().map(|(member, partitions)| format!("{member} in {}", replicas(partitions))))
}

/// Names the members of these volumes: `demo-a in its whole volume`.
pub(super) fn describe_volumes<'a>(quarantines: impl Iterator<Item = &'a QuarantineStatus>) -> Option<String> {
    join(quarantines.map(|quarantine| format!("{} in its whole volume", quarantine.member)))
}

/// Describes disputed partitions, with the remedy. `None` if there is no entry.
pub fn describe_disputes<'a>(disputes: impl Iterator<Item = &'a DisputeStatus> + Clone) -> Option<String> {
    let members: BTreeSet<&str> = disputes.clone().flat_map(|it| &it.members).map(String::as_str).collect();
    let members = members.into_iter().take(MAX_NAMED).collect::<Vec<_>>().join(", ");
    (!members.is_empty()).then(|| {
        format!(
            "the replicas of {} on {members} differ, and no majority agrees; the store has changed nothing. Make a backup, then see \
             docs/damage.md#when-no-majority-agrees",
            replicas(disputes.map(|dispute| Some(dispute.partition)))
        )
    })
}

/// Describes a loss of acknowledged writes. `None` if no member reports one.
pub fn describe_lost_writes(status: &IntegrityStatus) -> Option<String> {
    let reasons = join(status.lost_writes.iter().map(|lost| lost.reason.clone()))?;
    Some(format!("acknowledged writes were lost: {reasons}. See docs/damage.md#lost-writes"))
}

/// Returns the sentence about the last complete check.
pub fn describe_last_check(status: &IntegrityStatus) -> String {
    format!("Last complete check: {}", status.last_complete_check.as_deref().unwrap_or("none yet"))
}

fn join(parts: impl Iterator<Item = String>) -> Option<String> {
    let parts: Vec<String> = parts.collect();
    let more = parts.len().checked_sub(MAX_NAMED).filter(|more| *more > 0).map(|more| format!("{more} more members"));
    parts.into_iter().take(MAX_NAMED).chain(more).reduce(|first, second| format!("{first}; {second}"))
}
