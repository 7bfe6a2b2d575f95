//! Counts the keys under the prefixes that have quotas.
//!
//! # Invariants
//!
//! A counter has exactly the keys of its prefix that sort before `uncounted`. So writes can continue during its first count.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::partition::table::{Error, Table};
use crate::partition::usage::measure::sizes;
use crate::partition::usage::request::{Amount, Counts, MAX_PAGE_KEYS};

/// The counters of one partition.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Sorted by prefix.
    all: Vec<Counter>,
}

#[derive(Debug)]
struct Counter {
    prefix: Bytes,
    /// Index of the longest other prefix with which this one starts.
    parent: Option<usize>,
    amount: Amount,
    /// The key at which the first count continues. `None` after its end.
    uncounted: Option<Bytes>,
}

impl Counters {
    /// Serves [`Request::Count`](crate::partition::usage::Request::Count).
    pub(crate) fn count(&mut self, table: Table<'_>, prefixes: &[Bytes]) -> Result<Counts, Error> {
        self.select(prefixes);
        let mut keys_left = MAX_PAGE_KEYS;
        for counter in &mut self.all {
            let Some(from) = counter.uncounted.as_ref().filter(|_| keys_left > 0) else { continue };
            let (mut found, mut next) = (Amount::default(), None);
            sizes(table, &counter.prefix, from, &mut |key, amount| {
                if keys_left == 0 {
                    next = Some(Bytes::copy_from_slice(key));
                    return ControlFlow::Break(());
                }
                keys_left -= 1;
                found += amount;
                ControlFlow::Continue(())
            })?;
            counter.amount += found;
            counter.uncounted = next;
        }
        Ok(self.counts())
    }

    /// Replaces the sorted prefixes. Those that remain keep their counts.
    fn select(&mut self, prefixes: &[Bytes]) {
        if self.all.iter().map(|counter| &counter.prefix).eq(prefixes) {
            return;
        }
        let earlier = std::mem::take(&mut self.all);
        for prefix in prefixes {
            // A slice would keep the whole frame of the request in memory.
            let prefix = Bytes::copy_from_slice(prefix);
            let (amount, uncounted) = match earlier.binary_search_by(|counter| counter.prefix.cmp(&prefix)) {
                Ok(at) => (earlier[at].amount, earlier[at].uncounted.clone()),
                Err(_) => (Amount::default(), Some(prefix.clone())),
            };
            let parent = self.longest_prefix_of(&prefix);
            self.all.push(Counter { prefix, parent, amount, uncounted });
        }
    }

    /// Counts a change of a key.
    pub(crate) fn replace(&mut self, key: &[u8], old: Amount, new: Amount) {
        let mut next = self.longest_prefix_of(key);
        while let Some(counter) = next.map(|at| &mut self.all[at]) {
            if counter.uncounted.as_ref().is_none_or(|uncounted| key < &uncounted[..]) {
                counter.amount += new;
                counter.amount -= old;
            }
            next = counter.parent;
        }
    }

    /// Every prefix of a key is the last counter before the key, or one of its ancestors.
    fn longest_prefix_of(&self, key: &[u8]) -> Option<usize> {
        let last = self.all.partition_point(|counter| counter.prefix[..] <= *key).checked_sub(1);
        std::iter::successors(last, |at| self.all[*at].parent).find(|at| key.starts_with(&self.all[*at].prefix))
    }

    fn counts(&self) -> Counts {
        let is_complete = self.all.iter().all(|counter| counter.uncounted.is_none());
        Counts { amounts: self.all.iter().map(|counter| counter.amount).collect(), is_complete }
    }
}
