//! The identity file: the volume's member, its cluster, and a progress mark for each lane. It is synced independently
//! of all other files.
//!
//! The marks detect data loss. A lane whose files are behind its mark has lost acknowledged state. The identity is
//! created before any lane, so lanes without an identity also indicate a loss.
//!
//! # Invariants
//!
//! No volume votes if its state is older than the marks in its identity file.

use std::sync::{Arc, Mutex, PoisonError};

use annulus_core::codec::{self, Reader, Writer};
use annulus_core::id::{ClusterId, MemberId};
use bytes::Bytes;

use super::disk::Disk;
use super::error::{Error, Result};
use super::volume::LANE_PREFIX;

pub(super) const FILE: &str = "identity";
const UNFINISHED: &str = "identity.new";
const MAGIC: &[u8; 8] = b"ANNULUS\0";
const VERSION: u16 = 1;
/// Magic, version, body length, and a checksum of everything else. This envelope is the same in all versions.
const HEADER_BYTES: usize = 8 + 2 + 4 + 4;

/// A position that a lane is known to have reached durably.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// The number of its last checkpoint.
    pub checkpoint: u64,
    /// The WAL segment that was written to.
    pub segment: u64,
    /// The last record that was durable there.
    pub sequence: u64,
}

/// The content of the identity file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub member: MemberId,
    pub name: String,
    /// Number of lanes. It is fixed at creation, because it determines the lane of each group.
    pub lanes: u32,
    /// The cluster, once the member belongs to one.
    pub cluster: Option<ClusterId>,
    /// One per lane; `None` until the lane was opened for the first time.
    pub marks: Vec<Option<Mark>>,
}

impl Identity {
    /// A member that belongs to no cluster yet.
    pub fn new(member: MemberId, name: String, lanes: u32) -> Self {
        Self { member, name, lanes, cluster: None, marks: vec![None; lanes as usize] }
    }

    fn encode(&self) -> Bytes {
        let mut body = Writer::with_capacity(128);
        body.u64(self.member.get());
        body.bytes(self.name.as_bytes());
        body.u32(self.lanes);
        body.option(self.cluster, |writer, cluster| writer.raw(&cluster.0));
        body.list(&self.marks, |writer, mark| {
            writer.option(*mark, |writer, mark| {
                writer.u64(mark.checkpoint);
                writer.u64(mark.segment);
                writer.u64(mark.sequence);
            });
        });
        let body = body.finish();
        let mut writer = Writer::with_capacity(HEADER_BYTES + body.len());
        writer.raw(MAGIC);
        writer.u16(VERSION);
        writer.bytes(&body);
        let checksum = crc32fast::hash(writer.written());
        writer.u32(checksum);
        writer.finish()
    }

    fn decode(bytes: Bytes, file: &str) -> Result<Self> {
        let corrupt =
            |error: codec::Error| Error::Corrupt { file: file.to_owned(), offset: 0, reason: error.to_string() };
        let (version, body) = open_envelope(bytes).map_err(corrupt)?;
        if version > VERSION {
            return Err(Error::NewerFormat {
                file: file.to_owned(),
                found: u32::from(version),
                known: u32::from(VERSION),
            });
        }
        Self::decode_body(body).map_err(corrupt)
    }

    fn decode_body(body: Bytes) -> codec::Result<Self> {
        let mut reader = Reader::new(body, "identity");
        let member = MemberId::new(reader.u64()?).ok_or_else(|| reader.out_of_range())?;
        let name = reader.text()?;
        let lanes = reader.u32()?;
        let cluster = reader.option(|reader| {
            let id = reader.raw(16)?;
            id[..].try_into().map(ClusterId).map_err(|_| reader.out_of_range())
        })?;
        let marks = reader.list(|reader| {
            reader.option(|reader| {
                Ok(Mark { checkpoint: reader.u64()?, segment: reader.u64()?, sequence: reader.u64()? })
            })
        })?;
        if lanes == 0 || marks.len() != lanes as usize {
            return Err(reader.out_of_range());
        }
        reader.end()?;
        Ok(Self { member, name, lanes, cluster, marks })
    }
}

