//! Chooses the partitions that a listing reads with one request: those that the same lane probably serves.

use std::collections::BTreeMap;

use annulus_types::id::PartitionId;

use crate::listing::query::{Host, Query};
use crate::map::Map;
use crate::map::level::LARGE_STORE_LEVEL;
use crate::partition::Consistency;
use crate::request::MAX_SCANNED_PARTITIONS;

/// Longer pages, in keys per partition, are read from each partition alone. A lane would read many keys that it then discards.
const MAX_KEYS_PER_PARTITION: usize = 2;

/// Returns each partition in a list of its own.
pub(super) fn singles(map: &Map) -> Vec<Vec<PartitionId>> {
    (0..map.partitions()).map(|at| vec![PartitionId(at)]).collect()
}

/// Returns all partitions, grouped for a page of keys.
pub(super) fn batches(host: &dyn Host, map: &Map, query: &Query) -> Vec<Vec<PartitionId>> {
    let is_short = query.limit <= MAX_KEYS_PER_PARTITION * map.partitions() as usize;
    if map.level < LARGE_STORE_LEVEL || !is_short || query.consistency == Consistency::Quorum {
        return singles(map);
    }
    let (mut by_lane, mut batches) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for partition in (0..map.partitions()).map(PartitionId) {
        match host.lane_of_read(map, partition.group(), query.consistency) {
            Some(lane) => by_lane.entry(lane).or_default().push(partition),
            None => batches.push(vec![partition]),
        }
    }
    batches
        .extend(by_lane.values().flat_map(|partitions| partitions.chunks(MAX_SCANNED_PARTITIONS).map(<[_]>::to_vec)));
    batches
}
