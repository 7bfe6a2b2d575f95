//! A key as a reader of a backup gets it, and its conversion from a stored record.

use std::slice;

use annulus_types::keyspace_record::{Entry, KeyState, Origin, Row};
use annulus_types::record::{Content, Record};
use annulus_types::ring::partition_of;
use bytes::Bytes;

use crate::error::Error;
use crate::model::{Part, Point, Section};
use crate::names;
use crate::repository::Repository;

/// The keys that a read covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// The keys of `/v1`.
    Keys,
    /// A keyspace that [`Repository::find_keyspace`] has returned for the same point.
    Keyspace(Origin),
}

/// The state of a key that exists at a point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub version: u64,
    /// The remaining time at the point, at least 1.
    pub ttl_ms: Option<u64>,
    /// Only for a key of a keyspace.
    pub revisions: Option<Revisions>,
    pub value: Bytes,
}

/// The fields that only the keys of a keyspace have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revisions {
    pub create_revision: u64,
    pub mod_revision: u64,
    /// 0 without a lease.
    pub lease: i64,
}

/// A key and its state. The state is `None` if the key was deleted.
pub(crate) type Change = (Bytes, Option<Item>);

impl Point {
    /// Returns the part with this number. A partition without keyspaces has no part for them.
    pub(crate) fn part(&self, number: u32) -> &[Part] {
        self.backup.parts.iter().find(|part| part.partition == number).map_or(&[], slice::from_ref)
    }
}

impl Repository {
    /// Returns the number of the part that has a key, or the keyspace with this name.
    pub(crate) fn part_number(&self, point: &Point, section: Section, name: &[u8]) -> Result<u32, Error> {
        let partitions = u32::try_from(point.backup.moment.partitions.len()).ok().filter(|it| it.is_power_of_two());
        let partitions = partitions.ok_or_else(|| self.invalid(point, "its partitions are not a power of two"))?;
        Ok(partition_of(name, partitions).0 + if section == Section::Keys { 0 } else { partitions })
    }

    /// Converts a record of a part. Returns `None` for a summary or a lease.
    pub(crate) fn change(&self, point: &Point, part: u32, record: Record) -> Result<Option<Change>, Error> {
        if let (Section::Keys, partition) = Section::of_part(part, point.clocks_ms.len()) {
            let clock_ms = point.clocks_ms[partition as usize];
            let item = record.content.map(|Content { version, deadline_ms, value }| {
                let ttl_ms = deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(clock_ms).max(1));
                Item { version, ttl_ms, revisions: None, value }
            });
            return Ok(Some((record.key.bytes().clone(), item)));
        }
        let (_, Entry::Row(Row::Key { key, state })) = self.keyspace_entry(point, &record)? else { return Ok(None) };
        let item = state.map(|KeyState { create_revision, mod_revision, version, lease, value }| Item {
            version,
            ttl_ms: None,
            revisions: Some(Revisions { create_revision, mod_revision, lease }),
            value,
        });
        Ok(Some((key, item)))
    }

    pub(crate) fn keyspace_entry(&self, point: &Point, record: &Record) -> Result<(Origin, Entry), Error> {
        Entry::decode(record).map_err(|_| self.invalid(point, "the backup or its marks have an invalid record"))
    }

    fn invalid(&self, point: &Point, reason: &str) -> Error {
        self.storage.damaged(&names::manifest(&point.backup.name, &point.backup.id), reason)
    }
}

/// Returns the key of the record that stores this key of a keyspace. `key` has a valid length.
pub(crate) fn row_key(origin: &Origin, key: &[u8]) -> Bytes {
    Entry::Row(Row::Key { key: Bytes::copy_from_slice(key), state: None }).encode(origin).key.bytes().clone()
}
