//! The state of the member that sums up the use of quotas and the demand of subjects for all members.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annulus_core::id::MemberId;
use annulus_core::partition::usage::Amount;
use serde::{Deserialize, Serialize};

use super::rates::Demand;

/// The sums of a store.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    /// The start of the last count, and its result.
    used: Option<(Instant, BTreeMap<String, Amount>)>,
    is_partial: bool,
    /// The latest report of each member.
    reports: BTreeMap<MemberId, (Instant, Demand)>,
    total: Demand,
}

/// The collector's response to a member.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sums {
    /// Keys and bytes by prefix.
    pub(crate) used: BTreeMap<String, (u64, u64)>,
    /// Whether the count lacks keys, so that the real use can be higher.
    #[serde(default)]
    pub(crate) is_partial: bool,
    /// Time since the count began.
    pub(crate) age_ms: u64,
    /// The demand at all other members.
    pub(crate) others: Demand,
}

impl Collector {
    /// Sets the result of a count that began at `started`.
    pub(crate) fn set_used(&mut self, started: Instant, used: BTreeMap<String, Amount>, is_partial: bool) {
        (self.used, self.is_partial) = (Some((started, used)), is_partial);
    }

    /// Forgets the count, because another member is the collector now.
    pub(crate) fn forget_used(&mut self) {
        self.used = None;
    }

    /// Replaces the report of a member, and forgets those that are older than `max_age`.
    pub(crate) fn exchange(&mut self, now: Instant, member: MemberId, demand: Demand, max_age: Duration) -> Sums {
        let Self { used, is_partial, reports, total } = self;
        for (_, (_, old)) in reports.extract_if(.., |id, (at, _)| *id == member || *at + max_age < now) {
            add(total, &old, -1.0);
        }
        // Rounding leaves a rest.
        total.retain(|_, [all, ..]| *all > 1e-6);
        let others = total.clone();
        add(total, &demand, 1.0);
        reports.insert(member, (now, demand));
        let Some((started, used)) = used else { return Sums { others, ..Sums::default() } };
        let age_ms = u64::try_from(now.saturating_duration_since(*started).as_millis()).unwrap_or(u64::MAX);
        let used = used.iter().map(|(prefix, amount)| (prefix.clone(), (amount.keys, amount.bytes))).collect();
        Sums { used, is_partial: *is_partial, age_ms, others }
    }
}

fn add(total: &mut Demand, demand: &Demand, sign: f64) {
    for (subject, rates) in demand {
        let sums = total.entry(subject.clone()).or_default();
        sums.iter_mut().zip(rates).for_each(|(sum, rate)| *sum += sign * rate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_gets_the_recent_demand_of_the_others() {
        let (start, mut collector) = (Instant::now(), Collector::default());
        let mut exchange = |seconds, member, rate| {
            let (now, member) = (start + Duration::from_secs(seconds), MemberId::new(member).unwrap());
            let mut sums =
                collector.exchange(now, member, [("a".to_owned(), [rate; 3])].into(), Duration::from_secs(3));
            sums.others.remove("a").map(|[all, ..]| all)
        };
        let others =
            [exchange(0, 1, 10.0), exchange(0, 2, 5.0), exchange(1, 1, 20.0), exchange(2, 3, 1.0), exchange(6, 3, 1.0)];
        assert_eq!(others, [None, Some(10.0), Some(5.0), Some(25.0), None]);
    }
}
