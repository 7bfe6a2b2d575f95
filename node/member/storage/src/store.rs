//! Creates and opens the redb file of a lane, and encodes its metadata.
//!
//! Only checkpoints write to it (see [`super::checkpoint`]).

use std::sync::Arc;

use annulus_core::codec::{Reader, Writer};
use bytes::Bytes;
use redb::{Builder, Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use super::disk::Disk;
use super::error::{Error, Result};
use super::seal::{seal, unseal};
use super::store_file::{Backend, PacingBypass, StoreFile};

/// The table that holds the file's [`Metadata`].
const METADATA_TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("lane");
const METADATA_KEY: &[u8] = b"about";
/// Prefix of the keys that list the damaged tables, next to the metadata.
const DAMAGED_PREFIX: &[u8] = b"damaged/";
/// Format version of the file's content. A file has the lowest one that describes it, so that older releases can read it.
const VERSION: u16 = 4;
/// The version of a file that has had pieces, but no runs.
const VERSION_WITHOUT_RUNS: u16 = 3;
/// The version of a file that has damaged tables, but no pieces.
const VERSION_WITHOUT_PIECES: u16 = 2;
/// The version of a file that has neither.
const UNDAMAGED_VERSION: u16 = 1;

/// redb's cache serves only checkpoints, which change the keys in their order.
pub(super) const REDB_CACHE_BYTES: usize = 1 << 20;

/// The names of the damaged tables, with the reasons.
pub(super) type Damaged = Vec<(String, String)>;

/// Identifies a redb file and its last checkpoint. Written in the commit of every checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Metadata {
    pub(super) lane: u32,
    /// Number of the last checkpoint, 0 for a new file.
    pub(super) checkpoint: u64,
    /// The WAL segment from which a replay starts.
    pub(super) segment: u64,
    /// The sequence of that segment's first record.
    pub(super) sequence: u64,
    /// The formats that the file has ever had.
    pub(super) used: Formats,
}

/// The stored formats that older releases can't read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Formats {
    pub(super) pieces: bool,
    pub(super) runs: bool,
}

impl Metadata {
    fn encode(self, version: u16) -> Bytes {
        let mut writer = Writer::with_capacity(32);
        writer.u16(version);
        writer.u32(self.lane);
        writer.u64(self.checkpoint);
        writer.u64(self.segment);
        writer.u64(self.sequence);
        if version > VERSION_WITHOUT_RUNS {
            writer.bool(self.used.pieces);
        }
        writer.finish()
    }

    fn decode(bytes: &[u8], file: &str) -> Result<Self> {
        let corrupt = |reason: String| Error::Corrupt { file: file.to_owned(), offset: 0, reason };
        let mut reader = Reader::new(Bytes::copy_from_slice(bytes), "the lane's metadata");
        let version = reader.u16().map_err(|error| corrupt(error.to_string()))?;
        if version > VERSION {
            return Err(Error::NewerFormat {
                file: file.to_owned(),
                found: u32::from(version),
                known: u32::from(VERSION),
            });
        }
        let mut read = || {
            let (lane, checkpoint, segment, sequence) = (reader.u32()?, reader.u64()?, reader.u64()?, reader.u64()?);
            let runs = version > VERSION_WITHOUT_RUNS;
            let pieces = if runs { reader.bool()? } else { version > VERSION_WITHOUT_PIECES };
            Ok(Self { lane, checkpoint, segment, sequence, used: Formats { pieces, runs } })
        };
        let metadata = read().map_err(|error: annulus_core::codec::Error| corrupt(error.to_string()))?;
        reader.end().map_err(|error| corrupt(error.to_string()))?;
        Ok(metadata)
    }

