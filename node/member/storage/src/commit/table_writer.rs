//! Writes the changes of one table to redb: first the pieces of large values, then the records, then the removal of unused pieces.
//!
//! New keys that have no stored key between them are inserted with a cursor, which fills each page. Single inserts would split
//! pages in the middle, and leave them half empty. Snapshots, restores and keys with counters all arrive in this way.

use std::collections::BTreeMap;
use std::ops::Bound;

use redb::{CursorError, Error, ReadableTable, Table};

use super::change::Change;
use super::old_pages::OldPages;
use crate::checkpoint_progress::Progress;
use crate::page::{PAGE_BYTES, u64_at};
use crate::pieces::{Head, NEXT_ID_KEY, PieceKey, Pieces, cut, is_half, is_large};
use crate::seal::{seal, unseal};
use crate::store_file::Damage;

/// Maximum number of new keys between two searches for a gap to fill. Random keys fill none, and each search reads pages.
const MAX_SEARCH_PAUSE: usize = 64;
/// Fewer new pieces are inserted one by one. A cursor also rewrites the page of their neighbour, which can have 64 KiB.
const MIN_ADJACENT_PIECES: usize = 32;
/// Number of pieces for one cursor, and between two reports of the progress. The cursor copies them, and more would not stay in the CPU's cache.
const STEP_PIECES: usize = 64;

pub(super) type Tree<'txn> = Table<'txn, &'static [u8], &'static [u8]>;
type Changes<'a> = std::slice::Iter<'a, Change<'a>>;

/// Writes to one table of a transaction.
pub(super) struct TableWriter<'a, 'txn> {
    table: Tree<'txn>,
    /// Once it is set, reads return meaningless records, and the caller aborts the transaction.
    damage: Option<&'a Damage>,
    progress: &'a Progress,
    /// The id of the pieces of each large value among the changes.
    ids: BTreeMap<&'a [u8], u64>,
    /// The pieces of values that were deleted, or replaced with small ones.
    unused: Vec<Pieces>,
}

impl<'a, 'txn> TableWriter<'a, 'txn> {
    pub(super) fn new(table: Tree<'txn>, damage: Option<&'a Damage>, progress: &'a Progress) -> Self {
        Self { table, damage, progress, ids: BTreeMap::new(), unused: Vec::new() }
    }

