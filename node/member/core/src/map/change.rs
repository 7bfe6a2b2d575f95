//! Log entries of the map group. A change is replicated as a diff with a reason.

use annulus_types::id::{GroupId, MemberId, PartitionId};
use annulus_types::member::MAX_REPLICATION_FACTOR;
use bytes::Bytes;

use crate::codec::{Codec, Omitted, Reader, Result, Writer, encodings};
use crate::group::Configure;
use crate::map::codec::read_level;
use crate::map::model::{Assignment, Map, Member, Move};
use crate::map::policy;

/// The difference between a map and its successor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Epoch of the map that this change applies to. It has no effect on any other map.
    pub base: u64,
    /// Unix time of the proposal on the leader, or 0 if unknown. Informational only.
    pub at_ms: u64,
    pub reason: Reason,
    /// The highest operator fence.
    pub fence: u64,
    /// The new format level, if it rises.
    pub level: Option<u16>,
    /// The new replication factor, if it changes.
    pub replication_factor: Option<usize>,
    /// All members, if any of them changes.
    pub members: Option<Vec<Member>>,
    /// Partitions whose current assignment changes.
    pub assignments: Vec<(PartitionId, Assignment)>,
    /// Voters of the map group, if they change.
    pub map_voters: Option<Vec<MemberId>>,
    /// Partitions whose target assignment changes. `None` means that the partition is at its target.
    pub targets: Vec<(PartitionId, Option<Assignment>)>,
    /// Target voters of the map group, if they change.
    pub map_target: Option<Vec<MemberId>>,
    /// Moves that start or change. `None` means that the move has ended.
    pub moves: Vec<(GroupId, Option<Move>)>,
}

/// The cause of a map change, shown in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    Bootstrap,
    /// The operator set the member list or the replication factor.
    Members(String),
    Drain(String),
    Undrain(String),
    Remove(String),
    /// The format level has risen.
    Level(u16),
    /// Two replicas change places, because a disk is nearly full. Only from format level 14.
    Balance(String),
    /// Moves started or ended. The history merges consecutive changes of this kind.
    Moves {
        started: u32,
        finished: u32,
        cancelled: u32,
        /// Describes the members that joined or left as a result.
        message: String,
    },
}

impl Change {
    /// Returns the change from `old` to `new`, or `None` if they differ only in the epoch.
    pub fn between(old: &Map, new: &Map, reason: Reason, at_ms: u64) -> Option<Self> {
        fn differing<K: Ord + Copy, V: PartialEq + Clone>(
            old: &std::collections::BTreeMap<K, V>,
            new: &std::collections::BTreeMap<K, V>,
        ) -> Vec<(K, Option<V>)> {
            let gone = old.keys().filter(|key| !new.contains_key(key)).map(|key| (*key, None));
            let changed = new.iter().filter(|(key, value)| old.get(key) != Some(value));
            gone.chain(changed.map(|(key, value)| (*key, Some(value.clone())))).collect()
        }
        let pairs = (0..).map(PartitionId).zip(old.assignments.iter().zip(&new.assignments));
        let change = Self {
            base: old.epoch,
            at_ms,
            reason,
            fence: new.fence,
            level: (old.level != new.level).then_some(new.level),
            replication_factor: (old.replication_factor != new.replication_factor).then_some(new.replication_factor),
            members: (old.members != new.members).then(|| new.members.clone()),
            assignments: pairs.filter(|(_, (a, b))| a != b).map(|(at, (_, b))| (at, b.clone())).collect(),
            map_voters: (old.map_voters != new.map_voters).then(|| new.map_voters.clone()),
            targets: differing(&old.targets, &new.targets),
            map_target: (old.map_target != new.map_target).then(|| new.map_target.clone()),
            moves: differing(&old.moves, &new.moves),
        };
        (change.changes_map() || change.fence != old.fence).then_some(change)
    }

    fn changes_map(&self) -> bool {
        self.members.is_some()
            || self.level.is_some()
            || self.replication_factor.is_some()
            || self.map_voters.is_some()
            || self.map_target.is_some()
            || !(self.assignments.is_empty() && self.targets.is_empty() && self.moves.is_empty())
    }

