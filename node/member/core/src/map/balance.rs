//! Relieves a member whose disk is filled by keyspaces. The solver counts partitions, but a keyspace can make its partition
//! thousands of times larger than the others.
//!
//! ```text
//!  full member:  large ─┐   ┌─▶ small
//!                       └─╳─┘              one exchange at a time, in a settled store
//!  other member: small ─┘   └─▶ large
//! ```
//!
//! # Invariants
//!
//! - An exchange keeps the number of replicas of each member, and reduces no partition's spread over zones. So the solver has
//!   no reason to revert it.
//! - Only the size of keyspaces causes an exchange. A store without keyspaces has none.
//!
//! # Why exchanges don't oscillate
//!
//! Each exchange lowers the sum of `data² / disk size` over all members. So no assignment can return while the sizes stay the
//! same. The sum uses the sizes of the partitions, because a disk reports the result of a move with a delay.
//!
//! Sizes do change, for example with each compaction. So the receiving disk must also stay `MARGIN` less full than the
//! relieved one was, and the same member must need relief for `PATIENCE` report intervals.

use std::collections::BTreeMap;

use annulus_types::id::{MemberId, PartitionId};

use crate::map::change::Reason;
use crate::map::command::retarget_from;
use crate::map::model::Map;
use crate::map::moves::{pair_spread, same};
use crate::map::report::{Disk, Reports};
use crate::time::Instant;

/// The format level from which members report their disks and the sizes of keyspaces.
pub const BALANCE_LEVEL: u16 = 14;
/// Share of its disk from which a member is relieved.
const FULL: f64 = 0.7;
/// Share by which the receiving disk must stay less full.
const MARGIN: f64 = 0.1;
/// An exchange must remove keyspaces that take at least this share of the disk.
const MIN_RELIEF: f64 = 0.01;
/// Upper limit on the estimate of the disk space for one byte of data.
const MAX_OVERHEAD: f64 = 2.0;
/// Report intervals between two searches.
const INTERVAL: u32 = 5;
/// Report intervals for which a member must need relief.
const PATIENCE: u32 = 20;
/// Number of full members that one search examines.
const MAX_EXAMINED: usize = 8;

/// The state of the map group's leader between searches.
#[derive(Debug, Default)]
pub struct Balancer {
    searched_at: Instant,
    /// The epoch and the full member of the last searches, and the time of the first of them.
    waiting: Option<(u64, MemberId, Instant)>,
}

/// Two replicas that change places.
#[derive(Debug, Clone, Copy)]
struct Exchange {
    full: MemberId,
    large: PartitionId,
    other: MemberId,
    small: PartitionId,
}

/// The sizes of a healthy store.
struct Sizes {
    /// Indexed by partition: all bytes, and those of keyspaces.
    partitions: Vec<(f64, f64)>,
    members: BTreeMap<MemberId, Holder>,
}

/// A member that may hold replicas.
struct Holder {
    disk: Disk,
    /// The sum of its partitions.
    bytes: f64,
    /// Smallest first.
    partitions: Vec<PartitionId>,
}

impl Balancer {
    /// Returns the map with the targets of an exchange, if one is due.
    pub fn next(&mut self, map: &Map, reports: &Reports, now: Instant) -> Option<(Map, Reason)> {
        if now.since(self.searched_at) < INTERVAL * reports.interval() {
            return None;
        }
        self.searched_at = now;
        let earlier = self.waiting.take();
        let sizes = Sizes::of(map, reports, now)?;
        let exchange = sizes.best_exchange(map)?;
        let earlier = earlier.filter(|(epoch, full, _)| (*epoch, *full) == (map.epoch, exchange.full));
        let since = earlier.map_or(now, |(_, _, since)| since);
        if now.since(since) < PATIENCE * reports.interval() {
            self.waiting = Some((map.epoch, exchange.full, since));
            return None;
        }
        Some((exchange.apply(map)?, Reason::Balance(sizes.explain(map, exchange))))
    }
}

impl Exchange {
    /// Returns `None` if the solver would move further replicas.
    fn apply(self, map: &Map) -> Option<Map> {
        let mut wanted: Vec<Vec<MemberId>> = map.assignments.iter().map(|it| it.replicas.clone()).collect();
        for (partition, from, to) in [(self.large, self.full, self.other), (self.small, self.other, self.full)] {
            *wanted[partition.0 as usize].iter_mut().find(|id| **id == from)? = to;
        }
        let mut next = map.clone();
        retarget_from(&mut next, &wanted);
        let mut partitions = (0..).map(PartitionId).zip(&wanted);
        partitions.all(|(partition, wanted)| same(next.target(partition.group()), wanted)).then_some(next)
    }
}

