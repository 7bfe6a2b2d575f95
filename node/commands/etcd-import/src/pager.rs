//! Chooses the pages in which a pass reads the source. It does no I/O.
//!
//! etcd limits a page only by its number of keys, and builds it in memory. No request returns the sizes of values without
//! reading them, and one page says nothing about the next. So a page has only as many keys as fit if each has the largest
//! value. After a complete pass, the ledger has the sizes, and pages have more keys.
//!
//! # Why a range has an end
//!
//! For each page, etcd also counts the rest of the range. With small pages and no end, its work would grow with the square of
//! the number of keys. So a range ends with a prefix. The prefix grows by a byte while it has many unread keys, and loses a
//! byte when all its keys are read.

use annulus_etcd::messages::RangeResponse;
use annulus_types::key::after_prefix;
use bytes::Bytes;

use crate::ledger::Ledger;

/// The number of keys in a page adapts to this size.
const PAGE_BYTES: u64 = 4 << 20;
/// Size of a page whose keys all have the largest value.
const MAX_PAGE_BYTES: usize = 48 << 20;
const MAX_PAGE_KEYS: usize = 4096;
/// Number of keys in a range above which the next range is narrower.
const MAX_COUNTED_KEYS: i64 = 1024;
/// With this as its start and its end, a range has all keys.
pub(crate) const ALL: Bytes = Bytes::from_static(&[0]);

/// The first `limit` keys of a range.
pub(crate) struct PageRequest {
    pub(crate) from: Bytes,
    /// The first key after the range.
    pub(crate) end: Option<Bytes>,
    pub(crate) limit: usize,
}

pub(crate) struct Pager {
    /// The first key that the current pass has not read, or `None` after a pass.
    cursor: Option<Bytes>,
    /// The cursor starts with it.
    prefix: Vec<u8>,
    page_keys: usize,
    /// Limit on the keys of a page whose sizes are unknown.
    max_unknown_keys: usize,
    /// Whether the ledger has all keys of the source, with their sizes.
    knows_sizes: bool,
}

impl Pager {
    /// Starts a pass over keys of unknown sizes, in a source with this limit on its requests.
    pub(crate) fn new(request_bytes: usize) -> Self {
        let max_unknown_keys = (MAX_PAGE_BYTES / request_bytes).max(1);
        Self {
            cursor: Some(ALL),
            prefix: Vec::new(),
            page_keys: max_unknown_keys,
            max_unknown_keys,
            knows_sizes: false,
        }
    }

    /// Starts another pass.
    pub(crate) fn rewind(&mut self) {
        (self.cursor, self.prefix) = (Some(ALL), Vec::new());
    }

    /// Returns the first unread key, or `None` after a pass.
    pub(crate) fn cursor(&self) -> Option<&[u8]> {
        self.cursor.as_deref()
    }

    /// Returns the next page, or `None` after a pass.
    pub(crate) fn next(&self, ledger: &Ledger) -> Option<PageRequest> {
        let from = self.cursor.clone()?;
        if !self.knows_sizes {
            return Some(PageRequest {
                from,
                end: after_prefix(&self.prefix),
                limit: self.page_keys.min(self.max_unknown_keys),
            });
        }
        let (mut limit, mut bytes, mut end) = (0, 0, None);
        for (key, size) in ledger.sizes_from(&from) {
            bytes += size;
            if limit == self.page_keys || (limit > 0 && bytes > PAGE_BYTES) {
                end = Some(Bytes::copy_from_slice(key));
                break;
            }
            limit += 1;
        }
        Some(PageRequest { from, end, limit: limit.max(1) })
    }

