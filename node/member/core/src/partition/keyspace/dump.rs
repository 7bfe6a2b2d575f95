//! Reads a whole keyspace in the order of etcd's snapshot files.

use bytes::Bytes;

use crate::partition::keyspace::model::{Event, Item, Position};
use crate::partition::keyspace::read::{BYTES_PER_WORK, Budget, LOOKUP_WORK, Records};
use crate::partition::keyspace::record::{Change, LEASE, change_key, content_key, head_key};
use crate::partition::keyspace::response::{Changes, Output, PAGE_BYTES};
use crate::partition::moment::read_batch;
use crate::partition::table::Error;

/// Returns the next puts that no other change has replaced before the position `before`.
pub(super) fn keys_by_revision(records: Records<'_>, from: Position, before: Position) -> Result<Changes, Error> {
    let (mut puts, mut next) = (Vec::new(), before.max(from));
    let (mut budget, mut room) = (Budget::of_read(), Budget(PAGE_BYTES));
    records.scan(&change_key(records.id, from), &change_key(records.id, next), |_, record| {
        let Change { head, key, value, .. } = Change::decode(record)?;
        if budget.is_spent() || room.is_spent() {
            next = head.position;
            return Ok(false);
        }
        budget.spend(2 * LOOKUP_WORK + record.len() / BYTES_PER_WORK);
        if head.exists() {
            room.spend(record.len());
            puts.push(Item { key: Bytes::copy_from_slice(key), head, value: Bytes::copy_from_slice(value) });
        }
        Ok(true)
    })?;
    let (mut events, mut puts) = (Vec::new(), puts.into_iter());
    while let Some(item) = puts.next() {
        let read_ahead =
            |_: &Error| puts.by_ref().for_each(|it| records.table.read_ahead(&head_key(records.id, &it.key)));
        let current = records.current(&item.key).inspect_err(read_ahead)?.head;
        if records.head_before(&item.key, current, before, &mut budget)?.position == item.head.position {
            events.push(Event { item, previous: None });
        }
    }
    Ok(Changes { events, next, is_current: true })
}

/// Returns a page of the leases with their TTLs.
pub(super) fn lease_rows(records: Records<'_>, from: &[u8]) -> Result<Output, Error> {
    let batch = read_batch(records.table, &content_key(records.id, LEASE, &[]), from, Budget::of_read().0 / 4)?;
    let rows = batch.records.into_iter().map(|(key, record)| records.row(LEASE, &key, Some(record), false));
    Ok(Output::Rows { rows: rows.collect::<Result<_, _>>()?, next: batch.next })
}
