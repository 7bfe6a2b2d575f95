//! The format level of a store: which kinds of log entries, records and messages its members may write.
//!
//! ```text
//!  level 0 ──all members support 1──▶ level 1 ──all members support 2──▶ level 2 …          it never decreases
//! ```
//!
//! During an update, members of two releases share one ring. An older member stops at the first log entry that it does not
//! know. A release that adds kinds therefore adds a level, and writes the new kinds only if the newest map has that level.
//! The leader of the map group raises the level. After that, older releases can't take part: the other members reject their
//! connections, and they exit when they apply the entry, or when they start on a volume with the new map.
//!
//! | level | adds |
//! | --- | --- |
//! | 1 | version 3 of the map, version 2 of the map group's entries, the cause of an unknown outcome in replies |
//! | 2 | the replication factor in changes of the map; addresses that members advertise in frames; remaining times of keys, and writes that keep them; the clock of a partition in heartbeats; places of clients that have lost their connection; the age of repeated writes |
//! | 3 | second rules of partitions ([`Rules`](crate::partition::Rules)): released locks are remembered, and old fences are removed when there are many; new remaining times without the value; increments; the age of transactions in listings |
//! | 4 | rebased groups in the WAL, and epochs that count [recoveries](crate::recovery) |
//! | 5 | the [policy](super::policy) in the map group; names of transactions with a scope; the handover of a link in frames |
//! | 6 | requests for [watches](crate::changes); the applied position for watched followers; the position in a page of locks |
//! | 7 | [moments](crate::moment) and [restores](crate::partition::restore) |
//! | 8 | [checks](crate::partition::check), and the tallies of partitions and moments |
//! | 9 | large values in pieces, and logs for lagging followers, in the redb file; scans of several partitions |
//! | 10 | the failed conditions in outcomes of transactions; ids of watches from which a reset continues |
//! | 11 | third rules of partitions: outcomes of transactions with generated names share records; finish steps in the entries of other commands |
//! | 12 | [keyspaces](crate::partition::keyspace) |
//! | 13 | fourth rules of partitions: a full keyspace accepts puts that don't enlarge it |
//! | 14 | imports of keyspaces; rules for keyspaces that clients select by name; disks in reports, and [exchanges of replicas](super::balance) |
//! | 15 | requests for [usage](crate::partition::usage); the [phases](crate::phases) of slow requests in replies; limits and audited prefixes in the policy |
//! | 16 | [vitals](crate::health), relayed frames and [claims](crate::clones) on links; the terms of logs in messages and in the redb file; the clients of forwarded requests; sorted runs in the redb file; fifth rules of partitions, entries with several writes, and the reads for quiet watches and for etcd's snapshots; passwords and prefixes of keyspaces in the policy; raised limits on the requests of keyspaces, and frames for them; [standbys](crate::standby); sizes in scans, and the largest keys in usage |
//! | 17 | sixth rules of partitions: a deleted keyspace is recorded; revocations within prefixes; moments of listings; the wanted replication factor after a recovery |

pub use super::codec::SUPPORTED;

use std::collections::BTreeMap;

use annulus_types::id::MemberId;

use crate::bugs::{Bug, planted};
use crate::map::change::Reason;
use crate::map::model::Map;

/// The level from which all members serve batches.
pub const BATCH_LEVEL: u16 = 16;
/// The level with the formats for large stores.
pub const LARGE_STORE_LEVEL: u16 = 9;
/// The level from which all members can continue a reset from its ids.
pub const RESET_IDS_LEVEL: u16 = 10;
/// The level from which members measure usage, enforce limits, and report the phases of slow requests.
pub const INSIGHT_LEVEL: u16 = 15;
/// The level from which a forwarded request names its client.
pub const SHARES_LEVEL: u16 = 16;
/// The level from which the redb file may have sorted runs.
pub const RUNS_LEVEL: u16 = 16;
/// The level from which a watch of a keyspace can resume at a compacted revision.
pub const QUIET_WATCH_LEVEL: u16 = 16;
/// The level from which a keyspace can be read as a snapshot of etcd.
pub const ETCD_SNAPSHOT_LEVEL: u16 = 16;
/// The level from which the policy may have passwords, and rights on prefixes of keyspaces.
pub const PASSWORD_LEVEL: u16 = 16;
/// The level from which a keyspace may have other limits on its requests.
pub const REQUEST_LIMITS_LEVEL: u16 = 16;
/// The level from which partitions return the sizes of values, and their largest keys.
pub const SIZES_LEVEL: u16 = 16;
/// The level from which no member runs 0.4.0. It is the only gate for the formats that were added after that release.
pub const UPDATED_LEVEL: u16 = 17;

/// The highest level that each connected member supports.
pub type MemberLevels = BTreeMap<MemberId, u16>;

/// Returns the map with the highest level that all members support, if that raises the level. If `levels` has no entry
/// for a member, the calling member `own` counts as [`SUPPORTED`], and any other member as level 0.
pub fn next(map: &Map, own: MemberId, levels: &MemberLevels) -> Option<(Map, Reason)> {
    if map.level >= SUPPORTED {
        return None;
    }
    let unknown = if planted(Bug::LevelRisesTooEarly) { SUPPORTED } else { 0 };
    let supported = map.members.iter().map(|member| {
        let assumed = if member.id == own { SUPPORTED } else { unknown };
        levels.get(&member.id).copied().unwrap_or(assumed)
    });
    let level = supported.min().unwrap_or(SUPPORTED).min(SUPPORTED);
    (level > map.level).then(|| (Map { level, ..map.clone() }, Reason::Level(level)))
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::{bootstrap, members};
    use super::*;
    use crate::id::ClusterId;

    #[test]
    fn the_level_rises_when_all_members_support_it_and_never_decreases() {
        let id = |number| MemberId::new(number).unwrap();
        let map = bootstrap(members(3)).unwrap();
        let next = |map: &Map, levels: &[(u64, u16)]| {
            let levels = levels.iter().map(|(number, level)| (id(*number), *level)).collect();
            next(map, id(1), &levels).map(|(map, _)| map.level)
        };
        assert_eq!(next(&map, &[]), None, "no other member is connected");
        assert_eq!(next(&map, &[(2, 1)]), None);
        assert_eq!(next(&map, &[(2, 1), (3, 0)]), None);
        assert_eq!(next(&map, &[(2, 1), (3, 1)]), Some(1));
        assert_eq!(
            next(&map, &[(2, SUPPORTED + 1), (3, SUPPORTED + 2)]),
            Some(SUPPORTED),
            "not higher than this member supports"
        );
        let risen = Map { level: SUPPORTED, ..map };
        assert_eq!(next(&risen, &[(2, 0), (3, 1)]), None);
    }

    #[test]
    fn a_store_with_one_member_gets_the_highest_level() {
        let map = Map::bootstrap(ClusterId([7; 16]), 1, 1, members(1)).unwrap();
        let next = next(&map, map.members[0].id, &MemberLevels::new());
        assert_eq!(next.map(|(map, _)| map.level), Some(SUPPORTED));
    }
}
