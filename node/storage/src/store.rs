//! Opens, verifies and reads the redb file of a lane.
//!
//! Only checkpoints write to it (see [`super::checkpoint`]). Every value ends with a checksum of the key and the value.
//! It is verified on each read, because redb checks its pages only when the file is opened.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use annulus_core::codec::{Reader, Writer};
use annulus_core::id::GroupId;
use annulus_core::state::{Error as StateError, TableId};
use bytes::Bytes;
use redb::{
    Builder, Database, ReadOnlyTable, ReadableDatabase, StorageBackend, TableDefinition, TableHandle, WriteTransaction,
};

use super::disk::{Disk, DiskFile};
use super::error::{Error, Result, is_full};
use super::free_pages::free_ranges;

/// Bytes of the checksum after each value.
const CHECKSUM_BYTES: usize = 4;
/// The table that holds the file's [`Metadata`].
const METADATA_TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("lane");
const METADATA_KEY: &[u8] = b"about";
/// Checkpoint writes are flushed in steps of this size, unless pacing is bypassed.
const STEP_BYTES: u64 = 1 << 20;
/// Format version of the file's content.
const VERSION: u16 = 1;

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
}

impl Metadata {
    fn encode(self) -> Bytes {
        let mut writer = Writer::with_capacity(32);
        writer.u16(VERSION);
        writer.u32(self.lane);
        writer.u64(self.checkpoint);
        writer.u64(self.segment);
        writer.u64(self.sequence);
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
            Ok(Self { lane: reader.u32()?, checkpoint: reader.u64()?, segment: reader.u64()?, sequence: reader.u64()? })
        };
        let metadata = read().map_err(|error: annulus_core::codec::Error| corrupt(error.to_string()))?;
        reader.end().map_err(|error| corrupt(error.to_string()))?;
        Ok(metadata)
    }

    /// Writes the metadata as part of `transaction`.
    pub(super) fn write(self, transaction: &WriteTransaction) -> std::result::Result<(), redb::Error> {
        let mut table = transaction.open_table(METADATA_TABLE)?;
        table.insert(METADATA_KEY, seal(METADATA_KEY, &self.encode()).as_slice())?;
        Ok(())
    }
}

/// The name of a table: the group and the generation in hexadecimal digits.
pub(super) fn table_name(table: TableId) -> String {
    format!("{:08x}.{:08x}", table.group.0, table.generation)
}

fn parse_table_name(name: &str) -> Option<TableId> {
    let (group, generation) = name.split_once('.')?;
    let number = |text: &str| u32::from_str_radix(text, 16).ok();
    let table = TableId { group: GroupId(number(group)?), generation: number(generation)? };
    (table_name(table) == name).then_some(table)
}

/// Returns the value followed by its checksum.
pub(super) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(value.len() + CHECKSUM_BYTES);
    sealed.extend_from_slice(value);
    sealed.extend_from_slice(&checksum(key, value).to_le_bytes());
    sealed
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(key.len() as u64).to_le_bytes());
    hasher.update(key);
    hasher.update(value);
    hasher.finalize()
}

fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let (value, stored) = sealed.split_last_chunk::<CHECKSUM_BYTES>()?;
    (checksum(key, value).to_le_bytes() == *stored).then_some(value)
}

/// Opens the redb file and verifies all of it, even after a clean shutdown.
///
/// Otherwise, corruption while the member was down could go unnoticed. redb does not verify pages on read, and a
/// damaged inner page makes records disappear, which value checksums can't detect. Opening 1 GiB from the page cache
/// took 1.5 s with the check and 0.75 s without it. From a cold disk it took 3.2 s, limited by the disk's speed.
pub(super) fn open(
    disk: &Arc<dyn Disk>,
    name: &str,
    cache_bytes: usize,
    pacing_bypass: PacingBypass,
) -> Result<(Arc<Database>, Arc<StoreFile>)> {
    let shown = disk.path(name);
    let file = disk.open(name).map_err(|source| Error::io("open", &shown, source))?;
    let file = Arc::new(StoreFile::new(file, disk, pacing_bypass));
    let database = Builder::new()
        .set_cache_size(cache_bytes)
        .set_check_integrity_on_open(true)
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
    let backend = Backend(Arc::new(StoreFile::new(store, disk, PacingBypass::default())));
    let fill = || -> std::result::Result<(), redb::Error> {
        let database = Builder::new().set_cache_size(1 << 20).create_with_backend(backend)?;
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        metadata.write(&transaction)?;
        transaction.commit()?;
        Ok(database.close()?)
    };
    fill().map_err(|source| Error::store("fill", &file, source))?;
    disk.rename(&unfinished, name).map_err(io("rename"))?;
    disk.sync_directory(directory).map_err(io("sync the directory of"))
}

