//! Finds the locks and elections among the keys of a keyspace, which it gets in their order. Its memory does not depend on their number.
//!
//! A candidate is a key `NAME/LEASE`, with its own lease in hexadecimal. Clients wait for every older key that starts with `NAME/`, also
//! for one that is not a candidate. So each level of the current key keeps its oldest key, and passes it up when its keys end.

use std::cmp::Reverse;

use annulus_api::activity::Named;
use annulus_core::partition::keyspace::{Item, LeaseId};
use bytes::Bytes;

use crate::activity::top::truncated;

/// Number of keys that are kept of one queue: the holder, and the next 100.
const MAX_ENTRANTS: usize = 101;

/// The longest queues.
pub(super) struct Queues {
    limit: usize,
    last_key: Bytes,
    /// The prefixes of the last key that end with `/`, the shortest first.
    levels: Vec<Level>,
    queues: Vec<Queue>,
    is_cut: bool,
}

/// A lock or an election.
#[derive(Debug)]
pub(super) struct Queue {
    pub(super) name: Named,
    /// The holder, and the first of those that wait.
    pub(super) first: Vec<Entrant>,
    /// Number of all of them.
    pub(super) count: usize,
    /// The key of the holder, if that is not a candidate.
    pub(super) blocked_by: Option<Named>,
}

/// A key in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entrant {
    pub(super) revision: u64,
    pub(super) lease: LeaseId,
    pub(super) has_value: bool,
}

#[derive(Default)]
struct Level {
    length: usize,
    /// The oldest key that is not a candidate of this level.
    oldest_other: Option<(Entrant, Bytes)>,
    oldest_candidate: Option<(Entrant, Bytes)>,
    candidates: Vec<Entrant>,
    count: usize,
}

impl Queues {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, last_key: Bytes::new(), levels: Vec::new(), queues: Vec::new(), is_cut: false }
    }

    /// Adds the next key of a prefix that has this length. A shorter level is ignored, because only some of its keys are read.
    pub(super) fn add(&mut self, prefix_length: usize, Item { key, head, .. }: &Item) {
        self.close_levels_before(key);
        let start = self.levels.last().map_or(prefix_length.saturating_sub(1), |level| level.length);
        let ends = (start..key.len()).filter(|at| key[*at] == b'/');
        self.levels.extend(ends.map(|at| Level { length: at + 1, ..Level::default() }));
        self.last_key = key.clone();
        let Some(level) = self.levels.last_mut() else { return };
        let entrant = Entrant { revision: head.create_revision, lease: head.lease, has_value: head.value_bytes > 0 };
        if !names_lease(&key[level.length..], head.lease) {
            return keep_older(&mut level.oldest_other, Some((entrant, key.clone())));
        }
        keep_older(&mut level.oldest_candidate, Some((entrant, key.clone())));
        level.count += 1;
        level.candidates.insert(level.candidates.partition_point(|other| *other < entrant), entrant);
        level.candidates.truncate(MAX_ENTRANTS);
    }

    /// Returns the queues, the longest first, and whether there may be more. `unread` is the start of the keys that were not added.
    pub(super) fn finish(mut self, unread: Option<&[u8]>) -> (Vec<Queue>, bool) {
        // The holder of a level that is still open can be among the unread keys.
        self.close_levels_before(unread.unwrap_or_default());
        self.cut();
        (self.queues, self.is_cut || unread.is_some())
    }

    fn close_levels_before(&mut self, key: &[u8]) {
        let shared = self.last_key.iter().zip(key).take_while(|(one, other)| one == other).count();
        while let Some(level) = self.levels.pop_if(|level| level.length > shared) {
            let Level { length, oldest_other, oldest_candidate, candidates: mut first, count } = level;
            if let Some(candidate) = first.first() {
                let other = oldest_other.as_ref().filter(|(other, _)| other.revision < candidate.revision);
                first.splice(..0, other.map(|(entrant, _)| *entrant));
                let (name, count) = (Named::new(truncated(&self.last_key[..length - 1])), count + other.iter().len());
                self.queues.push(Queue {
                    name,
                    first,
                    count,
                    blocked_by: other.map(|it| Named::new(truncated(&it.1))),
                });
            }
            if let Some(parent) = self.levels.last_mut() {
                keep_older(&mut parent.oldest_other, oldest_other);
                keep_older(&mut parent.oldest_other, oldest_candidate);
            }
            if self.queues.len() > 2 * self.limit {
                self.cut();
            }
        }
    }

    fn cut(&mut self) {
        self.queues.sort_by_key(|queue| Reverse(queue.count));
        self.is_cut |= self.queues.len() > self.limit;
        self.queues.truncate(self.limit);
    }
}

