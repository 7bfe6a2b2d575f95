//! Sends the records of a point to a sink.
//!
//! ```text
//! marks, newest first ─┐
//!                      ├─▶ skip keys with a newer change ─▶ lists ─▶ concurrent calls of the sink
//! chunks of the backup ┘
//! ```
//!
//! Marks are read from the newest to the oldest. So the first change of a key is its final state, and only the hashes
//! of the keys stay in memory.

use std::collections::HashSet;
use std::pin::pin;

use annulus_types::record::{self, LIST_BYTES, Record};
use futures_util::future::{LocalBoxFuture, try_join};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::sync::{Semaphore, mpsc};

use crate::error::Error;
use crate::header::sha256;
use crate::mark::MarkReader;
use crate::model::{Backup, Mark, Part, Point};
use crate::repository::Repository;
use crate::storage::PARALLEL_REQUESTS;

/// A step of the backup ends with the part that reaches this size of keys and values.
const STEP_PART_BYTES: u64 = 64 * 1024 * 1024;
/// Maximum stored size of the marks of one step. A larger mark is a step of its own.
const STEP_MARK_BYTES: u64 = 2 * 1024 * 1024;
/// Maximum number of concurrent calls of the sink.
const SINK_SLOTS: usize = 8;
/// A list needs one slot for each started multiple of this size.
const SLOT_BYTES: usize = 2 * 1024 * 1024;

type Sink<'a> = &'a dyn Fn(Vec<Record>) -> LocalBoxFuture<'a, Result<(), Error>>;

/// The records that one call reads.
#[derive(Clone, Copy, Default)]
struct Selection<'a> {
    parts: &'a [Part],
    marks: &'a [Mark],
    prefix: &'a [u8],
    skips_deletions: bool,
}

impl Point {
    /// Returns the number of steps of a restore.
    pub fn steps(&self) -> u64 {
        self.selections().len() as u64
    }

    /// A restore that is resumed by another release depends on these steps, so their sizes must not change.
    fn selections(&self) -> Vec<Selection<'_>> {
        let (mut steps, mut bytes) = (Vec::new(), 0);
        let groups = self.backup.parts.split_inclusive(|part| {
            bytes = if bytes >= STEP_PART_BYTES { part.bytes } else { bytes.saturating_add(part.bytes) };
            bytes >= STEP_PART_BYTES
        });
        steps.extend(groups.map(|parts| Selection { parts, ..Selection::default() }));
        let mut rest = &self.marks[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |mark: &&Mark| {
                bytes += mark.stored_bytes;
                bytes <= STEP_MARK_BYTES
            };
            let (marks, later) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            steps.push(Selection { marks, ..Selection::default() });
            rest = later;
        }
        steps
    }
}

impl Repository {
    /// Sends the records of one step to the sink. Returns false if the point has no such step.
    ///
    /// The caller runs the steps 0, 1, 2 … in order, and may repeat the last one. A step has each key at most once,
    /// and calls the sink concurrently. Deadlines are converted to the remaining time at the point.
    pub async fn read_step(
        &self,
        point: &Point,
        step: u64,
        sink: impl AsyncFn(Vec<Record>) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let selection = usize::try_from(step).ok().and_then(|step| point.selections().get(step).copied());
        let Some(selection) = selection else { return Ok(false) };
        self.read(point, selection, &|list| sink(list).boxed_local()).await.map(|()| true)
    }

