//! Sorts keys with limited memory: an external merge sort. Of several states of a key, the first one counts.
//!
//! ```text
//! add ─▶ map in memory ─full─▶ run of level 0 ─16 runs of a level─▶ run of the next level
//!                              all runs ─▶ merge ─▶ the existing keys
//! ```
//!
//! A run is a temporary file without a name. It consists of frames, so it is encrypted if the repository is.
//!
//! ```text
//! frame   (key_length:u32 key state_length:u32 state)…
//! state   (empty)                                                          deleted
//!         version:u64 ttl_ms:u64 0:u8 value                                the TTL is 0 without expiry
//!         version:u64 0:u64 1:u8 create:u64 mod:u64 lease:i64 value        in a keyspace
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use bytes::{Buf, BufMut, Bytes};

use crate::error::Error;
use crate::frame::{Codec, MAX_FRAME_BYTES};
use crate::item::{Item, Revisions};
use crate::names;
use crate::repository::Repository;

/// Number of runs of one level that are merged. It limits the open files, and their frames in memory.
const MERGED_RUNS: usize = 16;
/// A frame ends with the entry that reaches this size.
const FRAME_BYTES: usize = 64 * 1024;
/// Memory of an entry in the map, without its key and its state.
const OVERHEAD_BYTES: usize = 96;

/// A key and its encoded state.
type Pair = (Bytes, Bytes);

/// The keys that were added so far.
pub(crate) struct Sorter {
    repository: Repository,
    limit: u64,
    memory_bytes: usize,
    map: BTreeMap<Box<[u8]>, Box<[u8]>>,
    map_bytes: usize,
    /// Number of existing keys in the map.
    existing: u64,
    /// At least `limit` keys exist up to this one.
    last_key: Option<Box<[u8]>>,
    /// Oldest first. The levels never rise.
    runs: Vec<Run>,
}

impl Sorter {
    /// Creates a sorter that returns the first `limit` keys.
    pub(crate) fn new(repository: Repository, limit: u64, memory_bytes: usize) -> Self {
        let (map, runs) = (BTreeMap::new(), Vec::new());
        Self { repository, limit, memory_bytes, map, map_bytes: 0, existing: 0, last_key: None, runs }
    }

    /// Returns true if neither this key nor a greater one can be in the result.
    pub(crate) fn is_after_limit(&self, key: &[u8]) -> bool {
        self.last_key.as_deref().is_some_and(|last| key > last)
    }

    /// Adds a key, or its deletion. It has no effect if the key was added before.
    pub(crate) fn add(&mut self, key: &[u8], item: Option<&Item>) -> Result<(), Error> {
        if self.is_after_limit(key) || self.map.contains_key(key) {
            return Ok(());
        }
        let state = item.map(encode).unwrap_or_default();
        self.map_bytes += OVERHEAD_BYTES + key.len() + state.len();
        self.existing += u64::from(item.is_some());
        self.map.insert(key.into(), state.into());
        // A run may have the deletion of a key in the map, so the count is reliable only without runs.
        if self.runs.is_empty() && self.existing >= self.limit {
            self.trim();
        }
        if self.map_bytes > self.memory_bytes { self.spill() } else { Ok(()) }
    }

    /// Returns the existing keys in order.
    pub(crate) fn into_sorted(mut self) -> Result<impl Iterator<Item = Result<(Bytes, Item), Error>>, Error> {
        let in_memory = self.map.into_iter().map(|(key, state)| Ok((key.into(), state.into())));
        let mut sources: Vec<Source> = self.runs.drain(..).map(|run| Box::new(run) as Source).collect();
        sources.push(Box::new(in_memory));
        let existing = Merge::new(sources)?.filter(|pair| !matches!(pair, Ok((_, state)) if state.is_empty()));
        let limit = usize::try_from(self.limit).unwrap_or(usize::MAX);
        Ok(existing.take(limit).map(|pair| pair.map(|(key, state)| (key, decode(state)))))
    }

    /// Removes the keys after the limit.
    fn trim(&mut self) {
        while let Some(last) = self.map.last_entry()
            && (self.existing > self.limit || last.get().is_empty())
        {
            let (key, state) = last.remove_entry();
            self.map_bytes -= OVERHEAD_BYTES + key.len() + state.len();
            self.existing -= u64::from(!state.is_empty());
        }
        self.last_key = self.map.last_key_value().map(|(key, _)| key.clone());
    }

    fn spill(&mut self) -> Result<(), Error> {
        let pairs = std::mem::take(&mut self.map).into_iter().map(|(key, state)| Ok((key.into(), state.into())));
        (self.map_bytes, self.existing) = (0, 0);
        self.runs.push(Run::write(&self.repository, 0, pairs)?);
        while let Some(first) = self.runs.len().checked_sub(MERGED_RUNS)
            && self.runs[first..].iter().all(|run| run.level == self.runs[first].level)
        {
            let level = self.runs[first].level + 1;
            let merged = Merge::new(self.runs.drain(first..).map(|run| Box::new(run) as Source).collect())?;
            self.runs.push(Run::write(&self.repository, level, merged)?);
        }
        Ok(())
    }
}

