//! Chooses the partitions that a listing reads with one request: those that the same lane probably serves.

use std::collections::BTreeMap;

use annulus_core::id::PartitionId;
use annulus_core::lane::MAX_SCANNED_PARTITIONS;
use annulus_core::map::Map;
use annulus_core::map::level::LARGE_STORE_LEVEL;
use annulus_core::partition::Consistency;

use crate::router::Router;

/// Longer pages, in keys per partition, are read from each partition alone. A lane would read many keys that it then discards.
const MAX_KEYS_PER_PARTITION: usize = 2;

/// Returns each partition in a list of its own.
pub(super) fn singles(map: &Map) -> Vec<Vec<PartitionId>> {
    (0..map.partitions()).map(|at| vec![PartitionId(at)]).collect()
}

/// Returns all partitions, grouped for a page of `limit` keys.
pub(super) fn batches(
    router: &impl Router,
    map: &Map,
    limit: usize,
    consistency: Consistency,
) -> Vec<Vec<PartitionId>> {
    let is_short = limit <= MAX_KEYS_PER_PARTITION * map.partitions() as usize;
    if map.level < LARGE_STORE_LEVEL || !is_short || consistency == Consistency::Quorum {
        return singles(map);
    }
    let (mut by_lane, mut batches) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for partition in (0..map.partitions()).map(PartitionId) {
        match router.lane_of_read(map, partition.group(), consistency) {
            Some(lane) => by_lane.entry(lane).or_default().push(partition),
            None => batches.push(vec![partition]),
        }
    }
    batches
        .extend(by_lane.values().flat_map(|partitions| partitions.chunks(MAX_SCANNED_PARTITIONS).map(<[_]>::to_vec)));
    batches
}
