//! Status reports from group leaders to the map group's leader.
//!
//! Reports are periodic and can be lost, so each describes the current state instead of events. The map group's leader
//! keeps them only in memory, while it leads. No decision that could lose data depends on a report alone: a move ends
//! based on the epoch that the group itself has replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_types::id::{GroupId, MemberId};
use annulus_types::member::MAX_PARTITIONS;

use crate::codec::{Codec, encodings};
use crate::group::Configuration;
use crate::map::model::Map;
use crate::time::Instant;

/// Interval between the reports of a lane, unless a tick is longer.
pub const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Rates below this, in bytes per second, are reported as 0.
const MIN_RATE: u64 = 1024;

/// A lane's report about the groups that it leads.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The epoch of the newest map that the lane has.
    pub epoch: u64,
    /// All groups that the lane leads, or only those that changed.
    pub groups: Vec<GroupReport>,
    /// Only from format level 14.
    pub usage: Option<Usage>,
}

/// The sizes that decide whether replicas must leave a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// `None` if the system does not report it.
    pub disk: Option<Disk>,
    /// The size of the keyspaces in those groups of the report that have some.
    pub keyspace_bytes: Vec<(GroupId, u64)>,
}

/// The space that a member can use. Files of other programs are not included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disk {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl Disk {
    /// Returns a number from 0 to 1.
    pub fn used_share(self) -> f64 {
        1.0 - self.free_bytes.min(self.total_bytes) as f64 / self.total_bytes.max(1) as f64
    }
}

/// The state of a group, as seen by its leader.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupReport {
    pub group: GroupId,
    /// The term in which the sender leads it.
    pub term: u64,
    pub configuration: Configuration,
    /// Voters that do not respond or need a snapshot.
    pub behind: Vec<MemberId>,
    /// Approximate size of the group's keys and values.
    pub bytes: u64,
    /// Bytes sent to the new member, while it receives a snapshot.
    pub sent: Option<u64>,
}

impl GroupReport {
    /// Bytes that were moved since an earlier report. Most moves begin and end between two reports.
    fn moved_since(&self, earlier: &Self) -> u64 {
        let known = &earlier.configuration.state.voters;
        let has_new_voter = self.configuration.state.voters.iter().any(|id| !known.contains(id));
        let moved = if has_new_voter { self.bytes } else { self.sent.unwrap_or_default() };
        moved.saturating_sub(earlier.sent.unwrap_or_default())
    }
}

/// The latest reports that the map group's leader has received.
#[derive(Debug, Default)]
pub struct Reports {
    since: Instant,
    /// The report interval.
    every: Duration,
    members: BTreeMap<MemberId, (Instant, u64)>,
    groups: BTreeMap<GroupId, (Instant, MemberId, GroupReport)>,
    disks: BTreeMap<MemberId, Disk>,
    keyspace_bytes: BTreeMap<GroupId, u64>,
    rate: Rate,
    /// Whether the planner has new input.
    has_updates: bool,
}

/// Moving average of the snapshot bytes that are copied per second.
#[derive(Debug, Default)]
struct Rate {
    counted_at: Instant,
    bytes: u64,
    per_second: u64,
}

impl Reports {
    /// Creates an empty set. Reports are expected every [`REPORT_EVERY`] or every `tick`, whichever is longer.
    pub fn new(now: Instant, tick: Duration) -> Self {
        Self {
            since: now,
            every: REPORT_EVERY.max(tick),
            rate: Rate { counted_at: now, ..Rate::default() },
            ..Self::default()
        }
    }

    /// Records a report. Groups with invalid numbers are ignored.
    pub fn take(&mut self, now: Instant, from: MemberId, report: Report) {
        let (heard, epoch) = self.members.entry(from).or_insert((now, 0));
        (*heard, *epoch) = (now, report.epoch.max(*epoch));
        self.has_updates = true;
        let (disk, sizes) = report.usage.map(|usage| (usage.disk, usage.keyspace_bytes)).unwrap_or_default();
        let sizes = BTreeMap::from_iter(sizes);
        self.disks.extend(disk.filter(|disk| disk.total_bytes > 0).map(|disk| (from, disk)));
        for report in report.groups.into_iter().filter(|report| report.group.0 <= MAX_PARTITIONS) {
            let known = self.groups.get(&report.group);
            let age = |report: &GroupReport| (report.term, report.configuration.epoch);
            if known.is_none_or(|(_, _, known)| age(known) <= age(&report)) {
                let bytes = known.map_or(0, |(_, _, known)| report.moved_since(known));
                self.rate.count(now, bytes);
                match sizes.get(&report.group) {
                    Some(bytes) => self.keyspace_bytes.insert(report.group, *bytes),
                    None => self.keyspace_bytes.remove(&report.group),
                };
                self.groups.insert(report.group, (now, from, report));
            }
        }
    }

