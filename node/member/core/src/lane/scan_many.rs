//! Reads the first keys of several partitions in one step, so that a listing needs one request for each lane.
//!
//! Once the page is full, its last key ends the scans of the remaining partitions. Most of them then return no key.
//!
//! # Invariants
//!
//! - The page has every key up to its last one, of each partition that has an index in the reply.
//! - A partition is read only if a scan of it alone would be served at once. The sender repeats the others one by one.

use annulus_types::id::PartitionId;
use annulus_types::key::Consistency;

use crate::lane::Lane;
use crate::partition::{MAX_PAGE_BYTES, MergedPage, Page, Scan, TxnReport};
use crate::replica::{Context, Error};
use crate::request::MAX_SCANNED_PARTITIONS;
use crate::state::State;
use crate::time::Instant;

/// Maximum number of keys of transactions in a reply.
const MAX_ENDED_KEYS: usize = 256;
/// After records of this size, the remaining partitions stay unread. Large values would otherwise delay the lane's heartbeats.
const MAX_READ_BYTES: usize = 2 * MAX_PAGE_BYTES;

impl<S: State> Lane<S> {
    pub(super) fn scan_many(
        &mut self,
        now: Instant,
        partitions: &[PartitionId],
        scan: &Scan,
        consistency: Consistency,
    ) -> Result<MergedPage, Error> {
        // A pause and a query for later transactions belong to one partition.
        let is_plain = scan.txns.is_none_or(|query| query.pause_us == 0 && query.after_index.is_none());
        let txns = scan.txns.map(|query| TxnReport { within_us: query.within_us, ..TxnReport::default() });
        let (mut merged, mut indexes) = (Page { txns, ..Page::default() }, vec![None; partitions.len()]);
        let (mut read_bytes, mut result) = (0, Ok(()));
        for (partition, index) in partitions.iter().zip(&mut indexes).take(MAX_SCANNED_PARTITIONS) {
            let replica = self.replicas.get_mut(partition.group().0 as usize).and_then(Option::as_mut);
            let Some(replica) = replica.filter(|_| is_plain && read_bytes < MAX_READ_BYTES) else { continue };
            let end = merged.items.last().filter(|_| merged.more).map(|(key, _)| &key[..]);
            let cx = Context { now, state: &mut self.state, round: &mut self.round };
            match replica.scan_at_once(&cx, scan, consistency, end, &mut read_bytes) {
                Ok(Some(page)) => {
                    *index = Some(replica.applied().index);
                    merge(&mut merged, page, scan.limit as usize);
                }
                // The read may have found damage.
                Ok(None) => self.mark(partition.group()),
                // The missing pages of all partitions are fetched together.
                Err(error) => result = Err(error),
            }
        }
        result.map(|()| MergedPage { page: merged, indexes })
    }
}

/// Adds a page. If `merged` has more keys, those of `page` must precede its last one.
fn merge(merged: &mut Page, page: Page, limit: usize) {
    if let (Some(all), Some(report)) = (&mut merged.txns, page.txns) {
        all.within_us = all.within_us.min(report.within_us);
        all.ended.extend(report.ended);
        if all.ended.len() > MAX_ENDED_KEYS {
            (all.within_us, all.ended) = (0, Vec::new());
        }
    }
    let Some((last, _)) = page.items.last() else { return };
    let complete_until = page.more.then(|| last.clone());
    merged.items.extend(page.items);
    merged.items.sort_by(|a, b| a.0.cmp(&b.0));
    let mut bytes = 0;
    let kept = merged.items.iter().take(limit.max(1)).take_while(|(key, item)| {
        let has_room = bytes < MAX_PAGE_BYTES;
        bytes += key.len() + item.value.len();
        has_room && complete_until.as_ref().is_none_or(|last| key <= last)
    });
    let kept = kept.count();
    merged.more |= page.more || kept < merged.items.len();
    merged.items.truncate(kept);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::partition::Item;

    proptest! {
        #[test]
        fn the_merged_page_has_no_gap(
            keys in prop::collection::btree_map(any::<u8>(), 0..5_usize, 0..40),
            limit in 1..12_usize,
            page_sizes in prop::array::uniform5(1..14_usize),
        ) {
            let name = |key: u8| Bytes::from(vec![key]);
            let (keys, mut merged): (BTreeMap<u8, usize>, _) = (keys, Page::default());
            for (partition, size) in page_sizes.into_iter().enumerate() {
                let end = merged.items.last().filter(|_| merged.more).map(|(key, _)| key[0]);
                let own = keys.iter().filter(|(key, of)| **of == partition && end.is_none_or(|end| **key < end));
                let item = Item { version: 1, value: Bytes::new(), ttl_ms: None };
                let items = own.clone().take(size).map(|(key, _)| (name(*key), item.clone())).collect();
                merge(&mut merged, Page { items, more: own.count() > size, txns: None }, limit);
            }
            let found: Vec<u8> = merged.items.iter().map(|(key, _)| key[0]).collect();
            prop_assert!(found.iter().eq(keys.keys().take(found.len())) && found.len() <= limit);
            prop_assert_eq!(merged.more, found.len() < keys.len());
            prop_assert!(!merged.more || !found.is_empty());
        }
    }
}
