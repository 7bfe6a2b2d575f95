//! Checks that a page of a listing shows each transaction completely or not at all, and has all earlier commits.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::listing::{Page, Query};
use annulus_core::partition::{Item, Key};

use super::record::{ListingCase, Record};
use super::violation::Violation;
use super::{AccountId, Reported, TxnId, account_key, baton_key};

/// Checks a page that was requested at the time `invoked`. The baton counts only if the page covers all its `places`.
pub(crate) fn check(
    record: &mut Record,
    places: usize,
    query: &Query,
    invoked: u64,
    page: &Page<Item>,
) -> Result<(), Violation> {
    let end = page.items.last().filter(|_| page.more).map(|(last, _)| last);
    let covers = |key: Key| {
        let is_visible = query.prefixes.iter().any(|prefix| key.bytes().starts_with(prefix));
        is_visible && query.after.as_ref() < Some(key.bytes()) && end.is_none_or(|end| key.bytes() <= end)
    };
    let item = |key: Key| page.items.iter().find(|(name, _)| name == key.bytes()).map(|(_, item)| item);
    let mut last_writers = BTreeMap::new();
    for account in (0..record.accounts).filter(|account| covers(account_key(*account))) {
        last_writers.insert(account, record.observe(account, 0, item(account_key(account)))?);
    }
    if places > 0 && (0..places).map(baton_key).all(covers) {
        let seen = (0..places).map(|place| record.observe(record.baton(), place, item(baton_key(place))));
        let seen = seen.collect::<Result<Vec<_>, _>>()?;
        if seen.iter().flatten().count() > 1 {
            return Err(Violation::TwoBatons { seen });
        }
        last_writers.insert(record.baton(), seen.into_iter().flatten().next());
    }
    record.count(ListingCase::Page, last_writers.len() > 1);
    record.count(ListingCase::LaterPage, last_writers.len() > 1 && query.after.is_some());
    check_txns(record, invoked, &last_writers)
}

fn check_txns(
    record: &Record,
    invoked: u64,
    last_writers: &BTreeMap<AccountId, Option<TxnId>>,
) -> Result<(), Violation> {
    for (txn, recorded) in (0..).zip(&record.txns) {
        let shows = |account: &AccountId| {
            last_writers[account]
                .is_some_and(|last| record.written_values[&(*account, last)].account.marks.contains(&txn))
        };
        let covered = recorded.writes.iter().copied().filter(|account| last_writers.contains_key(account));
        let (shown, missing): (BTreeSet<_>, BTreeSet<_>) = covered.partition(shows);
        let is_earlier = recorded.reported == Reported::Committed && recorded.returned.is_some_and(|at| at < invoked);
        if !missing.is_empty() && (is_earlier || !shown.is_empty()) {
            return Err(Violation::IncompletePage { txn, shown, missing });
        }
    }
    Ok(())
}
