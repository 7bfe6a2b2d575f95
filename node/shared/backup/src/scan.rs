//! Lists the keys of a point in their order.
//!
//! ```text
//! marks, newest first ─┐
//!                      ├─▶ sorter: the first state of a key is final ─▶ the caller
//! chunks of the backup ┘
//! ```
//!
//! # Why it sorts instead of merging the partitions
//!
//! A merge needs an open index and a chunk of each partition, and a chunk can have 8 MiB. It would also send a request for
//! each chunk. And neither marks nor keyspaces are sorted.

use std::cell::RefCell;
use std::ops::ControlFlow;

use annulus_types::record::Record;
use futures_util::TryStreamExt;

use crate::error::Error;
use crate::index::{Entry, MAX_PREFIX_BYTES};
use crate::item::{Item, Scope, row_key};
use crate::model::{Point, Section};
use crate::repository::Repository;
use crate::sorter::Sorter;

/// The keys that [`Repository::scan`] returns.
#[derive(Debug, Clone, Copy)]
pub struct Scan<'a> {
    pub prefix: &'a [u8],
    /// The smallest key.
    pub start: &'a [u8],
    pub limit: u64,
    /// If false, all returned values are empty.
    pub values: bool,
    /// Memory for sorting. The keys that exceed it are sorted in temporary files.
    pub memory_bytes: usize,
}

impl Default for Scan<'_> {
    fn default() -> Self {
        Self { prefix: b"", start: b"", limit: u64::MAX, values: false, memory_bytes: 32 * 1024 * 1024 }
    }
}

impl Repository {
    /// Calls `visit` for each key in order, until it returns `Break`.
    ///
    /// The first call follows the last read of the repository. So damage never results in a part of the keys.
    pub async fn scan<T>(
        &self,
        point: &Point,
        scope: &Scope,
        scan: Scan<'_>,
        mut visit: impl FnMut(&[u8], Item) -> ControlFlow<T>,
    ) -> Result<ControlFlow<T>, Error> {
        for entry in self.collect(point, scope, scan).await?.into_sorted()? {
            let (key, item) = entry?;
            if let ControlFlow::Break(result) = visit(&key, item) {
                return Ok(ControlFlow::Break(result));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    async fn collect(&self, point: &Point, scope: &Scope, scan: Scan<'_>) -> Result<Sorter, Error> {
        let (numbers, parts, stored_prefix) = match scope {
            Scope::Keys => {
                (0..point.clocks_ms.len() as u32, point.backup.parts_of(Section::Keys), scan.prefix.to_vec().into())
            }
            Scope::Keyspace(origin) => {
                let part = self.part_number(point, Section::Keyspaces, origin.name.bytes())?;
                // The record of a long key has only the start of that key.
                let start = &scan.prefix[..scan.prefix.len().min(MAX_PREFIX_BYTES)];
                (part..part + 1, point.part(part), row_key(origin, start))
            }
        };
        let sorter = RefCell::new(Sorter::new(self.clone(), scan.limit, scan.memory_bytes));
        let add = |part: u32, records: Vec<Record>| {
            for record in records.into_iter().filter(|record| record.key.bytes().starts_with(&stored_prefix)) {
                let Some((key, mut item)) = self.change(point, part, record)? else { continue };
                if key.starts_with(scan.prefix) && key[..] >= *scan.start {
                    item.iter_mut().filter(|_| !scan.values).for_each(|item| item.value.clear());
                    sorter.borrow_mut().add(&key, item.as_ref())?;
                }
            }
            Ok::<_, Error>(())
        };
        let mut readers = self.newest_first(point, &point.marks);
        while let Some(mut reader) = readers.try_next().await? {
            while let Some((part, records)) = reader.next().await? {
                if numbers.contains(&part) {
                    add(part, records)?;
                }
            }
        }
        let is_in_range = |prefix: &[u8]| {
            (prefix >= scan.start || scan.start.starts_with(prefix)) && !sorter.borrow().is_after_limit(prefix)
        };
        let is_wanted = |entry: &Entry| {
            entry.may_have_prefix(&stored_prefix) && (*scope != Scope::Keys || is_in_range(&entry.prefix))
        };
        let mut chunks = self.chunks_where(&point.backup.id, parts, is_wanted);
        while let Some(chunk) = chunks.try_next().await? {
            add(chunk.partition, chunk.records)?;
        }
        drop(chunks);
        Ok(sorter.into_inner())
    }
}
