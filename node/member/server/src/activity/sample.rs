//! The names and the load of one request, or of one part of a stream, for `top`.
//!
//! A random sample would usually miss a rare huge request, and otherwise count it far too high. So large work is always counted, and only once.
//!
//! # Invariants
//!
//! - Each number is multiplied by the weight at the time of its counting. Whether work is large does not depend on the sampler. So the
//!   expected value of each sum is the true one, also for a request that becomes large after its first names.
//! - While the weight is 0, nothing is allocated.

use std::borrow::Cow;
use std::iter::Sum;
use std::sync::Arc;
use std::time::Instant;

use annulus_api::activity::Client;

use super::top::{List, Load, Name, Windows};

/// Number of levels of a key that count as prefixes.
const PREFIX_LEVELS: usize = 3;
/// Maximum number of names that one request counts. A transaction of the etcd API can have thousands of keys.
const MAX_NAMES: usize = 256;
/// Work is large from one of these numbers.
const LARGE: Work = Work { keys: 512, bytes: 64 * 1024 };

/// The effect of a request on a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A number of visited keys, and of written or returned bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Work {
    pub(crate) keys: u64,
    pub(crate) bytes: usize,
}

/// The counts that are not recorded yet.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// Number of requests or parts that this one represents. Usually it is 0.
    weight: u32,
    /// False for a part of a stream, because its request was counted at its start.
    is_request: bool,
    names: Vec<(List, Name, Load)>,
    /// The bytes and keys of all names, also of those beyond the limit.
    total: Load,
}

impl Work {
    /// Returns the work for one key.
    pub(crate) fn of_key(bytes: usize) -> Self {
        Self { keys: 1, bytes }
    }
}

impl Sum for Work {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, work| Self { keys: sum.keys + work.keys, bytes: sum.bytes + work.bytes })
    }
}

impl Sample {
    pub(crate) fn of_request(weight: u32) -> Self {
        Self { weight, is_request: true, ..Self::default() }
    }

    pub(crate) fn of_part(weight: u32) -> Self {
        Self { weight, ..Self::default() }
    }

    /// Whether the methods that count have any effect.
    pub(crate) fn is_counted(&self) -> bool {
        self.weight > 0
    }

    /// Counts everything from now on exactly.
    pub(crate) fn set_large(&mut self) {
        self.weight = 1;
    }

    /// Announces the sum of the work that is counted next. Returns [`Self::is_counted`].
    pub(crate) fn announce(&mut self, work: Work) -> bool {
        if work.keys >= LARGE.keys || work.bytes >= LARGE.bytes {
            self.set_large();
        }
        self.is_counted()
    }

    /// Counts work only for the client and its keyspace. Returns [`Self::is_counted`].
    pub(crate) fn count_work(&mut self, work: Work) -> bool {
        if self.announce(work) {
            self.total += self.weighted(work);
        }
        self.is_counted()
    }

    /// Counts a key and its prefixes.
    pub(crate) fn count_key(&mut self, keyspace: Option<&str>, key: &[u8], access: Access, work: Work) {
        if self.count_work(work) {
            self.count_name(List::Keys, keyspace, key, access, work);
            self.count_levels(keyspace, key, access, work);
        }
    }

    /// Counts the prefix of a listing, and its own prefixes.
    pub(crate) fn count_prefix(&mut self, keyspace: Option<&str>, prefix: &[u8], access: Access, work: Work) {
        if self.count_work(work) {
            self.count_name(List::Prefixes, keyspace, prefix, access, work);
            self.count_levels(keyspace, &prefix[..prefix.len().saturating_sub(1)], access, work);
        }
    }

    /// Counts a name in one list, without adding to the total. A request counts once for each name.
    pub(crate) fn count_name(&mut self, list: List, keyspace: Option<&str>, name: &[u8], access: Access, work: Work) {
        let is_full = self.names.len() >= if list == List::Conflicts { 2 * MAX_NAMES } else { MAX_NAMES };
        // The known prefixes still get the work of further keys.
        if !self.is_counted() || (is_full && list != List::Prefixes) {
            return;
        }
        let name = Name::new(keyspace, name);
        let at = match self.names.iter().position(|known| known.0 == list && known.1 == name) {
            Some(at) => at,
            None if is_full => return,
            None => {
                self.names.push((list, name, Load::default()));
                self.names.len() - 1
            }
        };
        let (added, requests) = (self.weighted(work), self.requests());
        let load = &mut self.names[at].2;
        *load += added;
        load.requests = requests;
        load.writes = if access == Access::Write || load.writes > 0.0 { requests } else { 0.0 };
    }