    /// Returns the next map, or `None` if the epoch does not match or the result would be invalid.
    pub fn apply(&self, map: &Map) -> Option<Map> {
        if map.epoch != self.base {
            return None;
        }
        let mut next = map.clone();
        next.epoch += 1;
        next.fence = self.fence;
        next.level = self.level.unwrap_or(map.level);
        next.replication_factor = self.replication_factor.unwrap_or(map.replication_factor);
        if let Some(members) = &self.members {
            next.members.clone_from(members);
        }
        for (partition, assignment) in &self.assignments {
            next.assignments.get_mut(partition.0 as usize)?.clone_from(assignment);
        }
        if let Some(voters) = &self.map_voters {
            next.map_voters.clone_from(voters);
        }
        for (partition, target) in &self.targets {
            match target {
                Some(target) => drop(next.targets.insert(*partition, target.clone())),
                None => drop(next.targets.remove(partition)),
            }
        }
        if let Some(target) = &self.map_target {
            next.map_target.clone_from(target);
        }
        for (group, moving) in &self.moves {
            match moving {
                Some(moving) => drop(next.moves.insert(*group, *moving)),
                None => drop(next.moves.remove(group)),
            }
        }
        (next.level >= map.level && next.broken_rule().is_none()).then_some(next)
    }
}

/// The payload of an entry of the map group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// Change the map.
    Change(Change),
    /// Change who votes in the map group.
    Configure(Configure),
    /// Replace the policy. Only from format level 5.
    Policy(policy::Replace),
}

/// Version of entries that change the replication factor.
const VERSION_OF_FACTOR: u8 = 3;
/// Version of entries that raise the format level.
const VERSION_OF_LEVEL: u8 = 2;
/// Version of all other entries, which all releases can read.
const VERSION: u8 = 1;
const CHANGE: u8 = 1;

encodings! {
    enum EntryBody for Entry {
        CHANGE => Change(change: Change),
        2 => Configure(configure: Configure),
        3 => Policy(replace: policy::Replace),
    }
    struct Change {
        // These two follow the version of the entry.
        level: Omitted, replication_factor: Omitted,
        base: u64, at_ms: u64, reason: Reason, fence: u64, members: Option<Vec<Member>>,
        assignments: Vec<(PartitionId, Assignment)>, map_voters: Option<Vec<MemberId>>,
        targets: Vec<(PartitionId, Option<Assignment>)>, map_target: Option<Vec<MemberId>>,
        moves: Vec<(GroupId, Option<Move>)>,
    }
    enum Reason {
        1 => Bootstrap,
        2 => Members(message: String),
        3 => Drain(message: String),
        4 => Undrain(message: String),
        5 => Remove(message: String),
        6 => Moves { message: String, started: u32, finished: u32, cancelled: u32 },
        7 => Level(level: u16),
        8 => Balance(message: String),
    }
    /// A replication factor.
    pub(crate) convert Factor for usize {
        u8,
        |factor| &u8::try_from(*factor).expect("it is at most MAX_REPLICATION_FACTOR"),
        |byte| Some(usize::from(byte)).filter(|factor| (1..=MAX_REPLICATION_FACTOR).contains(factor)),
    }
}

impl Entry {
    /// Encodes `version:u8 kind:u8 body`, with `level:u16` after version 2 and `replication_factor:u8` after version 3.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(256);
        match self {
            Self::Change(Change { level: Some(level), replication_factor: None, .. }) => {
                writer.u8(VERSION_OF_LEVEL);
                writer.u16(*level);
            }
            Self::Change(Change { level: None, replication_factor: Some(factor), .. }) => {
                writer.u8(VERSION_OF_FACTOR);
                Factor::write(&mut writer, factor);
            }
            Self::Change(Change { level: None, .. }) | Self::Configure(_) | Self::Policy(_) => writer.u8(VERSION),
            Self::Change(_) => unreachable!("no change raises the level and changes the replication factor"),
        }
        EntryBody::write(&mut writer, self);
        writer.finish()
    }

    /// Decodes an entry of any supported version.
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "map entry");
        let version = reader.version(VERSION_OF_FACTOR)?;
        let level = (version == VERSION_OF_LEVEL).then(|| read_level(&mut reader)).transpose()?;
        let factor = (version == VERSION_OF_FACTOR).then(|| Factor::read(&mut reader)).transpose()?;
        let kind = reader.peek()?;
        if version != VERSION && kind != CHANGE {
            return Err(reader.unknown(kind));
        }
        let mut entry = EntryBody::read(&mut reader)?;
        if let Self::Change(change) = &mut entry {
            (change.level, change.replication_factor) = (level, factor);
        }
        reader.end()?;
        Ok(entry)
    }
}

