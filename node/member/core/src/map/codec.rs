//! Encoding of the map. `docs/storage.md` specifies the layout.

use annulus_types::id::{ClusterId, GroupId, MemberId, PartitionId};
use annulus_types::member::MemberState;
use bytes::Bytes;

use crate::codec::{Codec, Error, Reader, Result, Writer, encodings};
use crate::map::model::{Assignment, Map, Member, Move};

/// Version of maps with a first version or a wanted replication factor. A map has the oldest version that fits its content, so that older
/// releases can read it. Version 1 had no fence, targets, moves, or leaving members.
const VERSION: u8 = 4;
const VERSION_WITH_LEVEL: u8 = 3;
const VERSION_WITHOUT_LEVEL: u8 = 2;

impl Map {
    /// Encodes the map in the version that its format level requires.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(64 + self.members.len() * 128 + self.assignments.len() * 40);
        if self.first_version > 0 || self.wanted_factor > 0 {
            writer.u8(VERSION);
            writer.u16(self.level);
            writer.u64(self.first_version);
            writer.u8(u8::try_from(self.wanted_factor).expect("the replication factor was validated"));
        } else if self.level == 0 {
            writer.u8(VERSION_WITHOUT_LEVEL);
        } else {
            writer.u8(VERSION_WITH_LEVEL);
            writer.u16(self.level);
        }
        writer.raw(&self.cluster.0);
        writer.u64(self.epoch);
        writer.u8(u8::try_from(self.replication_factor).expect("the replication factor was validated"));
        writer.list(&self.members, Member::write);
        writer.list(&self.assignments, Assignment::write);
        writer.list(&self.map_voters, MemberId::write);
        writer.u64(self.fence);
        writer.list(&self.targets.iter().collect::<Vec<_>>(), |writer, (partition, target)| {
            writer.u32(partition.0);
            Assignment::write(writer, target);
        });
        writer.list(&self.map_target, MemberId::write);
        writer.list(&self.moves.iter().collect::<Vec<_>>(), |writer, (group, moving)| {
            writer.u32(group.0);
            Move::write(writer, moving);
        });
        writer.finish()
    }

    /// Decodes and validates a map.
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "map");
        let version = reader.version(VERSION)?;
        let (level, first_version, wanted_factor) = match version {
            VERSION => (supported(reader.u16()?)?, reader.u64()?, usize::from(reader.u8()?)),
            VERSION_WITH_LEVEL => (read_level(&mut reader)?, 0, 0),
            _ => (0, 0, 0),
        };
        let mut map = Self {
            cluster: ClusterId::read(&mut reader)?,
            epoch: reader.u64()?,
            replication_factor: usize::from(reader.u8()?),
            members: reader.list(Member::read)?,
            assignments: reader.list(Assignment::read)?,
            map_voters: reader.list(MemberId::read)?,
            wanted_factor,
            first_version,
            fence: 0,
            level,
            targets: Default::default(),
            map_target: Vec::new(),
            moves: Default::default(),
        };
        if version == 1 {
            map.map_target.clone_from(&map.map_voters);
        } else {
            map.fence = reader.u64()?;
            let targets = reader.list(|reader| Ok((PartitionId(reader.u32()?), Assignment::read(reader)?)))?;
            map.targets = targets.into_iter().collect();
            map.map_target = reader.list(MemberId::read)?;
            let moves = reader.list(|reader| Ok((GroupId(reader.u32()?), Move::read(reader)?)))?;
            map.moves = moves.into_iter().collect();
        }
        if map.broken_rule().is_some() {
            return Err(reader.out_of_range());
        }
        reader.end()?;
        Ok(map)
    }
}

/// Reads a format level other than 0.
pub(super) fn read_level(reader: &mut Reader) -> Result<u16> {
    match reader.u16()? {
        0 => Err(reader.out_of_range()),
        level => supported(level),
    }
}

/// Fails if this release does not support the level, because the bytes after it may have an unknown form.
fn supported(level: u16) -> Result<u16> {
    if level > SUPPORTED { Err(Error::NewerLevel { found: level, supported: SUPPORTED }) } else { Ok(level) }
}

encodings! {
    struct Member {
        id: MemberId, name: String, zone: String, client_address: String, peer_address: String, admin_address: String,
        weight: u32, state: MemberState,
    }
    enum MemberState {
        1 => Joining,
        2 => Active,
        3 => Leaving,
        4 => Draining,
    }
    struct Assignment { replicas: Vec<MemberId>, leader: MemberId }
    struct Move { add: Option<MemberId>, remove: Option<MemberId>, cancelled: bool, epoch: u64 }
}

/// A map inside another value is a byte string.
impl Codec for Map {
    fn write(writer: &mut Writer, map: &Self) {
        writer.bytes(&map.encode());
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        Self::decode(reader.bytes()?)
    }
}

/// The highest level that this release supports. It also supports all lower levels.
pub const SUPPORTED: u16 = 17;