    /// Whether the request has written one of its names. Returns `None` if it has none.
    pub(crate) fn writes(&self) -> Option<bool> {
        (!self.names.is_empty()).then(|| self.names.iter().any(|(_, _, load)| load.writes > 0.0))
    }

    /// Adds the counts to the tables, and their total to the client and to the keyspace.
    pub(crate) fn record(mut self, top: &Windows, now: Instant, origin: &Origin, is_write: bool) {
        let requests = self.requests();
        let load = Load { requests, writes: if is_write { requests } else { 0.0 }, ..self.total };
        let Origin { client, keyspace } = origin;
        let subject: Cow<'_, str> =
            match (client.subject.as_deref(), client.address.as_deref(), client.agent.as_deref()) {
                (None, Some(address), Some(agent)) => [address, agent].join(" ").into(),
                (subject, address, agent) => subject.or(address).or(agent).unwrap_or_default().into(),
            };
        self.names.push((List::Subjects, Name::new(None, subject.as_bytes()), load));
        self.names.extend(keyspace.as_ref().map(|name| (List::Keyspaces, Name::new(None, name.as_bytes()), load)));
        top.count(now, requests, client, self.names);
    }

    fn count_levels(&mut self, keyspace: Option<&str>, key: &[u8], access: Access, work: Work) {
        let ends = key.iter().enumerate().filter(|(at, byte)| **byte == b'/' && *at > 0);
        for (end, _) in ends.take(PREFIX_LEVELS) {
            self.count_name(List::Prefixes, keyspace, &key[..=end], access, work);
        }
    }

    fn requests(&self) -> f64 {
        if self.is_request { f64::from(self.weight) } else { 0.0 }
    }

    fn weighted(&self, work: Work) -> Load {
        let weight = f64::from(self.weight);
        Load { bytes: work.bytes as f64 * weight, keys: work.keys as f64 * weight, ..Load::default() }
    }
}

/// The client of a request, and its keyspace.
#[derive(Debug, Default)]
pub(crate) struct Origin {
    pub(crate) client: Arc<Client>,
    pub(crate) keyspace: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the requests, bytes and keys of the first prefix and of the client, if one of four requests is a sample.
    fn rates_of_four(count: impl Fn(&mut Sample)) -> [[u64; 3]; 2] {
        let (top, now) = (Windows::default(), Instant::now());
        for weight in [0, 0, 4, 0] {
            let mut sample = Sample::of_request(weight);
            count(&mut sample);
            if sample.is_counted() {
                sample.record(&top, now, &Origin::default(), false);
            }
        }
        let report = top.report(now, 1);
        [&report.prefixes[0], &report.subjects[0]].map(|row| {
            [row.requests_per_second, row.bytes_per_second, row.keys_per_second].map(|it| (it * report.seconds) as u64)
        })
    }

    #[test]
    fn a_request_that_becomes_large_is_counted_once() {
        let rates = rates_of_four(|sample| {
            sample.count_key(None, b"a/b", Access::Write, Work::of_key(10));
            sample.count_prefix(None, b"a/", Access::Read, Work { keys: 1000, bytes: 0 });
        });
        assert_eq!(rates, [[4, 40, 4004]; 2]);
    }

    #[test]
    fn keys_beyond_the_limit_on_names_count_for_their_prefix_and_client() {
        let rates = rates_of_four(|sample| {
            for number in 0..300 {
                sample.count_key(None, format!("a/{number}").as_bytes(), Access::Read, Work::of_key(2));
            }
        });
        assert_eq!(rates, [[4, 2400, 1200]; 2]);
    }

    #[test]
    fn a_small_request_that_is_no_sample_allocates_nothing() {
        let mut sample = Sample::of_request(0);
        sample.count_key(None, b"a/b", Access::Read, Work::of_key(LARGE.bytes - 1));
        assert_eq!((sample.is_counted(), sample.names.capacity()), (false, 0));
    }
}