/// The result of a map command.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Changed {
    /// Epoch of the resulting map.
    pub epoch: u64,
    pub joined: Vec<MemberId>,
    /// Members that are leaving or were removed.
    pub leaving: Vec<MemberId>,
    /// Members that are changed in another way.
    pub updated: Vec<MemberId>,
}

impl Changed {
    /// Compares the members of two maps.
    pub fn between(old: &Map, new: &Map) -> Self {
        use annulus_types::member::MemberState::Leaving;
        let mut changed = Self { epoch: new.epoch, ..Self::default() };
        for member in &new.members {
            match old.member(member.id) {
                None => changed.joined.push(member.id),
                Some(before) if before == member => {}
                Some(before) if before.state != Leaving && member.state == Leaving => changed.leaving.push(member.id),
                Some(_) => changed.updated.push(member.id),
            }
        }
        let gone = old.members.iter().filter(|member| new.member(member.id).is_none());
        changed.leaving.extend(gone.map(|member| member.id));
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::{bootstrap, members};
    use super::super::{MemberState, command};
    use super::*;

    fn reason() -> Reason {
        Reason::Drain("m1".to_owned())
    }

    #[test]
    fn change_applies_only_to_its_base_map() {
        let before = bootstrap(members(5)).unwrap();
        let mut after = before.clone();
        after.members[0].state = MemberState::Draining;
        command::retarget(&mut after);
        let change = Change::between(&before, &after, reason(), 7).unwrap();
        let next = change.apply(&before).unwrap();
        assert_eq!(next, Map { epoch: before.epoch + 1, ..after });
        assert_eq!(change.apply(&next), None, "the epoch no longer matches");
        assert_eq!(Change::between(&next, &next, reason(), 7), None);
    }

    #[test]
    fn a_new_fence_alone_is_a_change() {
        let before = bootstrap(members(3)).unwrap();
        let change = Change::between(&before, &Map { fence: 4, ..before.clone() }, reason(), 7).unwrap();
        assert!(!change.changes_map());
        assert_eq!(change.apply(&before).unwrap().fence, 4);
    }

    /// The fixture was written by the first release that can change the replication factor.
    #[test]
    fn replication_factor_entry_keeps_its_encoding() {
        let before = Map { level: 2, ..Map::bootstrap(crate::id::ClusterId([1; 16]), 1, 1, members(3)).unwrap() };
        let mut after = Map { replication_factor: 3, ..before.clone() };
        command::retarget(&mut after);
        let reason = Reason::Members("each key gets 3 replicas instead of 1".to_owned());
        let change = Change::between(&before, &after, reason, 7).unwrap();
        let entry = Entry::Change(change.clone());
        let bytes = include_bytes!("../../tests/fixtures/map-entry-3");
        assert_eq!(entry.encode(), bytes[..]);
        assert_eq!(bytes[..3], [3, 3, 1], "version, replication factor, command");
        assert_eq!(Entry::decode(Bytes::from_static(bytes)), Ok(entry));
        let next = change.apply(&before).unwrap();
        assert_eq!(
            (next.replication_factor, next.assignments[0].replicas.len()),
            (3, 1),
            "replicas are added by later moves"
        );
        assert_eq!(
            change.apply(&Map { level: 1, ..before }),
            None,
            "older releases would not know the map's new rules"
        );
    }

    #[test]
    fn invalid_change_is_not_applied() {
        let before = bootstrap(members(3)).unwrap();
        let stranger = MemberId::new(77).unwrap();
        let nothing = Change::between(&before, &Map { fence: 4, ..before.clone() }, reason(), 7).unwrap();
        let broken = [
            Change { members: Some(Vec::new()), ..nothing.clone() },
            Change { map_voters: Some(vec![stranger]), ..nothing.clone() },
            Change { assignments: vec![(PartitionId(99), before.assignments[0].clone())], ..nothing.clone() },
            Change { targets: vec![(PartitionId(99), Some(before.assignments[0].clone()))], ..nothing.clone() },
            Change {
                moves: vec![(GroupId(1), Some(Move { add: Some(stranger), remove: None, cancelled: false, epoch: 2 }))],
                ..nothing.clone()
            },
        ];
        for change in broken {
            assert_eq!(change.apply(&before), None, "{change:?}");
        }
    }
}
