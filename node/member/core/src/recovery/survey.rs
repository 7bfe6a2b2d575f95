//! The report of a member about its map and its copies.

use std::collections::BTreeMap;

use annulus_types::id::{GroupId, MemberId};
use bytes::Bytes;

use crate::codec::{Reader, Result, Writer, read_member};
use crate::group::{LogPosition, read_position, write_position};
use crate::map::Map;
use crate::recovery::phase::Phase;

/// Version 2 adds the version base. Only restored stores write it, because their members all know it.
const VERSION: u8 = 2;

/// Surveys of all members that are left.
pub type Surveys = BTreeMap<MemberId, Survey>;

/// Everything that a recovery needs to know about one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survey {
    /// Its part in earlier recoveries.
    pub phase: Phase,
    /// Its newest map.
    pub map: Map,
    /// Its replicas, except those that have received nothing yet.
    pub copies: BTreeMap<GroupId, GroupCopy>,
}

/// One member's copy of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCopy {
    /// End of its log.
    pub last: LogPosition,
    /// Each set of voters that may have committed entries after `last`. There are several during a move.
    pub voter_sets: Vec<Vec<MemberId>>,
    /// Time since its last contact with a leader, or as the leader. `None` if there was none since the process started.
    pub age_ms: Option<u64>,
    /// Approximate size of its keys and values.
    pub bytes: u64,
    /// Distance between its versions and its log indexes, after a restore.
    pub version_base: u64,
}

impl Survey {
    /// Encodes the survey with a version byte.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        let is_restored = self.copies.values().any(|copy| copy.version_base > 0);
        writer.u8(if is_restored { VERSION } else { 1 });
        self.phase.write(&mut writer);
        writer.bytes(&self.map.encode());
        writer.list(&self.copies.iter().collect::<Vec<_>>(), |writer, (group, copy)| {
            writer.u32(group.0);
            write_position(writer, copy.last);
            writer.list(&copy.voter_sets, |writer, voters| writer.list(voters, |writer, id| writer.u64(id.get())));
            writer.option(copy.age_ms, Writer::u64);
            writer.u64(copy.bytes);
            if is_restored {
                writer.u64(copy.version_base);
            }
        });
        writer.finish()
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "survey");
        let is_restored = reader.version(VERSION)? > 1;
        let (phase, map) = (Phase::read(&mut reader)?, Map::decode(reader.bytes()?)?);
        let copies = reader.list(|reader| {
            let (group, last) = (GroupId(reader.u32()?), read_position(reader)?);
            let voter_sets = reader.list(|reader| reader.list(read_member))?;
            let (age_ms, bytes) = (reader.option(Reader::u64)?, reader.u64()?);
            let version_base = if is_restored { reader.u64()? } else { 0 };
            Ok((group, GroupCopy { last, voter_sets, age_ms, bytes, version_base }))
        })?;
        reader.end()?;
        Ok(Self { phase, map, copies: copies.into_iter().collect() })
    }
}
