//! Reads the records that take a standby from its point to a later one.

use std::collections::{BTreeMap, HashSet};

use annulus_types::keyspace::Name;
use annulus_types::keyspace_record::{Entry, Origin, Summary};
use annulus_types::record::Record;
use futures_util::stream::{LocalBoxStream, iter};
use futures_util::{StreamExt, TryStreamExt};

use crate::error::Error;
use crate::mark::MarkReader;
use crate::model::{Audience, Backup, Mark, Moment, Point, Section};
use crate::names;
use crate::repository::Repository;
use crate::restore::key_hash;

/// The place of a point in a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    pub store: String,
    /// Empty for a backup without a chain.
    pub chain: String,
    pub number: u64,
    pub time_ms: u64,
    /// The highest version of any partition. It orders the points of a store and of its successors.
    pub version: u64,
}

/// The reason why a standby needs a full backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    FirstCopy,
    /// Another standby was promoted.
    NewPrimary,
    /// The archiver has restarted, or the next marks are deleted.
    Gap,
    /// The archiver has written the standby's mark again, with a later moment.
    MarkReplaced,
    /// The next mark is damaged.
    Damage,
    /// A keyspace of the standby differs from its summary.
    Mismatch,
}

/// The way to a later point: some marks, or a full backup with the marks after it.
#[derive(Debug)]
pub struct Advance {
    pub position: Position,
    /// Time by which the primary's clocks have advanced at least.
    pub elapsed_ms: u64,
    pub(crate) moment: Moment,
    repository: Repository,
    /// Oldest first.
    marks: Vec<Mark>,
    full: Option<(Point, Cause)>,
    /// Whether the earlier point can have keyspaces.
    had_keyspaces: bool,
}

/// A keyspace at the new point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedKeyspace {
    pub origin: Origin,
    /// `None` if it was deleted.
    pub summary: Option<Summary>,
    /// Whether it replaces another keyspace with its name.
    pub is_new: bool,
}

/// The last change of each record in the marks of an [`Advance`].
pub struct Changes<'a> {
    advance: &'a Advance,
    /// The marks that are not opened yet.
    earlier: &'a [Mark],
    reader: Option<MarkReader>,
    /// Hashes of the keys so far, for each section.
    seen: [HashSet<[u8; 16]>; 2],
}

impl Advance {
    /// `before` is the moment that precedes the marks.
    pub(crate) async fn of_marks(
        repository: &Repository,
        chain: &str,
        before: &Moment,
        marks: Vec<Mark>,
    ) -> Result<Self, Error> {
        let last = *marks.last().expect("an advance has marks");
        let reader = MarkReader::open(repository, chain, last, Some(before.partitions.len())).await?;
        let moment = reader.moment;
        if moment.store != before.store {
            let name = names::mark(chain, last.number, last.time_ms);
            return Err(repository.storage.damaged(&name, &format!("it is of another store, {}", moment.store)));
        }
        // A partition without a leader loses time. The lowest difference lets no key expire early.
        let clocks = moment.partitions.iter().zip(&before.partitions);
        let elapsed_ms = clocks.map(|(new, old)| new.clock_ms.saturating_sub(old.clock_ms)).min().unwrap_or_default();
        let position = position(&moment, chain, last.number);
        Ok(Self {
            position,
            elapsed_ms,
            moment,
            repository: repository.clone(),
            marks,
            full: None,
            had_keyspaces: before.keyspaces() > 0,
        })
    }

    pub(crate) async fn of_point(
        repository: &Repository,
        point: Point,
        after: Option<&Position>,
        cause: Cause,
    ) -> Result<Self, Error> {
        let (chain, number) = point.backup.chain.as_ref().map_or(("", 0), |it| (it.chain.as_str(), it.number));
        let (moment, number) = match point.marks.last() {
            Some(last) => (MarkReader::open(repository, chain, *last, None).await?.moment, last.number),
            None => (point.backup.moment.clone(), number),
        };
        // The comparison corrects each deadline, so a wrong time only causes more writes.
        let elapsed_ms = after.map_or(0, |after| moment.time_ms.saturating_sub(after.time_ms).min(u32::MAX.into()));
        let (position, marks) = (position(&moment, chain, number), point.marks.clone());
        Ok(Self {
            position,
            elapsed_ms,
            moment,
            repository: repository.clone(),
            marks,
            full: Some((point, cause)),
            had_keyspaces: true,
        })
    }

    /// Returns the full backup, if the advance needs one.
    pub fn backup(&self) -> Option<(&Backup, Cause)> {
        self.full.as_ref().map(|(point, cause)| (&point.backup, *cause))
    }

    /// Returns the number of the primary's partitions.
    pub fn partitions(&self) -> usize {
        self.moment.partitions.len()
    }

    /// Returns the audience of the primary at the new point.
    pub fn audience(&self) -> &Audience {
        &self.moment.audience
    }

    /// Returns the number of marks.
    pub fn marks(&self) -> usize {
        self.marks.len()
    }

