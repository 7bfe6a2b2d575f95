//! The report of a member about its map and its copies.

use std::collections::BTreeMap;

use annulus_types::id::{GroupId, MemberId};
use bytes::Bytes;

use crate::codec::{Codec, Omitted, Reader, Result, Writer, encodings};
use crate::group::LogPosition;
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

encodings! {
    struct CopyWith<B: Codec<u64>> for GroupCopy {
        last: LogPosition, voter_sets: Vec<Vec<MemberId>>, age_ms: Option<u64>, bytes: u64, version_base: B,
    }
}

impl Survey {
    /// Encodes the survey with a version byte.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        let is_restored = self.copies.values().any(|copy| copy.version_base > 0);
        writer.u8(if is_restored { VERSION } else { 1 });
        Phase::write(&mut writer, &self.phase);
        Map::write(&mut writer, &self.map);
        let write_copy = if is_restored { CopyWith::<u64>::write } else { CopyWith::<Omitted>::write };
        writer.list(&self.copies.iter().collect::<Vec<_>>(), |writer, (group, copy)| {
            writer.u32(group.0);
            write_copy(writer, copy);
        });
        writer.finish()
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "survey");
        let is_restored = reader.version(VERSION)? > 1;
        let (phase, map) = (Phase::read(&mut reader)?, Map::read(&mut reader)?);
        let read_copy = if is_restored { CopyWith::<u64>::read } else { CopyWith::<Omitted>::read };
        let copies = reader.list(|reader| Ok((GroupId::read(reader)?, read_copy(reader)?)))?;
        reader.end()?;
        Ok(Self { phase, map, copies: copies.into_iter().collect() })
    }
}
