//! Encoding of responses.

use crate::codec::{Reader, Result, Writer};
use crate::partition::keyspace::codec::fields::{
    read_head, read_lease, read_name, read_position, read_settings, read_view, write_head, write_lease, write_position,
    write_settings, write_view,
};
use crate::partition::keyspace::codec::loads::{read_loaded, read_row, write_loaded, write_row};
use crate::partition::keyspace::model::{Event, Item};
use crate::partition::keyspace::response::{
    ActionResult, Changes, Failure, Header, Outcome, Output, Page, Response, Status,
};

/// All failures, by id. Add new ones at the end.
const FAILURES: &[Failure] = &[
    Failure::NoKeyspace,
    Failure::KeyspaceExists,
    Failure::TooManyKeyspaces,
    Failure::Replaced,
    Failure::Compacted,
    Failure::FutureRevision,
    Failure::KeyNotFound,
    Failure::LeaseNotFound,
    Failure::KeyAndLeaseNotFound,
    Failure::LeaseExists,
    Failure::QuotaExceeded,
    Failure::ComparesTooMuch,
    Failure::Blocked,
];

/// Writes the response to a forwarded request.
pub fn write_response(writer: &mut Writer, Response { header, result }: &Response) {
    for number in [header.id, header.revision, header.compacted, header.term] {
        writer.u64(number);
    }
    writer.bool(result.is_ok());
    match result {
        Ok(output) => write_output(writer, output),
        Err(failure) => {
            writer.u8(FAILURES.iter().position(|known| known == failure).expect("all failures are listed") as u8)
        }
    }
}

/// Reads the response to a forwarded request.
pub fn read_response(reader: &mut Reader) -> Result<Response> {
    let header = Header { id: reader.u64()?, revision: reader.u64()?, compacted: reader.u64()?, term: reader.u64()? };
    if reader.bool()? {
        return Ok(Response { header, result: Ok(read_output(reader)?) });
    }
    let id = reader.u8()?;
    Ok(Response { header, result: Err(*FAILURES.get(usize::from(id)).ok_or_else(|| reader.unknown(id))?) })
}

fn write_output(writer: &mut Writer, output: &Output) {
    match output {
        Output::Done => writer.u8(1),
        Output::Status(status) => {
            writer.u8(2);
            write_status(writer, status);
        }
        Output::List(statuses) => {
            writer.u8(3);
            writer.list(statuses, write_status);
        }
        Output::Txn(Outcome { revision, path, results }) => {
            writer.u8(4);
            writer.u64(*revision);
            writer.list(path, |writer, are_true| writer.bool(*are_true));
            writer.list(results, write_result);
        }
        Output::Page(page) => {
            writer.u8(5);
            write_page(writer, page);
        }
        Output::Values(values) => {
            writer.u8(6);
            writer.list(values, |writer, value| writer.bytes(value));
        }
        Output::KeptAlive(ttls_ms) => {
            writer.u8(7);
            writer.list(ttls_ms, |writer, ttl_ms| writer.u64(*ttl_ms));
        }
        Output::Lease { ttl_ms, remaining_ms, keys, next } => {
            writer.u8(8);
            writer.u64(*ttl_ms);
            writer.u64(*remaining_ms);
            writer.list(keys, |writer, key| writer.bytes(key));
            writer.option(next.as_deref(), Writer::bytes);
        }
        Output::Leases { leases, next } => {
            writer.u8(9);
            writer.list(leases, |writer, lease| write_lease(writer, *lease));
            writer.option(*next, write_lease);
        }
        Output::Changes(Changes { events, next, is_current }) => {
            writer.u8(10);
            writer.list(events, |writer, Event { item, previous }| {
                write_item(writer, item);
                writer.option(previous.as_ref(), write_item);
            });
            write_position(writer, *next);
            writer.bool(*is_current);
        }
        Output::Load(loaded) => {
            writer.u8(11);
            write_loaded(writer, *loaded);
        }
        Output::Rows { rows, next } => {
            writer.u8(12);
            writer.list(rows, write_row);
            writer.option(next.as_deref(), Writer::bytes);
        }
    }
}

fn read_output(reader: &mut Reader) -> Result<Output> {
    Ok(match reader.u8()? {
        1 => Output::Done,
        2 => Output::Status(read_status(reader)?.into()),
        3 => Output::List(reader.list(read_status)?),
        4 => Output::Txn(Outcome {
            revision: reader.u64()?,
            path: reader.list(Reader::bool)?,
            results: reader.list(read_result)?,
        }),
        5 => Output::Page(read_page(reader)?),
        6 => Output::Values(reader.list(Reader::bytes)?),
        7 => Output::KeptAlive(reader.list(Reader::u64)?),
        8 => Output::Lease {
            ttl_ms: reader.u64()?,
            remaining_ms: reader.u64()?,
            keys: reader.list(Reader::bytes)?,
            next: reader.option(Reader::bytes)?,
        },
        9 => Output::Leases { leases: reader.list(read_lease)?, next: reader.option(read_lease)? },
        10 => Output::Changes(Changes {
            events: reader
                .list(|reader| Ok(Event { item: read_item(reader)?, previous: reader.option(read_item)? }))?,
            next: read_position(reader)?,
            is_current: reader.bool()?,
        }),
        11 => Output::Load(read_loaded(reader)?),
        12 => Output::Rows { rows: reader.list(read_row)?, next: reader.option(Reader::bytes)? },
        id => return Err(reader.unknown(id)),
    })
}

fn write_status(writer: &mut Writer, status: &Status) {
    writer.bytes(status.name.bytes());
    write_settings(writer, status.settings);
    for number in [status.revision, status.compacted, status.keys, status.leases, status.bytes, status.history_bytes] {
        writer.u64(number);
    }
}

fn read_status(reader: &mut Reader) -> Result<Status> {
    Ok(Status {
        name: read_name(reader)?,
        settings: read_settings(reader)?,
        revision: reader.u64()?,
        compacted: reader.u64()?,
        keys: reader.u64()?,
        leases: reader.u64()?,
        bytes: reader.u64()?,
        history_bytes: reader.u64()?,
    })
}

fn write_result(writer: &mut Writer, result: &ActionResult) {
    writer.u64(result.revision);
    write_view(writer, &result.view);
    writer.option(result.deleted, Writer::u64);
    writer.option(result.page.as_ref(), write_page);
}

fn read_result(reader: &mut Reader) -> Result<ActionResult> {
    let (revision, view) = (reader.u64()?, read_view(reader)?);
    Ok(ActionResult { revision, view, deleted: reader.option(Reader::u64)?, page: reader.option(read_page)? })
}

fn write_page(writer: &mut Writer, page: &Page) {
    writer.list(&page.items, write_item);
    writer.u64(page.count);
    writer.u64(page.matched);
    writer.option(page.next.as_deref(), Writer::bytes);
}

fn read_page(reader: &mut Reader) -> Result<Page> {
    let items = reader.list(read_item)?;
    Ok(Page { items, count: reader.u64()?, matched: reader.u64()?, next: reader.option(Reader::bytes)? })
}

fn write_item(writer: &mut Writer, item: &Item) {
    writer.bytes(&item.key);
    write_head(writer, &item.head);
    writer.bytes(&item.value);
}

fn read_item(reader: &mut Reader) -> Result<Item> {
    Ok(Item { key: reader.bytes()?, head: read_head(reader)?, value: reader.bytes()? })
}
