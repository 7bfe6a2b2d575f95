//! Computes the usage of a whole store from the pages of its partitions.
//!
//! 1. One short page of every partition skips the large children. It finds the small ones exactly.
//! 2. The partitions that had more are read completely, for as long as the caller has time.
//!
//! The hash of a key selects its partition. So the partitions of step 2 are a random sample, and their mean is an estimate for the others.
//!
//! # Why partitions keep no totals for prefixes
//!
//! Keys can have any number of prefixes, so such totals would slow down every write and need unbounded space.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::partition::usage::measure::NAME_BYTES_PER_KEY;
use crate::partition::usage::request::{Amount, Child, MAX_PAGE_KEYS, Page, Query};

/// Number of keys that step 1 reads in all partitions together. It also limits the number of remembered children.
const FIRST_KEYS: u32 = 128 * 1024;
/// Number of keys of one child that step 1 reads in each partition.
const FIRST_CHILD_KEYS: u32 = 32;

/// The relation of a figure to the true amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Accuracy {
    /// All keys were counted.
    Exact,
    /// It is computed from a sample.
    Estimate,
    /// There was no sample, so it has only the keys that were seen.
    AtLeast,
}

/// An amount with its accuracy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Figure {
    pub amount: Amount,
    pub accuracy: Accuracy,
}

/// The usage under a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub total: Figure,
    /// The largest first. The keys that belong to no child have no name.
    pub entries: Vec<(Option<Bytes>, Figure)>,
    /// All other children.
    pub rest: Option<Figure>,
}

/// The state of one measurement.
#[derive(Debug)]
pub struct Survey {
    first: Query,
    /// The best knowledge about each partition.
    parts: Vec<Part>,
    /// The partitions of step 2 that are not read completely yet.
    unfinished: BTreeMap<usize, Part>,
}

#[derive(Debug, Clone, Default)]
struct Part {
    direct: Amount,
    children: Vec<Child>,
    /// The children that were forgotten to limit the memory.
    forgotten: Amount,
    /// The first key that was not read.
    next: Option<Bytes>,
    is_sample: bool,
}

/// Sums of one entry over the partitions.
#[derive(Debug, Clone, Copy, Default)]
struct Sums {
    /// In the partitions that step 1 has read completely.
    small: Amount,
    sampled: Amount,
    seen: Amount,
    is_cut: bool,
    /// Number of partitions that have forgotten other children, but not this one.
    kept_by: usize,
}

impl Survey {
    /// Starts a measurement of the keys `within` these parts of `prefix`.
    pub fn new(prefix: &[u8], within: Vec<Bytes>, delimiter: u8, partitions: u32) -> Self {
        let level = u32::try_from(prefix.len()).expect("a prefix is not longer than a key");
        let max_keys = (FIRST_KEYS / partitions).clamp(2 * FIRST_CHILD_KEYS, MAX_PAGE_KEYS);
        let first = Query { within, level, delimiter, from: Bytes::new(), max_keys, max_child_keys: FIRST_CHILD_KEYS };
        let unread = Part { next: Some(Bytes::new()), ..Part::default() };
        Self { first, parts: vec![unread; partitions as usize], unfinished: BTreeMap::new() }
    }

    /// Returns the query of step 1.
    pub fn first_query(&self) -> Query {
        self.first.clone()
    }

    /// Adds a partition's response in step 1.
    pub fn add_first(&mut self, partition: usize, Page { direct, children, next }: Page) {
        self.parts[partition] = Part { direct, children, next, ..Part::default() };
    }

    /// Returns the partitions that step 2 can read.
    pub fn incomplete(&self) -> Vec<usize> {
        (0..self.parts.len()).filter(|at| !self.parts[*at].is_complete()).collect()
    }

    /// Returns the next query of step 2 for a partition, or `None` if it is complete.
    pub fn next_query(&self, partition: usize) -> Option<Query> {
        let from = self.unfinished.get(&partition).and_then(|part| part.next.clone()).unwrap_or_default();
        let query = Query { from, max_keys: MAX_PAGE_KEYS, max_child_keys: u32::MAX, ..self.first.clone() };
        (!self.parts[partition].is_complete()).then_some(query)
    }

    /// Adds a partition's response in step 2.
    pub fn add_next(&mut self, partition: usize, page: Page) {
        let mut part = self.unfinished.remove(&partition).unwrap_or_default();
        part.append(page, self.first.max_keys as usize);
        match part.next {
            Some(_) => drop(self.unfinished.insert(partition, part)),
            None => self.parts[partition] = Part { is_sample: true, ..part },
        }
    }

    /// Whether step 2 has finished a partition.
    pub fn has_sample(&self) -> bool {
        self.parts.iter().any(|part| part.is_sample)
    }