    /// Writes the metadata and the list of damaged tables as part of `transaction`.
    pub(super) fn write(
        self,
        transaction: &WriteTransaction,
        damaged: &Damaged,
    ) -> std::result::Result<(), redb::Error> {
        let mut table = transaction.open_table(METADATA_TABLE)?;
        table.retain(|key, _| key == METADATA_KEY)?;
        let version = match damaged.is_empty() {
            _ if self.used.runs => VERSION,
            _ if self.used.pieces => VERSION_WITHOUT_RUNS,
            false => VERSION_WITHOUT_PIECES,
            true => UNDAMAGED_VERSION,
        };
        table.insert(METADATA_KEY, seal(METADATA_KEY, &self.encode(version)).as_slice())?;
        for (name, reason) in damaged {
            let key = [DAMAGED_PREFIX, name.as_bytes()].concat();
            table.insert(key.as_slice(), seal(&key, reason.as_bytes()).as_slice())?;
        }
        Ok(())
    }
}

/// Opens the redb file. This reads only a few pages, whatever its size. The others are verified when they are read.
pub(super) fn open(
    disk: &Arc<dyn Disk>,
    name: &str,
    cache_bytes: usize,
    pacing_bypass: PacingBypass,
) -> Result<(Arc<Database>, Arc<StoreFile>)> {
    let shown = disk.path(name);
    let file = disk.open(name).map_err(|source| Error::io("open", &shown, source))?;
    if file.is_empty().map_err(|source| Error::io("measure", &shown, source))? {
        // redb would create a new database in it.
        return Err(Error::Corrupt { file: shown, offset: 0, reason: "it is empty".to_owned() });
    }
    file.expect_random_reads();
    let file = Arc::new(StoreFile::new(file, shown.clone(), disk, pacing_bypass, cache_bytes));
    let database = Builder::new()
        .set_cache_size(REDB_CACHE_BYTES)
        .create_with_backend(Backend(Arc::clone(&file)))
        .map_err(|source| Error::store("open", &shown, source))?;
    Ok((Arc::new(database), file))
}

/// Atomically creates a database that contains only its metadata.
pub(super) fn create(disk: &Arc<dyn Disk>, directory: &str, name: &str, metadata: Metadata) -> Result<()> {
    let unfinished = format!("{name}.new");
    let file = disk.path(&unfinished);
    let io = |operation| {
        let file = file.clone();
        move |source| Error::io(operation, file, source)
    };
    let store = disk.create(&unfinished).map_err(io("create"))?;
    store.set_len(0).map_err(io("empty"))?;
    let backend = Backend(Arc::new(StoreFile::new(store, file.clone(), disk, PacingBypass::default(), 0)));
    let fill = || -> std::result::Result<(), redb::Error> {
        let database = Builder::new().set_cache_size(REDB_CACHE_BYTES).create_with_backend(backend)?;
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        metadata.write(&transaction, &Damaged::new())?;
        transaction.commit()?;
        Ok(database.close()?)
    };
    fill().map_err(|source| Error::store("fill", &file, source))?;
    disk.rename(&unfinished, name).map_err(io("rename"))?;
    disk.sync_directory(directory).map_err(io("sync the directory of"))
}

/// Reads the file's metadata, and the list of damaged tables.
pub(super) fn read_metadata(database: &Database, file: &str) -> Result<(Metadata, Damaged)> {
    let (mut metadata, mut damaged) = (None, Damaged::new());
    let mut read = || -> std::result::Result<(), redb::Error> {
        for record in database.begin_read()?.open_table(METADATA_TABLE)?.iter()? {
            let (key, sealed) = record?;
            let value = unseal(key.value(), sealed.value());
            let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
            match key.value().strip_prefix(DAMAGED_PREFIX) {
                Some(name) => damaged.push((text(name), text(value.unwrap_or_default()))),
                None if key.value() == METADATA_KEY => metadata = value.map(<[u8]>::to_vec),
                None => {}
            }
        }
        Ok(())
    };
    match (read(), metadata) {
        (Ok(()), Some(metadata)) => Ok((Metadata::decode(&metadata, file)?, damaged)),
        (Ok(()) | Err(redb::Error::TableDoesNotExist(_)), _) => {
            let reason = "the lane's metadata is missing or damaged".to_owned();
            Err(Error::Corrupt { file: file.to_owned(), offset: 0, reason })
        }
        (Err(source), _) => Err(Error::store("read", file, source)),
    }
}
