//! Recently prepared and ended transactions, by the keys that they write.
//!
//! A listing reads one partition after another, so a concurrent transaction can be visible in one but not in another.
//! Each leader therefore reports the transactions that ended recently, and those that were prepared after a page was
//! read. A page contains no partial transaction if one of these holds for the transactions on its keys:
//!
//! - None has ended since the first partition was read.
//! - None was prepared in a partition between the read there and the end of all reads.

use std::collections::VecDeque;
use std::time::Duration;

use crate::partition::txn::Resource;
use crate::partition::{EndedKey, PreparedKey, Scan, TxnQuery, TxnReport};
use crate::time::Instant;

/// Maximum number of stored keys of each kind.
const MAX_KEYS: usize = 1024;
/// Maximum number of keys of each kind in one reply.
const MAX_REPORTED: usize = 64;

/// Keys of transactions while this replica was leading.
#[derive(Debug, Default)]
pub struct RecentTxns {
    /// Any number of transactions may have ended before this time.
    known_since: Instant,
    /// The oldest first.
    ended: VecDeque<(Instant, PreparedKey)>,
    /// Any number of transactions may have been prepared up to this log index.
    known_after: u64,
    /// By rising log index.
    prepared: VecDeque<(u64, PreparedKey)>,
}

impl RecentTxns {
    /// The replica starts to lead, and has applied the log up to `index`. It does not know about earlier transactions.
    pub fn begin_leading(&mut self, now: Instant, index: u64) {
        *self = Self { known_since: now, known_after: index, ..Self::default() };
    }

    /// Records the released keys of a multi-partition transaction that has ended.
    pub fn add_ended(&mut self, now: Instant, resources: &[Resource]) {
        for resource in resources {
            if let Resource::Key(key) = resource {
                self.push_ended(now, PreparedKey { key: key.clone(), is_local: false });
            }
        }
    }

    /// The entry at `index` has prepared a transaction that writes these keys. A local one has ended, too.
    pub fn add_prepared(&mut self, now: Instant, index: u64, written: &[PreparedKey]) {
        for written in written {
            if self.prepared.len() >= MAX_KEYS {
                self.known_after = self.prepared.pop_front().map_or(index, |(index, _)| index);
            }
            self.prepared.push_back((index, written.clone()));
            if written.is_local {
                self.push_ended(now, written.clone());
            }
        }
    }

    fn push_ended(&mut self, now: Instant, key: PreparedKey) {
        if self.ended.len() >= MAX_KEYS {
            self.known_since = self.ended.pop_front().map_or(now, |(at, _)| at);
        }
        self.ended.push_back((now, key));
    }

