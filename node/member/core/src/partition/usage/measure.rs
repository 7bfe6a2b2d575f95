//! Reads the sizes of a partition's keys.

use std::ops::ControlFlow;

use annulus_types::key::after_prefix;
use bytes::Bytes;

use crate::partition::record::{PLAIN_HEAD_BYTES, end_of_values, value_key};
use crate::partition::table::{Error, Table};
use crate::partition::usage::largest::Largest;
use crate::partition::usage::request::{Amount, Child, MAX_PAGE_KEYS, Page, Query};

/// A page ends when the names of its children have this number of bytes for each key that it may read.
pub(super) const NAME_BYTES_PER_KEY: usize = 64;

/// Returns one page of the usage, and adds its keys to `largest`.
pub(crate) fn measure(table: Table<'_>, query: &Query, largest: &mut Largest) -> Result<Page, Error> {
    let (mut page, mut keys_left) = (Page::default(), query.max_keys.clamp(1, MAX_PAGE_KEYS));
    let mut name_bytes_left = keys_left as usize * NAME_BYTES_PER_KEY;
    let mut from = query.from.clone();
    for prefix in &query.within {
        loop {
            let mut is_cut = false;
            sizes(table, prefix, &from, &mut |key, amount| {
                if keys_left == 0 || name_bytes_left == 0 {
                    page.next = Some(Bytes::copy_from_slice(key));
                    return ControlFlow::Break(());
                }
                keys_left -= 1;
                largest.add(key, amount.bytes);
                match (child_of(key, query.level as usize, query.delimiter), page.children.last_mut()) {
                    (None, _) => page.direct += amount,
                    (Some(name), Some(last)) if last.name == name => {
                        last.amount += amount;
                        last.is_cut = last.amount.keys >= u64::from(query.max_child_keys);
                        is_cut = last.is_cut;
                    }
                    (Some(name), _) => {
                        name_bytes_left = name_bytes_left.saturating_sub(name.len());
                        page.children.push(Child { name: Bytes::copy_from_slice(name), amount, is_cut: false });
                    }
                }
                if is_cut { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            if page.next.is_some() {
                return Ok(page);
            }
            let Some(cut) = page.children.last().filter(|_| is_cut) else { break };
            let Some(after) = after_prefix(&cut.name) else { return Ok(page) };
            from = after;
        }
    }
    Ok(page)
}

/// Visits the keys of a prefix from a key on.
pub(super) fn sizes(
    table: Table<'_>,
    prefix: &[u8],
    from: &[u8],
    visit: &mut dyn FnMut(&[u8], Amount) -> ControlFlow<()>,
) -> Result<(), Error> {
    let end = end_of_values(prefix);
    Ok(table.sizes(&value_key(from.max(prefix)), &end, &mut |record_key, bytes| {
        let key = &record_key[1..];
        // An expiry time is the only part of the head that is counted.
        visit(key, Amount::of_key(key.len(), bytes.saturating_sub(PLAIN_HEAD_BYTES), false))
    })?)
}

/// Returns the start of a key, up to the first delimiter after `level` bytes.
pub(super) fn child_of(key: &[u8], level: usize, delimiter: u8) -> Option<&[u8]> {
    let length = key.get(level..)?.iter().position(|byte| *byte == delimiter)?;
    Some(&key[..=level + length])
}
