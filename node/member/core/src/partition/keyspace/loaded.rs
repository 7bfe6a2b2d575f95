//! Reads the rows of an unfinished load, so that an interrupted import can continue. A page starts at `kind key`.

use annulus_types::keyspace::Name;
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
    let (kind, from) = match from.split_first() {
        Some((&LEASE, from)) => (LEASE, from),
        other => (HEAD, other.map_or(&[][..], |(_, from)| from)),
    };
    let records = Records { table, id };
    let batch = read_batch(table, &content_key(id, kind, &[]), from, PAGE_ROWS)?;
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
    Ok(Response { header: keyspace.header(), result: Ok(Output::Rows { rows, next: next.map(Bytes::from) }) })
}
