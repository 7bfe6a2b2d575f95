//! The security policy, as a second record of the map group. A change of it does not raise the epoch of the map.
//!
//! ```text
//!  Replace ─entry─▶ fence is not older than the map's, and `base` is the current version ─▶ record
//!  every member ─ stamp of its copy ─▶ leader ─▶ the policy, if it differs
//! ```
//!
//! The core never reads the document.

use bytes::Bytes;

use crate::codec::{Codec, Reader, Result, Writer, encodings};

/// Format level from which a store can have a policy.
pub const POLICY_LEVEL: u16 = 5;
/// The format level from which clients can select a keyspace by its name, and certificates can belong to a keyspace.
pub const NAMED_KEYSPACE_LEVEL: u16 = 14;
/// Version of the encoding.
const FORMAT: u8 = 1;

/// A version of the policy. The default, version 0, means that the store has none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    stamp: Stamp,
    document: Bytes,
}

/// Identifies a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stamp {
    /// Rises with each change.
    pub version: u64,
    /// CRC-32 of the document. A recovery can lose a version, and its number can then be used again.
    pub checksum: u32,
}

/// A request to replace the policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replace {
    /// Operator fence of the sender; `None` for a member.
    pub fence: Option<u64>,
    /// The version that it replaces.
    pub base: u64,
    /// The new record, with a higher version.
    pub record: Record,
}

/// The result of a [`Replace`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The store has the new record.
    Replaced,
    /// The store has this other version.
    Conflict(u64),
    /// The map has this higher operator fence.
    StaleFence(u64),
}

impl Record {
    /// Creates a record and computes its checksum.
    pub fn new(version: u64, document: Bytes) -> Self {
        Self { stamp: Stamp { version, checksum: crc32fast::hash(&document) }, document }
    }

    /// Returns the version and the checksum.
    pub fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// Returns the serialized policy.
    pub fn document(&self) -> &Bytes {
        &self.document
    }

    /// Encodes `format:u8 version:u64 document:bytes`.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(16 + self.document.len());
        Self::write(&mut writer, self);
        writer.finish()
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "policy");
        let record = Self::read(&mut reader)?;
        reader.end()?;
        Ok(record)
    }
}

impl Codec for Record {
    fn write(writer: &mut Writer, record: &Self) {
        writer.u8(FORMAT);
        writer.u64(record.stamp.version);
        writer.bytes(&record.document);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        reader.version(FORMAT)?;
        Ok(Self::new(reader.u64()?, reader.bytes()?))
    }
}

impl Replace {
    /// Returns the result of applying this request to `current`. A retry of a successful request succeeds again.
    pub(super) fn outcome(&self, current: &Record, highest_fence: u64) -> Outcome {
        let version = current.stamp.version;
        if self.record == *current {
            Outcome::Replaced
        } else if self.fence.is_some_and(|fence| fence < highest_fence) {
            Outcome::StaleFence(highest_fence)
        } else if self.base == version && self.record.stamp.version > version {
            Outcome::Replaced
        } else {
            Outcome::Conflict(version)
        }
    }
}

encodings! {
    struct Stamp { version: u64, checksum: u32 }
    struct Replace { fence: Option<u64>, base: u64, record: Record }
    enum Outcome {
        1 => Replaced,
        2 => Conflict(version: u64),
        3 => StaleFence(highest: u64),
    }
}
