//! The record of the latest damage of a replica.

use annulus_types::id::GroupId;
use bytes::Bytes;

use crate::codec::{Reader, Writer};
use crate::replica::error::Error;
use crate::state::{State, TableId};

const VERSION: u8 = 1;

/// Damage that was found in a replica's table. The record stays after the repair.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The generation of the damaged table. The replica is repaired when it has a later one.
    pub generation: u32,
    /// In milliseconds since 1970.
    pub found_ms: u64,
    pub reason: String,
}

impl Damage {
    pub(super) fn load(state: &dyn State, group: GroupId) -> Result<Option<Self>, Error> {
        let decode = |bytes| {
            let mut reader = Reader::new(bytes, "damage");
            reader.version(VERSION)?;
            let damage = Self { generation: reader.u32()?, found_ms: reader.u64()?, reason: reader.text()? };
            reader.end().map(|()| damage)
        };
        let record = state.get(TableId::DAMAGE, &key(group))?;
        record.map(decode).transpose().map_err(|source| Error::Damaged { group, source })
    }

    pub(super) fn store(&self, state: &mut dyn State, group: GroupId) {
        let mut writer = Writer::with_capacity(32 + self.reason.len());
        writer.u8(VERSION);
        writer.u32(self.generation);
        writer.u64(self.found_ms);
        writer.bytes(self.reason.as_bytes());
        state.put(TableId::DAMAGE, key(group), writer.finish());
    }

    /// Deletes the record of a replica that is removed.
    pub(crate) fn forget(state: &mut dyn State, group: GroupId) {
        if state.get(TableId::DAMAGE, &key(group)) != Ok(None) {
            state.delete(TableId::DAMAGE, key(group));
        }
    }
}

fn key(group: GroupId) -> Bytes {
    Bytes::copy_from_slice(&group.0.to_be_bytes())
}