/// Reads and verifies the file's metadata.
pub(super) fn read_metadata(database: &Database, file: &str) -> Result<Metadata> {
    let missing = || Error::Corrupt {
        file: file.to_owned(),
        offset: 0,
        reason: "the lane's metadata is missing or damaged".to_owned(),
    };
    let read = || -> std::result::Result<Option<Vec<u8>>, redb::Error> {
        let table = database.begin_read()?.open_table(METADATA_TABLE)?;
        let sealed = table.get_owned(METADATA_KEY)?;
        Ok(sealed.and_then(|sealed| unseal(METADATA_KEY, sealed.value()).map(<[u8]>::to_vec)))
    };
    match read() {
        Ok(Some(metadata)) => Metadata::decode(&metadata, file),
        Ok(None) | Err(redb::Error::TableDoesNotExist(_)) => Err(missing()),
        Err(source) => Err(Error::store("read", file, source)),
    }
}

/// All tables as of one checkpoint, each opened once.
#[derive(Debug, Default)]
pub(super) struct Tables {
    tables: BTreeMap<TableId, Arc<StoredTable>>,
    /// Length of the file.
    pub(super) bytes: u64,
}

impl Tables {
    /// Opens every table as of the last commit.
    pub(super) fn open(database: &Arc<Database>, store: &StoreFile, file: &str) -> Result<Self> {
        let read = || -> std::result::Result<BTreeMap<TableId, Arc<StoredTable>>, redb::Error> {
            let transaction = database.begin_read()?;
            let mut tables = BTreeMap::new();
            for handle in transaction.list_tables()? {
                // Only the lane's own table has a name of another form.
                let Some(table) = parse_table_name(handle.name()) else { continue };
                let records = transaction.open_table(TableDefinition::new(handle.name()))?;
                tables.insert(table, Arc::new(StoredTable { table, records, _database: Arc::clone(database) }));
            }
            Ok(tables)
        };
        let bytes = store.len().map_err(|source| Error::io("measure", file, source))?;
        Ok(Self { tables: read().map_err(|source| Error::store("read", file, source))?, bytes })
    }

    pub(super) fn get(&self, table: TableId) -> Option<&Arc<StoredTable>> {
        self.tables.get(&table)
    }
}

/// One table as of one checkpoint. It keeps its pages from being reused for as long as it lives.
pub(super) struct StoredTable {
    table: TableId,
    records: ReadOnlyTable<&'static [u8], &'static [u8]>,
    /// Reads fail once the database is closed, so it stays open while a table does.
    _database: Arc<Database>,
}

impl fmt::Debug for StoredTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoredTable").field(&self.table).finish()
    }
}

impl StoredTable {
    /// The record under a key.
    pub(super) fn get(&self, key: &[u8]) -> std::result::Result<Option<Bytes>, StateError> {
        let Some(sealed) = self.records.get_owned(key).map_err(|error| self.error(&error.into()))? else {
            return Ok(None);
        };
        let value = unseal(key, sealed.value()).ok_or_else(|| self.damaged(key))?;
        Ok(Some(Bytes::copy_from_slice(value)))
    }