fn encode(item: &Item) -> Vec<u8> {
    let mut state = Vec::with_capacity(if item.revisions.is_some() { 41 } else { 17 } + item.value.len());
    state.put_u64_le(item.version);
    state.put_u64_le(item.ttl_ms.unwrap_or(0));
    state.put_u8(u8::from(item.revisions.is_some()));
    if let Some(Revisions { create_revision, mod_revision, lease }) = item.revisions {
        state.put_u64_le(create_revision);
        state.put_u64_le(mod_revision);
        state.put_i64_le(lease);
    }
    state.put_slice(&item.value);
    state
}

/// Decodes the result of [`encode`]. The frame of a run was checked, so this can't fail.
fn decode(mut state: Bytes) -> Item {
    let (version, ttl_ms) = (state.get_u64_le(), Some(state.get_u64_le()).filter(|ttl_ms| *ttl_ms > 0));
    let revisions = (state.get_u8() == 1).then(|| Revisions {
        create_revision: state.get_u64_le(),
        mod_revision: state.get_u64_le(),
        lease: state.get_i64_le(),
    });
    Item { version, ttl_ms, revisions, value: state }
}

/// Sorted pairs, with each key at most once.
type Source = Box<dyn Iterator<Item = Result<Pair, Error>>>;

/// Merges sources. Of equal keys, it returns that of the first source.
struct Merge {
    sources: Vec<Source>,
    /// The next key of each source, with the position of the source and the state.
    heads: BinaryHeap<Reverse<(Bytes, usize, Bytes)>>,
}

impl Merge {
    fn new(sources: Vec<Source>) -> Result<Self, Error> {
        let mut merge = Self { sources, heads: BinaryHeap::new() };
        (0..merge.sources.len()).try_for_each(|source| merge.advance(source))?;
        Ok(merge)
    }

    fn advance(&mut self, source: usize) -> Result<(), Error> {
        let next = self.sources[source].next().transpose()?;
        self.heads.extend(next.map(|(key, state)| Reverse((key, source, state))));
        Ok(())
    }

    fn pop(&mut self) -> Result<Option<Pair>, Error> {
        let Some(Reverse((key, source, state))) = self.heads.pop() else { return Ok(None) };
        self.advance(source)?;
        while let Some(&Reverse((_, later, _))) = self.heads.peek().filter(|Reverse(head)| head.0 == key) {
            self.heads.pop();
            self.advance(later)?;
        }
        Ok(Some((key, state)))
    }
}

impl Iterator for Merge {
    type Item = Result<Pair, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pop().transpose()
    }
}

/// A temporary file with sorted pairs, which is read once.
struct Run {
    repository: Repository,
    codec: Codec,
    file: File,
    level: u32,
    bytes: u64,
    /// The position of the next frame.
    offset: u64,
    frame: Bytes,
}

impl Run {
    fn write(
        repository: &Repository,
        level: u32,
        pairs: impl Iterator<Item = Result<Pair, Error>>,
    ) -> Result<Self, Error> {
        // The random name gives the file its own key.
        let codec = repository.codec(names::new_pack("temporary", level));
        let mut file = tempfile::tempfile().map_err(|error| failure(&error))?;
        let (mut pairs, mut content, mut bytes) = (pairs.peekable(), Vec::new(), 0);
        while let Some(pair) = pairs.next() {
            for field in <[Bytes; 2]>::from(pair?) {
                content.put_u32_le(field.len() as u32);
                content.put_slice(&field);
            }
            if content.len() >= FRAME_BYTES || pairs.peek().is_none() {
                let frame = codec.encode(bytes, &content);
                file.write_all(&frame).map_err(|error| failure(&error))?;
                bytes += frame.len() as u64;
                content.clear();
            }
        }
        Ok(Self { repository: repository.clone(), codec, file, level, bytes, offset: 0, frame: Bytes::new() })
    }

    fn read_frame(&mut self) -> io::Result<()> {
        let mut length = [0; 4];
        self.file.read_exact_at(&mut length, self.offset)?;
        let mut frame = vec![0; (length.len() + u32::from_le_bytes(length) as usize).min(MAX_FRAME_BYTES)];
        self.file.read_exact_at(&mut frame, self.offset)?;
        let (offset, storage) = (self.offset, &self.repository.storage);
        self.offset += frame.len() as u64;
        let content = self.codec.decode(storage, offset, frame.into());
        self.frame = content.map_err(|_| io::Error::other("a temporary file has a wrong checksum"))?;
        Ok(())
    }

    fn field(&mut self) -> Bytes {
        let length = self.frame.get_u32_le() as usize;
        self.frame.split_to(length)
    }
}

impl Iterator for Run {
    type Item = Result<Pair, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.frame.is_empty()
            && self.offset < self.bytes
            && let Err(error) = self.read_frame()
        {
            return Some(Err(failure(&error)));
        }
        (!self.frame.is_empty()).then(|| Ok((self.field(), self.field())))
    }
}

fn failure(error: &io::Error) -> Error {
    Error::Setting {
        object: std::env::temp_dir().display().to_string(),
        reason: error.to_string(),
        remedy: "a large scan sorts its keys there, so set TMPDIR to a folder with enough space, or read fewer keys"
            .into(),
    }
}