    /// Writes all changes, or stops at damage. Returns whether it has written pieces. Without `of_pieces`, values stay whole.
    pub(super) fn write(
        mut self,
        changes: &'a [Change<'a>],
        of_pieces: Option<OldPages>,
        of_records: OldPages,
    ) -> Result<bool, Error> {
        if let Some(old_pages) = of_pieces {
            self.write_pieces(changes, old_pages)?;
        }
        self.write_records(changes, of_records)?;
        for key in std::mem::take(&mut self.unused).into_iter().flat_map(Pieces::keys) {
            if !is_damaged(self.damage) {
                self.table.remove(&key[..])?;
            }
        }
        Ok(!self.ids.is_empty())
    }

    /// A value that replaces a large one keeps its id. Two half pieces share a page, which a new id would leave half empty.
    fn write_pieces(&mut self, changes: &'a [Change<'a>], mut old_pages: OldPages) -> Result<(), Error> {
        let puts = changes.iter().filter_map(|change| Some((change.key, change.value?)));
        let (mut next_id, mut new_pieces) = (None, Vec::new());
        let damage = self.damage;
        for (key, value) in puts.filter(|(key, value)| is_large(key, value)).take_while(|_| !is_damaged(damage)) {
            old_pages.before(key);
            let old = self.table.get(key)?.and_then(|stored| Some(Head::decode(key, stored.value())?.pieces));
            let id = match (old, next_id) {
                (Some(old), _) => old.id,
                (None, Some(id)) => id,
                (None, None) => self.stored_next_id()?,
            };
            next_id = if old.is_none() { Some(id + 1) } else { next_id };
            let (pieces, contents, _) = cut(id, value);
            self.ids.insert(key, id);
            let Some(old) = old else {
                new_pieces.extend(pieces.keys().zip(contents));
                continue;
            };
            let surplus = old.keys().filter(|old| pieces.keys().all(|new| new != *old));
            let puts = pieces.keys().zip(contents.into_iter().map(Some));
            for (piece, content) in puts.chain(surplus.map(|piece| (piece, None))) {
                match content {
                    _ if is_damaged(self.damage) => return Ok(()),
                    Some(content) => drop(self.table.insert(&piece[..], content)?),
                    None => drop(self.table.remove(&piece[..])?),
                }
            }
            self.progress.changed(value.len() / PAGE_BYTES as usize);
        }
        self.add_pieces(new_pieces)?;
        if let Some(id) = next_id.filter(|_| !is_damaged(self.damage)) {
            self.table.insert(NEXT_ID_KEY, seal(NEXT_ID_KEY, &id.to_le_bytes()).as_slice())?;
        }
        Ok(())
    }

    /// Their ids are the highest, so those of each size follow all stored ones.
    fn add_pieces(&mut self, mut pieces: Vec<(PieceKey, &[u8])>) -> Result<(), Error> {
        pieces.sort_by_key(|(key, _)| is_half(key));
        let of_each_size = pieces.chunk_by(|(one, _), (other, _)| is_half(one) == is_half(other));
        for pieces in of_each_size.flat_map(|pieces| pieces.chunks(STEP_PIECES)) {
            if pieces.len() >= MIN_ADJACENT_PIECES {
                insert_adjacent(&mut self.table, self.damage, pieces)?;
            } else {
                for (key, content) in pieces.iter().take_while(|_| !is_damaged(self.damage)) {
                    self.table.insert(&key[..], content)?;
                }
            }
            self.progress.changed(pieces.iter().map(|(_, content)| content.len()).sum::<usize>() / PAGE_BYTES as usize);
        }
        Ok(())
    }

    /// The first call for a table creates the record. It then precedes the first piece in the tree, so that a search after the
    /// last key reads no piece.
    fn stored_next_id(&mut self) -> Result<u64, Error> {
        let stored = self.table.get(NEXT_ID_KEY)?.map(|sealed| u64_at(unseal(NEXT_ID_KEY, sealed.value())?, 0));
        match stored {
            _ if is_damaged(self.damage) => Ok(0),
            Some(id) => id.ok_or_else(|| Error::Corrupted("the next id of pieces does not have its checksum".into())),
            None => {
                self.table.insert(NEXT_ID_KEY, seal(NEXT_ID_KEY, &0_u64.to_le_bytes()).as_slice())?;
                Ok(0)
            }
        }
    }

    fn write_records(&mut self, changes: &'a [Change<'a>], mut old_pages: OldPages) -> Result<(), Error> {
        let (mut changes, mut new_keys, mut pause) = (changes.iter(), 0, 1);
        while let Some(&Change { key, value }) = changes.next().filter(|_| !is_damaged(self.damage)) {
            let later = changes.len();
            old_pages.before(key);
            let old = match value {
                Some(value) => self.table.insert(key, stored_form(&self.ids, key, value).as_slice())?,
                None => self.table.remove(key)?,
            };
            new_keys += usize::from(old.is_none() && value.is_some());
            let old = old.filter(|_| !self.ids.contains_key(key));
            self.unused.extend(old.and_then(|stored| Some(Head::decode(key, stored.value())?.pieces)));
            if new_keys >= pause && !is_damaged(self.damage) {
                let has_filled = self.fill_gap(key, &mut changes)?;
                (new_keys, pause) = (0, if has_filled { 1 } else { MAX_SEARCH_PAUSE.min(2 * pause) });
            }
            self.progress.changed(1 + later - changes.len());
        }
        Ok(())
    }

    /// Inserts the changes between `after` and the next stored key, if they fill a page. Returns whether they did.
    fn fill_gap(&mut self, after: &[u8], changes: &mut Changes<'a>) -> Result<bool, Error> {
        let mut cursor = self.table.lower_bound_mut(Bound::Excluded(after))?;
        let end = cursor.peek_next()?.map(|(key, _)| key.value().to_vec());
        let in_gap = changes.clone().take_while(|change| end.as_deref().is_none_or(|end| change.key < end));
        let mut bytes = 0;
        let fills_page = in_gap.clone().any(|change| {
            bytes += change.value.map_or(0, |_| change.bytes()) as u64;
            bytes >= PAGE_BYTES
        });
        for &Change { key, value } in in_gap.take_while(|_| fills_page && !is_damaged(self.damage)) {
            changes.next();
            // No stored key is in this range, so a deletion has nothing to do.
            let Some(value) = value else { continue };
            match cursor.insert_before(key, stored_form(&self.ids, key, value).as_slice()) {
                Err(CursorError::UnorderedKey) if is_damaged(self.damage) => {}
                inserted => inserted?,
            }
        }
        cursor.close()?;
        Ok(fills_page)
    }
}

/// Inserts sorted records that have no stored key between them.
pub(super) fn insert_adjacent(
    tree: &mut Tree,
    damage: Option<&Damage>,
    records: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)],
) -> Result<(), Error> {
    let Some((first, _)) = records.first().filter(|_| !is_damaged(damage)) else { return Ok(()) };
    let mut cursor = tree.lower_bound_mut(Bound::Included(first.as_ref()))?;
    for (key, stored) in records.iter().take_while(|_| !is_damaged(damage)) {
        match cursor.insert_before(key.as_ref(), stored.as_ref()) {
            Err(CursorError::UnorderedKey) if is_damaged(damage) => {}
            inserted => inserted?,
        }
    }
    Ok(cursor.close()?)
}

fn stored_form(ids: &BTreeMap<&[u8], u64>, key: &[u8], value: &[u8]) -> Vec<u8> {
    ids.get(key).map_or_else(|| seal(key, value), |id| Head::of(key, value, *id).encode(key))
}

/// Whether a bad page was found in the table.
fn is_damaged(damage: Option<&Damage>) -> bool {
    damage.is_some_and(|damage| damage.get().is_some())
}
