//! The changes of the last applied entry, and the current state in the same form. Watches read both.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::changes::{Change, CurrentQuery, Effect, Name, Position, Rest, Space};
use crate::codec;
use crate::partition::lock;
use crate::partition::machine::{Error, MAX_PAGE_BYTES, Partition};
use crate::partition::record::{Value, lock_key, value_key};
use crate::state::State;

/// Maximum size of the records that one page reads, including values that it omits.
const MAX_READ_BYTES: usize = 16 * MAX_PAGE_BYTES;

impl Partition {
    /// Notes a change of the record with this key. The change shares the memory of the record.
    pub(super) fn note_change(&mut self, space: Space, record_key: &Bytes, effect: Effect) {
        self.changes.push((Name { space, bytes: record_key.slice(1..) }, effect));
    }

    /// Removes the changes of the entry that was just applied at `index`.
    pub fn take_changes(&mut self, index: u64) -> impl Iterator<Item = Change> {
        let count = u32::try_from(self.changes.len()).expect("an entry has few changes");
        let positions = (0..count).rev().map(move |left| Position { index, left });
        self.changes.drain(..).zip(positions).map(|((name, effect), position)| Change { position, name, effect })
    }

    /// Appends the next page of the selected keys and locks to `page`. `position` is the replica's.
    pub fn current(
        &self,
        state: &dyn State,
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
            state.range(self.table, &from, Some(&[from[0] + 1]), &mut |key, record| {
                if !selector.matches(*space, &key[1..]) {
                    return ControlFlow::Break(());
                }
                let name = Name { space: *space, bytes: Bytes::copy_from_slice(&key[1..]) };
                if query.after.as_ref() == Some(&name) {
                    return ControlFlow::Continue(());
                }
                if let Some(last) = last.take_if(|_| bytes >= query.max_bytes as usize || read_bytes >= MAX_READ_BYTES)
                {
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
                        ended = Some(Err(self.damaged(source)));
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
