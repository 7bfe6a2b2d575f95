//! Limits the requests per second of a subject with token buckets.
//!
//! Members divide a limit in proportion to the requests that each receives. So a client gets its whole limit at one member too.
//! Reads, and requests that free something, each have a small reserve. Each is divided by its own demand, so they
//! continue at all members while a subject's writes use up its limit.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

/// The size of each reserve, as a part of the limit.
const RESERVE: f64 = 0.1;
/// The smallest reserve for renewals, so that a small limit does not cost a subject its locks.
const MIN_FREE_RESERVE: f64 = 10.0;
/// The part of an equal share that a member has even if the others use the whole limit.
const MIN_SHARE: f64 = 0.1;

/// Requests per second by subject, including rejected ones: all requests, the reads, and those that free something.
pub(crate) type Demand = BTreeMap<String, [f64; 3]>;

/// The reserve that a request may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// It has none.
    Write,
    Read,
    /// A delete, a release or a renewal.
    Free,
}

/// The buckets of the limited subjects at one member.
#[derive(Debug, Default)]
pub(crate) struct Rates {
    subjects: HashMap<String, Subject>,
    counted_since: Option<Instant>,
    others: Demand,
    members: u32,
}

#[derive(Debug)]
struct Subject {
    /// By class. That of writes is shared by all requests.
    tokens: [f64; 3],
    refilled: Instant,
    requests: [u32; 3],
    /// The demand at this member before `counted_since`.
    demand: [f64; 3],
}

impl Rates {
    /// Counts a request, and returns whether it is within the limit.
    pub(crate) fn admit(&mut self, now: Instant, subject: &str, limit: u32, class: Class) -> bool {
        self.counted_since.get_or_insert(now);
        if !self.subjects.contains_key(subject) {
            let unused = Subject { tokens: [f64::MAX; 3], refilled: now, requests: [0; 3], demand: [0.0; 3] };
            self.subjects.insert(subject.to_owned(), unused);
        }
        let own = self.subjects.get_mut(subject).expect("it was just inserted");
        let others = self.others.get(subject).copied().unwrap_or_default();
        let seconds = now.saturating_duration_since(own.refilled).as_secs_f64();
        own.refilled = own.refilled.max(now);
        let (limit, reserve) = (f64::from(limit), f64::from(limit) * RESERVE);
        for (bucket, limit) in [limit, reserve, reserve.max(MIN_FREE_RESERVE)].into_iter().enumerate() {
            let (demand, others) = (own.demand[bucket], others[bucket]);
            let in_proportion = limit * demand / (demand + others).max(1.0);
            let rate = (limit - others).max(in_proportion).max(limit * MIN_SHARE / f64::from(self.members.max(1)));
            own.tokens[bucket] = (own.tokens[bucket] + rate * seconds).min(rate.max(1.0));
            let is_counted = bucket == Class::Write as usize || bucket == class as usize;
            own.requests[bucket] = own.requests[bucket].saturating_add(is_counted.into());
        }
        let bucket = [Class::Write, class].into_iter().find(|bucket| own.tokens[*bucket as usize] >= 1.0);
        bucket.inspect(|bucket| own.tokens[*bucket as usize] -= 1.0).is_some()
    }

    /// Returns the demand since the last call, and forgets the idle subjects.
    pub(crate) fn take_demand(&mut self, now: Instant) -> Demand {
        let since = self.counted_since.replace(now).unwrap_or(now);
        let seconds = now.saturating_duration_since(since).as_secs_f64().max(0.1);
        self.subjects.retain(|_, own| {
            own.demand = std::mem::take(&mut own.requests).map(|requests| f64::from(requests) / seconds);
            own.demand[Class::Write as usize] > 0.0
        });
        self.subjects.iter().map(|(subject, own)| (subject.clone(), own.demand)).collect()
    }

    /// Sets the demand at all other members.
    pub(crate) fn set_others(&mut self, others: Demand, members: usize) {
        (self.others, self.members) = (others, u32::try_from(members).unwrap_or(u32::MAX));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Sends these requests per second to each member, and returns the admitted ones in the last 5 of 10 seconds.
    fn admitted_per_second<const N: usize>(loads: [(usize, u64, Class); N]) -> [u32; N] {
        let (start, mut members, mut admitted) = (Instant::now(), <[Rates; 3]>::default(), [0; N]);
        for ms in 1..=10_000 {
            let now = start + Duration::from_millis(ms);
            for ((member, rate, class), admitted) in loads.iter().zip(&mut admitted) {
                let is_admitted = ms % (1000 / rate) == 0 && members[*member].admit(now, "a", 100, *class);
                *admitted += u32::from(is_admitted && ms > 5000);
            }
            if ms % 1000 == 0 {
                let demands = members.each_mut().map(|rates| rates.take_demand(now).remove("a").unwrap_or_default());
                for (rates, own) in members.iter_mut().zip(demands) {
                    let others =
                        [0, 1, 2].map(|class| demands.iter().map(|demand| demand[class]).sum::<f64>() - own[class]);
                    rates.set_others([("a".to_owned(), others)].into(), 3);
                }
            }
        }
        admitted.map(|admitted| (admitted + 2) / 5)
    }

    #[test]
    fn a_subject_gets_its_limit_at_one_member_or_at_all() {
        assert_eq!(admitted_per_second([(0, 1000, Class::Write)]), [100]);
        assert_eq!(
            admitted_per_second([(0, 500, Class::Write), (1, 250, Class::Write), (2, 250, Class::Write)]),
            [50, 25, 25]
        );
        assert_eq!(
            admitted_per_second([(0, 50, Class::Write), (1, 40, Class::Read), (2, 5, Class::Write)]),
            [50, 40, 5]
        );
    }

    #[test]
    fn reads_and_deletes_continue_during_a_flood_of_writes() {
        assert_eq!(
            admitted_per_second([(0, 1000, Class::Write), (0, 5, Class::Read), (0, 8, Class::Free)]),
            [100, 5, 8]
        );
        assert_eq!(admitted_per_second([(0, 1000, Class::Read), (0, 8, Class::Free)]), [110, 8]);
        let at_other_members =
            admitted_per_second([(0, 1000, Class::Write), (1, 10, Class::Free), (2, 10, Class::Read)]);
        assert_eq!(at_other_members[1..], [10, 10]);
    }
}