    /// Visits the records with `from <= key < to` in key order.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        visit: annulus_core::state::Visit<'_>,
    ) -> std::result::Result<(), StateError> {
        let records = match to {
            Some(to) => self.records.range_owned::<&[u8]>(from..to),
            None => self.records.range_owned::<&[u8]>(from..),
        };
        for record in records.map_err(|error| self.error(&error.into()))? {
            let (key, sealed) = record.map_err(|error| self.error(&error.into()))?;
            let value = unseal(key.value(), sealed.value()).ok_or_else(|| self.damaged(key.value()))?;
            if visit(key.value(), value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn error(&self, error: &redb::Error) -> StateError {
        StateError { group: self.table.group, reason: format!("table {}: {error}", table_name(self.table)) }
    }

    fn damaged(&self, key: &[u8]) -> StateError {
        let reason = format!(
            "table {}: checksum mismatch in the value of key \"{}\"",
            table_name(self.table),
            key.escape_ascii()
        );
        StateError { group: self.table.group, reason }
    }
}

/// A switch that lets a checkpoint flush all its writes in one sync. Set it while no request waits for WAL syncs.
#[derive(Debug, Clone, Default)]
pub struct PacingBypass(Arc<AtomicBool>);

impl PacingBypass {
    /// Bypasses or restores pacing for all later writes.
    pub fn set(&self, bypass: bool) {
        self.0.store(bypass, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The file of a redb database, on a [`Disk`]. It takes no lock: the whole volume is locked already.
///
/// Writes are flushed in small steps, unless pacing is bypassed. A checkpoint has tens of megabytes, and WAL syncs
/// would otherwise queue behind all of them at the commit.
///
/// A write to a full disk waits for space. redb must never see that error, because after one failed write it rejects
/// all operations, including reads.
#[derive(Debug)]
pub(super) struct StoreFile {
    file: Box<dyn DiskFile>,
    disk: Arc<dyn Disk>,
    /// Bytes written since the last step.
    unwritten: AtomicU64,
    pacing_bypass: PacingBypass,
    changes: Mutex<Changes>,
}

/// Changes to the file since redb's last commit.
#[derive(Debug, Default)]
struct Changes {
    written: bool,
    /// The file has grown, which redb syncs in the middle of a transaction.
    has_grown: bool,
}

impl StoreFile {
    fn new(file: Box<dyn DiskFile>, disk: &Arc<dyn Disk>, pacing_bypass: PacingBypass) -> Self {
        let (unwritten, changes) = (AtomicU64::new(0), Mutex::default());
        Self { file, disk: Arc::clone(disk), unwritten, pacing_bypass, changes }
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut changes = self.changes();
        changes.written = true;
        // The lock is held during the write.
        self.file.write_at(offset, data)
    }

    /// Returns the file's length. Pages that were never written take no space.
    pub(super) fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    /// Returns the space of unused pages to the file system. The result is the number of bytes that could not be
    /// released.
    ///
    /// Call it only between transactions. Even then, redb may write pages that the last commit lists as unused. This
    /// function does nothing after such a write, and holds the lock to prevent concurrent ones.
    pub(super) fn release_unused(&self) -> io::Result<u64> {
        let changes = self.changes();
        if changes.written {
            return Ok(0);
        }
        let length = self.file.len()?;
        let ranges = free_ranges(&*self.file)?.unwrap_or_default().into_iter();
        // A commit may truncate the file after it has recorded the unused pages.
        let ranges: Vec<_> =
            ranges.map(|range| range.start..range.end.min(length)).filter(|it| !it.is_empty()).collect();
        let unused: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        for range in ranges {
            match self.file.release(range) {
                // Pages that were never written are unused, too, but take no space.
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    return Ok(self.file.stored_len()?.saturating_sub(length - unused));
                }
                released => released?,
            }
        }
        Ok(0)
    }
}

/// Runs redb on a [`StoreFile`].
#[derive(Debug)]
struct Backend(Arc<StoreFile>);

impl StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.0.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.file.read_at(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.changes().has_grown |= len > self.0.file.len()?;
        self.0.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.unwritten.store(0, Ordering::Relaxed);
        let mut changes = self.0.changes();
        self.0.file.sync_data()?;
        changes.written &= std::mem::take(&mut changes.has_grown);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let StoreFile { file, disk, unwritten, pacing_bypass, .. } = &*self.0;
        loop {
            match self.0.write(offset, data) {
                Err(error) if is_full(&error) && disk.wait_for_space() => {}
                written => break written?,
            }
        }
        let bytes = data.len() as u64;
        if unwritten.fetch_add(bytes, Ordering::Relaxed) + bytes >= STEP_BYTES && !pacing_bypass.is_set() {
            unwritten.store(0, Ordering::Relaxed);
            file.relieve()?;
        }
        Ok(())
    }
}