    /// Moves the cursor behind a page. The caller then corrects the ledger.
    pub(crate) fn advance(&mut self, request: &PageRequest, page: &RangeResponse) {
        let bytes: u64 = page.kvs.iter().map(|it| (it.key.len() + it.value.len()) as u64).sum();
        if let Some(fitting) = (page.kvs.len() as u64 * PAGE_BYTES).checked_div(bytes) {
            self.page_keys = (fitting.min(MAX_PAGE_KEYS as u64) as usize).clamp(1, 2 * request.limit);
        }
        match (&page.kvs[..], &request.end) {
            ([.., last], _) if page.more => {
                self.cursor = Some([&last.key[..], &[0]].concat().into());
                let longer = last.key.get(..=self.prefix.len()).filter(|longer| page.kvs[0].key.starts_with(longer));
                if let Some(longer) = longer.filter(|_| page.count > MAX_COUNTED_KEYS) {
                    self.prefix = longer.to_vec();
                }
            }
            (_, Some(end)) => (self.cursor, self.prefix) = (Some(end.clone()), end[..end.len() - 1].to_vec()),
            (_, None) => (self.cursor, self.knows_sizes) = (None, true),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use annulus_etcd::messages::KeyValue;
    use annulus_types::keyspace::MAX_REQUEST_BYTES;
    use annulus_types::keyspace_record::{KeyState, Row};
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    #[derive(Debug, Default)]
    struct Cost {
        pages: usize,
        counted_keys: usize,
        largest_page_bytes: usize,
    }

    /// Reads sorted keys with the sizes of their values twice. Checks that each pass reads each key once.
    fn passes(source: &[(Bytes, usize)]) -> [Cost; 2] {
        let (mut pager, mut ledger, zeros) =
            (Pager::new(MAX_REQUEST_BYTES), Ledger::default(), Bytes::from(vec![0; MAX_REQUEST_BYTES]));
        [(); 2].map(|()| {
            let (mut cost, mut read) = (Cost::default(), 0);
            pager.rewind();
            while let Some(request) = pager.next(&ledger) {
                let position = |of: &Bytes| source.partition_point(|(key, _)| key < of);
                assert_eq!(position(&request.from), read);
                assert!(request.end.as_ref().is_none_or(|end| request.from < end));
                let range = &source[read..request.end.as_ref().map_or(source.len(), position)];
                let mut page = RangeResponse { count: range.len() as i64, ..RangeResponse::default() };
                page.more = range.len() > request.limit;
                for (key, size) in range.iter().take(request.limit) {
                    let (key, value) = (key.clone(), zeros.slice(..size));
                    page.kvs.push(KeyValue { key: key.clone(), value: value.clone(), ..KeyValue::default() });
                    let state = KeyState { create_revision: 2, mod_revision: 2, version: 1, lease: 0, value };
                    ledger.apply(&Row::Key { key, state: Some(state) });
                }
                pager.advance(&request, &page);
                read += page.kvs.len();
                cost.pages += 1;
                cost.counted_keys += range.len();
                cost.largest_page_bytes = cost.largest_page_bytes.max(page.kvs.iter().map(|it| it.value.len()).sum());
            }
            assert_eq!(read, source.len());
            cost
        })
    }

    #[test]
    fn large_values_after_small_ones_make_no_huge_page() {
        for small in [0, 1, 32, 5000] {
            let size = |number| if number % (small + 100) < small { 10 } else { MAX_REQUEST_BYTES };
            let source =
                Vec::from_iter((0..2 * small + 200).map(|number| (format!("{number:06}").into(), size(number))));
            let [first, second] = passes(&source);
            assert!(first.largest_page_bytes <= MAX_PAGE_BYTES, "{first:?}");
            assert!(second.largest_page_bytes as u64 <= PAGE_BYTES, "{second:?}");
        }
    }

    #[test]
    fn the_source_counts_each_key_only_a_few_times() {
        let key = |number: usize| format!("/registry/pods/team-{}/the-name-of-a-deployment-{number}", number % 997);
        let keys = BTreeSet::from_iter((0..100_000).map(key));
        let [first, second] = passes(&Vec::from_iter(keys.into_iter().map(|key| (key.into(), 10))));
        // Ranges without an end would count each key 1,500 times.
        assert!(first.counted_keys < 100 * 100_000 && first.pages < 4000, "{first:?}");
        assert!(second.counted_keys == 100_000 && second.pages < 40, "{second:?}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(8))]

        #[test]
        fn a_pass_reads_each_key_once(keys in btree_set(vec(select(&[0, 254, 255]), 1..14), 0..8000)) {
            passes(&Vec::from_iter(keys.into_iter().map(|key: Vec<u8>| (key.into(), 1))));
        }
    }
}
