//! A change of the map, as the map group replicates it: what is different, and why.

use annulus_types::id::{GroupId, MemberId, PartitionId};
use annulus_types::member::MAX_REPLICATION_FACTOR;
use bytes::Bytes;

use crate::codec::{Reader, Result, Writer, read_member};
use crate::group::Configure;
use crate::map::codec::{
    read_assignment, read_level, read_map_member, read_move, write_assignment, write_map_member, write_move,
};
use crate::map::model::{Assignment, Map, Member, Move};
use crate::map::policy;

/// What is different in the next map, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The epoch of the map that it changes. Applied to any other map it does nothing.
    pub base: u64,
    /// When it was worked out, in milliseconds since 1970 on the leader's wall clock; 0: not known. For people only.
    pub at_ms: u64,
    /// Why.
    pub reason: Reason,
    /// The highest operator fence.
    pub fence: u64,
    /// The new format level, if it rises.
    pub level: Option<u16>,
    /// The new replication factor, if it changes.
    pub replication_factor: Option<usize>,
    /// All members, if any of them is different.
    pub members: Option<Vec<Member>>,
    /// The partitions that are held by others.
    pub assignments: Vec<(PartitionId, Assignment)>,
    /// The map group's voters, if they are others.
    pub map_voters: Option<Vec<MemberId>>,
    /// The partitions that are to be held by others in the end; `None`: it is where it is to be.
    pub targets: Vec<(PartitionId, Option<Assignment>)>,
    /// The map group's voters to be, if they are others.
    pub map_target: Option<Vec<MemberId>>,
    /// Moves that begin or are different now; `None`: it has ended.
    pub moves: Vec<(GroupId, Option<Move>)>,
}

/// Why the map changed, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// The store was made.
    Bootstrap,
    /// The operator has stated the members, or how many of them hold each key.
    Members(String),
    /// A member is to be drained.
    Drain(String),
    /// A drain was taken back.
    Undrain(String),
    /// A member was removed.
    Remove(String),
    /// The format level has risen.
    Level(u16),
    /// Moves began or ended; several such changes in a row are told as one.
    Moves {
        /// How many began.
        started: u32,
        /// How many ended as they were meant to.
        finished: u32,
        /// How many were taken back.
        cancelled: u32,
        /// What else happened because of that: who joined, who left.
        message: String,
    },
}

impl Change {
    /// What makes `new` of `old`. `None` when they do not differ but for the epoch.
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

