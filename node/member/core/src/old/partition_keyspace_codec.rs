//! The handwritten encodings of `partition/keyspace/codec.rs`.

use crate::codec::{Result, Writer};
use crate::old::{Reader, read_tally, write_tally};
use crate::partition::codec::old::{read_consistency, write_consistency};
use crate::partition::keyspace::model::{End, Event, Head, Item, KeyRange, LeaseId, Position, View};
use crate::partition::keyspace::request::{
    Action, ChangesQuery, Command, Comparison, Load, LoadMode, Read, Request, Scan, Target, Txn,
};
use crate::partition::keyspace::response::{
    ActionResult, Changes, Failure, Header, Loaded, Outcome, Output, Page, Response, Status,
};
use annulus_types::keyspace::{MAX_OPERATIONS, Name, Settings};
use annulus_types::keyspace_record::{KeyState, Row};
use std::cmp::Ordering;

const ORDERS: [Option<Ordering>; 4] = [Some(Ordering::Equal), Some(Ordering::Greater), Some(Ordering::Less), None];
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

pub(crate) fn read_name(reader: &mut Reader) -> Result<Name> {
    Name::new(reader.bytes()?).map_err(|_| reader.out_of_range())
}

pub(crate) fn write_settings(writer: &mut Writer, settings: Settings) {
    writer.u64(settings.quota_bytes);
    writer.u64(settings.history_ms);
}

pub(crate) fn read_settings(reader: &mut Reader) -> Result<Settings> {
    Ok(Settings { quota_bytes: reader.u64()?, history_ms: reader.u64()? })
}

pub(crate) fn write_lease(writer: &mut Writer, lease: LeaseId) {
    writer.u64(lease.cast_unsigned());
}

pub(crate) fn read_lease(reader: &mut Reader) -> Result<LeaseId> {
    reader.u64().map(u64::cast_signed)
}

pub(crate) fn write_position(writer: &mut Writer, position: Position) {
    writer.u64(position.revision);
    writer.u32(position.operation);
    writer.u32(position.number);
}

pub(crate) fn read_position(reader: &mut Reader) -> Result<Position> {
    Ok(Position { revision: reader.u64()?, operation: reader.u32()?, number: reader.u32()? })
}

pub(crate) fn write_view(writer: &mut Writer, view: &View) {
    writer.u64(view.id);
    write_position(writer, view.before);
}

pub(crate) fn read_view(reader: &mut Reader) -> Result<View> {
    Ok(View { id: reader.u64()?, before: read_position(reader)? })
}

pub(crate) fn write_head(writer: &mut Writer, head: &Head) {
    write_position(writer, head.position);
    writer.u64(head.create_revision);
    writer.u64(head.version);
    write_lease(writer, head.lease);
    writer.u32(head.value_bytes);
}

pub(crate) fn read_head(reader: &mut Reader) -> Result<Head> {
    let (position, create_revision, version) = (read_position(reader)?, reader.u64()?, reader.u64()?);
    Ok(Head { position, create_revision, version, lease: read_lease(reader)?, value_bytes: reader.u32()? })
}

pub(crate) fn write_mode(writer: &mut Writer, mode: LoadMode) {
    writer.u8(match mode {
        LoadMode::New => 1,
        LoadMode::Replace => 2,
        LoadMode::Store => 3,
        LoadMode::Import { replaces: false } => 4,
        LoadMode::Import { replaces: true } => 5,
    });
}

pub(crate) fn read_mode(reader: &mut Reader) -> Result<LoadMode> {
    Ok(match reader.u8()? {
        1 => LoadMode::New,
        2 => LoadMode::Replace,
        3 => LoadMode::Store,
        4 => LoadMode::Import { replaces: false },
        5 => LoadMode::Import { replaces: true },
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_load(writer: &mut Writer, load: &Load) {
    match load {
        Load::Begin { restore, mode, settings } => {
            writer.u8(1);
            writer.u64(*restore);
            write_mode(writer, *mode);
            write_settings(writer, *settings);
        }
        Load::Rows { id, step, rows } => {
            writer.u8(2);
            writer.u64(*id);
            writer.u64(*step);
            writer.list(rows, write_row);
        }
        Load::Finish { id, tally, version_base } => {
            writer.u8(3);
            writer.u64(*id);
            write_tally(writer, *tally);
            writer.u64(*version_base);
        }
        Load::Cancel { id } => {
            writer.u8(4);
            writer.u64(*id);
        }
    }
}

pub(crate) fn read_load(reader: &mut Reader) -> Result<Load> {
    Ok(match reader.u8()? {
        1 => Load::Begin { restore: reader.u64()?, mode: read_mode(reader)?, settings: read_settings(reader)? },
        2 => Load::Rows { id: reader.u64()?, step: reader.u64()?, rows: reader.list(read_row)? },
        3 => Load::Finish { id: reader.u64()?, tally: read_tally(reader)?, version_base: reader.u64()? },
        4 => Load::Cancel { id: reader.u64()? },
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_row(writer: &mut Writer, row: &Row) {
    match row {
        Row::Lease { lease, ttl_ms } => {
            writer.u8(1);
            write_lease(writer, *lease);
            writer.option(*ttl_ms, Writer::u64);
        }
        Row::Key { key, state } => {
            writer.u8(2);
            writer.bytes(key);
            writer.option(state.as_ref(), |writer, state| {
                for number in [state.create_revision, state.mod_revision, state.version] {
                    writer.u64(number);
                }
                write_lease(writer, state.lease);
                writer.bytes(&state.value);
            });
        }
    }
}

pub(crate) fn read_row(reader: &mut Reader) -> Result<Row> {
    let state = |reader: &mut Reader| {
        let (create_revision, mod_revision, version) = (reader.u64()?, reader.u64()?, reader.u64()?);
        Ok(KeyState { create_revision, mod_revision, version, lease: read_lease(reader)?, value: reader.bytes()? })
    };
    Ok(match reader.u8()? {
        1 => Row::Lease { lease: read_lease(reader)?, ttl_ms: reader.option(Reader::u64)? },
        2 => Row::Key { key: reader.bytes()?, state: reader.option(state)? },
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_loaded(writer: &mut Writer, loaded: Loaded) {
    match loaded {
        Loaded::Loading { id, step } => {
            writer.u8(1);
            writer.u64(id);
            writer.u64(step);
        }
        Loaded::Serving => writer.u8(2),
        Loaded::Gone => writer.u8(3),
        Loaded::Mismatch => writer.u8(4),
    }
}

pub(crate) fn read_loaded(reader: &mut Reader) -> Result<Loaded> {
    Ok(match reader.u8()? {
        1 => Loaded::Loading { id: reader.u64()?, step: reader.u64()? },
        2 => Loaded::Serving,
        3 => Loaded::Gone,
        4 => Loaded::Mismatch,
        id => return Err(reader.unknown(id)),
    })
}

pub(crate) fn write_request(writer: &mut Writer, request: &Request) {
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

pub(crate) fn read_request(reader: &mut Reader) -> Result<Request> {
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

pub(crate) fn write_command(writer: &mut Writer, name: &Name, command: &Command) {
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

pub(crate) fn read_command(reader: &mut Reader) -> Result<Command> {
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

pub(crate) fn write_response(writer: &mut Writer, Response { header, result }: &Response) {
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

pub(crate) fn read_response(reader: &mut Reader) -> Result<Response> {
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
