//! Encoding of commands and reads.

use std::cmp::Ordering;

use annulus_types::keyspace::{MAX_OPERATIONS, Name};

use crate::codec::{Reader, Result, Writer};
use crate::partition::codec::{read_consistency, write_consistency};
use crate::partition::keyspace::codec::fields::{
    read_lease, read_name, read_position, read_settings, read_view, write_lease, write_position, write_settings,
    write_view,
};
use crate::partition::keyspace::codec::loads::{read_load, write_load};
use crate::partition::keyspace::model::{End, KeyRange};
use crate::partition::keyspace::request::{
    Action, ChangesQuery, Command, Comparison, Read, Request, Scan, Target, Txn,
};

/// The orders of comparisons, by id.
const ORDERS: [Option<Ordering>; 4] = [Some(Ordering::Equal), Some(Ordering::Greater), Some(Ordering::Less), None];

/// Writes a forwarded request.
pub fn write_request(writer: &mut Writer, request: &Request) {
    match request {
        Request::Write(name, command) => {
            writer.u8(1);
            write_command(writer, name, command);
        }
        Request::Read(name, read, consistency) => {
            writer.u8(2);
            writer.bytes(name.bytes());
            write_read(writer, read);
            write_consistency(writer, *consistency);
        }
        Request::Changes(name, query) => {
            writer.u8(3);
            writer.bytes(name.bytes());
            writer.u64(query.id);
            write_position(writer, query.from);
            write_range(writer, &query.range);
            writer.bool(query.with_previous);
            writer.u32(query.max_bytes);
            writer.bool(query.waits);
        }
        Request::List => writer.u8(4),
    }
}

/// Reads a forwarded request.
pub fn read_request(reader: &mut Reader) -> Result<Request> {
    Ok(match reader.u8()? {
        1 => Request::Write(read_name(reader)?, read_command(reader)?),
        2 => Request::Read(read_name(reader)?, read_read(reader)?, read_consistency(reader)?),
        3 => {
            let (name, id, from, range) =
                (read_name(reader)?, reader.u64()?, read_position(reader)?, read_range(reader)?);
            let (with_previous, max_bytes, waits) = (reader.bool()?, reader.u32()?, reader.bool()?);
            Request::Changes(name, ChangesQuery { id, from, range, with_previous, max_bytes, waits })
        }
        4 => Request::List,
        id => return Err(reader.unknown(id)),
    })
}

/// Writes the name of a keyspace, and a command.
pub fn write_command(writer: &mut Writer, name: &Name, command: &Command) {
    writer.bytes(name.bytes());
    match command {
        Command::Create(settings) => {
            writer.u8(1);
            write_settings(writer, *settings);
        }
        Command::Configure { quota_bytes, history_ms } => {
            writer.u8(2);
            writer.option(*quota_bytes, Writer::u64);
            writer.option(*history_ms, Writer::u64);
        }
        Command::Delete => writer.u8(3),
        Command::Txn(txn) => {
            writer.u8(4);
            write_txn(writer, txn);
        }
        Command::Compact(revision) => {
            writer.u8(5);
            writer.u64(*revision);
        }
        Command::Grant { lease, ttl_ms } => {
            writer.u8(6);
            write_lease(writer, *lease);
            writer.u64(*ttl_ms);
        }
        Command::Revoke(lease) => {
            writer.u8(7);
            write_lease(writer, *lease);
        }
        Command::KeepAlive(leases) => {
            writer.u8(8);
            writer.list(leases, |writer, lease| write_lease(writer, *lease));
        }
        Command::Load(load) => {
            writer.u8(9);
            write_load(writer, load);
        }
    }
}

/// Reads the command after the name of a keyspace.
pub fn read_command(reader: &mut Reader) -> Result<Command> {
    Ok(match reader.u8()? {
        1 => Command::Create(read_settings(reader)?),
        2 => Command::Configure { quota_bytes: reader.option(Reader::u64)?, history_ms: reader.option(Reader::u64)? },
        3 => Command::Delete,
        4 => Command::Txn(read_txn(reader, MAX_OPERATIONS)?),
        5 => Command::Compact(reader.u64()?),
        6 => Command::Grant { lease: read_lease(reader)?, ttl_ms: reader.u64()? },
        7 => Command::Revoke(read_lease(reader)?),
        8 => Command::KeepAlive(reader.list(read_lease)?),
        9 => Command::Load(read_load(reader)?),
        id => return Err(reader.unknown(id)),
    })
}

fn write_read(writer: &mut Writer, read: &Read) {
    match read {
        Read::Status => writer.u8(1),
        Read::Txn(txn) => {
            writer.u8(2);
            write_txn(writer, txn);
        }
        Read::Page(view, scan) => {
            writer.u8(3);
            write_view(writer, view);
            write_scan(writer, scan);
        }
        Read::Values(view, positions) => {
            writer.u8(4);
            write_view(writer, view);
            writer.list(positions, |writer, position| write_position(writer, *position));
        }
        Read::Await(view) => {
            writer.u8(5);
            write_view(writer, view);
        }
        Read::Lease { lease, keys_from } => {
            writer.u8(6);
            write_lease(writer, *lease);
            writer.option(keys_from.as_deref(), Writer::bytes);
        }
        Read::Leases { from } => {
            writer.u8(7);
            write_lease(writer, *from);
        }
        Read::Loaded { id, from } => {
            writer.u8(8);
            writer.u64(*id);
            writer.bytes(from);
        }
    }
}

