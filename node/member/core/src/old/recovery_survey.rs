//! The handwritten encodings of `recovery/survey.rs`.

use super::{GroupCopy, Survey};
use crate::codec::{Result, Writer};
use crate::group::old::{read_position, write_position};
use crate::map::Map;
use crate::old::{Reader, read_member};
use crate::recovery::phase::Phase;
use annulus_types::id::GroupId;
use bytes::Bytes;

const VERSION: u8 = 2;

impl Survey {
    pub(crate) fn old_encode(&self) -> Bytes {
        let mut writer = Writer::default();
        let is_restored = self.copies.values().any(|copy| copy.version_base > 0);
        writer.u8(if is_restored { VERSION } else { 1 });
        self.phase.old_write(&mut writer);
        writer.bytes(&self.map.old_encode());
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

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "survey");
        let is_restored = reader.version(VERSION)? > 1;
        let (phase, map) = (Phase::old_read(&mut reader)?, Map::old_decode(reader.map_bytes()?)?);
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
