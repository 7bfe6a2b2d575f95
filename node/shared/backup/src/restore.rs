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

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::pin::pin;

use annulus_types::keyspace_record::{Entry, Origin, SUMMARY_PREFIX, Summary};
use annulus_types::record::{self, LIST_BYTES, Record};
use futures_util::future::{LocalBoxFuture, try_join};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use tokio::sync::{Semaphore, mpsc};

use crate::error::Error;
use crate::header::sha256;
use crate::model::{Backup, Mark, Part, Point, Section};
use crate::names;
use crate::repository::Repository;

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
    section: Section,
    parts: &'a [Part],
    marks: &'a [Mark],
    prefix: &'a [u8],
    skips_deletions: bool,
}

impl Backup {
    pub(crate) fn parts_of(&self, section: Section) -> &[Part] {
        let (keys, keyspaces) = self.parts.split_at(self.moment.partitions.len());
        if section == Section::Keys { keys } else { keyspaces }
    }
}

impl Point {
    /// Returns the number of steps of a restore.
    pub fn steps(&self) -> u64 {
        self.selections(Section::Keys).len() as u64
    }

    /// Returns the number of steps that restore keyspaces.
    pub fn keyspace_steps(&self) -> u64 {
        self.selections(Section::Keyspaces).len() as u64
    }

    fn step(&self, section: Section, step: u64) -> Option<Selection<'_>> {
        self.selections(section).get(usize::try_from(step).ok()?).copied()
    }

    /// Selects the final state of each existing record with a prefix.
    fn final_state<'a>(&'a self, section: Section, prefix: &'a [u8]) -> Selection<'a> {
        Selection { section, parts: self.backup.parts_of(section), marks: &self.marks, prefix, skips_deletions: true }
    }

    /// A restore that is resumed by another release depends on these steps, so their sizes must not change.
    fn selections(&self, section: Section) -> Vec<Selection<'_>> {
        let (mut steps, mut bytes) = (Vec::new(), 0);
        let groups = self.backup.parts_of(section).split_inclusive(|part| {
            bytes = if bytes >= STEP_PART_BYTES { part.bytes } else { bytes.saturating_add(part.bytes) };
            bytes >= STEP_PART_BYTES
        });
        steps.extend(groups.map(|parts| Selection { section, parts, ..Selection::default() }));
        let mut rest = &self.marks[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |mark: &&Mark| {
                bytes += mark.stored_bytes;
                bytes <= STEP_MARK_BYTES
            };
            let (marks, later) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            steps.push(Selection { section, marks, ..Selection::default() });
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
        let Some(selection) = point.step(Section::Keys, step) else { return Ok(false) };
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
        let selection = point.final_state(Section::Keys, prefix);
        self.read(point, selection, &|list| sink(list).boxed_local()).await
    }

    /// Returns the keyspaces that exist at a point. This reads all marks of the point.
    pub async fn keyspaces(&self, point: &Point) -> Result<BTreeMap<Origin, Summary>, Error> {
        let found = RefCell::new(BTreeMap::new());
        let add = async |records: Vec<Record>| {
            for record in records {
                if let Ok((origin, Entry::Summary(Some(summary)))) = Entry::decode(&record) {
                    found.borrow_mut().insert(origin, summary);
                }
            }
            Ok(())
        };
        if point.keyspaces > 0 {
            self.read(point, point.final_state(Section::Keyspaces, SUMMARY_PREFIX), &|list| add(list).boxed_local())
                .await?;
        }
        if found.borrow().len() as u64 != point.keyspaces {
            let manifest = names::manifest(&point.backup.name, &point.backup.id);
            return Err(self
                .storage
                .damaged(&manifest, "the backup and its marks do not have the keyspaces of their moment"));
        }
        Ok(found.take())
    }

    /// Like [`Self::read_step`], but sends the rows of one keyspace, or of all. Each call of the sink has one origin.
    ///
    /// The caller must skip the origins that [`Self::keyspaces`] does not return, because they were deleted later.
    pub async fn read_keyspace_step(
        &self,
        point: &Point,
        step: u64,
        only: Option<&Origin>,
        sink: impl AsyncFn(Origin, Vec<Record>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(selection) = point.step(Section::Keyspaces, step) else { return Ok(()) };
        let send = async |records: Vec<Record>| {
            let mut lists = BTreeMap::<Origin, Vec<Record>>::new();
            for record in records {
                let manifest = || names::manifest(&point.backup.name, &point.backup.id);
                let invalid = |_| self.storage.damaged(&manifest(), "the backup or its marks have an invalid record");
                if let (origin, Entry::Row(_)) = Entry::decode(&record).map_err(invalid)? {
                    lists.entry(origin).or_default().push(record);
                }
            }
            for (origin, rows) in lists {
                sink(origin, rows).await?;
            }
            Ok(())
        };
        let prefix = only.map(Origin::prefix).unwrap_or_default();
        self.read(point, Selection { prefix: &prefix, ..selection }, &|list| send(list).boxed_local()).await
    }

    /// Returns whether a backup has a key with this prefix.
    pub async fn has_prefix(&self, backup: &Backup, prefix: &[u8]) -> Result<bool, Error> {
        let mut chunks = self.chunks(&backup.id, backup.parts_of(Section::Keys), prefix);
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
        let Selection { section, parts, marks, prefix, skips_deletions } = selection;
        let has_prefix = |record: &Record| record.key.bytes().starts_with(prefix);
        let mut changed = HashSet::new();
        let mut readers = self.newest_first(point, marks).enumerate();
        while let Some((position, reader)) = readers.next().await {
            let (mut reader, is_last) = (reader?, position + 1 == marks.len() && parts.is_empty());
            while let Some((partition, records)) = reader.next().await? {
                if Section::of_part(partition, point.clocks_ms.len()).0 != section {
                    continue;
                }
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
    async fn push(&mut self, part: u32, mut record: Record) {
        let (_, partition) = Section::of_part(part, self.clocks_ms.len());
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

pub(crate) fn key_hash(record: &Record) -> [u8; 16] {
    *sha256(&[record.key.bytes()]).first_chunk().expect("a hash has 32 bytes")
}

fn contains(changed: &HashSet<[u8; 16]>, record: &Record) -> bool {
    !changed.is_empty() && changed.contains(&key_hash(record))
}
