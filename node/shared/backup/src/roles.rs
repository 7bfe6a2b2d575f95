//! The log of switchovers and promotions in a repository. Stores that share only the bucket agree through it.
//!
//! ```text
//!  closing ─▶ hand-over ─▶ promotion        each entry is an object with the next number, and only one writer can create it
//!     └───────────┴─▶ cancel
//! ```
//!
//! # Invariants
//!
//! - A writer appends only to the log that it has read completely. So of a cancellation and a promotion, the second one sees the first.
//! - An entry precedes its effect: no standby is promoted, and no primary opens again, before the entry exists.
//!
//! # Why a promotion has a version
//!
//! A replaced store can become the primary again through another repository. Its own promotion then has a higher version, which
//! makes the old entry obsolete.

use annulus_types::record::{self, LIST_BYTES, Record};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::frame::Reader;
use crate::names::{self, ROLES};
use crate::repository::Repository;

const FIRST_READ_BYTES: u64 = 64 * 1024;

/// An entry of the log. It is stored as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleEntry {
    /// Random, so that a writer recognises its own entry.
    pub id: String,
    /// The primary.
    pub store: String,
    /// Unix time of the entry.
    pub time_ms: u64,
    #[serde(flatten)]
    pub event: RoleEvent,
}

/// The step that an entry records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum RoleEvent {
    /// The primary begins to stop its writes, in this run.
    Closing {
        run: u64,
    },
    /// The point with this highest version has all writes of the primary. The entry also has the held locks.
    HandOver {
        version: u64,
        point_ms: u64,
    },
    /// The primary accepts writes again.
    Cancel,
    Promotion(Promotion),
}

/// A standby has replaced the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    pub successor: String,
    /// The versions of the old primary are lower, and those of the successor are higher.
    pub version: u64,
    /// Unix time of the promoted point.
    pub point_ms: u64,
    /// The number of the hand-over, if the point has all writes.
    pub hand_over: Option<u64>,
}

/// The entries that this process has read.
#[derive(Debug)]
pub struct RoleLog {
    repository: Repository,
    entries: Vec<RoleEntry>,
}

impl RoleLog {
    /// Reads the log.
    pub async fn read(repository: &Repository) -> Result<Self, Error> {
        let mut log = Self { repository: repository.clone(), entries: Vec::new() };
        log.refresh().await.map(|()| log)
    }

    /// Reads the new entries.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        let objects = self.repository.storage.list(ROLES).await?;
        let last = objects.iter().filter_map(|object| names::parse_role(&object.name)).max().unwrap_or_default();
        // The log was deleted, so the next writer starts with a number that this process has already read.
        if last < self.entries.len() as u64 {
            self.entries.clear();
        }
        while (self.entries.len() as u64) < last {
            self.read_next().await?;
        }
        Ok(())
    }

    /// Returns the last entry about a primary, with its number.
    pub fn last_of(&self, store: &str) -> Option<(u64, &RoleEntry)> {
        self.entries
            .iter()
            .enumerate()
            .rfind(|(_, entry)| entry.store == store)
            .map(|(at, entry)| (at as u64 + 1, entry))
    }

    /// Whether the log has the start of the switchover that has closed a store in this run.
    pub fn has_closing(&self, store: &str, run: u64) -> bool {
        self.entries.iter().any(|entry| entry.store == store && entry.event == RoleEvent::Closing { run })
    }

    /// Returns all promotions with their entries, oldest first.
    pub fn promotions(&self) -> impl DoubleEndedIterator<Item = (&RoleEntry, &Promotion)> {
        self.entries
            .iter()
            .filter_map(|it| if let RoleEvent::Promotion(found) = &it.event { Some((it, found)) } else { None })
    }

    /// Returns the promotion that has replaced a store which had this version.
    pub fn replacement(&self, store: &str, version: u64) -> Option<(&RoleEntry, &Promotion)> {
        self.promotions().find(|(entry, promotion)| entry.store == store && promotion.version > version)
    }

    /// Appends an entry. Returns false if another writer was first. The log then has that entry.
    pub async fn append(
        &mut self,
        store: &str,
        time_ms: u64,
        event: RoleEvent,
        locks: &[Record],
    ) -> Result<bool, Error> {
        let entry = RoleEntry { id: names::random_id(), store: store.to_owned(), time_ms, event };
        let codec = self.repository.codec(names::role(self.entries.len() as u64 + 1));
        let (mut object, mut list) = (codec.encode_json(&entry), Vec::new());
        for (at, lock) in locks.iter().enumerate() {
            lock.write(&mut list);
            if list.len() >= LIST_BYTES || at + 1 == locks.len() {
                object.extend(codec.encode(object.len() as u64, &std::mem::take(&mut list)));
            }
        }
        // An empty frame is the end, so that a reader detects a truncated entry.
        object.extend(codec.encode(object.len() as u64, &[]));
        self.repository.storage.put_if_absent(&codec.name, object.into()).await?;
        self.read_next().await?;
        Ok(self.entries.last() == Some(&entry))
    }

    /// Returns the lists of locks in the entry with this number.
    pub async fn locks(&self, number: u64) -> Result<Vec<Vec<Record>>, Error> {
        let (mut reader, mut lists) = (self.open(number).await?.1, Vec::new());
        loop {
            let frame = reader.next().await?;
            if frame.is_empty() {
                return reader.expect_end().map(|()| lists);
            }
            lists.push(record::decode(frame).map_err(|_| reader.damaged("a list of locks is invalid"))?);
        }
    }

    async fn read_next(&mut self) -> Result<(), Error> {
        let (entry, _) = self.open(self.entries.len() as u64 + 1).await?;
        self.entries.push(entry);
        Ok(())
    }

    async fn open(&self, number: u64) -> Result<(RoleEntry, Reader), Error> {
        let name = names::role(number);
        let reader = self.repository.reader(name.clone(), FIRST_READ_BYTES).await?;
        let mut reader = reader.ok_or_else(|| self.repository.storage.missing(&name))?;
        Ok((reader.next_json().await?, reader))
    }
}
