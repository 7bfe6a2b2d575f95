//! Compares the replicas of a partition.
//!
//! ```text
//!  leader:    proposes Start ─▶ asks each voter for its finding ─▶ proposes Finish with the verdict
//!  replicas:  apply Start ─▶ inspection of that state ─▶ finding      apply Finish ─▶ a different one is damaged
//! ```
//!
//! Only the entries are replicated. A new leader starts a running check again, and so does a leader whose follower has lost
//! its inspection.
//!
//! # Invariants
//!
//! - A replica is found different only if a majority of all voters has the same finding. Otherwise nothing changes.
//! - A replica's own tallies never condemn it. A bug in them would affect all replicas at once.

pub mod inspection;
pub mod repair;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};

use crate::bugs::{Bug, planted};
use crate::message::{Body, PeerMessage};
use crate::partition::Command;
use crate::partition::check::{self, CHECK_LEVEL, Finding, Progress, Report, Verdict};
use crate::replica::checks::inspection::{Inspected, Inspection};
use crate::replica::error::Error;
use crate::replica::leadership::Leadership;
use crate::replica::node::Node;
use crate::replica::records::Records;
use crate::replica::round::Context;
use crate::time::Instant;

/// A follower that responds to heartbeats, but not about the check, is missing after this time.
const SILENT_AFTER: Duration = Duration::from_secs(30);
/// Minimum time between two inspections of the map group within one check of the store.
const MAP_INSPECTION_PAUSE: Duration = Duration::from_secs(5);
/// A check that was not complete is repeated after this time, unless the interval is shorter.
const RETRY_AFTER: Duration = Duration::from_secs(3600);

/// A replica's part in the checks of its partition.
#[derive(Default)]
pub struct Checks {
    /// This replica's part in the latest check.
    own: Option<OwnPart>,
    /// The inspection that the runtime has not taken yet.
    inspection: Option<Inspection>,
    is_suspect: bool,
    /// Index of the latest entry of a check that this leader has proposed by itself.
    proposed_index: u64,
    comparison: Option<Comparison>,
}

/// The hashing of a replica's own records.
struct OwnPart {
    index: u64,
    started: Instant,
    /// `None` while the inspection runs.
    finding: Option<Finding>,
    /// The inspection ends early when this is dropped.
    _interest: Arc<()>,
}

/// The findings that a leader has collected for the check that started at `index`.
struct Comparison {
    index: u64,
    started: Instant,
    findings: BTreeMap<MemberId, Finding>,
    /// The last time at which each follower was still reading.
    reading: BTreeMap<MemberId, Instant>,
}

/// The work of a leader. The caller must start none during a pause of writes.
impl Checks {
    /// Forgets the comparison and the entry in flight.
    pub fn leadership_changed(&mut self) {
        (self.proposed_index, self.comparison) = (0, None);
    }

