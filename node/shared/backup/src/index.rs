//! The index of a part, which lists its packs and its chunks.

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::frame::{Codec, MAX_FRAME_BYTES, Reader};
use crate::header::Hash;
use crate::model::Part;
use crate::names;
use crate::repository::Repository;

/// Longest stored prefix of the keys of a chunk.
pub(crate) const MAX_PREFIX_BYTES: usize = 64;
/// A frame ends with the entry that reaches this size.
const FRAME_BYTES: usize = 256 * 1024;
const FIRST_READ_BYTES: u64 = 64 * 1024;

/// The first frame of an index.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub keys: u64,
    pub bytes: u64,
    pub chunks: u64,
    pub packs: Vec<Pack>,
}

/// A pack that has chunks of the part.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Pack {
    pub name: String,
    pub bytes: u64,
    /// Size of the frames that this part uses.
    pub used_bytes: u64,
}

impl Pack {
    /// Checks the size of the pack. With `reads_all`, also checks each of its frames.
    pub(crate) async fn check(&self, repository: &Repository, reads_all: bool) -> Result<(), Error> {
        let reader = repository.reader(self.name.clone(), if reads_all { FIRST_READ_BYTES } else { 1 }).await?;
        let mut reader = reader.ok_or_else(|| repository.storage.missing(&self.name))?;
        if reader.bytes != self.bytes {
            return Err(reader.damaged(&format!("it has {} bytes instead of {}", reader.bytes, self.bytes)));
        }
        while reads_all && !reader.is_at_end() {
            reader.next().await?;
        }
        Ok(())
    }
}

/// The position of a chunk's frame.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    /// An index into [`Summary::packs`].
    pub pack: u32,
    pub offset: u32,
    pub length: u32,
}

/// One chunk of a part.
pub(crate) struct Entry {
    pub hash: Hash,
    pub place: Place,
    /// All keys of the chunk start with these bytes.
    pub prefix: Bytes,
}

impl Entry {
    pub(crate) fn may_have_prefix(&self, prefix: &[u8]) -> bool {
        self.prefix.starts_with(prefix) || prefix.starts_with(&self.prefix)
    }

    fn read(input: &mut Bytes) -> Option<Self> {
        let mut hash = Hash::default();
        input.try_copy_to_slice(&mut hash).ok()?;
        let mut number = || input.try_get_u32_le().ok();
        let place = Place { pack: number()?, offset: number()?, length: number()? };
        let length = usize::from(input.try_get_u8().ok()?);
        (length <= input.len()).then(|| Self { hash, place, prefix: input.split_to(length) })
    }
}

/// An index that is being built.
#[derive(Default)]
pub(crate) struct Builder {
    pub summary: Summary,
    frames: Vec<Vec<u8>>,
}

impl Builder {
    pub(crate) fn push(&mut self, hash: &Hash, place: Place, prefix: &[u8]) {
        if self.frames.last().is_none_or(|frame| frame.len() >= FRAME_BYTES) {
            self.frames.push(Vec::new());
        }
        let frame = self.frames.last_mut().expect("a frame was added");
        frame.put_slice(hash);
        [place.pack, place.offset, place.length].into_iter().for_each(|number| frame.put_u32_le(number));
        frame.put_u8(prefix.len() as u8);
        frame.put_slice(prefix);
        self.summary.chunks += 1;
        self.summary.packs[place.pack as usize].used_bytes += u64::from(place.length);
    }

    pub(crate) fn encode(self, codec: &Codec) -> Bytes {
        let mut object = codec.encode_json(&self.summary);
        for frame in self.frames {
            object.extend_from_slice(&codec.encode(object.len() as u64, &frame));
        }
        object.into()
    }
}

/// A stored index that is being read.
pub(crate) struct Index {
    pub summary: Summary,
    pub reader: Reader,
    frame: Bytes,
    chunks_read: u64,
}

impl Index {
    /// Reads the summary. Returns `None` if the index is missing.
    pub(crate) async fn open(repository: &Repository, name: String) -> Result<Option<Self>, Error> {
        let Some(mut reader) = repository.reader(name, FIRST_READ_BYTES).await? else { return Ok(None) };
        Ok(Some(Self { summary: reader.next_json().await?, reader, frame: Bytes::new(), chunks_read: 0 }))
    }

    /// Opens the index of a part of a complete backup.
    pub(crate) async fn of_part(repository: &Repository, id: &str, part: &Part) -> Result<Self, Error> {
        let name = names::index(id, part.partition);
        let index = Self::open(repository, name.clone()).await?.ok_or_else(|| repository.storage.missing(&name))?;
        if (index.summary.keys, index.summary.bytes) != (part.keys, part.bytes) {
            return Err(index.reader.damaged("its counts differ from those in the manifest"));
        }
        Ok(index)
    }

    /// Returns the counts of the part. `id` is the backup that owns the index.
    pub(crate) fn part(&self, id: &str, partition: u32) -> Part {
        let Summary { keys, bytes, ref packs, .. } = self.summary;
        let new_packs = packs.iter().filter(|pack| names::parse_data(&pack.name) == Some(id));
        let stored_bytes = self.reader.bytes + packs.iter().map(|pack| pack.used_bytes).sum::<u64>();
        let uploaded_bytes = self.reader.bytes + new_packs.map(|pack| pack.bytes).sum::<u64>();
        Part { partition, keys, bytes, stored_bytes, uploaded_bytes }
    }

    /// Returns the next chunk in key order.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry>, Error> {
        if self.chunks_read == self.summary.chunks && self.frame.is_empty() {
            return self.reader.expect_end().map(|()| None);
        }
        if self.frame.is_empty() {
            self.frame = self.reader.next().await?;
        }
        self.chunks_read += 1;
        let entry = Entry::read(&mut self.frame).filter(|Entry { place, .. }| {
            (place.pack as usize) < self.summary.packs.len() && (1..=MAX_FRAME_BYTES).contains(&(place.length as usize))
        });
        entry.map(Some).ok_or_else(|| self.reader.damaged("an entry is invalid"))
    }
}
