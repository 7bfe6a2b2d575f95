//! Writes the records of one partition: divides them into chunks, and uploads the new chunks in packs.
//!
//! # Why boundaries depend on keys
//!
//! A changed value must change only its own chunk. So a boundary depends on the hash of a key and on sizes, and an
//! insert moves only the next few boundaries. A change is more likely to hit a large chunk, so the cost of an
//! incremental backup grows with the variance of the sizes. The minimum size keeps the variance low.

use std::collections::HashMap;
use std::pin::{Pin, pin};

use annulus_types::key::Key;
use annulus_types::record::Record;
use futures_util::{Stream, TryStreamExt};

use crate::counts::Counts;
use crate::error::Error;
use crate::frame::Codec;
use crate::header::Hash;
use crate::index::{Builder, Index, MAX_PREFIX_BYTES, Pack, Place};
use crate::model::{Moment, Part, Section, Started};
use crate::names;
use crate::repository::Repository;
use crate::upload::Upload;

const MIN_CHUNK_BYTES: usize = 8 * 1024;
/// The mean distance from the minimum size to the boundary, for small records.
const BOUNDARY_DISTANCE_BYTES: u64 = 8 * 1024;
/// A chunk ends with the record that reaches this size.
const MAX_CHUNK_BYTES: usize = 64 * 1024;
/// A pack ends with the chunk that reaches this size.
const PACK_BYTES: u64 = 128 * 1024 * 1024;

type Pages<'a> = Pin<&'a mut (dyn Stream<Item = Result<Vec<Record>, Error>> + 'a)>;

impl Repository {
    /// Returns the part of a partition if an earlier attempt has written it.
    pub async fn finished_part(&self, started: &Started, partition: u32) -> Result<Option<Part>, Error> {
        let index = Index::open(self, names::index(&started.id, partition)).await?;
        Ok(index.map(|index| index.part(&started.id, partition)))
    }

    /// Writes all records of one of [`Moment::parts`]. `pages` returns keys in their order, and keyspaces in any fixed order.
    ///
    /// Attempts may be repeated and may overlap. All of them return the part of the attempt that finished first.
    pub async fn write_part(
        &self,
        started: &Started,
        partition: u32,
        pages: impl Stream<Item = Result<Vec<Record>, Error>>,
    ) -> Result<Part, Error> {
        self.write_pages(started, partition, pin!(pages)).await
    }

    async fn write_pages(&self, started: &Started, partition: u32, pages: Pages<'_>) -> Result<Part, Error> {
        if !started.moment.parts().any(|part| part == partition) {
            return Err(Error::Invalid(format!("the backup `{}` has no partition {partition}", started.name)));
        }
        let parent = match self.reusable_chunks(started, partition).await {
            Err(error) if !error.is_temporary() => {
                tracing::warn!(%error, "the previous backup can't be read; sending the whole partition");
                Reusable::default()
            }
            result => result?,
        };
        let mut writer =
            Writer { repository: self, id: &started.id, partition, parent, index: Builder::default(), pack: None };
        if let Err(error) = writer.write(&started.moment, pages).await {
            if let Some(pack) = &mut writer.pack {
                pack.upload.abort().await;
            }
            return Err(error);
        }
        let codec = self.codec(names::index(&started.id, partition));
        self.storage.put_if_absent(&codec.name, writer.index.encode(&codec)).await?;
        self.finished_part(started, partition).await?.ok_or_else(|| Error::Deleted { name: started.name.clone() })
    }

    async fn reusable_chunks(&self, started: &Started, partition: u32) -> Result<Reusable, Error> {
        let mut reusable = Reusable::default();
        let Some(parent) = &started.parent else { return Ok(reusable) };
        // If the parent is still complete, each later deletion of it sees this backup and keeps the packs.
        if self.storage.size(&names::manifest(&parent.name, &parent.id)).await?.is_none() {
            return Ok(reusable);
        }
        let Some(mut index) = Index::open(self, names::index(&parent.id, partition)).await? else {
            return Ok(reusable);
        };
        while let Some(entry) = index.next().await? {
            // A pack that is mostly unused is replaced, so that a deletion can free it.
            let pack = &index.summary.packs[entry.place.pack as usize];
            if pack.used_bytes >= pack.bytes / 2 {
                reusable.chunks.insert(entry.hash, entry.place);
            }
        }
        reusable.packs = index.summary.packs.into_iter().map(|pack| (pack, Reuse::Unchecked)).collect();
        Ok(reusable)
    }
}

/// The chunks of the parent's part.
#[derive(Default)]
struct Reusable {
    chunks: HashMap<Hash, Place>,
    packs: Vec<(Pack, Reuse)>,
}

/// The state of one of the parent's packs. It is checked when the first chunk matches.
#[derive(Clone, Copy)]
enum Reuse {
    Unchecked,
    /// The pack has this number in the new index.
    Used(u32),
    Unreadable,
}

struct OpenPack {
    number: u32,
    codec: Codec,
    upload: Upload,
}

struct Writer<'a> {
    repository: &'a Repository,
    id: &'a str,
    partition: u32,
    parent: Reusable,
    index: Builder,
    pack: Option<OpenPack>,
}

