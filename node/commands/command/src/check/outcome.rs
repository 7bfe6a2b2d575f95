//! The result of a check: its text, its JSON and its exit code.

use std::collections::BTreeMap;

use annulus_api::check::MAX_LISTED;
use annulus_client::MemberId;
use annulus_client::check::Check;
use indicatif::BinaryBytes;
use serde_json::{Value, json};

use crate::exit::Failure;
use crate::integrity::{Findings, Platform, Presence, Report, partitions};

/// The state of the store when the command stops waiting.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) check: Check,
    /// See [`found_since`].
    pub(super) findings: Findings,
    pub(super) is_complete: bool,
    /// The reason why the store no longer responds.
    pub(super) error: Option<String>,
}

/// Omits the damage that was already repaired `before` the check. For a member that did not respond then, it omits the repaired damage up to
/// the earlier complete check.
pub(super) fn found_since(mut now: Findings, before: &Findings, earlier_ms: Option<u64>) -> Findings {
    for report in &mut now.0 {
        let known = before.0.iter().find(|known| known.name == report.name && known.integrity.is_some());
        let is_earlier = |found_ms: u64| earlier_ms.is_some_and(|earlier_ms| found_ms <= earlier_ms);
        let is_empty = report.presence == Presence::Empty;
        let Some(integrity) = &mut report.integrity else { continue };
        integrity.damage.retain(|damage| {
            !damage.repaired || !known.map_or(is_earlier(damage.found_ms), |known| known.damage().contains(damage))
        });
        integrity.quarantine.take_if(|quarantine| {
            let was_repaired = |known: &Report| {
                known.responds() && known.quarantine().is_some_and(|it| it.folder == quarantine.folder)
            };
            !is_empty && known.map_or(is_earlier(quarantine.found_ms), was_repaired)
        });
    }
    now
}

impl Outcome {
    /// Damage that remains takes precedence over an incomplete check, and that over repaired damage.
    pub(super) fn result(&self) -> Result<(), Failure> {
        let disputed = || format!("the replicas of {} differ", partitions(self.check.disputed.iter().copied()));
        if let Some(problem) = self.findings.problem().or_else(|| (!self.check.disputed.is_empty()).then(disputed)) {
            return Err(Failure::Damaged(problem));
        }
        if !self.is_complete {
            return Err(Failure::Unavailable("the check is incomplete: some replicas were not verified".to_owned()));
        }
        let repaired = self.findings.0.iter().filter(|it| !it.damage().is_empty() || it.quarantine().is_some());
        match repaired.map(|report| report.name.as_str()).collect::<Vec<_>>().as_slice() {
            [] => Ok(()),
            names => Err(Failure::Repaired(format!("damage on {} was found and repaired", names.join(", ")))),
        }
    }

    fn name_of(&self, id: MemberId) -> String {
        let report = self.findings.0.iter().find(|report| report.id == Some(id));
        report.map_or_else(|| format!("the replaced member {id}"), |report| report.name.clone())
    }

    /// Returns the members whose status is unknown, with the reason.
    fn silent(&self) -> impl Iterator<Item = (&str, &str)> {
        self.findings.0.iter().filter(|report| report.has_partitions).filter_map(|report| match &report.presence {
            Presence::Silent(reason) => Some((report.name.as_str(), reason.as_str())),
            Presence::Denied => Some((report.name.as_str(), "the request was denied")),
            Presence::Ready | Presence::NotReady | Presence::Empty => None,
        })
    }

    pub(super) fn paragraphs(&self, platform: &Platform) -> Vec<String> {
        let size = format!("{} partitions ({})", self.check.partitions, BinaryBytes(self.check.bytes));
        let mut paragraphs = match self.result() {
            Ok(()) => vec![format!("Verified all replicas of {size}. No damage was found.")],
            Err(_) if self.is_complete => vec![format!("Checked all replicas of {size}.")],
            Err(_) => vec![format!("Could not verify all replicas of {size}.")],
        };
        paragraphs.extend(self.findings.paragraphs(platform));
        let known = self.findings.disputed();
        let disputed: Vec<u32> = self.check.disputed.iter().copied().filter(|it| !known.contains_key(it)).collect();
        if !disputed.is_empty() {
            paragraphs.push(format!(
                "The replicas of {} differ, and no majority agrees. Make a backup. Then see docs/damage.md#when-no-majority-agrees",
                partitions(disputed)
            ));
        }
        if !self.is_complete {
            paragraphs.extend(self.gaps(platform));
        }
        paragraphs
    }

