//! Reads the current records: those of a standby for a comparison with a backup, and the locks of a closed primary.

use annulus_types::key::Key;
use annulus_types::keyspace_record::{Entry, Origin};
use annulus_types::record::{Content, LIST_BYTES, Record};
use bytes::Bytes;

use crate::codec;
use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::loaded::followed_rows;
use crate::partition::moment::read_batch;
use crate::partition::record::{LOCK, VALUE, Value};
use crate::partition::standby::command::{Response, Section};
use crate::partition::table::{Error, Table};

/// Maximum number of records in a page.
const PAGE_RECORDS: usize = 2048;

/// Returns a page. `clock_ms` is the clock of the standby's newest point.
pub(crate) fn records(
    table: Table<'_>,
    directory: &Directory,
    section: &Section,
    from: &[u8],
    clock_ms: u64,
) -> Result<Response, Error> {
    match section {
        Section::Keys => page(table, VALUE, from, |record| {
            let content = Value::decode(record)?.into_content();
            Ok(Content { deadline_ms: content.deadline_ms.map(|it| it.saturating_sub(clock_ms)), ..content })
        }),
        Section::Locks => page(table, LOCK, from, |value| Ok(Content { version: 1, deadline_ms: None, value })),
        Section::Keyspace(name) => {
            let (rows, next) = followed_rows(table, directory, name, from)?;
            let origin = Origin { name: name.clone(), id: 0 };
            Ok(Response::Records {
                records: rows.into_iter().map(|row| Entry::Row(row).encode(&origin)).collect(),
                next,
            })
        }
    }
}

fn page(
    table: Table<'_>,
    kind: u8,
    from: &[u8],
    decode: impl Fn(Bytes) -> codec::Result<Content>,
) -> Result<Response, Error> {
    let batch = read_batch(table, &[kind], from, PAGE_RECORDS)?;
    let (mut records, mut bytes) = (Vec::new(), 0);
    for (key, record) in batch.records {
        if bytes >= LIST_BYTES {
            return Ok(Response::Records { records, next: Some(key) });
        }
        let key = Key::new(key).map_err(|_| table.damaged(codec::Error::OutOfRange { what: "key" }))?;
        let record = Record { key, content: Some(decode(record).map_err(|source| table.damaged(source))?) };
        bytes += record.bytes();
        records.push(record);
    }
    Ok(Response::Records { records, next: batch.next })
}
