//! Reads the rows of an unfinished load or of a standby, so that only the missing ones must be sent. A page starts at `kind key`.

use annulus_types::keyspace::Name;
use annulus_types::keyspace_record::Row;
use annulus_types::record::LIST_BYTES;
use bytes::Bytes;

use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::read::Records;
use crate::partition::keyspace::record::{HEAD, LEASE, content_key};
use crate::partition::keyspace::response::{Failure, Header, Output, Response};
use crate::partition::moment::read_batch;
use crate::partition::table::{Error, Table};

/// Maximum number of rows in a page.
const PAGE_ROWS: usize = 1024;

/// Returns a page of the keys of a load, or after them of its leases.
pub(super) fn loaded_rows(
    table: Table<'_>,
    directory: &Directory,
    name: &Name,
    id: u64,
    from: &[u8],
) -> Result<Response, Error> {
    let Some((keyspace, _)) = directory.load_of(name).filter(|(keyspace, _)| keyspace.id == id) else {
        return Ok(Response { header: Header::default(), result: Err(Failure::NoKeyspace) });
    };
    let (rows, next) = page(Records { table, id }, from)?;
    Ok(Response { header: keyspace.header(), result: Ok(Output::Rows { rows, next }) })
}

/// Like [`loaded_rows`], for a keyspace of a standby. It has no rows if it does not exist.
pub(crate) fn followed_rows(
    table: Table<'_>,
    directory: &Directory,
    name: &Name,
    from: &[u8],
) -> Result<(Vec<Row>, Option<Bytes>), Error> {
    let Some(keyspace) = directory.followed(name) else { return Ok(Default::default()) };
    let (mut rows, next) = page(Records { table, id: keyspace.id }, from)?;
    rows.retain(|row| !matches!(row, Row::Key { state: None, .. }));
    Ok((rows, next))
}

fn page(records: Records<'_>, from: &[u8]) -> Result<(Vec<Row>, Option<Bytes>), Error> {
    let (kind, from) = match from.split_first() {
        Some((&LEASE, from)) => (LEASE, from),
        other => (HEAD, other.map_or(&[][..], |(_, from)| from)),
    };
    let batch = read_batch(records.table, &content_key(records.id, kind, &[]), from, PAGE_ROWS)?;
    let (mut rows, mut bytes, mut next) = (Vec::new(), 0, batch.next);
    for (key, record) in batch.records {
        if bytes >= LIST_BYTES {
            next = Some(key);
            break;
        }
        let row = records.row(kind, &key, Some(record), false)?;
        bytes += row.bytes();
        rows.push(row);
    }
    let next = next.map(|key| [&[kind], &key[..]].concat()).or((kind == HEAD).then(|| vec![LEASE]));
    Ok((rows, next.map(Bytes::from)))
}
