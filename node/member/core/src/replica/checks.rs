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

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};

use crate::bugs::{Bug, planted};
use crate::message::{Body, PeerMessage};
use crate::partition::Command;
use crate::partition::check::{self, CHECK_LEVEL, Finding, Progress, Report, Verdict};
use crate::replica::Replica;
use crate::replica::error::Error;
use crate::replica::health::{Comparison, OwnPart};
use crate::replica::inspection::{Inspected, Inspection};
use crate::replica::machine::Machine;
use crate::replica::round::Round;
use crate::state::State;
use crate::time::Instant;

/// A follower that responds to heartbeats, but not about the check, is missing after this time.
const SILENT_AFTER: Duration = Duration::from_secs(30);
/// Minimum time between two inspections of the map group within one check of the store.
const MAP_INSPECTION_PAUSE: Duration = Duration::from_secs(5);
/// Time after a rejected snapshot in which a replica starts no other.
const REJECTION_PAUSE: Duration = Duration::from_secs(5);
/// A check that was not complete is repeated after this time, unless the interval is shorter.
const RETRY_AFTER: Duration = Duration::from_secs(3600);

impl Replica {
    /// Returns the state of the partition's checks. `None` for the map group, and for a replica without usable records.
    pub fn checks(&self) -> Option<&Progress> {
        match &self.machine {
            Machine::Partition(partition) if !self.is_blank() && !self.is_damaged() => Some(partition.checks()),
            _ => None,
        }
    }

    /// Returns the size of the keys and values.
    pub(crate) fn bytes(&self) -> u64 {
        self.machine.bytes()
    }

    /// Returns the state of the checks if this replica leads, and can propose their next entry.
    fn proposable_checks(&self, now: Instant) -> Option<&Progress> {
        let is_free = self.health.leading.proposed_index <= self.applied().index && !self.write_pause.is_active(now);
        self.checks().filter(|_| self.leads() && self.holds_own_term() && self.format_level >= CHECK_LEVEL && is_free)
    }

    fn propose_check(&mut self, now: Instant, command: check::Command) -> Option<u64> {
        let index = self.propose(self.entry(now, Command::Check(command)).encode())?.index;
        self.health.leading.proposed_index = index;
        Some(index)
    }

    /// Proposes to count more records, if some are not in the tallies yet. Returns whether it did.
    pub(crate) fn count_more(&mut self, now: Instant) -> bool {
        let is_due = self.proposable_checks(now).is_some_and(|checks| checks.uncounted.is_some());
        is_due && self.has_space(0) && self.propose_check(now, check::Command::Count).is_some()
    }

    /// Whether this leader is comparing its replicas.
    pub(crate) fn is_checking(&self) -> bool {
        self.health.leading.comparison.is_some()
    }

    /// Whether this leader has a check that a person or a repair waits for.
    pub(crate) fn wants_urgent_check(&self) -> bool {
        self.leads() && self.checks().is_some_and(|checks| checks.is_requested || checks.is_urgent)
    }

    /// Starts a check that was requested or interrupted, or that is due by `interval`. Returns whether it did.
    pub(crate) fn start_check(&mut self, now: Instant, interval: Option<Duration>) -> bool {
        let Some(checks) = self.proposable_checks(now).filter(|_| !self.is_checking()) else { return false };
        let is_old = |interval: Duration| {
            checks.last.as_ref().is_none_or(|last| {
                let interval = if last.is_complete() { interval } else { interval.min(RETRY_AFTER) };
                // The last check can be in the future after a clock was corrected.
                Duration::from_millis(self.wall_ms().abs_diff(last.at_ms)) >= interval
            })
        };
        let is_due = checks.is_requested || checks.is_running || interval.is_some_and(is_old) && self.has_space(0);
        if !is_due || self.waits_for_repair(now) {
            return false;
        }
        let Some(index) = self.propose_check(now, check::Command::Start) else { return false };
        let (findings, reading) = (BTreeMap::new(), BTreeMap::new());
        self.health.leading.comparison = Some(Comparison { index, started: now, findings, reading });
        true
    }

    /// Whether a check waits for a damaged follower. After a rejected snapshot, the repair may need the check instead.
    fn waits_for_repair(&self, now: Instant) -> bool {
        self.is_repairing(now) && !self.health.is_suspect
    }

    /// Asks the followers for their findings, and proposes the verdict when it expects no other one.
    pub(super) fn compare(&mut self, now: Instant, round: &mut Round) {
        let Some(checks) = self.proposable_checks(now).filter(|_| self.is_checking()) else { return };
        let must_hurry = checks.is_requested && !checks.is_urgent;
        let Some(mut comparison) = self.health.leading.comparison.take() else { return };
        if must_hurry || self.waits_for_repair(now) {
            // The record still says that the check is running, so it starts again.
            return;
        }
        let own = self.health.own.as_ref().filter(|own| own.index == comparison.index).and_then(|own| own.finding);
        comparison.findings.extend(own.map(|finding| (self.settings.member, finding)));
        let voters: Vec<MemberId> = self.voters().collect();
        let mut is_waiting = own.is_none();
        for voter in voters.iter().filter(|id| **id != self.settings.member && !comparison.findings.contains_key(id)) {
            let heard = comparison.reading.get(voter).copied().unwrap_or(comparison.started);
            let has_led = now.since(self.clock.0) >= 2 * self.settings.election_timeout;
            is_waiting |= !(has_led && self.is_behind(now, *voter)) && now.since(heard) < SILENT_AFTER;
            round.sends.push((*voter, self.check_message(comparison.index, Report::Wanted)));
        }
        if is_waiting {
            self.health.leading.comparison = Some(comparison);
        } else {
            let verdict = Verdict { at_ms: self.wall_ms(), ..judge(&voters, &comparison.findings) };
            self.propose_check(now, check::Command::Finish(verdict));
        }
    }

