//! Three small files on the volume. `map` is the newest map, which the member needs to find its peers after a restart.
//! `recovery` records whether the member may follow that map, or is paused for a recovery. `policy` is the copy of the
//! policy.
//!
//! ```text
//! file := magic[8], crc32:u32 of the content, content
//! ```

use std::path::Path;

use annulus_core::codec::{self, Codec, Reader, Writer};
use annulus_core::map::{Map, policy};
use annulus_core::recovery::Phase;
use annulus_storage::Disk;
use bytes::Bytes;

const MAP: File = File { name: "map", magic: b"ANNUMAP\0" };
const RECOVERY: File = File { name: "recovery", magic: b"ANNUREC\0" };
const POLICY: File = File { name: "policy", magic: b"ANNUPOL\0" };
/// An empty file that exists while a group has only one voter. It is read only if `map` is the damaged file.
const SINGLE_COPIES: &str = "single-copies";
const HEADER_BYTES: usize = 12;

/// An error while reading or writing one of these files.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file can't be read or written.
    #[error("cannot {operation} `{file}`")]
    Io { operation: &'static str, file: String, source: std::io::Error },
    /// The file was written by a newer version.
    #[error("`{file}`: start a newer node on this volume")]
    NewerFormat {
        file: String,
        /// Has the found and the supported version.
        source: codec::Error,
    },
    /// The file is corrupt.
    #[error("`{file}` is damaged")]
    Damaged { file: String, source: codec::Error },
}

/// Reads the map. Returns `None` if the file does not exist.
pub fn read(disk: &dyn Disk) -> Result<Option<Map>, Error> {
    MAP.read(disk, Map::decode)
}

/// Whether the volume, which may be open, belongs to a store with only one copy of some data.
pub fn is_irreplaceable(data: &Path) -> bool {
    let read = || Map::decode(MAP.content(std::fs::read(data.join(MAP.name)).ok()?.into()).ok()?).ok();
    read().map_or_else(|| data.join(SINGLE_COPIES).exists(), |map| has_single_copies(&map))
}

/// Whether a group has only one voter. This is also the case for some time after the number of replicas was raised from one.
fn has_single_copies(map: &Map) -> bool {
    map.groups().filter_map(|group| map.group(group)).any(|(voters, _)| voters.len() == 1)
}

/// Replaces the map atomically and durably.
pub fn write(disk: &dyn Disk, map: &Map) -> Result<(), Error> {
    let io = |operation| move |source| Error::Io { operation, file: disk.path(SINGLE_COPIES), source };
    // The map's write syncs the directory.
    match (has_single_copies(map), disk.exists(SINGLE_COPIES).map_err(io("look for"))?) {
        (true, false) => drop(disk.create(SINGLE_COPIES).map_err(io("create"))?),
        (false, true) => disk.remove(SINGLE_COPIES).map_err(io("remove"))?,
        _ => {}
    }
    MAP.write(disk, &map.encode())
}

/// Reads the member's recovery phase.
pub fn read_phase(disk: &dyn Disk) -> Result<Phase, Error> {
    Ok(RECOVERY.read(disk, |bytes| Phase::read(&mut Reader::new(bytes, "phase of a recovery")))?.unwrap_or_default())
}

/// Stores the member's recovery phase durably.
pub fn write_phase(disk: &dyn Disk, phase: Phase) -> Result<(), Error> {
    let mut writer = Writer::default();
    Phase::write(&mut writer, &phase);
    RECOVERY.write(disk, &writer.finish())
}

/// Reads the copy of the policy.
pub fn read_policy(disk: &dyn Disk) -> Result<Option<policy::Record>, Error> {
    POLICY.read(disk, policy::Record::decode)
}

/// Stores the copy of the policy, durably.
pub fn write_policy(disk: &dyn Disk, record: &policy::Record) -> Result<(), Error> {
    POLICY.write(disk, &record.encode())
}

struct File {
    name: &'static str,
    magic: &'static [u8; 8],
}

impl File {
    fn read<T>(&self, disk: &dyn Disk, decode: impl FnOnce(Bytes) -> codec::Result<T>) -> Result<Option<T>, Error> {
        let io = |operation| move |source| Error::Io { operation, file: disk.path(self.name), source };
        if !disk.exists(self.name).map_err(io("look for"))? {
            return Ok(None);
        }
        let file = disk.open(self.name).map_err(io("open"))?;
        let length = usize::try_from(file.len().map_err(io("measure"))?).unwrap_or(usize::MAX).min(64 << 20);
        let mut bytes = vec![0; length];
        file.read_at(0, &mut bytes).map_err(io("read"))?;
        let damaged = |source| Error::Damaged { file: disk.path(self.name), source };
        self.content(bytes.into()).and_then(decode).map(Some).map_err(|source| {
            if source.is_newer() { Error::NewerFormat { file: disk.path(self.name), source } } else { damaged(source) }
        })
    }

    /// Verifies the bytes of the file, and returns its content.
    fn content(&self, bytes: Bytes) -> codec::Result<Bytes> {
        if bytes.len() < HEADER_BYTES || bytes[..8] != self.magic[..] {
            return Err(codec::Error::OutOfRange { what: "the beginning of the file" });
        }
        let content = bytes.slice(HEADER_BYTES..);
        let is_valid = crc32fast::hash(&content).to_le_bytes() == bytes[8..HEADER_BYTES];
        if is_valid { Ok(content) } else { Err(codec::Error::Checksum) }
    }

    /// A crash leaves the old content or the new one.
    fn write(&self, disk: &dyn Disk, content: &[u8]) -> Result<(), Error> {
        let io = |operation| move |source| Error::Io { operation, file: disk.path(self.name), source };
        let unfinished = format!("{}.new", self.name);
        let file = disk.create(&unfinished).map_err(io("create the new copy of"))?;
        let mut bytes = self.magic.to_vec();
        bytes.extend(crc32fast::hash(content).to_le_bytes());
        bytes.extend(content);
        file.set_len(0).map_err(io("truncate the new copy of"))?;
        file.write_at(0, &bytes).map_err(io("write the new copy of"))?;
        file.sync_data().map_err(io("sync the new copy of"))?;
        disk.rename(&unfinished, self.name).map_err(io("replace"))?;
        disk.sync_directory("").map_err(io("sync the directory of"))
    }
}

#[cfg(test)]
mod tests {
    use annulus_storage::Directory;

    use super::*;

    #[test]
    fn the_phase_has_its_documented_form() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Directory::open(folder.path()).unwrap();
        assert_eq!(read_phase(&disk).unwrap(), Phase::Normal);
        for phase in [Phase::GivenUp, Phase::Normal, Phase::Paused(7)] {
            write_phase(&disk, phase).unwrap();
            assert_eq!(read_phase(&disk).unwrap(), phase);
        }
        assert_eq!(
            std::fs::read(folder.path().join("recovery")).unwrap(),
            b"ANNUREC\0\xc4\x9c\x35\x21\x02\x07\x00\x00\x00"
        );
    }
}