impl Writer<'_> {
    async fn write(&mut self, moment: &Moment, mut pages: Pages<'_>) -> Result<(), Error> {
        let ((section, _), mut counts) = (Section::of_part(self.partition, moment.partitions.len()), Counts::default());
        let (mut chunk, mut prefix) = (Vec::new(), Vec::new());
        let mut previous: Option<Key> = None;
        while let Some(page) = pages.try_next().await? {
            for record in page {
                if record.content.is_none() || previous.is_some_and(|previous| previous >= record.key) {
                    let partition = self.partition;
                    return Err(Error::Store(format!("partition {partition} returned a deleted or unsorted key")));
                }
                let (key, start) = (record.key.bytes(), chunk.len());
                if chunk.is_empty() {
                    prefix = key[..key.len().min(MAX_PREFIX_BYTES)].to_vec();
                }
                prefix.truncate(prefix.iter().zip(key.iter()).take_while(|(a, b)| a == b).count());
                record.write(&mut chunk);
                counts.add(section, &record);
                if is_boundary(key, chunk.len() - start, chunk.len()) {
                    self.add_chunk(&chunk, &prefix).await?;
                    chunk.clear();
                }
                previous = (section == Section::Keys).then_some(record.key);
            }
            tokio::task::yield_now().await;
        }
        counts.check(moment, self.partition).map_err(Error::Store)?;
        (self.index.summary.keys, self.index.summary.bytes) = (counts.keys, counts.bytes);
        if !chunk.is_empty() {
            self.add_chunk(&chunk, &prefix).await?;
        }
        self.finish_pack().await
    }

    async fn add_chunk(&mut self, chunk: &[u8], prefix: &[u8]) -> Result<(), Error> {
        let hash = self.repository.keys.chunk_hash(chunk);
        if let Some(&place) = self.parent.chunks.get(&hash)
            && let Reuse::Used(number) = self.reuse(place.pack).await?
        {
            self.index.push(&hash, Place { pack: number, ..place }, prefix);
            return Ok(());
        }
        let packs = &mut self.index.summary.packs;
        let pack = self.pack.get_or_insert_with(|| {
            let name = names::new_pack(self.id, self.partition);
            let upload = Upload::new(self.repository.storage.clone(), name.clone());
            OpenPack { number: add_pack(packs, name.clone(), 0), codec: self.repository.codec(name), upload }
        });
        let offset = pack.upload.bytes();
        let frame = pack.codec.encode(offset, chunk);
        pack.upload.write(&frame).await?;
        self.index.push(&hash, Place { pack: pack.number, offset: offset as u32, length: frame.len() as u32 }, prefix);
        if pack.upload.bytes() >= PACK_BYTES { self.finish_pack().await } else { Ok(()) }
    }

    /// Adds a pack of the parent to the index, unless it is damaged, offline or forbidden.
    async fn reuse(&mut self, number: u32) -> Result<Reuse, Error> {
        let (pack, reuse) = &mut self.parent.packs[number as usize];
        if matches!(reuse, Reuse::Unchecked) {
            *reuse = match pack.check(self.repository, self.repository.storage.reads_back).await {
                Ok(()) => Reuse::Used(add_pack(&mut self.index.summary.packs, pack.name.clone(), pack.bytes)),
                Err(error) if error.is_temporary() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "a pack of the previous backup can't be read; sending its chunks again");
                    Reuse::Unreadable
                }
            };
        }
        Ok(*reuse)
    }

    async fn finish_pack(&mut self) -> Result<(), Error> {
        if let Some(pack) = &mut self.pack {
            pack.upload.finish().await?;
            self.index.summary.packs[pack.number as usize].bytes = pack.upload.bytes();
        }
        self.pack = None;
        Ok(())
    }
}

/// Returns the number of the new pack.
fn add_pack(packs: &mut Vec<Pack>, name: String, bytes: u64) -> u32 {
    packs.push(Pack { name, bytes, used_bytes: 0 });
    packs.len() as u32 - 1
}

/// Returns true if a chunk ends after this record. The probability is proportional to the record's size.
fn is_boundary(key: &[u8], record_bytes: usize, chunk_bytes: usize) -> bool {
    if chunk_bytes < MIN_CHUNK_BYTES {
        return false;
    }
    // A CRC is linear, so similar keys need more mixing. The factor is 2⁶⁴ divided by the golden ratio.
    let mix = |hash: u64| (hash ^ (hash >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let hash = mix(mix(crc32fast::hash(key).into())) >> 32;
    chunk_bytes >= MAX_CHUNK_BYTES || hash % BOUNDARY_DISTANCE_BYTES < record_bytes as u64
}
