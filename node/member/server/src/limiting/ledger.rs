//! Decides whether a write fits into its quotas.
//!
//! # Invariants
//!
//! - A member admits at most the room that the last count has left, until a newer count includes those writes.
//! - A write that does not enlarge a prefix is always admitted.
//!
//! Most writes replace a key, but only a read can show that. So a write first counts with its whole size. Such guesses may use half
//! of the room. Beyond that, the member reads the key, and counts only the difference.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use annulus_access::Quota;
use annulus_core::partition::usage::Amount;

use super::rejections::Limit;

/// Writes within this time share one entry.
const SLICE: Duration = Duration::from_millis(100);
/// Time after its admission from which a write is expected in a count.
const APPLIED_AFTER: Duration = Duration::from_millis(200);
/// Without a count, writes are forgotten after this time. Otherwise a failed collector would stop all of them.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(20);

/// The use of all quotas, as one member knows it.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    accounts: HashMap<String, Account>,
    /// Whether the last count has lacked keys.
    pub(crate) is_partial: bool,
}

#[derive(Debug, Default)]
struct Account {
    /// `None` before the first count.
    used: Option<Amount>,
    /// The admitted writes that `used` may lack, by the start of their slice.
    recent: VecDeque<(Instant, Admitted)>,
    sum: Admitted,
}

#[derive(Debug, Clone, Copy, Default)]
struct Admitted {
    all: Amount,
    guessed: Amount,
}

/// The reason why a write is not admitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Exceeded<'a> {
    pub(crate) quota: &'a Quota,
    pub(crate) limit: Limit,
    pub(crate) max: u64,
    pub(crate) used: u64,
    /// The amount that the write adds.
    pub(crate) growth: u64,
    /// Whether the write does not fit even without the recent ones.
    pub(crate) is_certain: bool,
}

impl Ledger {
    /// Admits a write that enlarges these quotas, or none of it. With `is_guess`, the growth is an upper bound.
    pub(crate) fn reserve<'a>(
        &mut self,
        now: Instant,
        growths: &[(&'a Quota, Amount)],
        is_guess: bool,
    ) -> Result<(), Exceeded<'a>> {
        let exceeded =
            growths.iter().filter_map(|(quota, growth)| self.account(now, quota).check(quota, *growth, is_guess));
        if let Some(exceeded) = exceeded.max_by_key(|exceeded| exceeded.is_certain) {
            return Err(exceeded);
        }
        for (quota, growth) in growths {
            let account = self.account(now, quota);
            if account.recent.back().is_none_or(|(start, _)| now >= *start + SLICE) {
                account.recent.push_back((now, Admitted::default()));
            }
            for admitted in account.recent.back_mut().map(|(_, last)| last).into_iter().chain([&mut account.sum]) {
                admitted.all += *growth;
                admitted.guessed += if is_guess { *growth } else { Amount::default() };
            }
        }
        Ok(())
    }

    fn account(&mut self, now: Instant, quota: &Quota) -> &mut Account {
        if !self.accounts.contains_key(&quota.keys) {
            self.accounts.insert(quota.keys.clone(), Account::default());
        }
        let account = self.accounts.get_mut(&quota.keys).expect("it was just inserted");
        account.forget(|start| start + FORGOTTEN_AFTER < now);
        account
    }

    /// Sets the use of a prefix from a count that began at `counted_at`.
    pub(crate) fn set_used(&mut self, prefix: String, used: Amount, counted_at: Instant) {
        let account = self.accounts.entry(prefix).or_default();
        account.used = Some(used);
        account.forget(|start| start + APPLIED_AFTER < counted_at);
    }

    /// Forgets the prefixes that no longer have one of these sorted quotas.
    pub(crate) fn retain(&mut self, quotas: &[Quota]) {
        self.accounts.retain(|prefix, _| quotas.binary_search_by(|quota| quota.keys.cmp(prefix)).is_ok());
    }

    pub(crate) fn used(&self, prefix: &str) -> Option<Amount> {
        self.accounts.get(prefix)?.used
    }
}

impl Account {
    fn forget(&mut self, is_old: impl Fn(Instant) -> bool) {
        while let Some((_, admitted)) = self.recent.pop_front_if(|(start, _)| is_old(*start)) {
            self.sum.all -= admitted.all;
            self.sum.guessed -= admitted.guessed;
        }
    }

