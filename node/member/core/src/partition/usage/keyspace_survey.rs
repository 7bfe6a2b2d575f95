//! Computes the usage of a keyspace from pages of one view. The heads have the sizes, so it reads no value.
//!
//! A keyspace is in one partition, so there is no random sample. A figure is exact, or it has only the keys that were read.
//!
//! # Why it does not read the keys in their order
//!
//! A huge first prefix would use all the time, and hide the others. So after each page, the survey splits the unread range at the shortest
//! possible prefix of its next key, and the ranges take turns:
//!
//! ```text
//!  [events/0815, end) ─▶ [events/0815, f)  [f, end)
//! ```
//!
//! # Invariant
//!
//! If a child has both read and unread keys, an unread range starts inside it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use annulus_types::key::after_prefix;
use bytes::Bytes;

use crate::partition::keyspace::{End, KeyRange, Page, Scan};
use crate::partition::usage::largest::Largest;
use crate::partition::usage::measure::child_of;
use crate::partition::usage::request::Amount;
use crate::partition::usage::survey::{Accuracy, Figure, Report};

/// Memory for the children. When it is used up, the survey keeps only the sum of the smallest ones.
const MAX_CHILDREN_BYTES: usize = 2 << 20;
/// Memory for the unread ranges. When it is used up, they are no longer split.
const MAX_RANGES_BYTES: usize = 128 << 10;
/// Memory of a child or a range without its names.
const ENTRY_BYTES: usize = 96;

/// The state of one measurement.
#[derive(Debug)]
pub struct KeyspaceSurvey {
    level: usize,
    delimiter: u8,
    unread: VecDeque<KeyRange>,
    direct: Amount,
    children: BTreeMap<Bytes, Amount>,
    children_bytes: usize,
    /// The children that were forgotten to limit the memory.
    forgotten: Amount,
}

impl KeyspaceSurvey {
    /// Starts a measurement of the keys `within` these parts of `prefix`.
    pub fn new(prefix: &[u8], within: Vec<Bytes>, delimiter: u8) -> Self {
        let (direct, children, forgotten) = Default::default();
        let unread = within.into_iter().map(KeyRange::with_prefix).collect();
        Self { level: prefix.len(), delimiter, unread, direct, children, children_bytes: 0, forgotten }
    }

    /// Returns the next scan, or `None` if all keys are counted.
    pub fn next_scan(&self) -> Option<Scan> {
        self.unread.front().map(|range| Scan { with_values: false, ..Scan::of(range.clone()) })
    }

    /// Adds the first page of [`Self::next_scan`]. It also adds the keys to `largest`.
    pub fn add(&mut self, page: &Page, largest: &mut Largest) {
        let Some(KeyRange { end, .. }) = self.unread.pop_front() else { return };
        for item in &page.items {
            let amount = Amount::of_key(item.key.len(), item.head.value_bytes as usize, false);
            largest.add(&item.key, amount.bytes);
            self.count(&item.key, amount);
        }
        if let Some(next) = &page.next {
            // A slice would keep the whole page in memory.
            self.queue(KeyRange { start: Bytes::copy_from_slice(next), end });
        }
        if self.children_bytes > MAX_CHILDREN_BYTES {
            self.forget_small_children();
        }
    }

    /// Returns up to `limit` entries. `total` is the amount of all selected keys, if the caller knows it.
    pub fn report(mut self, limit: usize, total: Option<Amount>) -> Report {
        let mut seen: Amount = self.children.values().copied().chain([self.direct, self.forgotten]).sum();
        if let (Some(mut others), Some(name)) = (total, self.only_unread_child()) {
            others -= seen;
            seen += others;
            self.count(&name, others);
            self.unread.clear();
        }
        let figure =
            |amount, is_exact| Figure { amount, accuracy: if is_exact { Accuracy::Exact } else { Accuracy::AtLeast } };
        let (open, knows_all_names) = (self.open_children(), self.unread.iter().all(|it| self.parent(it).is_some()));
        let children =
            self.children.iter().map(|(name, amount)| (Some(name.clone()), figure(*amount, !open.contains(name))));
        let mut entries = Vec::from_iter([(None, figure(self.direct, knows_all_names))].into_iter().chain(children));
        entries.retain(|(_, figure)| figure.amount.keys > 0);
        entries.sort_by_key(|(_, figure)| Reverse(figure.amount.bytes));
        let further = entries.split_off(limit.min(entries.len()));
        let rest: Amount = further.iter().map(|(_, figure)| figure.amount).chain([self.forgotten]).sum();
        let is_complete = self.unread.is_empty();
        let total = figure(total.unwrap_or(seen), is_complete || total.is_some());
        Report { total, entries, rest: (rest.keys > 0).then(|| figure(rest, is_complete)) }
    }