    /// Sends the final state of each existing key with this prefix to the sink, once, like [`Self::read_step`].
    ///
    /// This needs about 40 bytes of memory for each key with the prefix that the point's marks change.
    pub async fn read_prefix(
        &self,
        point: &Point,
        prefix: &[u8],
        sink: impl AsyncFn(Vec<Record>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let selection = Selection { parts: &point.backup.parts, marks: &point.marks, prefix, skips_deletions: true };
        self.read(point, selection, &|list| sink(list).boxed_local()).await
    }

    /// Returns whether a backup has a key with this prefix.
    pub async fn has_prefix(&self, backup: &Backup, prefix: &[u8]) -> Result<bool, Error> {
        let mut chunks = self.chunks(&backup.id, &backup.parts, prefix);
        while let Some(chunk) = chunks.try_next().await? {
            if chunk.records.iter().any(|record| record.key.bytes().starts_with(prefix)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn read(&self, point: &Point, selection: Selection<'_>, sink: Sink<'_>) -> Result<(), Error> {
        let (sender, mut receiver) = mpsc::channel(1);
        let lists = Lists { sender, clocks_ms: &point.clocks_ms, encoded: Vec::new(), bytes: 0 };
        let slots = &Semaphore::new(SINK_SLOTS);
        let admitted = pin!(stream::poll_fn(|context| receiver.poll_recv(context)).then(|list: Vec<u8>| async move {
            let needed = list.len().div_ceil(SLOT_BYTES).min(SINK_SLOTS) as u32;
            Ok((slots.acquire_many(needed).await, list))
        }));
        let consume = admitted.try_for_each_concurrent(None, |(slots, list)| async move {
            let result = sink(record::decode(list.into()).expect("this process encoded the list")).await;
            drop(slots);
            result
        });
        try_join(self.produce(point, selection, lists), consume).await.map(drop)
    }

    async fn produce(&self, point: &Point, selection: Selection<'_>, mut lists: Lists<'_>) -> Result<(), Error> {
        let Selection { parts, marks, prefix, skips_deletions } = selection;
        let has_prefix = |record: &Record| record.key.bytes().starts_with(prefix);
        let chain = point.backup.chain.as_ref().map_or("", |position| &position.chain);
        let mut changed = HashSet::new();
        let open = |mark: &Mark| MarkReader::open(self, chain, *mark, Some(point.clocks_ms.len()));
        let mut readers = stream::iter(marks.iter().rev()).map(open).buffered(PARALLEL_REQUESTS).enumerate();
        while let Some((position, reader)) = readers.next().await {
            let (mut reader, is_last) = (reader?, position + 1 == marks.len() && parts.is_empty());
            while let Some((partition, records)) = reader.next().await? {
                for record in records.into_iter().filter(has_prefix) {
                    let is_final =
                        if is_last { !contains(&changed, &record) } else { changed.insert(key_hash(&record)) };
                    if is_final && (record.content.is_some() || !skips_deletions) {
                        lists.push(partition, record).await;
                    }
                }
            }
        }
        let mut chunks = self.chunks(&point.backup.id, parts, prefix);
        let mut partition = None;
        while let Some(chunk) = chunks.try_next().await? {
            if partition.replace(chunk.partition) != Some(chunk.partition) {
                lists.flush().await;
            }
            for record in chunk.records.into_iter().filter(|it| has_prefix(it) && !contains(&changed, it)) {
                lists.push(chunk.partition, record).await;
            }
        }
        lists.flush().await;
        Ok(())
    }
}

/// Collects records into lists. It copies them, so that a small record does not keep a large response in memory.
struct Lists<'a> {
    sender: mpsc::Sender<Vec<u8>>,
    clocks_ms: &'a [u64],
    encoded: Vec<u8>,
    bytes: usize,
}

impl Lists<'_> {
    async fn push(&mut self, partition: u32, mut record: Record) {
        if let Some(deadline_ms) = record.content.as_mut().and_then(|content| content.deadline_ms.as_mut()) {
            *deadline_ms = deadline_ms.saturating_sub(self.clocks_ms[partition as usize]).max(1);
        }
        record.write(&mut self.encoded);
        self.bytes += record.bytes();
        if self.bytes >= LIST_BYTES {
            self.flush().await;
        }
    }

    async fn flush(&mut self) {
        if std::mem::take(&mut self.bytes) > 0 {
            // The receiver is dropped only together with this future.
            let _ = self.sender.send(std::mem::take(&mut self.encoded)).await;
            tokio::task::yield_now().await;
        }
    }
}

fn key_hash(record: &Record) -> [u8; 16] {
    *sha256(&[record.key.bytes()]).first_chunk().expect("a hash has 32 bytes")
}

fn contains(changed: &HashSet<[u8; 16]>, record: &Record) -> bool {
    !changed.is_empty() && changed.contains(&key_hash(record))
}
