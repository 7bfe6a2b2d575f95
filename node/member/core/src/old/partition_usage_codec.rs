//! The handwritten encodings of `partition/usage/codec.rs`.

use crate::codec::{Result, Writer};
use crate::old::Reader;
use crate::partition::txn::Resource;
use crate::partition::txn::codec::old::{read_id, write_id};
use crate::partition::usage::request::{
    Amount, Child, Counts, Holds, MAX_PREFIX_BYTES, Page, Query, Request, Response,
};
use bytes::Bytes;

const MEASURE: u8 = 1;
const COUNT: u8 = 2;
const HOLDS: u8 = 3;

pub(crate) fn write_request(writer: &mut Writer, request: &Request) {
    match request {
        Request::Measure(query) => {
            writer.u8(MEASURE);
            writer.list(&query.within, |writer, prefix| writer.bytes(prefix));
            writer.u32(query.level);
            writer.u8(query.delimiter);
            writer.bytes(&query.from);
            writer.u32(query.max_keys);
            writer.u32(query.max_child_keys);
        }
        Request::Holds => writer.u8(HOLDS),
        Request::Count(prefixes) => {
            writer.u8(COUNT);
            writer.list(prefixes, |writer, prefix| writer.bytes(prefix));
        }
    }
}

pub(crate) fn read_request(reader: &mut Reader) -> Result<Request> {
    Ok(match reader.u8()? {
        MEASURE => Request::Measure(Query {
            within: read_prefixes(reader)?,
            level: reader.u32()?,
            delimiter: reader.any_u8()?,
            from: reader.bytes()?,
            max_keys: reader.u32()?,
            max_child_keys: reader.u32()?,
        }),
        HOLDS => Request::Holds,
        COUNT => Request::Count(read_prefixes(reader)?),
        id => return Err(reader.unknown(id)),
    })
}

fn read_prefixes(reader: &mut Reader) -> Result<Vec<Bytes>> {
    let prefixes = reader.list(Reader::bytes)?;
    let fit = prefixes.iter().map(Bytes::len).sum::<usize>() <= MAX_PREFIX_BYTES;
    if fit && prefixes.is_sorted_by(|one, next| one < next) { Ok(prefixes) } else { Err(reader.out_of_range()) }
}

pub(crate) fn write_response(writer: &mut Writer, response: &Response) {
    match response {
        Response::Page(page) => {
            writer.u8(MEASURE);
            write_amount(writer, &page.direct);
            writer.list(&page.children, |writer, child| {
                writer.bytes(&child.name);
                write_amount(writer, &child.amount);
                writer.bool(child.is_cut);
            });
            writer.option(page.next.as_deref(), Writer::bytes);
        }
        Response::Holds(holds) => {
            writer.u8(HOLDS);
            writer.list(holds, write_holds);
        }
        Response::Counts(counts) => {
            writer.u8(COUNT);
            writer.list(&counts.amounts, write_amount);
            writer.bool(counts.is_complete);
        }
    }
}

pub(crate) fn read_response(reader: &mut Reader) -> Result<Response> {
    let read_child =
        |reader: &mut Reader| Ok(Child { name: reader.bytes()?, amount: read_amount(reader)?, is_cut: reader.bool()? });
    Ok(match reader.u8()? {
        MEASURE => Response::Page(Page {
            direct: read_amount(reader)?,
            children: reader.list(read_child)?,
            next: reader.option(Reader::bytes)?,
        }),
        HOLDS => Response::Holds(reader.list(read_holds)?),
        COUNT => Response::Counts(Counts { amounts: reader.list(read_amount)?, is_complete: reader.bool()? }),
        id => return Err(reader.unknown(id)),
    })
}

fn write_holds(writer: &mut Writer, holds: &Holds) {
    write_id(writer, &holds.id);
    writer.list(&holds.resources, |writer, resource| {
        let (kind, name) = match resource {
            Resource::Key(name) => (1, name),
            Resource::Lock(name) => (2, name),
            Resource::Fence(name) => (3, name),
        };
        writer.u8(kind);
        writer.bytes(name);
    });
    writer.u32(holds.blocked);
}

fn read_holds(reader: &mut Reader) -> Result<Holds> {
    let read_resource = |reader: &mut Reader| match reader.u8()? {
        1 => reader.bytes().map(Resource::Key),
        2 => reader.bytes().map(Resource::Lock),
        3 => reader.bytes().map(Resource::Fence),
        kind => Err(reader.unknown(kind)),
    };
    Ok(Holds { id: read_id(reader)?, resources: reader.list(read_resource)?, blocked: reader.u32()? })
}

fn write_amount(writer: &mut Writer, amount: &Amount) {
    writer.u64(amount.keys);
    writer.u64(amount.bytes);
}

fn read_amount(reader: &mut Reader) -> Result<Amount> {
    Ok(Amount { keys: reader.u64()?, bytes: reader.u64()? })
}