fn read_read(reader: &mut Reader) -> Result<Read> {
    Ok(match reader.u8()? {
        1 => Read::Status,
        2 => Read::Txn(read_txn(reader, MAX_OPERATIONS)?),
        3 => Read::Page(read_view(reader)?, read_scan(reader)?),
        4 => Read::Values(read_view(reader)?, reader.list(read_position)?),
        5 => Read::Await(read_view(reader)?),
        6 => Read::Lease { lease: read_lease(reader)?, keys_from: reader.option(Reader::bytes)? },
        7 => Read::Leases { from: read_lease(reader)? },
        8 => Read::Loaded { id: reader.u64()?, from: reader.bytes()? },
        id => return Err(reader.unknown(id)),
    })
}

fn write_txn(writer: &mut Writer, txn: &Txn) {
    writer.list(&txn.comparisons, write_comparison);
    writer.list(&txn.then, write_action);
    writer.list(&txn.otherwise, write_action);
}

/// `depth` limits the nesting. Each level counts as an operation, so no valid request exceeds [`MAX_OPERATIONS`].
fn read_txn(reader: &mut Reader, depth: usize) -> Result<Txn> {
    let action = |reader: &mut Reader| read_action(reader, depth);
    Ok(Txn { comparisons: reader.list(read_comparison)?, then: reader.list(action)?, otherwise: reader.list(action)? })
}

fn write_comparison(writer: &mut Writer, Comparison { range, target, order }: &Comparison) {
    write_range(writer, range);
    writer.u8(ORDERS.iter().position(|known| known == order).expect("all orders are listed") as u8);
    let (id, number) = match target {
        Target::Version(number) => (1, number),
        Target::CreateRevision(number) => (2, number),
        Target::ModRevision(number) => (3, number),
        Target::Lease(number) => (4, number),
        Target::Value(value) => {
            writer.u8(5);
            return writer.bytes(value);
        }
    };
    writer.u8(id);
    writer.u64(number.cast_unsigned());
}

fn read_comparison(reader: &mut Reader) -> Result<Comparison> {
    let (range, order) = (read_range(reader)?, reader.u8()?);
    let order = *ORDERS.get(usize::from(order)).ok_or_else(|| reader.unknown(order))?;
    let target = match reader.u8()? {
        1 => Target::Version(reader.u64()?.cast_signed()),
        2 => Target::CreateRevision(reader.u64()?.cast_signed()),
        3 => Target::ModRevision(reader.u64()?.cast_signed()),
        4 => Target::Lease(read_lease(reader)?),
        5 => Target::Value(reader.bytes()?),
        id => return Err(reader.unknown(id)),
    };
    Ok(Comparison { range, target, order })
}

pub(crate) fn write_action(writer: &mut Writer, action: &Action) {
    match action {
        Action::Range { scan, revision } => {
            writer.u8(1);
            write_scan(writer, scan);
            writer.option(*revision, Writer::u64);
        }
        Action::Put { key, value, lease, with_previous } => {
            writer.u8(2);
            writer.bytes(key);
            writer.option(value.as_deref(), Writer::bytes);
            writer.option(*lease, write_lease);
            writer.bool(*with_previous);
        }
        Action::Delete { range, with_previous } => {
            writer.u8(3);
            write_range(writer, range);
            writer.bool(*with_previous);
        }
        Action::Txn(txn) => {
            writer.u8(4);
            write_txn(writer, txn);
        }
    }
}

pub(crate) fn read_action(reader: &mut Reader, depth: usize) -> Result<Action> {
    Ok(match reader.u8()? {
        1 => Action::Range { scan: read_scan(reader)?, revision: reader.option(Reader::u64)? },
        2 => Action::Put {
            key: reader.bytes()?,
            value: reader.option(Reader::bytes)?,
            lease: reader.option(read_lease)?,
            with_previous: reader.bool()?,
        },
        3 => Action::Delete { range: read_range(reader)?, with_previous: reader.bool()? },
        4 if depth == 0 => return Err(reader.out_of_range()),
        4 => Action::Txn(read_txn(reader, depth - 1)?),
        id => return Err(reader.unknown(id)),
    })
}

fn write_scan(writer: &mut Writer, scan: &Scan) {
    write_range(writer, &scan.range);
    for revisions in [&scan.mod_revisions, &scan.create_revisions] {
        writer.u64(*revisions.start());
        writer.u64(*revisions.end());
    }
    writer.u64(scan.limit);
    writer.bool(scan.with_values);
    writer.bool(scan.counts_all);
}

fn read_scan(reader: &mut Reader) -> Result<Scan> {
    Ok(Scan {
        range: read_range(reader)?,
        mod_revisions: reader.u64()?..=reader.u64()?,
        create_revisions: reader.u64()?..=reader.u64()?,
        limit: reader.u64()?,
        with_values: reader.bool()?,
        counts_all: reader.bool()?,
    })
}

fn write_range(writer: &mut Writer, range: &KeyRange) {
    writer.bytes(&range.start);
    match &range.end {
        End::Single => writer.u8(1),
        End::Before(end) => {
            writer.u8(2);
            writer.bytes(end);
        }
        End::Open => writer.u8(3),
    }
}

fn read_range(reader: &mut Reader) -> Result<KeyRange> {
    let start = reader.bytes()?;
    let end = match reader.u8()? {
        1 => End::Single,
        2 => End::Before(reader.bytes()?),
        3 => End::Open,
        id => return Err(reader.unknown(id)),
    };
    Ok(KeyRange { start, end })
}
