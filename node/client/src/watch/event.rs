//! The events of a watch, and their JSON.

use std::time::Duration;

use annulus_types::lock::Mode;
use bytes::Bytes;
use serde::Deserialize;

use super::reader::Block;
use crate::error::{Result, unexpected_read};
use crate::holder::WireHolder;
use crate::scan::Entry;
use crate::version::Version;
use crate::{lock, text};

/// An event of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// A new watch can [continue after this id](super::Request::after), for example after a restart of the application.
    pub id: String,
    pub kind: Kind,
}

/// The content of an [`Event`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A key was written, or exists during a reset.
    Put(Entry),
    /// A key was deleted, or has expired.
    #[non_exhaustive]
    Delete { key: Bytes, version: Version, is_expired: bool },
    /// The holders of a lock have changed. A free lock has none.
    #[non_exhaustive]
    Lock { name: Bytes, holders: Vec<Holder> },
    /// All events up to this id have arrived. After a reset, the new state is complete.
    Progress,
    /// The current state follows, up to the next `Progress`. Keys that do not appear no longer exist.
    #[non_exhaustive]
    Reset {
        /// For example `requested` or `changes-unavailable`.
        reason: String,
    },
}

/// A client that holds a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    pub token: u64,
    pub owner: Bytes,
    pub description: Bytes,
    pub mode: Mode,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct WireData {
    #[serde(alias = "name")]
    key: Option<String>,
    #[serde(alias = "name_base64")]
    key_base64: Option<String>,
    version: Option<u64>,
    value: Option<String>,
    value_base64: Option<String>,
    ttl_ms: Option<u64>,
    expired: bool,
    holders: Vec<WirePlace>,
    reason: String,
}

#[derive(Deserialize)]
struct WirePlace {
    #[serde(flatten)]
    who: WireHolder,
    mode: String,
}

impl Event {
    /// Parses a block. Returns `None` for a comment, and for an event that this release does not know.
    pub(super) fn read(block: &Block) -> Result<Option<Self>> {
        let (Some(name), Some(id)) = (block.field("event"), block.field("id")) else { return Ok(None) };
        if ![&b"put"[..], b"delete", b"lock", b"progress", b"reset"].contains(&name) {
            return Ok(None);
        }
        let data = serde_json::from_slice(block.field("data").unwrap_or_default()).ok();
        let kind = data.and_then(|data| kind(name, data)).ok_or_else(|| {
            unexpected_read(&format!("the data of a `{}` event is invalid", String::from_utf8_lossy(name)))
        })?;
        Ok(Some(Self { id: String::from_utf8_lossy(id).into_owned(), kind }))
    }
}

fn kind(name: &[u8], data: WireData) -> Option<Kind> {
    let (key, version) = (text::read(data.key, data.key_base64).map(Bytes::from), data.version.map(Version));
    Some(match name {
        b"put" => {
            let value = text::read(data.value, data.value_base64).map(Bytes::from);
            Kind::Put(Entry { key: key?, version: version?, value, ttl: data.ttl_ms.map(Duration::from_millis) })
        }
        b"delete" => Kind::Delete { key: key?, version: version?, is_expired: data.expired },
        b"lock" => Kind::Lock { name: key?, holders: data.holders.into_iter().map(holder).collect::<Option<_>>()? },
        b"reset" => Kind::Reset { reason: data.reason },
        _ => Kind::Progress,
    })
}

fn holder(wire: WirePlace) -> Option<Holder> {
    let lock::Holder { token, owner, description } = wire.who.try_into().ok()?;
    Some(Holder { token, owner, description, mode: lock::mode_of(&wire.mode).unwrap_or(Mode::Exclusive) })
}