    pub(super) fn check_message(&self, index: u64, report: Report) -> PeerMessage {
        PeerMessage { group: self.group, body: Body::Check { index, report } }
    }

    /// Handles a message about the check or the snapshot at `index`.
    pub(super) fn take_check_report(
        &mut self,
        now: Instant,
        from: MemberId,
        index: u64,
        report: Report,
        round: &mut Round,
    ) {
        let has_applied = self.applied().index >= index;
        let comparison = self.health.leading.comparison.as_mut().filter(|comparison| comparison.index == index);
        match (report, comparison) {
            (Report::Wanted, _) if has_applied => {
                let own = self.health.own.as_ref().filter(|own| own.index == index);
                let report = own.map_or(Report::Unavailable, |own| own.finding.map_or(Report::Reading, Report::Found));
                round.sends.push((from, self.check_message(index, report)));
            }
            (Report::Reading, Some(comparison)) => drop(comparison.reading.insert(from, now)),
            (Report::Found(finding), Some(comparison)) => drop(comparison.findings.insert(from, finding)),
            (Report::Unavailable, Some(_)) => self.health.leading.comparison = None,
            (Report::SnapshotRejected, _) => self.snapshot_rejected(now, from, index),
            _ => {}
        }
    }

    /// Requests a check, and lets another replica send the snapshot.
    fn snapshot_rejected(&mut self, now: Instant, follower: MemberId, index: u64) {
        let stream = self.sending.get(&follower).and_then(|sending| sending.stream());
        if stream.is_none_or(|stream| stream.position.index != index) {
            return;
        }
        self.sending.remove(&follower);
        self.node.report_snapshot(follower.get(), raft::SnapshotStatus::Failure);
        self.health.rejected_at = Some(now);
        if self.write_pause.is_active(now) {
            // No check can be requested now. The follower also rejects the next snapshot.
            return;
        }
        let was_suspect = std::mem::replace(&mut self.health.is_suspect, true);
        if self.format_level >= CHECK_LEVEL && !self.wants_urgent_check() {
            self.propose_check(now, check::Command::Request);
        }
        // If the leadership has returned, the other replicas were rejected too. The check needs a leader that stays.
        if let Some(successor) = self.successor().filter(|successor| *successor != follower && !was_suspect) {
            self.transfer(successor);
        }
    }

    /// Whether new snapshots wait, because they would probably be rejected like the last one.
    pub(super) fn was_just_rejected(&self, now: Instant) -> bool {
        self.health.rejected_at.is_some_and(|at| now.since(at) < REJECTION_PAUSE)
    }

    /// Acts on the entry of a check that was just applied.
    pub(super) fn check_applied(
        &mut self,
        now: Instant,
        applied: &check::Applied,
        state: &dyn State,
    ) -> Result<(), Error> {
        match applied {
            check::Applied::Started { is_urgent } => self.inspect(now, *is_urgent, state)?,
            check::Applied::Finished(verdict) => {
                (self.health.own, self.health.is_suspect) = (None, false);
                if verdict.different.contains(&self.settings.member) {
                    let index = self.applied().index;
                    self.set_damaged(&format!("its records differ from those of the majority before entry {index}"));
                }
            }
            check::Applied::Counted | check::Applied::Requested(_) => {}
        }
        Ok(())
    }

    /// Prepares the inspection of the current records. For the map group, it only verifies their pages.
    pub(crate) fn inspect(&mut self, now: Instant, is_urgent: bool, state: &dyn State) -> Result<(), Error> {
        let (index, interest, view) = (self.applied().index, Arc::new(()), state.disk_view(self.table())?);
        self.health.inspection = Some(Inspection::new(self.group, index, is_urgent, &interest, view));
        self.health.own = Some(OwnPart { index, started: now, finding: None, _interest: interest });
        Ok(())
    }

    /// Whether this replica of the map group has records, and has not read them recently for the same check.
    pub(crate) fn wants_inspection(&self, now: Instant, is_next_check: bool) -> bool {
        let is_old =
            |own: &OwnPart| is_next_check || own.finding.is_some() && now.since(own.started) >= MAP_INSPECTION_PAUSE;
        !self.lacks_records() && self.health.own.as_ref().is_none_or(is_old)
    }

    /// Gives up this replica's part in the running check.
    pub(crate) fn forget_inspection(&mut self) {
        self.health.own = None;
    }

    /// Whether the runtime must take an inspection.
    pub(crate) fn has_inspection(&self) -> bool {
        self.health.inspection.is_some()
    }

    /// Removes the inspection that the runtime must run.
    pub(crate) fn take_inspection(&mut self) -> Option<Inspection> {
        self.health.inspection.take()
    }

    /// Takes the result of an inspection.
    pub(crate) fn inspected(
        &mut self,
        now: Instant,
        inspected: Inspected,
        state: &dyn State,
        round: &mut Round,
    ) -> Result<(), Error> {
        let Inspected { index, interest, result, .. } = inspected;
        if interest.strong_count() == 0 {
            return Ok(());
        }
        let Some(finding) = self.unless_damaged(result.map_err(Error::State), state)? else { return Ok(()) };
        self.health.own.iter_mut().for_each(|own| own.finding = Some(finding));
        match self.leader().filter(|_| self.group != GroupId::MAP) {
            Some(leader) if !self.leads() => {
                round.sends.push((leader, self.check_message(index, Report::Found(finding))))
            }
            _ => self.compare(now, round),
        }
        Ok(())
    }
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
