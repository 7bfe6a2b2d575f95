//! Finds one key or one keyspace at a point.
//!
//! ```text
//! marks, newest first ─no change of the key─▶ index of its part ─▶ binary search in the chunks
//! ```
//!
//! Marks have no index, so a search reads each one up to the first change of the key. An index has only the common prefix of
//! each chunk, so the search must read a chunk to learn its first and last key.
//!
//! # Invariant
//!
//! A key is reported as absent only after all objects that could have it were read and checked.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};

use annulus_types::keyspace::{self, Name};
use annulus_types::keyspace_record::{self, Origin, SUMMARY_PREFIX};
use annulus_types::record::Record;
use futures_util::TryStreamExt;

use crate::error::Error;
use crate::index::{Entry, Index};
use crate::item::{Item, Scope, row_key};
use crate::model::{Part, Point, Section};
use crate::repository::Repository;

/// Maximum number of entries of an index in one binary search. It limits the memory.
const SEARCHED_ENTRIES: usize = 64 * 1024;

/// Receives records, and ends the search with `Some`.
type Visitor<'a, T> = &'a mut dyn FnMut(Record) -> Option<T>;

impl Repository {
    /// Returns the state of a key at a point. It reads only the key's part of the backup.
    pub async fn get(&self, point: &Point, scope: &Scope, key: &[u8]) -> Result<Option<Item>, Error> {
        let limit = if *scope == Scope::Keys { annulus_types::key::MAX_KEY_BYTES } else { keyspace::MAX_KEY_BYTES };
        if !(1..=limit).contains(&key.len()) {
            return Err(Error::Invalid(format!("the key has {} bytes; a key has 1 to {limit} bytes", key.len())));
        }
        let (part, stored_key) = match scope {
            Scope::Keys => (self.part_number(point, Section::Keys, key)?, key.to_vec().into()),
            Scope::Keyspace(origin) => {
                (self.part_number(point, Section::Keyspaces, origin.name.bytes())?, row_key(origin, key))
            }
        };
        let mut matching = |record: Record| (*record.key.bytes() == stored_key).then_some(record);
        let record = match (self.find_in_marks(point, part, &mut matching).await?, scope, point.part(part)) {
            (Some(record), ..) => Some(record),
            (None, Scope::Keys, [part]) => self.search(&point.backup.id, part, key).await?,
            (None, ..) => self.find_in_chunks(point, part, &stored_key, &mut matching).await?,
        };
        let Some(record) = record else { return Ok(None) };
        Ok(self.change(point, part, record)?.and_then(|(_, item)| item))
    }

    /// Returns the keyspace that has this name at a point.
    pub async fn find_keyspace(&self, point: &Point, name: &Name) -> Result<Option<Origin>, Error> {
        let part = self.part_number(point, Section::Keyspaces, name.bytes())?;
        let prefix = [SUMMARY_PREFIX, name.bytes(), &[0]].concat();
        let mut deleted = BTreeSet::new();
        let mut existing = |record: Record| {
            let record = Some(record).filter(|record| record.key.bytes().starts_with(&prefix))?;
            match self.keyspace_entry(point, &record) {
                Ok((origin, keyspace_record::Entry::Summary(Some(_)))) => {
                    (!deleted.contains(&origin.id)).then_some(Ok(origin))
                }
                Ok((origin, _)) => {
                    deleted.insert(origin.id);
                    None
                }
                Err(error) => Some(Err(error)),
            }
        };
        match self.find_in_marks(point, part, &mut existing).await? {
            Some(found) => found.map(Some),
            None => self.find_in_chunks(point, part, &prefix, &mut existing).await?.transpose(),
        }
    }

    async fn find_in_marks<T>(&self, point: &Point, part: u32, visit: Visitor<'_, T>) -> Result<Option<T>, Error> {
        let mut readers = self.newest_first(point, &point.marks);
        while let Some(mut reader) = readers.try_next().await? {
            while let Some((number, records)) = reader.next().await? {
                if number == part
                    && let Some(found) = records.into_iter().find_map(&mut *visit)
                {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// Visits all chunks that may have a prefix, because the records of keyspaces are not sorted.
    async fn find_in_chunks<T>(
        &self,
        point: &Point,
        part: u32,
        prefix: &[u8],
        visit: Visitor<'_, T>,
    ) -> Result<Option<T>, Error> {
        let mut chunks = self.chunks(&point.backup.id, point.part(part), prefix);
        while let Some(chunk) = chunks.try_next().await? {
            if let Some(found) = chunk.records.into_iter().find_map(&mut *visit) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Finds a key in a sorted part.
    async fn search(&self, id: &str, part: &Part, key: &[u8]) -> Result<Option<Record>, Error> {
        let (mut index, mut candidates) = (Index::of_part(self, id, part).await?, Vec::new());
        // All keys of a chunk are at least its prefix, so the rest of the index has only greater keys.
        while let Some(entry) = index.next().await?.filter(|entry| entry.prefix[..] <= *key) {
            if key.starts_with(&entry.prefix) {
                candidates.push(entry);
            }
            if candidates.len() == SEARCHED_ENTRIES
                && let Break(found) = self.bisect(&index, &std::mem::take(&mut candidates), key).await?
            {
                return Ok(found);
            }
        }
        Ok(self.bisect(&index, &candidates, key).await?.break_value().flatten())
    }

    /// Returns `Continue` if the key is greater than all keys of these chunks.
    async fn bisect(&self, index: &Index, entries: &[Entry], key: &[u8]) -> Result<ControlFlow<Option<Record>>, Error> {
        let (mut low, mut high) = (0, entries.len());
        while low < high {
            let middle = low.midpoint(high);
            let mut records = self.read_chunk(index, &entries[middle]).await?;
            match records.binary_search_by(|record| record.key.bytes()[..].cmp(key)) {
                Ok(position) => return Ok(Break(Some(records.swap_remove(position)))),
                Err(0) => high = middle,
                Err(position) if position == records.len() => low = middle + 1,
                Err(_) => return Ok(Break(None)),
            }
        }
        Ok(if low == entries.len() { Continue(()) } else { Break(None) })
    }
}
