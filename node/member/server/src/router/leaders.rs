//! Leaders of groups that this member has no replica of, as the leaders report them.
//!
//! Reports only name leaders. A group is known to have no leader only if all its reachable voters send reports, and
//! none of them claims the group.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_core::id::{GroupId, MemberId};
use annulus_core::map::Report;
use annulus_core::map::report::REPORT_EVERY;
use annulus_core::time::Instant;

/// A member's view of the leader of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// The group has this leader.
    Led(MemberId),
    /// The group has no leader that this member can reach.
    Leaderless,
    /// This member does not have enough information.
    Unknown,
}

/// The latest reports of all leaders.
#[derive(Debug)]
pub struct ReportedLeaders {
    /// Age at which a report no longer counts.
    lifetime: Duration,
    /// Time of the first report.
    since: Option<Instant>,
    /// Time of each member's last report.
    members: BTreeMap<MemberId, Instant>,
    groups: BTreeMap<GroupId, Claim>,
}

#[derive(Debug)]
struct Claim {
    leader: MemberId,
    term: u64,
    at: Instant,
}

impl ReportedLeaders {
    /// Creates an empty table. Members report every second, or every `tick` if that is longer.
    pub fn new(tick: Duration) -> Self {
        let lifetime = 3 * REPORT_EVERY.max(tick);
        Self { lifetime, since: None, members: BTreeMap::new(), groups: BTreeMap::new() }
    }

    /// Records a member's report.
    pub fn take(&mut self, now: Instant, from: MemberId, report: &Report) {
        self.since.get_or_insert(now);
        self.members.insert(from, now);
        for group in &report.groups {
            if self.groups.get(&group.group).is_none_or(|known| known.term <= group.term) {
                self.groups.insert(group.group, Claim { leader: from, term: group.term, at: now });
            }
        }
    }

    /// Returns the leadership of a group with these voters. `is_up` returns whether a member can be reached.
    pub fn leadership(
        &self,
        now: Instant,
        group: GroupId,
        voters: &[MemberId],
        is_up: impl Fn(MemberId) -> bool,
    ) -> Leadership {
        let is_recent = |at: Instant| now.since(at) < self.lifetime;
        let claim = self.groups.get(&group).filter(|claim| is_recent(claim.at) && is_up(claim.leader));
        if let Some(claim) = claim {
            return Leadership::Led(claim.leader);
        }
        // Each leader has reported by now.
        let is_informed = self.since.is_some_and(|since| !is_recent(since));
        let reports = |voter: &MemberId| self.members.get(voter).is_some_and(|at| is_recent(*at));
        let all_report = voters.iter().all(|voter| reports(voter) || !is_up(*voter));
        if is_informed && all_report { Leadership::Leaderless } else { Leadership::Unknown }
    }
}

#[cfg(test)]
mod tests {
    use annulus_core::group::Configuration;
    use annulus_core::map::GroupReport;

    use super::*;

    const GROUP: GroupId = GroupId(7);

    fn id(number: u64) -> MemberId {
        MemberId::new(number).unwrap()
    }

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(60_000 + ms)
    }

    fn report(term: Option<u64>) -> Report {
        let configuration = Configuration::default();
        let group = |term| GroupReport {
            group: GROUP,
            term,
            configuration: configuration.clone(),
            behind: Vec::new(),
            bytes: 0,
            sent: None,
        };
        Report { epoch: 1, groups: term.map(group).into_iter().collect(), usage: None }
    }

    /// Members 1, 2 and 3 vote in the group. This member is 4.
    fn leadership(reported: &ReportedLeaders, ms: u64, down: &[u64]) -> Leadership {
        reported.leadership(at(ms), GROUP, &[id(1), id(2), id(3)], |member| !down.contains(&member.get()))
    }

    #[test]
    fn a_leader_is_known_from_its_first_report_on() {
        let mut reported = ReportedLeaders::new(Duration::ZERO);
        assert_eq!(leadership(&reported, 0, &[]), Leadership::Unknown);
        reported.take(at(0), id(1), &report(None));
        assert_eq!(leadership(&reported, 1, &[]), Leadership::Unknown, "the others have not reported yet");
        reported.take(at(2), id(2), &report(Some(5)));
        assert_eq!(leadership(&reported, 3, &[]), Leadership::Led(id(2)));
        reported.take(at(4), id(3), &report(Some(4)));
        assert_eq!(leadership(&reported, 5, &[]), Leadership::Led(id(2)), "a report of an earlier term comes late");
        reported.take(at(6), id(3), &report(Some(6)));
        assert_eq!(leadership(&reported, 7, &[]), Leadership::Led(id(3)));
    }

    #[test]
    fn a_group_is_leaderless_if_all_its_voters_report_and_none_leads_it() {
        let mut reported = ReportedLeaders::new(Duration::ZERO);
        for second in 0..4 {
            for member in 1..=3 {
                reported.take(at(1000 * second), id(member), &report((second == 0 && member == 1).then_some(2)));
            }
        }
        assert_eq!(leadership(&reported, 3000, &[]), Leadership::Leaderless, "the leader no longer names it");
    }

    #[test]
    fn a_reachable_voter_without_reports_may_be_the_leader() {
        let mut reported = ReportedLeaders::new(Duration::ZERO);
        reported.take(at(0), id(1), &report(Some(2)));
        assert_eq!(leadership(&reported, 10, &[1]), Leadership::Unknown, "another voter may be elected");
        for second in 1..=4 {
            reported.take(at(1000 * second), id(3), &report(None));
        }
        assert_eq!(
            leadership(&reported, 4000, &[1]),
            Leadership::Unknown,
            "member 2 runs a release that does not report"
        );
        assert_eq!(leadership(&reported, 4000, &[1, 2]), Leadership::Leaderless);
    }

    #[test]
    fn reports_live_longer_if_members_have_long_ticks() {
        let mut reported = ReportedLeaders::new(Duration::from_secs(6));
        reported.take(at(0), id(1), &report(Some(2)));
        assert_eq!(leadership(&reported, 17_000, &[]), Leadership::Led(id(1)));
        assert_eq!(leadership(&reported, 18_000, &[]), Leadership::Unknown);
    }
}