    /// Explains why the check is incomplete.
    fn gaps(&self, platform: &Platform) -> Vec<String> {
        let Check { pending, unavailable, incomplete, disputed, .. } = &self.check;
        let or_more = |listed: usize| if listed >= MAX_LISTED { ", and maybe of others" } else { "" };
        let mut gaps = Vec::from_iter(self.error.iter().map(|error| format!("The store no longer responds: {error}")));
        if !unavailable.is_empty() {
            gaps.push(format!(
                "There is no leader of {}{}. A partition needs a majority of replicas that are running and undamaged. Start the members that \
                 are down. If their data is permanently lost, run `{}` or restore a backup.",
                partitions(unavailable.iter().copied()),
                or_more(unavailable.len()),
                platform.recover_command()
            ));
        }
        let mut missed: BTreeMap<String, Vec<u32>> = BTreeMap::new();
        for (id, partition) in incomplete.iter().flat_map(|it| it.missing.iter().map(|id| (*id, it.partition))) {
            missed.entry(self.name_of(id)).or_default().push(partition);
        }
        gaps.extend(missed.into_iter().map(|(name, missed)| {
            let (missed, others) = (partitions(missed), or_more(incomplete.len()));
            let reason =
                self.findings.0.iter().find(|report| report.name == name).and_then(|report| report.why_not_ready());
            let reason = reason.map(|reason| reason + " ").unwrap_or_default();
            format!("{name} took no part in the check of {missed}{others}. {reason}Check again when it is ready.")
        }));
        gaps.extend(self.silent().map(|(name, reason)| {
            format!("{name} does not report its damage: {reason}. Start it if it is down, and check again.")
        }));
        if *pending > 0 {
            gaps.push(format!(
                "The check makes no progress, with {pending} of {} partitions left. A partition waits while one of its replicas is repaired, \
                 so read the log of a damaged member, and make sure that its disk has space. The store continues the check. To wait \
                 longer, increase --stall-timeout.",
                self.check.partitions
            ));
        }
        if gaps.is_empty() && disputed.is_empty() {
            gaps.push(
                "Some partitions were not checked, for example because members restarted. Check again.".to_owned(),
            );
        }
        gaps
    }

    pub(super) fn to_json(&self) -> Value {
        let result = match self.result() {
            Ok(()) => "verified",
            Err(Failure::Repaired(_)) => "repaired",
            Err(Failure::Damaged(_)) => "damaged",
            Err(_) => "incomplete",
        };
        let Check { partitions, pending, bytes, unavailable, incomplete, checked_ms, .. } = &self.check;
        let incomplete = incomplete.iter().map(|incomplete| {
            let missing: Vec<String> = incomplete.missing.iter().map(|id| self.name_of(*id)).collect();
            json!({"partition": incomplete.partition, "missing": missing})
        });
        let mut disputed = self.findings.disputed();
        for partition in &self.check.disputed {
            disputed.entry(*partition).or_default();
        }
        let disputed = disputed.iter().map(|(partition, members)| json!({"partition": partition, "members": members}));
        let findings = self.findings.to_json();
        json!({
            "result": result, "complete": self.is_complete, "partitions": partitions, "pending": pending, "bytes": bytes,
            "checked_ms": checked_ms, "damage": findings["damage"], "disputed": disputed.collect::<Vec<_>>(),
            "quarantines": findings["quarantines"], "empty_members": findings["empty_members"], "unavailable": unavailable,
            "incomplete": incomplete.collect::<Vec<_>>(), "silent_members": self.silent().map(|(name, _)| name).collect::<Vec<_>>(),
            "lost_writes": findings["lost_writes"], "error": self.error,
        })
    }
}
