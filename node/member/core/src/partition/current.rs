//! The current keys and locks in the form of changes, with which a watch can start.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::changes::{Change, CurrentQuery, Effect, Name, Position, Rest, Space};
use crate::codec;
use crate::partition::lock;
use crate::partition::record::{Value, lock_key, value_key};
use crate::partition::table::{Error, Table};
use crate::partition::values::MAX_PAGE_BYTES;

/// Maximum size of the records that one page reads, including values that it omits.
const MAX_READ_BYTES: usize = 16 * MAX_PAGE_BYTES;

/// Appends the next page of the selected keys and locks to `page`. `position` is the replica's.
pub(super) fn read_page(
    table: Table<'_>,
    query: &CurrentQuery,
    position: Position,
    clock_ms: u64,
    page: &mut Vec<Change>,
) -> Result<Rest, Error> {
    let (mut last, mut bytes, mut read_bytes) = (None, 0, 0);
    for selector in query.filter.selectors() {
        let Name { space, bytes: from } = query.after.iter().fold(&selector.name, Ord::max);
        if !selector.matches(*space, from) {
            continue;
        }
        let from = if *space == Space::Keys { value_key(from) } else { lock_key(from) };
        let mut ended = None;
        table.range(&from, Some(&[from[0] + 1]), &mut |key, record| {
            if !selector.matches(*space, &key[1..]) {
                return ControlFlow::Break(());
            }
            let name = Name { space: *space, bytes: Bytes::copy_from_slice(&key[1..]) };
            if query.after.as_ref() == Some(&name) {
                return ControlFlow::Continue(());
            }
            if let Some(last) = last.take_if(|_| bytes >= query.max_bytes as usize || read_bytes >= MAX_READ_BYTES) {
                ended = Some(Ok(Rest::After(last)));
                return ControlFlow::Break(());
            }
            match effect_of(*space, record, query.filter.values, clock_ms) {
                Ok(effect) => {
                    let change = Change { position, name: name.clone(), effect };
                    (last, bytes, read_bytes) = (Some(name), bytes + change.bytes(), read_bytes + record.len());
                    page.push(change);
                    ControlFlow::Continue(())
                }
                Err(source) => {
                    ended = Some(Err(table.damaged(source)));
                    ControlFlow::Break(())
                }
            }
        })?;
        if let Some(ended) = ended {
            return ended;
        }
    }
    Ok(Rest::Nothing)
}

/// Decodes the record of a key or lock.
fn effect_of(space: Space, record: &[u8], values: bool, clock_ms: u64) -> codec::Result<Effect> {
    if space == Space::Locks {
        return lock::codec::read_holders(Bytes::copy_from_slice(record)).map(Effect::Holders);
    }
    let wanted = if values { record } else { Value::head(record) };
    let item = Value::decode(Bytes::copy_from_slice(wanted))?.item_at(clock_ms);
    let value = if values { item.value } else { Bytes::new() };
    Ok(Effect::Put { version: item.version, value, ttl_ms: item.ttl_ms })
}