    /// Builds the report for a scan of the state at `index`.
    pub fn report(&self, now: Instant, index: u64, scan: &Scan, query: TxnQuery) -> TxnReport {
        let in_range = |key: &PreparedKey| {
            key.key.starts_with(&scan.prefix) && scan.after.as_ref().is_none_or(|after| key.key[..] > after[..])
        };
        let age_us = |at: Instant| u64::try_from(now.since(at).as_micros()).unwrap_or(u64::MAX);
        let from = now - Duration::from_micros(query.within_us);
        let (mut within_us, mut ended) = (query.within_us.min(age_us(self.known_since)), Vec::new());
        let recent = self.ended.iter().rev().take_while(|(at, _)| *at >= from);
        for (at, PreparedKey { key, is_local }) in recent.filter(|(_, key)| in_range(key)) {
            if ended.len() >= MAX_REPORTED {
                within_us = within_us.min(age_us(*at));
                break;
            }
            ended.push(EndedKey { key: key.clone(), age_us: age_us(*at), is_local: *is_local });
        }
        let prepared = query.after_index.filter(|after| *after >= self.known_after).and_then(|after| {
            let recent = self.prepared.iter().rev().take_while(|(at, _)| *at > after);
            let keys: Vec<_> = recent.filter(|(_, key)| in_range(key)).take(MAX_REPORTED + 1).collect();
            (keys.len() <= MAX_REPORTED).then(|| keys.into_iter().map(|(_, key)| key.clone()).collect())
        });
        TxnReport { index, within_us, ended, prepared }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn end(recent: &mut RecentTxns, at: u64, key: &str) {
        recent.add_ended(Instant(at), &[Resource::Key(key.to_owned().into()), Resource::Lock("a/lock".into())]);
    }

    fn prepare(recent: &mut RecentTxns, index: u64, key: &'static str, is_local: bool) {
        recent.add_prepared(Instant(0), index, &[PreparedKey { key: key.into(), is_local }]);
    }

    fn scan(prefix: &'static str, after: Option<&'static str>) -> Scan {
        Scan { prefix: prefix.into(), after: after.map(Bytes::from), limit: 1, values: false, sizes: false, txns: None }
    }

    #[test]
    fn reports_only_keys_in_the_range_and_time_window() {
        let mut recent = RecentTxns::default();
        recent.begin_leading(Instant(5), 0);
        for (at, key) in [(10, "a/1"), (20, "b/1"), (30, "a/2")] {
            end(&mut recent, at, key);
        }
        let ended = |prefix, after, within_us| {
            let query = TxnQuery { within_us, ..TxnQuery::default() };
            let TxnReport { within_us, ended, .. } = recent.report(Instant(40), 0, &scan(prefix, after), query);
            (
                within_us,
                ended.into_iter().map(|ended| format!("{} {}", ended.key.escape_ascii(), ended.age_us)).collect(),
            )
        };
        assert_eq!(ended("a/", None, 100), (35, vec!["a/2 10".to_owned(), "a/1 30".to_owned()]));
        assert_eq!(ended("a/", None, 20), (20, vec!["a/2 10".to_owned()]));
        assert_eq!(ended("", Some("a/2"), 100), (35, vec!["b/1 20".to_owned()]));
    }

    #[test]
    fn truncation_shortens_the_reported_window() {
        let mut recent = RecentTxns::default();
        for at in 1..=MAX_REPORTED as u64 + 1 {
            end(&mut recent, at, "a");
        }
        let query = TxnQuery { within_us: 1000, ..TxnQuery::default() };
        let report = recent.report(Instant(100), 0, &scan("a", None), query);
        assert_eq!((report.within_us, report.ended.len()), (99, MAX_REPORTED));
        (0..MAX_KEYS).for_each(|_| end(&mut recent, 100, "b"));
        let report = recent.report(Instant(100), 0, &scan("a", None), query);
        assert_eq!((report.within_us, report.ended.len()), (35, 0), "the newest evicted key ended at 65");
    }

    #[test]
    fn later_prepares_are_reported_only_if_complete() {
        let mut recent = RecentTxns::default();
        recent.begin_leading(Instant(0), 7);
        prepare(&mut recent, 8, "a/1", false);
        prepare(&mut recent, 9, "a/2", true);
        prepare(&mut recent, 9, "b", false);
        let prepared = |recent: &RecentTxns, after| {
            let query = TxnQuery { after_index: Some(after), ..TxnQuery::default() };
            recent.report(Instant(0), 9, &scan("a/", None), query).prepared.map(|keys| keys.len())
        };
        assert_eq!([6, 7, 8, 9].map(|after| prepared(&recent, after)), [None, Some(2), Some(1), Some(0)]);
        (0..MAX_KEYS).for_each(|_| prepare(&mut recent, 10, "b", false));
        assert_eq!([8, 9].map(|after| prepared(&recent, after)), [None, Some(0)]);
        (0..=MAX_REPORTED).for_each(|_| prepare(&mut recent, 11, "a/3", false));
        assert_eq!([10, 11].map(|after| prepared(&recent, after)), [None, Some(0)]);
    }
}