    /// Marks that the planner must run again.
    pub fn note_news(&mut self) {
        self.has_updates = true;
    }

    /// Returns whether the planner has new input, and clears the flag.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_updates)
    }

    /// Returns the age and the map epoch of a member's last report.
    pub fn heard(&self, now: Instant, member: MemberId) -> Option<(Duration, u64)> {
        self.members.get(&member).map(|(at, epoch)| (now.since(*at), *epoch))
    }

    /// Returns whether a member has reported recently.
    pub fn is_reachable(&self, now: Instant, member: MemberId) -> bool {
        self.heard(now, member).is_some_and(|(ago, _)| self.is_recent(ago))
    }

    /// A member counts as unreachable after three missed reports.
    fn is_recent(&self, ago: Duration) -> bool {
        ago < 3 * self.every
    }

    /// Returns the leader and the report of a group, if the report is recent.
    pub fn group(&self, now: Instant, group: GroupId) -> Option<(MemberId, &GroupReport)> {
        let (at, leader, report) = self.groups.get(&group)?;
        self.is_recent(now.since(*at)).then_some((*leader, report))
    }

    /// Returns the last report of a group, regardless of its age.
    pub fn last(&self, group: GroupId) -> Option<&GroupReport> {
        self.groups.get(&group).map(|(_, _, report)| report)
    }

    /// Returns whether two report intervals have passed, which is enough to detect missing members.
    pub fn is_informed(&self, now: Instant) -> bool {
        now.since(self.since) >= 2 * self.every
    }

    /// Returns the voters that respond to the group's leader, or `None` without a recent report.
    pub fn answering(&self, now: Instant, map: &Map, group: GroupId) -> Option<BTreeSet<MemberId>> {
        let (_, report) = self.group(now, group)?;
        let (voters, _) = map.group(group)?;
        Some(voters.iter().copied().filter(|id| !report.behind.contains(id)).collect())
    }

    /// Returns the disk of a member that has reported recently.
    pub fn disk(&self, now: Instant, member: MemberId) -> Option<Disk> {
        self.disks.get(&member).copied().filter(|_| self.is_reachable(now, member))
    }

    /// Returns whether the last report of any group had keyspaces.
    pub fn has_keyspaces(&self) -> bool {
        !self.keyspace_bytes.is_empty()
    }

    /// Returns the size of the keyspaces in the last report of a group.
    pub fn keyspace_bytes(&self, group: GroupId) -> u64 {
        self.keyspace_bytes.get(&group).copied().unwrap_or_default()
    }

    /// Returns the time between two reports of a lane.
    pub fn interval(&self) -> Duration {
        self.every
    }

    /// Returns the recent rate of snapshot transfers.
    pub fn bytes_per_second(&self) -> u64 {
        self.rate.per_second
    }
}

impl Rate {
    fn count(&mut self, now: Instant, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
        let passed = now.since(self.counted_at);
        if passed >= Duration::from_secs(1) {
            let per_second = (self.bytes as f64 / passed.as_secs_f64()) as u64;
            // Average with the old value, so that the rate does not jump whenever a move ends.
            let rate = if self.per_second == 0 { per_second } else { self.per_second.midpoint(per_second) };
            // The tail of one move or the start of the next would give a useless estimate of the remaining time.
            self.per_second = if rate < MIN_RATE { 0 } else { rate };
            (self.bytes, self.counted_at) = (0, now);
        }
    }
}

encodings! {
    pub(crate) struct ReportWith<U: Codec<Option<Usage>>> for Report { epoch: u64, groups: Vec<GroupReport>, usage: U }
    struct GroupReport {
        group: GroupId, term: u64, configuration: Configuration, behind: Vec<MemberId>, bytes: u64, sent: Option<u64>,
    }
    struct Usage { disk: Option<Disk>, keyspace_bytes: Vec<(GroupId, u64)> }
    struct Disk { free_bytes: u64, total_bytes: u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_between_two_reports_counts_for_the_rate() {
        let mut reports = Reports::new(Instant(0), REPORT_EVERY);
        let mut report = |second: u64, voters: &[u64], sent: Option<u64>| {
            let mut configuration = Configuration::default();
            configuration.state.voters = voters.to_vec();
            let group =
                GroupReport { group: GroupId(1), term: 2, configuration, behind: Vec::new(), bytes: 8000, sent };
            let now = Instant::default() + Duration::from_secs(second);
            reports.take(now, MemberId::new(1).unwrap(), Report { epoch: 1, groups: vec![group], usage: None });
            reports.bytes_per_second()
        };
        assert_eq!(report(1, &[1, 2, 3], None), 0);
        assert_eq!(report(2, &[1, 2, 3], Some(2000)), 2000);
        assert_eq!(report(3, &[1, 2, 4], None), (2000 + 6000) / 2);
        assert_eq!(report(4, &[1, 5, 4], None), (4000 + 8000) / 2);
    }
}