    /// Returns up to `limit` entries.
    pub fn report(mut self, limit: usize) -> Report {
        for (partition, part) in std::mem::take(&mut self.unfinished) {
            if part.total().bytes > self.parts[partition].total().bytes {
                self.parts[partition] = part;
            }
        }
        let (mut total, mut direct, mut children) = (Sums::default(), Sums::default(), BTreeMap::<_, Sums>::new());
        for part in &self.parts {
            let is_small = part.is_complete() && !part.is_sample;
            total.add(part, is_small, part.total(), !part.is_complete());
            direct.add(part, is_small, part.direct, part.next.is_some());
            for child in &part.children {
                children.entry(&child.name).or_default().add(part, is_small, child.amount, child.is_cut);
            }
        }
        let count = |filter: fn(&Part) -> bool| self.parts.iter().filter(|part| filter(part)).count();
        let (samples, forgetting) = (count(|part| part.is_sample), count(|part| part.forgotten.keys > 0));
        let large = samples + count(|part| !part.is_complete());
        let unread = self.parts.iter().filter_map(|part| part.next.as_ref()).min();
        let children = children.into_iter().map(|(name, mut sums)| {
            sums.is_cut |= unread.is_some_and(|unread| name > unread || unread.starts_with(name));
            let mut figure = sums.figure(samples, large);
            if sums.kept_by < forgetting {
                figure.accuracy = figure.accuracy.max(Accuracy::Estimate);
            }
            (Some(name.clone()), figure)
        });
        let direct = Some((None, direct.figure(samples, large))).filter(|(_, figure)| figure.amount.keys > 0);
        let mut entries: Vec<_> = direct.into_iter().chain(children).collect();
        entries.sort_by_key(|(_, figure)| Reverse(figure.amount.bytes));
        let has_rest = entries.len() > limit || forgetting > 0;
        entries.truncate(limit);
        let listed: Amount = entries.iter().map(|(_, figure)| figure.amount).sum();
        let mut total = total.figure(samples, large);
        total.amount = total.amount.at_least(listed);
        let accuracy = entries.iter().map(|(_, figure)| figure.accuracy).fold(total.accuracy, Ord::max);
        let mut rest = Figure { amount: total.amount, accuracy };
        rest.amount -= listed;
        Report { total, entries, rest: has_rest.then_some(rest) }
    }
}

impl Part {
    fn is_complete(&self) -> bool {
        self.next.is_none() && (self.is_sample || self.children.iter().all(|child| !child.is_cut))
    }

    fn total(&self) -> Amount {
        self.children.iter().map(|child| child.amount).chain([self.direct, self.forgotten]).sum()
    }

    /// Adds the next page, and forgets all but the `keep` largest children.
    fn append(&mut self, page: Page, keep: usize) {
        self.direct += page.direct;
        self.next = page.next;
        for Child { name, amount, .. } in page.children {
            match self.children.last_mut() {
                Some(last) if last.name == name => last.amount += amount,
                // A slice would keep the whole page in memory.
                _ => self.children.push(Child { name: Bytes::copy_from_slice(&name), amount, is_cut: false }),
            }
        }
        // It can continue on the next page.
        let last = self.children.pop();
        self.children.sort_by_key(|child| Reverse(child.amount.bytes));
        let mut room = keep;
        self.children.retain(|child| {
            let left = room.checked_sub(child.name.len().div_ceil(NAME_BYTES_PER_KEY));
            room = left.unwrap_or(room);
            self.forgotten += if left.is_none() { child.amount } else { Amount::default() };
            left.is_some()
        });
        self.children.extend(last);
    }
}

impl Sums {
    fn add(&mut self, part: &Part, is_small: bool, amount: Amount, is_cut: bool) {
        self.seen += amount;
        self.is_cut |= is_cut;
        self.kept_by += usize::from(part.forgotten.keys > 0);
        if part.is_sample {
            self.sampled += amount;
        } else if is_small {
            self.small += amount;
        }
    }

    /// `samples` of the `large` partitions were read completely.
    fn figure(self, samples: usize, large: usize) -> Figure {
        if !self.is_cut || samples == 0 {
            return Figure {
                amount: self.seen,
                accuracy: if self.is_cut { Accuracy::AtLeast } else { Accuracy::Exact },
            };
        }
        let scale = |sampled: u64| sampled.saturating_mul(large as u64) / samples as u64;
        let mut amount = Amount { keys: scale(self.sampled.keys), bytes: scale(self.sampled.bytes) };
        amount += self.small;
        Figure { amount: amount.at_least(self.seen), accuracy: Accuracy::Estimate }
    }
}