    fn child<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        child_of(key, self.level, self.delimiter)
    }

    fn count(&mut self, key: &[u8], amount: Amount) {
        let Some(name) = self.child(key) else { return self.direct += amount };
        if let Some(known) = self.children.get_mut(name) {
            *known += amount;
        } else {
            self.children_bytes += ENTRY_BYTES + name.len();
            self.children.insert(Bytes::copy_from_slice(name), amount);
        }
    }

    /// Adds an unread range. It is never split inside a child.
    fn queue(&mut self, range: KeyRange) {
        let has_room = self.unread.iter().map(|range| ENTRY_BYTES + range.bytes()).sum::<usize>() < MAX_RANGES_BYTES;
        let longest = self.child(&range.start).unwrap_or(&range.start).len();
        // A shorter prefix has the whole range.
        let shared = match &range.end {
            End::Before(end) => range.start.iter().zip(end).take_while(|(start, end)| start == end).count(),
            _ => 0,
        };
        let lengths = (shared + 1..=longest).filter(|length| range.start[length - 1] < u8::MAX);
        let middle = lengths.filter_map(|length| after_prefix(&range.start[..length])).find(|it| range.contains(it));
        match middle.filter(|_| has_room) {
            Some(middle) => self.unread.extend([
                KeyRange { start: middle.clone(), end: range.end },
                KeyRange { start: range.start, end: End::Before(middle) },
            ]),
            None => self.unread.push_back(range),
        }
    }

    /// Returns the children that may have more keys than were counted.
    fn open_children(&self) -> BTreeSet<Bytes> {
        self.unread.iter().filter_map(|range| self.child(&range.start).map(|it| range.start.slice_ref(it))).collect()
    }

    /// Returns the child that has all keys of a range, if there is one.
    fn parent(&self, range: &KeyRange) -> Option<Bytes> {
        let name = range.start.slice_ref(self.child(&range.start)?);
        after_prefix(&name).is_none_or(|after| !range.contains(&after)).then_some(name)
    }

    fn only_unread_child(&self) -> Option<Bytes> {
        let name = self.parent(self.unread.front()?)?;
        self.unread.iter().all(|range| self.parent(range).as_ref() == Some(&name)).then_some(name)
    }

    fn forget_small_children(&mut self) {
        let (open, mut children) = (self.open_children(), Vec::from_iter(std::mem::take(&mut self.children)));
        children.sort_by_key(|(_, amount)| Reverse(amount.bytes));
        self.children_bytes = 0;
        for (name, amount) in children {
            if self.children_bytes < MAX_CHILDREN_BYTES / 4 || open.contains(&name) {
                self.count(&name, amount);
            } else {
                self.forgotten += amount;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::partition::keyspace::{Head, Item};

    type Keys = BTreeMap<Bytes, u32>;

    fn amount(keys: &Keys, selects: impl Fn(&[u8]) -> bool) -> Amount {
        let selected = keys.iter().filter(|(key, _)| selects(key));
        selected.map(|(key, size)| Amount::of_key(key.len(), *size as usize, false)).sum()
    }

    /// Runs a survey that has time for `pages` pages.
    fn survey(keys: &Keys, within: &[&'static str], page_keys: usize, pages: usize) -> KeyspaceSurvey {
        let mut survey = KeyspaceSurvey::new(b"", within.iter().copied().map(Bytes::from).collect(), b'/');
        for _ in 0..pages {
            let Some(Scan { range, .. }) = survey.next_scan() else { break };
            let mut found = keys.range(range.start.clone()..).take_while(|(key, _)| range.contains(key));
            let item = |(key, size): (&Bytes, &u32)| Item {
                key: key.clone(),
                head: Head { value_bytes: *size, ..Head::default() },
                value: Bytes::new(),
            };
            let items = found.by_ref().take(page_keys).map(item).collect();
            let page = Page { items, next: found.next().map(|(key, _)| key.clone()), ..Page::default() };
            survey.add(&page, &mut Largest::default());
        }
        survey
    }

    fn numbered(pattern: &str, count: usize, size: u32) -> impl Iterator<Item = (Bytes, u32)> {
        (0..count).map(move |number| (pattern.replace('#', &format!("{number:06}")).into(), size))
    }

    fn exact(name: &'static str, keys: u64, bytes: u64) -> (Option<Bytes>, Figure) {
        (Some(name.into()), Figure { amount: Amount { keys, bytes }, accuracy: Accuracy::Exact })
    }

    #[test]
    fn huge_first_prefixes_do_not_hide_the_others() {
        for first in ["events/#", "#", "#/a", "vid/#"] {
            let keys = numbered(first, 20_000, 1).chain(numbered("videos/#", 3, 900_000)).collect();
            let report = survey(&keys, &[""], 100, 12).report(5, None);
            assert_eq!(report.entries[0], exact("videos/", 3, 3 * 900_013), "{first}");
            assert_eq!(report.total.accuracy, Accuracy::AtLeast);
        }
    }

    #[test]
    fn the_total_gives_the_size_of_the_only_unread_child() {
        let keys = numbered("e/#", 20_000, 2).chain(numbered("z/#", 3, 92)).collect();
        let report = survey(&keys, &[""], 100, 8).report(5, Some(amount(&keys, |_| true)));
        assert_eq!(report.entries, [exact("e/", 20_000, 200_000), exact("z/", 3, 300)]);
    }

    #[test]
    fn a_large_child_is_found_among_more_small_ones_than_are_remembered() {
        let keys = numbered("#/a", 50_000, 1).chain(numbered("025000x/#", 5000, 6)).collect();
        let survey = survey(&keys, &[""], 3000, usize::MAX);
        assert!(survey.children.len() < 25_000);
        let report = survey.report(1, None);
        assert_eq!(report.entries, [exact("025000x/", 5000, 100_000)]);
        assert_eq!(report.rest, Some(exact("", 50_000, 450_000).1));
    }

    proptest! {
        #[test]
        fn a_figure_is_exact_or_marked(
            keys in prop::collection::vec(prop::collection::vec(prop::sample::select(&b"\0/0a\xff"[..]), 1..6), 0..200),
            within in prop::sample::select(vec![&[""][..], &["/", "a/0", "a/a"]]),
            pages in 0..120_usize,
            knows_total: bool,
        ) {
            let keys: Keys = keys.into_iter().map(|key| (key.into(), 3)).collect();
            let is_within = |key: &[u8]| within.iter().any(|part| key.starts_with(part.as_bytes()));
            let (survey, total) = (survey(&keys, within, 3, pages), amount(&keys, is_within));
            let is_complete = survey.next_scan().is_none();
            let report = survey.report(1000, knows_total.then_some(total));
            for (name, figure) in report.entries.iter().chain(&[(Some(Bytes::new()), report.total)]) {
                let is_own = |key: &[u8]| name.as_ref().map_or(!key.contains(&b'/'), |name| key.starts_with(name));
                let truth = amount(&keys, |key| is_within(key) && is_own(key));
                match figure.accuracy {
                    Accuracy::Exact => prop_assert_eq!(figure.amount, truth),
                    _ => prop_assert!(!is_complete && truth.at_least(figure.amount) == truth),
                }
            }
        }
    }
}