    /// The next map. `None` when this is a change of another map, or would make one that breaks the map's rules.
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

/// Writes a change, except its level and its replication factor.
pub fn write_change(writer: &mut Writer, change: &Change) {
    writer.u64(change.base);
    writer.u64(change.at_ms);
    write_reason(writer, &change.reason);
    writer.u64(change.fence);
    writer.option(change.members.as_ref(), |writer, members| writer.list(members, write_map_member));
    writer.list(&change.assignments, |writer, (partition, assignment)| {
        writer.u32(partition.0);
        write_assignment(writer, assignment);
    });
    let ids = |writer: &mut Writer, ids: &Vec<MemberId>| writer.list(ids, |writer, id| writer.u64(id.get()));
    writer.option(change.map_voters.as_ref(), ids);
    writer.list(&change.targets, |writer, (partition, target)| {
        writer.u32(partition.0);
        writer.option(target.as_ref(), write_assignment);
    });
    writer.option(change.map_target.as_ref(), ids);
    writer.list(&change.moves, |writer, (group, moving)| {
        writer.u32(group.0);
        writer.option(moving.as_ref(), write_move);
    });
}

/// Reads a change; `level` or `replication_factor` precedes it in the entry.
pub fn read_change(reader: &mut Reader, level: Option<u16>, replication_factor: Option<usize>) -> Result<Change> {
    Ok(Change {
        base: reader.u64()?,
        at_ms: reader.u64()?,
        reason: read_reason(reader)?,
        fence: reader.u64()?,
        level,
        replication_factor,
        members: reader.option(|reader| reader.list(read_map_member))?,
        assignments: reader.list(|reader| Ok((PartitionId(reader.u32()?), read_assignment(reader)?)))?,
        map_voters: reader.option(|reader| reader.list(read_member))?,
        targets: reader.list(|reader| Ok((PartitionId(reader.u32()?), reader.option(read_assignment)?)))?,
        map_target: reader.option(|reader| reader.list(read_member))?,
        moves: reader.list(|reader| Ok((GroupId(reader.u32()?), reader.option(read_move)?)))?,
    })
}

/// Writes a replication factor.
pub fn write_factor(writer: &mut Writer, factor: usize) {
    writer.u8(u8::try_from(factor).expect("it is at most MAX_REPLICATION_FACTOR"));
}

/// Reads a replication factor.
pub fn read_factor(reader: &mut Reader) -> Result<usize> {
    let factor = usize::from(reader.u8()?);
    if (1..=MAX_REPLICATION_FACTOR).contains(&factor) { Ok(factor) } else { Err(reader.out_of_range()) }
}

/// Writes a reason.
pub(super) fn write_reason(writer: &mut Writer, reason: &Reason) {
    let mut text = |id: u8, message: &str| {
        writer.u8(id);
        writer.bytes(message.as_bytes());
    };
    match reason {
        Reason::Bootstrap => writer.u8(1),
        Reason::Members(message) => text(2, message),
        Reason::Drain(message) => text(3, message),
        Reason::Undrain(message) => text(4, message),
        Reason::Remove(message) => text(5, message),
        Reason::Moves { started, finished, cancelled, message } => {
            text(6, message);
            writer.u32(*started);
            writer.u32(*finished);
            writer.u32(*cancelled);
        }
        Reason::Level(level) => {
            writer.u8(7);
            writer.u16(*level);
        }
    }
}

/// Reads a reason.
pub(super) fn read_reason(reader: &mut Reader) -> Result<Reason> {
    Ok(match reader.u8()? {
        1 => Reason::Bootstrap,
        2 => Reason::Members(reader.text()?),
        3 => Reason::Drain(reader.text()?),
        4 => Reason::Undrain(reader.text()?),
        5 => Reason::Remove(reader.text()?),
        6 => {
            let message = reader.text()?;
            let (started, finished, cancelled) = (reader.u32()?, reader.u32()?, reader.u32()?);
            Reason::Moves { started, finished, cancelled, message }
        }
        7 => Reason::Level(reader.u16()?),
        id => return Err(reader.unknown(id)),
    })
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
const CONFIGURE: u8 = 2;
const POLICY: u8 = 3;

impl Entry {
    /// The byte form: `version:u8 kind:u8 body`, with `level:u16` after version 2 and `replication_factor:u8` after version 3.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(256);
        match self {
            Self::Change(Change { level: Some(level), replication_factor: None, .. }) => {
                writer.u8(VERSION_OF_LEVEL);
                writer.u16(*level);
            }
            Self::Change(Change { level: None, replication_factor: Some(factor), .. }) => {
                writer.u8(VERSION_OF_FACTOR);
                write_factor(&mut writer, *factor);
            }
            Self::Change(Change { level: None, .. }) | Self::Configure(_) | Self::Policy(_) => writer.u8(VERSION),
            Self::Change(_) => unreachable!("no change raises the level and changes the replication factor"),
        }
        match self {
            Self::Change(change) => {
                writer.u8(CHANGE);
                write_change(&mut writer, change);
            }
            Self::Configure(configure) => {
                writer.u8(CONFIGURE);
                configure.write(&mut writer);
            }
            Self::Policy(replace) => {
                writer.u8(POLICY);
                replace.write(&mut writer);
            }
        }
        writer.finish()
    }

    /// Reads the byte form.
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "map entry");
        let version = reader.version(VERSION_OF_FACTOR)?;
        let level = (version == VERSION_OF_LEVEL).then(|| read_level(&mut reader)).transpose()?;
        let factor = (version == VERSION_OF_FACTOR).then(|| read_factor(&mut reader)).transpose()?;
        let entry = match reader.u8()? {
            CHANGE => Self::Change(read_change(&mut reader, level, factor)?),
            POLICY if version == VERSION => Self::Policy(policy::Replace::read(&mut reader)?),
            CONFIGURE if version == VERSION => Self::Configure(Configure::read(&mut reader)?),
            id => return Err(reader.unknown(id)),
        };
        reader.end()?;
        Ok(entry)
    }
}

/// What came of a command to change the map.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Changed {
    /// The epoch of the map that says so.
    pub epoch: u64,
    /// Members that join.
    pub joined: Vec<MemberId>,
    /// Members that leave, or are gone.
    pub leaving: Vec<MemberId>,
    /// Members that are changed in another way.
    pub updated: Vec<MemberId>,
}

impl Changed {
    /// What is different in `new`.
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
    fn a_change_makes_the_one_map_of_the_other_and_nothing_of_any_later_one() {
        let before = bootstrap(members(5)).unwrap();
        let mut after = before.clone();
        after.members[0].state = MemberState::Draining;
        command::retarget(&mut after);
        let change = Change::between(&before, &after, reason(), 7).unwrap();
        let made = change.apply(&before).unwrap();
        assert_eq!(made, Map { epoch: before.epoch + 1, ..after });
        assert_eq!(change.apply(&made), None, "it is of another map by now");
        assert_eq!(Change::between(&made, &made, reason(), 7), None);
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
    fn an_entry_that_changes_the_replication_factor_keeps_its_form() {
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
        let made = change.apply(&before).unwrap();
        assert_eq!((made.replication_factor, made.assignments[0].replicas.len()), (3, 1), "replicas come one by one");
        assert_eq!(
            change.apply(&Map { level: 1, ..before }),
            None,
            "older releases would not know the map's new rules"
        );
    }

    #[test]
    fn a_change_that_would_break_a_rule_makes_no_map() {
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