    fn check<'a>(&self, quota: &'a Quota, growth: Amount, is_guess: bool) -> Option<Exceeded<'a>> {
        let check = |limit, max: Option<u64>, part: fn(Amount) -> u64| {
            let (max, used, growth) = (max?, part(self.used.unwrap_or_default()), part(growth));
            let room = max.saturating_sub(used);
            let fits =
                part(self.sum.all) + growth <= room && (!is_guess || part(self.sum.guessed) + growth <= room / 2);
            (growth > 0 && !fits).then_some(Exceeded { quota, limit, max, used, growth, is_certain: growth > room })
        };
        let both =
            [check(Limit::Bytes, quota.max_bytes, |it| it.bytes), check(Limit::Keys, quota.max_keys, |it| it.keys)];
        both.into_iter().flatten().max_by_key(|exceeded| exceeded.is_certain)
    }
}

/// Returns those of the sorted quotas that apply to a key.
pub(crate) fn quotas_of<'a>(mut quotas: &'a [Quota], mut key: &[u8]) -> impl Iterator<Item = &'a Quota> {
    std::iter::from_fn(move || {
        loop {
            let end = quotas.partition_point(|quota| quota.keys.as_bytes() <= key);
            let (last, before) = quotas[..end].split_last()?;
            // Every other prefix of the key is also a prefix of the last quota before it.
            let common = last.keys.bytes().zip(key).take_while(|(own, other)| own == *other).count();
            (quotas, key) = (before, &key[..common]);
            if common == last.keys.len() {
                return Some(last);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Amount = Amount { keys: 1, bytes: 10 };

    #[test]
    fn a_key_has_all_quotas_of_its_prefixes() {
        let quotas = ["", "a", "a/", "a/b", "a/c/", "b"].map(|prefix| Quota::new(prefix, Some(1), None));
        let of = |key: &str| Vec::from_iter(quotas_of(&quotas, key.as_bytes()).map(|quota| quota.keys.as_str()));
        assert_eq!([of("a/c"), of("a/c/d"), of("c")], [vec!["a/", "a", ""], vec!["a/c/", "a/", "a", ""], vec![""]]);
    }

    #[test]
    fn a_member_admits_the_room_once_and_guesses_only_half_of_it() {
        let (quota, start, mut ledger) = (Quota::new("a/", None, Some(100)), Instant::now(), Ledger::default());
        let fill = |ledger: &mut Ledger, is_guess| {
            (0..1000).take_while(|_| ledger.reserve(start, &[(&quota, KEY)], is_guess).is_ok()).count()
        };
        ledger.set_used("a/".to_owned(), Amount { keys: 20, bytes: 0 }, start);
        assert_eq!([fill(&mut ledger, true), fill(&mut ledger, false)], [40, 40]);
        assert!(!ledger.reserve(start, &[(&quota, KEY)], false).unwrap_err().is_certain);
        ledger.set_used("a/".to_owned(), Amount { keys: 70, bytes: 0 }, start + SLICE);
        assert_eq!(fill(&mut ledger, false), 0, "that count may lack the writes");
        ledger.set_used("a/".to_owned(), Amount { keys: 90, bytes: 0 }, start + Duration::from_secs(1));
        assert_eq!(fill(&mut ledger, false), 10);
    }

    #[test]
    fn a_full_quota_rejects_only_growth_and_reserves_nothing_elsewhere() {
        let (outer, inner) = (Quota::new("a", Some(10), None), Quota::new("a/", None, Some(5)));
        let (now, mut ledger) = (Instant::now(), Ledger::default());
        ledger.set_used("a/".to_owned(), Amount { keys: 6, bytes: 0 }, now);
        let exceeded = Exceeded { quota: &inner, limit: Limit::Keys, max: 5, used: 6, growth: 1, is_certain: true };
        assert_eq!(ledger.reserve(now, &[(&outer, KEY), (&inner, KEY)], false), Err(exceeded));
        assert_eq!(ledger.reserve(now, &[(&outer, KEY), (&inner, Amount { keys: 0, bytes: 10 })], false), Ok(()));
    }

    #[test]
    fn writes_continue_without_counts() {
        let (quota, now, mut ledger) = (Quota::new("", Some(10), None), Instant::now(), Ledger::default());
        let admitted =
            [now, now, now + 2 * FORGOTTEN_AFTER].map(|now| ledger.reserve(now, &[(&quota, KEY)], false).is_ok());
        assert_eq!(admitted, [true, false, true]);
    }
}