    /// Returns the state of the checks if this replica leads, and can propose their next entry.
    fn proposable<'a>(&self, node: &Node, records: &'a Records) -> Option<&'a Progress> {
        let is_free = self.proposed_index <= node.applied().index;
        records
            .checks(node)
            .filter(|_| node.leads() && node.holds_own_term() && node.format_level() >= CHECK_LEVEL && is_free)
    }

    /// Proposes an entry of a check, and returns its index.
    fn propose(&mut self, node: &mut Node, records: &Records, now: Instant, command: check::Command) -> Option<u64> {
        let index = records.propose(node, now, Command::Check(command))?.index;
        self.proposed_index = index;
        Some(index)
    }

    /// Proposes to count more records, if some are not in the tallies yet. Returns whether it did.
    pub fn count_more(&mut self, node: &mut Node, records: &Records, leadership: &Leadership, now: Instant) -> bool {
        let is_due = self.proposable(node, records).is_some_and(|checks| checks.uncounted.is_some());
        is_due && leadership.has_space(node, 0) && self.propose(node, records, now, check::Command::Count).is_some()
    }

    /// Whether this leader is comparing its replicas.
    pub fn is_checking(&self) -> bool {
        self.comparison.is_some()
    }

    /// Starts a check that was requested or interrupted, or that is due by `interval`. Returns whether it did.
    pub fn start(
        &mut self,
        node: &mut Node,
        records: &Records,
        leadership: &Leadership,
        now: Instant,
        interval: Option<Duration>,
    ) -> bool {
        let Some(checks) = self.proposable(node, records).filter(|_| !self.is_checking()) else { return false };
        let is_old = |interval: Duration| {
            checks.last.as_ref().is_none_or(|last| {
                let interval = if last.is_complete() { interval } else { interval.min(RETRY_AFTER) };
                // The last check can be in the future after a clock was corrected.
                Duration::from_millis(records.wall_ms().abs_diff(last.at_ms)) >= interval
            })
        };
        let is_due =
            checks.is_requested || checks.is_running || interval.is_some_and(is_old) && leadership.has_space(node, 0);
        if !is_due || self.waits_for_repair(node, leadership, now) {
            return false;
        }
        let Some(index) = self.propose(node, records, now, check::Command::Start) else { return false };
        let (findings, reading) = (BTreeMap::new(), BTreeMap::new());
        self.comparison = Some(Comparison { index, started: now, findings, reading });
        true
    }

    /// Whether a check waits for a damaged follower. After a rejected snapshot, the repair may need the check instead.
    fn waits_for_repair(&self, node: &Node, leadership: &Leadership, now: Instant) -> bool {
        leadership.is_repairing(node, now) && !self.is_suspect
    }

    /// Asks the followers for their findings, and proposes the verdict when it expects no other one.
    pub fn compare(&mut self, cx: &mut Context, node: &mut Node, records: &Records, leadership: &Leadership) {
        let Some(checks) = self.proposable(node, records).filter(|_| self.is_checking()) else { return };
        let must_hurry = checks.is_requested && !checks.is_urgent;
        let Some(mut comparison) = self.comparison.take() else { return };
        if must_hurry || self.waits_for_repair(node, leadership, cx.now) {
            // The record still says that the check is running, so it starts again.
            return;
        }
        let own = self.own.as_ref().filter(|own| own.index == comparison.index).and_then(|own| own.finding);
        comparison.findings.extend(own.map(|finding| (node.member(), finding)));
        let voters: Vec<MemberId> = node.voters().collect();
        let mut is_waiting = own.is_none();
        for voter in voters.iter().filter(|id| **id != node.member() && !comparison.findings.contains_key(id)) {
            let heard = comparison.reading.get(voter).copied().unwrap_or(comparison.started);
            let has_led = records.clock_age(cx.now) >= 2 * node.election_timeout();
            is_waiting |=
                !(has_led && leadership.is_behind(node, cx.now, *voter)) && cx.now.since(heard) < SILENT_AFTER;
            cx.round.sends.push((*voter, message(node, comparison.index, Report::Wanted)));
        }
        if is_waiting {
            self.comparison = Some(comparison);
        } else {
            let verdict = Verdict { at_ms: records.wall_ms(), ..judge(&voters, &comparison.findings) };
            self.propose(node, records, cx.now, check::Command::Finish(verdict));
        }
    }

    /// Requests a check, and lets another replica send the snapshot.
    pub fn snapshot_rejected(
        &mut self,
        node: &mut Node,
        records: &Records,
        leadership: &mut Leadership,
        now: Instant,
        follower: MemberId,
    ) {
        let was_suspect = std::mem::replace(&mut self.is_suspect, true);
        if node.format_level() >= CHECK_LEVEL && !is_urgent(node, records) {
            self.propose(node, records, now, check::Command::Request);
        }
        // If the leadership has returned, the other replicas were rejected too. The check needs a leader that stays.
        if let Some(successor) = leadership.other_sender(node, follower).filter(|_| !was_suspect) {
            leadership.transfer(node, successor);
        }
    }
}