impl Sizes {
    /// Returns `None` unless the store is settled, has keyspaces, and all its replicas respond.
    fn of(map: &Map, reports: &Reports, now: Instant) -> Option<Self> {
        if map.level < BALANCE_LEVEL || !reports.has_keyspaces() || !map.is_settled() {
            return None;
        }
        let size = |partition: PartitionId| {
            let (_, report) = reports.group(now, partition.group()).filter(|(_, report)| report.behind.is_empty())?;
            Some((report.bytes as f64, reports.keyspace_bytes(partition.group()) as f64))
        };
        let partitions: Vec<_> = (0..map.partitions()).map(PartitionId).map(size).collect::<Option<_>>()?;
        let mut members = BTreeMap::new();
        for member in map.members.iter().filter(|member| member.stays()) {
            if let Some(disk) = reports.disk(now, member.id) {
                members.insert(member.id, Holder { disk, bytes: 0.0, partitions: Vec::new() });
            }
        }
        let mut by_size: Vec<usize> = (0..partitions.len()).collect();
        by_size.sort_by(|one, other| partitions[*one].0.total_cmp(&partitions[*other].0));
        for at in by_size {
            for id in &map.assignments[at].replicas {
                if let Some(holder) = members.get_mut(id) {
                    holder.bytes += partitions[at].0;
                    holder.partitions.push(PartitionId(at as u32));
                }
            }
        }
        Some(Self { partitions, members })
    }

    /// Returns the exchange that helps the fullest member most.
    fn best_exchange(&self, map: &Map) -> Option<Exchange> {
        let mut full: Vec<_> = self.members.iter().filter(|(_, holder)| holder.disk.used_share() >= FULL).collect();
        full.sort_by(|(_, one), (_, other)| other.disk.used_share().total_cmp(&one.disk.used_share()));
        full.into_iter().take(MAX_EXAMINED).find_map(|(&full, holder)| {
            let exchanges = self.members.iter().flat_map(|(&other, receiver)| {
                let small = receiver.partitions.iter().copied().find(|small| may_move(map, *small, other, full));
                let pairs = small.into_iter().flat_map(|small| holder.partitions.iter().map(move |it| (*it, small)));
                pairs.map(move |(large, small)| Exchange { full, large, other, small })
            });
            let useful = exchanges.filter_map(|exchange| Some((self.gain(exchange)?, exchange)));
            let allowed = useful.filter(|(_, it)| may_move(map, it.large, it.full, it.other));
            allowed.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, exchange)| exchange)
        })
    }

    /// Returns the amount by which an exchange lowers the sum of `data² / disk size`, if it meets all conditions.
    fn gain(&self, exchange: Exchange) -> Option<f64> {
        let [(large, large_keyspaces), (small, small_keyspaces)] =
            [exchange.large, exchange.small].map(|partition| self.partitions[partition.0 as usize]);
        let (full, other, moved) = (&self.members[&exchange.full], &self.members[&exchange.other], large - small);
        let [full_size, other_size] = [full, other].map(|holder| holder.disk.total_bytes as f64);
        if (large_keyspaces - small_keyspaces).min(moved) < MIN_RELIEF * full_size {
            return None;
        }
        // Each of the two members can have both replicas for a time.
        let overhead = (full.disk.used_share() * full_size / full.bytes).clamp(1.0, MAX_OVERHEAD);
        let has_room = other.disk.used_share() + overhead * large / other_size <= full.disk.used_share() - MARGIN
            && overhead * small / full_size <= ((1.0 - full.disk.used_share()) / 2.0).max(MIN_RELIEF);
        let gain = moved * ((2.0 * full.bytes - moved) / full_size - (2.0 * other.bytes + moved) / other_size);
        (has_room && gain > 0.0).then_some(gain)
    }

    fn explain(&self, map: &Map, Exchange { full, large, other, small }: Exchange) -> String {
        let name = |id| map.member(id).map_or("", |member| member.name.as_str());
        let [full_percent, other_percent] =
            [full, other].map(|id| (self.members[&id].disk.used_share() * 100.0).round());
        let (full, other) = (name(full), name(other));
        let mebibytes = (self.partitions[large.0 as usize].1 / f64::from(1 << 20)).ceil();
        format!(
            "the disk of {full} is {full_percent} % full, and that of {other} {other_percent} %: partition {} moves to {other} \
             with {mebibytes} MiB of keyspaces, and the smaller partition {} moves to {full}",
            large.0, small.0
        )
    }
}

/// Whether `to` can replace `from` in a partition, with at least the same spread over zones.
fn may_move(map: &Map, partition: PartitionId, from: MemberId, to: MemberId) -> bool {
    let voters = &map.assignments[partition.0 as usize].replicas;
    let spread = |add, remove| pair_spread(map, voters, add, remove);
    !voters.contains(&to) && {
        let ((zones, fullest, _), (zones_before, fullest_before, _)) =
            (spread(Some(to), Some(from)), spread(None, None));
        zones >= zones_before && fullest >= fullest_before
    }
}
