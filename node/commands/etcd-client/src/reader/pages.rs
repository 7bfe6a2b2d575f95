//! Chooses the pages in which a reader lists a range at one revision. It does no I/O.
//!
//! # Why a page has its own end
//!
//! A response counts the rest of its range. With the end of the whole range, the work of the members would grow with the square of
//! the number of keys. So a page ends with a prefix, which gets longer while it has many unread keys.

use annulus_etcd::messages::{RangeRequest, RangeResponse};
use annulus_etcd::{Code, Status};

use crate::reader::range::Range;

/// Largest response with more than one key.
pub(super) const MAX_BYTES: usize = 8 << 20;
/// Number of pages in a prefix above which the next prefix is longer.
const MAX_COUNTED_PAGES: i64 = 4;

/// The position of a listing.
#[derive(Debug)]
pub struct Pages {
    /// The unread keys.
    rest: Option<Range>,
    /// The next page ends with the keys that have this many bytes in common with the start of `rest`.
    prefix_bytes: usize,
    /// It is 0 until the first response chooses it.
    revision: i64,
    /// It changes when the keyspace is restored or created again.
    keyspace_id: Option<u64>,
    limit: i64,
    max_limit: i64,
    has_values: bool,
}

impl Pages {
    /// Starts a listing with up to `limit` keys in a page. The revision 0 is the one of the first response.
    pub fn new(range: Range, revision: i64, limit: u32, has_values: bool) -> Self {
        let (rest, limit) = (Some(range).filter(|range| range.contains(&range.start)), i64::from(limit.max(1)));
        Self { rest, prefix_bytes: 0, revision, keyspace_id: None, limit, max_limit: limit, has_values }
    }

    /// Returns the revision of all pages, or 0 if it is not chosen yet.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    fn next_range(&self) -> Option<Range> {
        let Range { start, end } = self.rest.clone()?;
        let ends = [end, Range::prefix(&start[..self.prefix_bytes]).end];
        Some(Range { start, end: ends.into_iter().flatten().min() })
    }

    pub(super) fn request(&self) -> Option<RangeRequest> {
        let ((key, range_end), limit, revision) = (self.next_range()?.fields(), self.limit, self.revision);
        Some(RangeRequest { key, range_end, limit, revision, keys_only: !self.has_values, ..RangeRequest::default() })
    }

    /// Lowers the number of keys in a page. Returns whether that was possible.
    pub(super) fn shrink(&mut self) -> bool {
        let lower = (self.limit / 8).max(1);
        std::mem::replace(&mut self.limit, lower) > lower
    }

    /// Moves behind the response to [`Self::request`].
    pub(super) fn advance(&mut self, page: &RangeResponse) -> Result<(), Status> {
        let header = page.header.as_ref().ok_or(Status::UNEXPECTED_OUTPUT)?;
        if *self.keyspace_id.get_or_insert(header.cluster_id) != header.cluster_id {
            return Err(Status::new(Code::FailedPrecondition, "it was restored or created again while it was read"));
        }
        if self.revision == 0 {
            self.revision = header.revision;
        }
        let read = self.next_range().ok_or(Status::UNEXPECTED_OUTPUT)?;
        let start = match page.kvs.last().filter(|_| page.more) {
            Some(last) => {
                let is_large = page.count > MAX_COUNTED_PAGES * self.limit;
                let common = page.kvs[0].key.iter().zip(&last.key).take_while(|(first, last)| first == last).count();
                self.prefix_bytes = (self.prefix_bytes + usize::from(is_large)).min(common);
                Range::key(&last.key).end
            }
            None => read.end.inspect(|end| self.prefix_bytes = end.len().saturating_sub(1)),
        };
        self.rest = self
            .rest
            .take()
            .zip(start)
            .filter(|(rest, start)| rest.contains(start))
            .map(|(rest, start)| Range { start, ..rest });
        if page.kvs.iter().map(|item| item.key.len() + item.value.len()).sum::<usize>() < MAX_BYTES / 4 {
            self.limit = (2 * self.limit).min(self.max_limit);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use annulus_etcd::messages::{KeyValue, ResponseHeader};

    use super::*;

    /// Returns the listed keys, and the number of keys that the server has counted.
    fn list(keys: &[Vec<u8>], range: &Range, limit: u32) -> (Vec<Vec<u8>>, i64) {
        let (mut pages, mut listed, mut counted, mut newest) =
            (Pages::new(range.clone(), 0, limit, false), Vec::new(), 0, 7);
        while let Some(RangeRequest { key, range_end, limit, revision, .. }) = pages.request() {
            assert_eq!(revision, if newest == 7 { 0 } else { 7 });
            let found =
                Vec::from_iter(keys.iter().filter(|it| ***it >= *key && (*range_end == [0] || ***it < *range_end)));
            let count = i64::try_from(found.len()).unwrap();
            let kvs = found
                .into_iter()
                .take(limit.try_into().unwrap())
                .map(|key| KeyValue { key: key.clone().into(), ..KeyValue::default() });
            let header = Some(ResponseHeader { revision: newest, ..ResponseHeader::default() });
            let page = RangeResponse { header, kvs: kvs.collect(), more: count > limit, count };
            pages.advance(&page).unwrap();
            listed.extend(page.kvs.iter().map(|item| item.key.to_vec()));
            (counted, newest) = (counted + count, newest + 1);
        }
        (listed, counted)
    }

    #[test]
    fn each_key_of_the_range_is_listed_once_at_the_first_revision() {
        let bytes = [0, 1, b'a', 0xff];
        let mut keys = Vec::from_iter(bytes.map(|byte| vec![byte]));
        for _ in 0..3 {
            keys.extend(keys.clone().iter().flat_map(|key| bytes.map(|byte| [key, &[byte][..]].concat())));
        }
        keys.sort();
        keys.dedup();
        let empty = Range { start: b"b".to_vec(), ..Range::prefix(b"a") };
        for range in [Range::prefix(b""), Range::prefix(b"a"), Range::prefix(b"\xff"), Range::key(b"a\0"), empty] {
            let expected = Vec::from_iter(keys.iter().filter(|key| range.contains(key)).cloned());
            for limit in [1, 3, 1000] {
                assert_eq!(list(&keys, &range, limit).0, expected, "{range:?} {limit}");
            }
        }
    }

    #[test]
    fn the_server_does_not_count_all_remaining_keys_for_each_page() {
        let keys = Vec::from_iter((0..5000).map(|number| format!("a/{number:04}").into_bytes()));
        let (listed, counted) = list(&keys, &Range::prefix(b""), 10);
        assert_eq!(listed, keys);
        // With one end for all pages, it would count each key 250 times.
        assert!(counted < 25 * 5000, "{counted}");
    }
}
