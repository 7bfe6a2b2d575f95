//! Encoding of the requests for watches and their responses. They are sent between members, and never stored.

use std::sync::Arc;

use annulus_types::id::MemberId;
use annulus_types::lock::Mode;
use bytes::Bytes;

use crate::changes::change::{Change, Effect, Holder, Name, Position, Space};
use crate::changes::filter::{Filter, Selector};
use crate::changes::request::{Batch, ChangesQuery, CurrentQuery, Request, Response, Rest};
use crate::codec::{Codec, Reader, Result, Writer, encodings};

encodings! {
    enum Request {
        1 => Changes(query: ChangesQuery),
        2 => Current(query: CurrentQuery),
        3 => SaveBookmark { name: u64, text: Bytes },
        4 => ReadBookmark { name: u64 },
    }
    struct ChangesQuery { filter: Arc<Filter>, after: Position, max_bytes: u32, waiter: Option<MemberId> }
    struct CurrentQuery { filter: Arc<Filter>, after: Option<Name>, since: Option<Position>, max_bytes: u32 }
    struct Selector { name: Name, is_exact: bool }
    struct Position { index: u64, left: u32 }
    struct Name { space: Space, bytes: Bytes }
    enum Space {
        0 => Keys,
        1 => Locks,
    }

    enum Response {
        1 => Changes { batch: Batch, is_current: bool },
        2 => Current { batch: Batch, rest: Rest },
        3 => Forgotten { applied: u64 },
        4 => Bookmark(text: Option<Bytes>),
    }
    enum Rest {
        1 => Nothing,
        2 => After(name: Name),
        3 => Unchanged,
    }
    struct Batch { changes: Vec<Change>, reached: Position }
    struct Change { position: Position, name: Name, effect: Effect }
    enum Effect {
        1 => Put { version: u64, value: Bytes, ttl_ms: Option<u64> },
        2 => Delete { version: u64, is_expired: bool },
        3 => Holders(holders: Vec<Holder>),
    }
    struct Holder { token: u64, owner: Bytes, description: Bytes, mode: IsShared }
    enum IsShared for Mode {
        0 => Exclusive,
        1 => Shared,
    }
}

impl Codec for Filter {
    fn write(writer: &mut Writer, filter: &Self) {
        write_filter(writer, filter);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        Ok(Self::new(reader.list(Selector::read)?, reader.bool()?))
    }
}

/// Writes a filter.
pub fn write_filter(writer: &mut Writer, filter: &Filter) {
    writer.list(filter.selectors(), Selector::write);
    writer.bool(filter.values);
}
