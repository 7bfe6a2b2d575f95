//! Reads the applied values of keys.

use std::ops::ControlFlow;

use annulus_types::key::Key;
use bytes::Bytes;

use crate::partition::command::{Item, Page, Scan};
use crate::partition::record::{VALUE, Value, end_of_values, value_key};
use crate::partition::table::{Error, Table};
use crate::partition::{moment, txn};
use crate::state::Visit;

/// Size limit of the keys and values in a scan page. A page can always contain one key.
pub const MAX_PAGE_BYTES: usize = 1024 * 1024;
/// In a keys-only scan, the size of a skipped value is divided by this before it counts toward the page limit.
const SKIPPED_VALUE_DIVISOR: usize = 32;
/// Maximum number of keys that a page of a moment skips because they are newer.
const MAX_SKIPPED_KEYS: usize = 4096;

/// Returns the applied value of a key.
pub(super) fn get(table: Table<'_>, key: &Key) -> Result<Option<Item>, Error> {
    Ok(value(table, key)?.map(|value| value.item))
}

/// Returns the applied value of a key, with its remaining TTL at `clock_ms`.
pub(super) fn get_at(table: Table<'_>, key: &Key, clock_ms: u64) -> Result<Option<Item>, Error> {
    Ok(value(table, key)?.map(|value| value.item_at(clock_ms)))
}

/// Returns the applied values of several keys, or `None` if they exceed the size limit.
pub(super) fn get_many(table: Table<'_>, keys: &[Key]) -> Result<Option<Vec<Option<Item>>>, Error> {
    let (mut items, mut bytes) = (Vec::with_capacity(keys.len()), 0);
    for key in keys {
        let item =
            get(table, key).inspect_err(|_| keys.iter().for_each(|key| table.read_ahead(&value_key(key.bytes()))))?;
        bytes += item.as_ref().map_or(0, |item| item.value.len());
        if bytes > txn::MAX_READ_BYTES {
            return Ok(None);
        }
        items.push(item);
    }
    Ok(Some(items))
}

/// Returns one page of the keys before `end`, with their remaining TTLs at `clock_ms`.
/// Adds the size of the records that it reads to `read_bytes`.
pub(super) fn scan(
    table: Table<'_>,
    scan: &Scan,
    end: Option<&[u8]>,
    clock_ms: u64,
    read_bytes: &mut usize,
) -> Result<Page, Error> {
    let end = end.map_or_else(|| end_of_values(&scan.prefix), value_key);
    page_of(table, scan, clock_ms, |from, visit| {
        let visit = &mut |record_key: &[u8], record: &[u8]| {
            *read_bytes += record.len();
            visit(&record_key[1..], record)
        };
        Ok(table.range(&value_key(from), Some(&end), visit)?)
    })
}

/// Builds a page. `values` visits the keys from a start on, with their value records. An empty record is a key that a
/// moment does not have.
pub(super) fn page_of(
    table: Table<'_>,
    scan: &Scan,
    clock_ms: u64,
    values: impl FnOnce(&[u8], Visit<'_>) -> Result<(), Error>,
) -> Result<Page, Error> {
    let from = scan.after.as_ref().filter(|after| after[..] > scan.prefix[..]);
    let mut page = Page::default();
    let (mut bytes, mut skipped, mut damaged) = (0, 0, None);
    values(from.unwrap_or(&scan.prefix), &mut |key, record| {
        if !key.starts_with(&scan.prefix) {
            return ControlFlow::Break(());
        }
        if scan.after.as_ref().is_some_and(|after| key <= &after[..]) {
            return ControlFlow::Continue(());
        }
        if page.items.len() >= scan.limit as usize || bytes >= MAX_PAGE_BYTES || skipped >= MAX_SKIPPED_KEYS {
            page.more = true;
            return ControlFlow::Break(());
        }
        if record.is_empty() {
            skipped += 1;
            if skipped == MAX_SKIPPED_KEYS {
                let item = Item { version: moment::SKIPPED_VERSION, value: Bytes::new(), ttl_ms: None };
                page.items.push((Bytes::copy_from_slice(key), item));
            }
            return ControlFlow::Continue(());
        }
        let wanted = if scan.values { record } else { Value::head(record) };
        match Value::decode(Bytes::copy_from_slice(wanted)) {
            Ok(value) => {
                let mut item = value.item_at(clock_ms);
                // A skipped value still had to be read, so it counts in part.
                bytes += key.len() + if scan.values { item.value.len() } else { record.len() / SKIPPED_VALUE_DIVISOR };
                if scan.sizes {
                    let value_bytes = item.value.len() + record.len() - wanted.len();
                    item = item.with_size(value_bytes);
                } else if !scan.values {
                    item.value = Bytes::new();
                }
                page.items.push((Bytes::copy_from_slice(key), item));
                ControlFlow::Continue(())
            }
            Err(source) => {
                damaged = Some(source);
                ControlFlow::Break(())
            }
        }
    })?;
    damaged.map_or(Ok(page), |source| Err(table.damaged(source)))
}

/// Returns the size of all keys and values.
pub(super) fn count_bytes(table: Table<'_>) -> Result<u64, Error> {
    let (mut bytes, mut damaged) = (0, None);
    table.visit_kind(VALUE, &mut |key, record| match Value::decode(Bytes::copy_from_slice(record)) {
        Ok(value) => {
            bytes += (key.len() - 1 + value.item.value.len()) as u64;
            ControlFlow::Continue(())
        }
        Err(source) => {
            damaged = Some(source);
            ControlFlow::Break(())
        }
    })?;
    damaged.map_or(Ok(bytes), |source| Err(table.damaged(source)))
}

fn value(table: Table<'_>, key: &Key) -> Result<Option<Value>, Error> {
    table.read(&value_key(key.bytes()), Value::decode)
}
