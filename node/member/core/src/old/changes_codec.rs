//! The handwritten encodings of `changes/codec.rs`.

use crate::changes::change::{Change, Effect, Holder, Name, Position, Space};
use crate::changes::filter::{Filter, Selector};
use crate::changes::request::{Batch, ChangesQuery, CurrentQuery, Request, Response, Rest};
use crate::codec::{Result, Writer};
use crate::old::{Reader, read_member};
use annulus_types::lock::Mode;
use std::sync::Arc;

pub(crate) fn write_request(writer: &mut Writer, request: &Request) {
    match request {
        Request::Changes(query) => {
            writer.u8(1);
            write_filter(writer, &query.filter);
            write_position(writer, query.after);
            writer.u32(query.max_bytes);
            writer.option(query.waiter, |writer, member| writer.u64(member.get()));
        }
        Request::Current(query) => {
            writer.u8(2);
            write_filter(writer, &query.filter);
            writer.option(query.after.as_ref(), write_name);
            writer.option(query.since, write_position);
            writer.u32(query.max_bytes);
        }
        Request::SaveBookmark { name, text } => {
            writer.u8(3);
            writer.u64(*name);
            writer.bytes(text);
        }
        Request::ReadBookmark { name } => {
            writer.u8(4);
            writer.u64(*name);
        }
    }
}

pub(crate) fn read_request(reader: &mut Reader) -> Result<Request> {
    Ok(match reader.u8()? {
        1 => Request::Changes(ChangesQuery {
            filter: read_filter(reader)?,
            after: read_position(reader)?,
            max_bytes: reader.u32()?,
            waiter: reader.option(read_member)?,
        }),
        2 => Request::Current(CurrentQuery {
            filter: read_filter(reader)?,
            after: reader.option(read_name)?,
            since: reader.option(read_position)?,
            max_bytes: reader.u32()?,
        }),
        3 => Request::SaveBookmark { name: reader.u64()?, text: reader.bytes()? },
        4 => Request::ReadBookmark { name: reader.u64()? },
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_response(writer: &mut Writer, response: &Response) {
    match response {
        Response::Changes { batch, is_current } => {
            writer.u8(1);
            write_batch(writer, batch);
            writer.bool(*is_current);
        }
        Response::Current { batch, rest } => {
            writer.u8(2);
            write_batch(writer, batch);
            match rest {
                Rest::Nothing => writer.u8(1),
                Rest::After(name) => {
                    writer.u8(2);
                    write_name(writer, name);
                }
                Rest::Unchanged => writer.u8(3),
            }
        }
        Response::Forgotten { applied } => {
            writer.u8(3);
            writer.u64(*applied);
        }
        Response::Bookmark(text) => {
            writer.u8(4);
            writer.option(text.as_deref(), Writer::bytes);
        }
    }
}

pub(crate) fn read_response(reader: &mut Reader) -> Result<Response> {
    Ok(match reader.u8()? {
        1 => Response::Changes { batch: read_batch(reader)?, is_current: reader.bool()? },
        2 => {
            let batch = read_batch(reader)?;
            let rest = match reader.u8()? {
                1 => Rest::Nothing,
                2 => Rest::After(read_name(reader)?),
                3 => Rest::Unchanged,
                id => return Err(reader.unknown(id)),
            };
            Response::Current { batch, rest }
        }
        3 => Response::Forgotten { applied: reader.u64()? },
        4 => Response::Bookmark(reader.option(Reader::bytes)?),
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_filter(writer: &mut Writer, filter: &Filter) {
    writer.list(filter.selectors(), |writer, selector| {
        write_name(writer, &selector.name);
        writer.bool(selector.is_exact);
    });
    writer.bool(filter.values);
}

fn read_filter(reader: &mut Reader) -> Result<Arc<Filter>> {
    let selectors = reader.list(|reader| Ok(Selector { name: read_name(reader)?, is_exact: reader.bool()? }))?;
    Ok(Arc::new(Filter::new(selectors, reader.bool()?)))
}

fn write_batch(writer: &mut Writer, batch: &Batch) {
    writer.list(&batch.changes, |writer, change| {
        write_position(writer, change.position);
        write_name(writer, &change.name);
        write_effect(writer, &change.effect);
    });
    write_position(writer, batch.reached);
}

fn read_batch(reader: &mut Reader) -> Result<Batch> {
    let changes = reader.list(|reader| {
        Ok(Change { position: read_position(reader)?, name: read_name(reader)?, effect: read_effect(reader)? })
    })?;
    Ok(Batch { changes, reached: read_position(reader)? })
}

fn write_effect(writer: &mut Writer, effect: &Effect) {
    match effect {
        Effect::Put { version, value, ttl_ms } => {
            writer.u8(1);
            writer.u64(*version);
            writer.bytes(value);
            writer.option(*ttl_ms, Writer::u64);
        }
        Effect::Delete { version, is_expired } => {
            writer.u8(2);
            writer.u64(*version);
            writer.bool(*is_expired);
        }
        Effect::Holders(holders) => {
            writer.u8(3);
            writer.list(holders, |writer, holder| {
                writer.u64(holder.token);
                writer.bytes(&holder.owner);
                writer.bytes(&holder.description);
                writer.bool(holder.mode == Mode::Shared);
            });
        }
    }
}

fn read_effect(reader: &mut Reader) -> Result<Effect> {
    Ok(match reader.u8()? {
        1 => Effect::Put { version: reader.u64()?, value: reader.bytes()?, ttl_ms: reader.option(Reader::u64)? },
        2 => Effect::Delete { version: reader.u64()?, is_expired: reader.bool()? },
        3 => Effect::Holders(reader.list(|reader| {
            Ok(Holder {
                token: reader.u64()?,
                owner: reader.bytes()?,
                description: reader.bytes()?,
                mode: if reader.bool()? { Mode::Shared } else { Mode::Exclusive },
            })
        })?),
        id => return Err(reader.unknown(id)),
    })
}

fn write_name(writer: &mut Writer, name: &Name) {
    writer.bool(name.space == Space::Locks);
    writer.bytes(&name.bytes);
}

fn read_name(reader: &mut Reader) -> Result<Name> {
    Ok(Name { space: if reader.bool()? { Space::Locks } else { Space::Keys }, bytes: reader.bytes()? })
}

fn write_position(writer: &mut Writer, position: Position) {
    writer.u64(position.index);
    writer.u32(position.left);
}

fn read_position(reader: &mut Reader) -> Result<Position> {
    Ok(Position { index: reader.u64()?, left: reader.u32()? })
}