/// Verifies the checksum of an identity file, and returns its version and body.
fn open_envelope(bytes: Bytes) -> codec::Result<(u16, Bytes)> {
    let checked = bytes.len().saturating_sub(4);
    let mut reader = Reader::new(bytes.clone(), "identity");
    if reader.raw(MAGIC.len())? != MAGIC[..] {
        return Err(reader.out_of_range());
    }
    let version = reader.u16()?;
    let body = reader.bytes()?;
    let checksum = reader.u32()?;
    reader.end()?;
    if crc32fast::hash(&bytes[..checked]) != checksum {
        return Err(codec::Error::Checksum);
    }
    Ok((version, body))
}

/// The identity in memory and on disk; lanes share it.
#[derive(Debug)]
pub struct IdentityFile {
    disk: Arc<dyn Disk>,
    identity: Mutex<Identity>,
}

impl IdentityFile {
    /// Reads a volume's identity; `None` when it has none, and no lane either.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Option<Self>> {
        let shown = disk.path(FILE);
        let error = |operation, source| Error::io(operation, shown.clone(), source);
        if !disk.exists(FILE).map_err(|source| error("look for", source))? {
            let names = disk.list("").map_err(|source| error("list the directory of", source))?;
            let lane = names.iter().find_map(|name| name.strip_prefix(LANE_PREFIX)?.parse().ok());
            let reason = format!("the volume has lanes, but `{shown}` is missing");
            return lane.map_or(Ok(None), |lane| Err(Error::LostState { lane, reason }));
        }
        let file = disk.open(FILE).map_err(|source| error("open", source))?;
        let length = file.len().map_err(|source| error("measure", source))?;
        if length > 1 << 20 {
            return Err(Error::Corrupt { file: shown, offset: 0, reason: format!("it is too large ({length} bytes)") });
        }
        let mut bytes = vec![0; usize::try_from(length).expect("a mebibyte fits into memory")];
        file.read_at(0, &mut bytes).map_err(|source| error("read", source))?;
        let identity = Identity::decode(bytes.into(), &shown)?;
        Ok(Some(Self { disk, identity: Mutex::new(identity) }))
    }

    /// Gives an empty volume its identity, durably.
    pub fn create(disk: Arc<dyn Disk>, identity: Identity) -> Result<Self> {
        store(&*disk, &identity)?;
        Ok(Self { disk, identity: Mutex::new(identity) })
    }

    /// Returns a copy of the current identity.
    pub fn get(&self) -> Identity {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stores a lane's mark durably. A mark never decreases.
    pub fn set_mark(&self, lane: u32, mark: Mark) -> Result<()> {
        self.change(|identity| {
            let place = &mut identity.marks[lane as usize];
            *place = (*place).max(Some(mark));
        })
    }

    /// Stores the member's cluster id durably.
    ///
    /// # Panics
    /// When it belongs to another one already.
    pub fn set_cluster(&self, cluster: ClusterId) -> Result<()> {
        self.change(|identity| {
            assert!(identity.cluster.is_none_or(|known| known == cluster), "a member never changes its cluster");
            identity.cluster = Some(cluster);
        })
    }

    fn change(&self, change: impl FnOnce(&mut Identity)) -> Result<()> {
        let mut identity = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changed = identity.clone();
        change(&mut changed);
        if changed != *identity {
            store(&*self.disk, &changed)?;
            *identity = changed;
        }
        Ok(())
    }
}

/// Replaces the file atomically.
fn store(disk: &dyn Disk, identity: &Identity) -> Result<()> {
    let error = |operation, source| Error::io(operation, disk.path(FILE), source);
    let bytes = identity.encode();
    let file = disk.create(UNFINISHED).map_err(|source| error("create the temporary copy of", source))?;
    file.set_len(0).map_err(|source| error("truncate the temporary copy of", source))?;
    file.write_at(0, &bytes).map_err(|source| error("write the temporary copy of", source))?;
    file.sync_data().map_err(|source| error("sync the temporary copy of", source))?;
    disk.rename(UNFINISHED, FILE).map_err(|source| error("replace", source))?;
    disk.sync_directory("").map_err(|source| error("sync the directory of", source))
}
