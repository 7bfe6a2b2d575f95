//! The events of a watch, and their JSON.

use std::time::Duration;

use annulus_api::key::Item;
use annulus_api::text;
use annulus_api::watch::{DeleteEvent, EventName, LockEvent, ProgressEvent, ResetEvent};
use annulus_types::lock::Mode;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::reader::Block;
use crate::error::{Result, unexpected_read};
use crate::lock;
use crate::scan::Entry;
use crate::version::Version;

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

impl Event {
    /// Parses a block. Returns `None` for a comment, and for an event that this release does not know.
    pub(super) fn read(block: &Block) -> Result<Option<Self>> {
        let (Some(name), Some(id)) = (block.field("event"), block.field("id")) else { return Ok(None) };
        let Some(name) = str::from_utf8(name).ok().and_then(EventName::parse) else { return Ok(None) };
        let data = block.field("data").unwrap_or_default();
        let kind = match name {
            EventName::Put => parse(data).and_then(put),
            EventName::Delete => parse(data).and_then(delete),
            EventName::Lock => parse(data).and_then(holders),
            EventName::Progress => parse(data).map(|ProgressEvent {}| Kind::Progress),
            EventName::Reset => parse(data).map(|ResetEvent { reason }| Kind::Reset { reason: reason.into() }),
            // The reader reconnects instead.
            EventName::Error => return Ok(None),
        };
        let kind = kind.ok_or_else(|| unexpected_read(&format!("the data of a `{}` event is invalid", name.name())))?;
        Ok(Some(Self { id: String::from_utf8_lossy(id).into_owned(), kind }))
    }
}

fn parse<T: DeserializeOwned>(data: &[u8]) -> Option<T> {
    serde_json::from_slice(data).ok()
}

fn put(item: Item<'_>) -> Option<Kind> {
    Some(Kind::Put(Entry {
        key: text::decode(item.key, item.key_base64)?.into(),
        version: Version(item.version),
        value: text::decode(item.value, item.value_base64).map(Bytes::from),
        ttl: item.ttl_ms.map(Duration::from_millis),
    }))
}

fn delete(event: DeleteEvent<'_>) -> Option<Kind> {
    let key = text::decode(event.key, event.key_base64)?.into();
    Some(Kind::Delete { key, version: Version(event.version), is_expired: event.expired })
}

fn holders(event: LockEvent<'_>) -> Option<Kind> {
    let holders = event.holders.into_iter().map(|holder| {
        let lock::Holder { token, owner, description } = lock::Holder::from_body(holder.client).ok()?;
        Some(Holder { token, owner, description, mode: lock::mode_of(&holder.mode).unwrap_or(Mode::Exclusive) })
    });
    Some(Kind::Lock {
        name: text::decode(event.name, event.name_base64)?.into(),
        holders: holders.collect::<Option<_>>()?,
    })
}