/// The work of each replica.
impl Checks {
    /// Whether a follower has rejected this replica's snapshot. It declines leadership until the next check has ended.
    pub fn is_suspect(&self) -> bool {
        self.is_suspect
    }

    /// Handles a message about the check at `index`.
    pub fn take_report(&mut self, cx: &mut Context, node: &Node, from: MemberId, index: u64, report: Report) {
        let has_applied = node.applied().index >= index;
        let comparison = self.comparison.as_mut().filter(|comparison| comparison.index == index);
        match (report, comparison) {
            (Report::Wanted, _) if has_applied => {
                let own = self.own.as_ref().filter(|own| own.index == index);
                let report = own.map_or(Report::Unavailable, |own| own.finding.map_or(Report::Reading, Report::Found));
                cx.round.sends.push((from, message(node, index, report)));
            }
            (Report::Reading, Some(comparison)) => drop(comparison.reading.insert(from, cx.now)),
            (Report::Found(finding), Some(comparison)) => drop(comparison.findings.insert(from, finding)),
            (Report::Unavailable, Some(_)) => self.comparison = None,
            _ => {}
        }
    }

    /// Acts on the entry of a check that was just applied.
    pub fn entry_applied(
        &mut self,
        cx: &Context,
        node: &Node,
        records: &mut Records,
        applied: &check::Applied,
    ) -> Result<(), Error> {
        match applied {
            check::Applied::Started { is_urgent } => self.inspect(cx, node, records, *is_urgent)?,
            check::Applied::Finished(verdict) => {
                (self.own, self.is_suspect) = (None, false);
                if verdict.different.contains(&node.member()) {
                    let index = node.applied().index;
                    records.set_damaged(&format!("its records differ from those of the majority before entry {index}"));
                }
            }
            check::Applied::Counted | check::Applied::Requested(_) => {}
        }
        Ok(())
    }

    /// Prepares the inspection of the current records. For the map group, it only verifies their pages.
    pub fn inspect(&mut self, cx: &Context, node: &Node, records: &Records, is_urgent: bool) -> Result<(), Error> {
        let (index, interest, view) = (node.applied().index, Arc::new(()), cx.state.disk_view(records.table())?);
        self.inspection = Some(Inspection::new(node.group(), index, is_urgent, &interest, view));
        self.own = Some(OwnPart { index, started: cx.now, finding: None, _interest: interest });
        Ok(())
    }

    /// Whether this replica of the map group has not read its records recently for the same check.
    pub fn wants_inspection(&self, now: Instant, is_next_check: bool) -> bool {
        let is_old =
            |own: &OwnPart| is_next_check || own.finding.is_some() && now.since(own.started) >= MAP_INSPECTION_PAUSE;
        self.own.as_ref().is_none_or(is_old)
    }

    /// Whether the runtime must take an inspection.
    pub fn has_inspection(&self) -> bool {
        self.inspection.is_some()
    }

    /// Removes the inspection that the runtime must run.
    pub fn take_inspection(&mut self) -> Option<Inspection> {
        self.inspection.take()
    }

    /// Takes the result of an inspection. A follower sends its finding to the leader. Returns whether there is a finding to compare here.
    pub fn inspected(
        &mut self,
        cx: &mut Context,
        node: &Node,
        records: &mut Records,
        inspected: Inspected,
    ) -> Result<bool, Error> {
        let Inspected { index, interest, result, .. } = inspected;
        if interest.strong_count() == 0 {
            return Ok(false);
        }
        let Some(finding) = records.unless_damaged(result.map_err(Error::State), cx.state)? else { return Ok(false) };
        self.own.iter_mut().for_each(|own| own.finding = Some(finding));
        let leader = node.leader().filter(|_| node.group() != GroupId::MAP && !node.leads());
        cx.round.sends.extend(leader.map(|leader| (leader, message(node, index, Report::Found(finding)))));
        Ok(leader.is_none())
    }