    /// Returns all keyspaces if there is a full backup, and otherwise those that the marks change.
    pub async fn keyspaces(&self) -> Result<BTreeMap<Name, ChangedKeyspace>, Error> {
        let mut found = BTreeMap::<Name, ChangedKeyspace>::new();
        if let Some((point, _)) = &self.full {
            for (origin, summary) in self.repository.keyspaces(point).await? {
                found.insert(origin.name.clone(), ChangedKeyspace { origin, summary: Some(summary), is_new: false });
            }
            return Ok(found);
        }
        let mut changes = self.changes();
        while (self.had_keyspaces || self.moment.keyspaces() > 0)
            && let Some(records) = changes.next_of(|section| section == Section::Keyspaces).await?
        {
            for record in records.1 {
                let (origin, Entry::Summary(summary)) = self.entry(&record)? else { continue };
                let new = ChangedKeyspace { origin, summary, is_new: false };
                let known = found.entry(new.origin.name.clone()).or_insert_with(|| new.clone());
                // The ids of a name only rise, and the marks have all rows of a new one.
                if known.origin != new.origin {
                    let last = if new.origin.id > known.origin.id { new } else { known.clone() };
                    *known = ChangedKeyspace { is_new: true, ..last };
                }
            }
        }
        Ok(found)
    }

    /// Decodes a record of [`Section::Keyspaces`].
    pub fn entry(&self, record: &Record) -> Result<(Origin, Entry), Error> {
        let object = self.backup().map_or_else(
            || names::mark(&self.position.chain, self.position.number, self.position.time_ms),
            |(backup, _)| names::manifest(&backup.name, &backup.id),
        );
        Entry::decode(record).map_err(|_| self.repository.storage.damaged(&object, "a record is invalid"))
    }

    /// Starts to read the marks.
    pub fn changes(&self) -> Changes<'_> {
        Changes { advance: self, earlier: &self.marks, reader: None, seen: Default::default() }
    }

    /// Returns the records of the full backup that are in this part and have this prefix. A deadline is the remaining time.
    pub fn records<'a>(&'a self, part: u32, prefix: &'a [u8]) -> LocalBoxStream<'a, Result<Record, Error>> {
        let Some((point, _)) = &self.full else { return iter([]).boxed_local() };
        let chunks = self.repository.chunks(&point.backup.id, point.part(part), prefix);
        let records = chunks.map_ok(move |chunk| {
            let records = chunk.records.into_iter().filter(move |record| record.key.bytes().starts_with(prefix));
            iter(records.map(move |record| Ok(self.with_remaining_time(part, record))))
        });
        records.try_flatten().boxed_local()
    }

    fn with_remaining_time(&self, part: u32, mut record: Record) -> Record {
        let (_, partition) = Section::of_part(part, self.partitions());
        if let Some(deadline_ms) = record.content.as_mut().and_then(|content| content.deadline_ms.as_mut()) {
            *deadline_ms = deadline_ms.saturating_sub(self.moment.partitions[partition as usize].clock_ms).max(1);
        }
        record
    }
}

impl Changes<'_> {
    /// Returns the next records. A deadline is the remaining time at the new point.
    pub async fn next(&mut self) -> Result<Option<(Section, Vec<Record>)>, Error> {
        self.next_of(|_| true).await
    }

    /// Whether the marks change a record. Call it after the last [`Self::next`].
    pub fn contains(&self, section: Section, record: &Record) -> bool {
        let seen = &self.seen[section as usize];
        !seen.is_empty() && seen.contains(&key_hash(record))
    }

    /// Reads the marks from the newest to the oldest, so the first change of a key is its final state.
    async fn next_of(&mut self, is_wanted: fn(Section) -> bool) -> Result<Option<(Section, Vec<Record>)>, Error> {
        let Advance { repository, position, full, .. } = self.advance;
        loop {
            let Some(reader) = &mut self.reader else {
                let Some(mark) = self.earlier.split_off_last() else { return Ok(None) };
                let partitions = Some(self.advance.partitions());
                self.reader = Some(MarkReader::open(repository, &position.chain, *mark, partitions).await?);
                continue;
            };
            let Some((part, mut records)) = reader.next().await? else {
                self.reader = None;
                continue;
            };
            let (section, _) = Section::of_part(part, self.advance.partitions());
            if !is_wanted(section) {
                continue;
            }
            match self.earlier.is_empty() && full.is_none() {
                true => records.retain(|record| !self.contains(section, record)),
                false => records.retain(|record| self.seen[section as usize].insert(key_hash(record))),
            }
            let records = records.into_iter().map(|record| self.advance.with_remaining_time(part, record));
            return Ok(Some((section, records.collect())));
        }
    }
}

fn position(moment: &Moment, chain: &str, number: u64) -> Position {
    let (store, chain) = (moment.store.clone(), chain.to_owned());
    Position { store, chain, number, time_ms: moment.time_ms, version: moment.highest_version() }
}