fn keep_older(oldest: &mut Option<(Entrant, Bytes)>, other: Option<(Entrant, Bytes)>) {
    *oldest = oldest.take().into_iter().chain(other).min();
}

/// Clients in Java write a negative id without a sign.
fn names_lease(text: &[u8], lease: LeaseId) -> bool {
    let is_id = |text| {
        LeaseId::from_str_radix(text, 16) == Ok(lease) || u64::from_str_radix(text, 16) == Ok(lease.cast_unsigned())
    };
    lease != 0 && str::from_utf8(text).is_ok_and(is_id)
}

#[cfg(test)]
mod tests {
    use annulus_core::partition::keyspace::Head;

    use super::*;

    /// Takes keys with their create revisions and leases. Returns each queue with the revisions of its keys.
    fn find(prefix: &str, limit: usize, keys: &[(&str, u64, LeaseId)], unread: Option<&str>) -> (Vec<String>, bool) {
        let mut queues = Queues::new(limit);
        for &(key, create_revision, lease) in keys.iter().filter(|(key, ..)| key.starts_with(prefix)) {
            let head = Head { create_revision, lease, ..Head::default() };
            queues.add(prefix.len(), &Item { key: key.to_owned().into(), head, value: Bytes::new() });
        }
        let (queues, more) = queues.finish(unread.map(str::as_bytes));
        let text = |Queue { name, first, blocked_by, .. }: Queue| {
            let revisions = Vec::from_iter(first.iter().map(|entrant| entrant.revision));
            format!("{} {revisions:?}{}", name.name.unwrap(), blocked_by.and_then(|key| key.name).unwrap_or_default())
        };
        (queues.into_iter().map(text).collect(), more)
    }

    const KEYS: [(&str, u64, LeaseId); 6] =
        [("a/-7", 9, -7), ("b/1", 5, 1), ("b/2f", 3, 0x2f), ("b/3", 4, 3), ("c/1", 2, 2), ("d/0", 2, 0)];

    #[test]
    fn the_oldest_key_holds_a_lock_and_the_longest_queue_is_first() {
        assert_eq!(find("", 9, &KEYS, None), (vec!["b [3, 4, 5]".to_owned(), "a [9]".to_owned()], false));
        assert_eq!(find("", 1, &KEYS, None), (vec!["b [3, 4, 5]".to_owned()], true));
        assert_eq!(find("b/", 9, &KEYS, None).0, ["b [3, 4, 5]"]);
    }

    #[test]
    fn a_queue_that_was_read_in_part_is_not_listed() {
        assert_eq!(find("b/1", 9, &KEYS, None), (Vec::new(), false));
        assert_eq!(find("", 9, &KEYS[..2], Some("b/2f")), (vec!["a [9]".to_owned()], true));
    }

    #[test]
    fn an_older_key_below_the_name_blocks_all_candidates() {
        let keys = [("a/0/x/1", 2, 1), ("a/2", 3, 2), ("a/new", 4, 0), ("b/2", 6, 2), ("b/old", 5, 0)];
        assert_eq!(find("", 9, &keys, None).0, ["a [2, 3]a/0/x/1", "b [5, 6]b/old", "a/0/x [2]"]);
    }
}