    /// Gives up this replica's part in the running check.
    pub fn forget_inspection(&mut self) {
        self.own = None;
    }

    /// Ends the inspection of records that are damaged.
    pub fn stop(&mut self) {
        (self.own, self.inspection) = (None, None);
    }

    /// Forgets all about the records that a snapshot has replaced.
    pub fn snapshot_installed(&mut self) {
        self.stop();
        self.is_suspect = false;
    }
}

/// Whether this leader has a check that a person or a repair waits for.
pub fn is_urgent(node: &Node, records: &Records) -> bool {
    node.leads() && records.checks(node).is_some_and(|checks| checks.is_requested || checks.is_urgent)
}

fn message(node: &Node, index: u64, report: Report) -> PeerMessage {
    PeerMessage { group: node.group(), body: Body::Check { index, report } }
}

/// Returns the verdict for these findings, without its time.
fn judge(voters: &[MemberId], findings: &BTreeMap<MemberId, Finding>) -> Verdict {
    let (present, missing): (Vec<MemberId>, _) = voters.iter().partition(|voter| findings.contains_key(voter));
    let supporters = |finding: &Finding| present.iter().filter(|voter| findings[voter] == *finding).count();
    let mut found = present.iter().map(|voter| findings[voter]);
    let is_unanimous = found.clone().all(|finding| supporters(&finding) == present.len());
    let Some(agreed) = found.find(|finding| supporters(finding) > voters.len() / 2) else {
        return Verdict { missing, is_disputed: !is_unanimous, ..Verdict::default() };
    };
    let is_different = |voter: &MemberId| findings[voter] != agreed && !planted(Bug::DifferenceIgnored);
    let different = present.iter().copied().filter(is_different).collect();
    Verdict { different, missing, is_miscounted: !agreed.is_consistent, ..Verdict::default() }
}

#[cfg(test)]
mod tests {
    use annulus_types::tally::Tally;

    use super::*;

    /// Each voter has a hash, or 0 if it is missing. Returns the different and the missing voters, and whether they dispute.
    fn verdict(hashes: &[u64]) -> (Vec<u64>, Vec<u64>, bool) {
        let voters: Vec<MemberId> = (1..=hashes.len() as u64).filter_map(MemberId::new).collect();
        let finding = |hash| Finding { records: Tally::new(1, hash), is_consistent: true };
        let found = voters.iter().zip(hashes).filter(|(_, hash)| **hash != 0);
        let verdict = judge(&voters, &found.map(|(voter, hash)| (*voter, finding(*hash))).collect());
        let numbers = |ids: &[MemberId]| ids.iter().map(|id| id.get()).collect();
        (numbers(&verdict.different), numbers(&verdict.missing), verdict.is_disputed)
    }

    #[test]
    fn only_a_majority_of_all_voters_overrules_a_replica() {
        assert_eq!(verdict(&[7]), (vec![], vec![], false));
        assert_eq!(verdict(&[7, 7, 7]), (vec![], vec![], false));
        assert_eq!(verdict(&[8, 7, 7]), (vec![1], vec![], false));
        assert_eq!(verdict(&[7, 0, 7]), (vec![], vec![2], false));
        assert_eq!(verdict(&[7, 0, 0]), (vec![], vec![2, 3], false));
        assert_eq!(verdict(&[7, 8]), (vec![], vec![], true));
        assert_eq!(verdict(&[7, 8, 9]), (vec![], vec![], true));
        assert_eq!(verdict(&[7, 8, 0]), (vec![], vec![3], true));
        assert_eq!(verdict(&[7, 7, 8, 0, 0]), (vec![], vec![4, 5], true));
        assert_eq!(verdict(&[7, 7, 8, 9, 7]), (vec![3, 4], vec![], false));
    }
}
