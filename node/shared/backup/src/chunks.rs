//! Reads the chunks of a backup in order, with few requests and with read-ahead.

use std::collections::BTreeMap;
use std::ops::Range;

use annulus_types::record::{self, Record};
use bytes::Bytes;
use futures_util::stream::LocalBoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::task::JoinSet;

use crate::error::Error;
use crate::frame::Codec;
use crate::index::{Entry, Index, Place};
use crate::model::Part;
use crate::repository::Repository;

/// A batch ends with the chunk that reaches this stored size.
const BATCH_BYTES: u64 = 2 * 1024 * 1024;
/// A batch also ends at this number of chunks.
const MAX_BATCH_CHUNKS: usize = 4096;
/// Maximum number of unused bytes that one batch fetches to save requests.
const MAX_UNUSED_BYTES: u64 = 2 * 1024 * 1024;
/// Two frames share a request if the distance between them is at most this.
const MAX_GAP_BYTES: u64 = 128 * 1024;
const BATCHES_AHEAD: usize = 4;
const INDEXES_AHEAD: usize = 8;
const REQUESTS_PER_BATCH: usize = 8;

/// The checked records of one chunk.
pub(crate) struct Chunk {
    pub partition: u32,
    pub records: Vec<Record>,
}

/// Consecutive chunks of one part.
struct Batch {
    partition: u32,
    entries: Vec<Entry>,
    codecs: BTreeMap<u32, Codec>,
    /// The fetched ranges, by pack and offset.
    ranges: BTreeMap<(u32, u64), Bytes>,
}

impl Repository {
    /// Returns the chunks of these parts that may have keys with the prefix. `id` is the id of their backup.
    pub(crate) fn chunks<'a>(
        &'a self,
        id: &'a str,
        parts: &'a [Part],
        prefix: &'a [u8],
    ) -> LocalBoxStream<'a, Result<Chunk, Error>> {
        self.chunks_where(id, parts, move |entry| entry.may_have_prefix(prefix))
    }

    /// Like [`Self::chunks`], but with any condition. Because of the read-ahead, it is evaluated some chunks early.
    pub(crate) fn chunks_where<'a>(
        &'a self,
        id: &'a str,
        parts: &'a [Part],
        is_wanted: impl Fn(&Entry) -> bool + Copy + 'a,
    ) -> LocalBoxStream<'a, Result<Chunk, Error>> {
        let indexes = stream::iter(parts)
            .map(move |part| async move { Ok::<_, Error>((part.partition, Index::of_part(self, id, part).await?)) })
            .buffered(INDEXES_AHEAD);
        let batches = indexes.map_ok(move |(partition, index)| {
            stream::try_unfold(index, move |mut index| async move {
                Ok::<_, Error>(self.next_batch(partition, &mut index, &is_wanted).await?.map(|batch| (batch, index)))
            })
        });
        let fetched = batches.try_flatten().map_ok(move |batch| self.fetch(batch)).try_buffered(BATCHES_AHEAD);
        // Chunks are decompressed one at a time, because the stored size does not limit the size of their content.
        let chunks = fetched.map_ok(move |mut batch| {
            stream::iter(std::mem::take(&mut batch.entries)).map(move |entry| self.decode_chunk(&batch, &entry))
        });
        chunks.try_flatten().boxed_local()
    }

    /// Returns the records of one chunk of an index, with one request.
    pub(crate) async fn read_chunk(&self, index: &Index, entry: &Entry) -> Result<Vec<Record>, Error> {
        let codec = self.codec(index.summary.packs[entry.place.pack as usize].name.clone());
        let start = u64::from(entry.place.offset);
        let frame = self.storage.get_exact(&codec.name, start..start + u64::from(entry.place.length)).await?;
        self.decode_records(&codec, entry, frame)
    }

    async fn next_batch(
        &self,
        partition: u32,
        index: &mut Index,
        is_wanted: &dyn Fn(&Entry) -> bool,
    ) -> Result<Option<Batch>, Error> {
        let mut batch = Batch { partition, entries: Vec::new(), codecs: BTreeMap::new(), ranges: BTreeMap::new() };
        let mut bytes = 0;
        while bytes < BATCH_BYTES && batch.entries.len() < MAX_BATCH_CHUNKS {
            let Some(entry) = index.next().await? else { break };
            if is_wanted(&entry) {
                let pack = &index.summary.packs[entry.place.pack as usize];
                batch.codecs.entry(entry.place.pack).or_insert_with(|| self.codec(pack.name.clone()));
                bytes += u64::from(entry.place.length);
                batch.entries.push(entry);
            }
        }
        Ok((!batch.entries.is_empty()).then_some(batch))
    }

    /// Fetches in separate tasks, which continue while the caller waits for its sink.
    async fn fetch(&self, mut batch: Batch) -> Result<Batch, Error> {
        let mut ranges = coalesce(&batch.entries).into_iter();
        let mut requests = JoinSet::new();
        loop {
            for (pack, range) in ranges.by_ref().take(REQUESTS_PER_BATCH - requests.len()) {
                let (storage, name) = (self.storage.clone(), batch.codecs[&pack].name.clone());
                requests.spawn(async move { ((pack, range.start), storage.get_exact(&name, range).await) });
            }
            let Some(result) = requests.join_next().await else { return Ok(batch) };
            let (start, bytes) = result.expect("a request does not panic and is not cancelled");
            batch.ranges.insert(start, bytes?);
        }
    }

    fn decode_chunk(&self, batch: &Batch, entry: &Entry) -> Result<Chunk, Error> {
        let (Place { pack, length, .. }, offset) = (entry.place, u64::from(entry.place.offset));
        let ((_, start), bytes) = batch.ranges.range(..=(pack, offset)).next_back().expect("each frame was fetched");
        let frame = bytes.slice((offset - start) as usize..).slice(..length as usize);
        Ok(Chunk { partition: batch.partition, records: self.decode_records(&batch.codecs[&pack], entry, frame)? })
    }

    fn decode_records(&self, codec: &Codec, entry: &Entry, frame: Bytes) -> Result<Vec<Record>, Error> {
        let offset = u64::from(entry.place.offset);
        let content = Some(codec.decode(&self.storage, offset, frame)?);
        let content = content.filter(|content| self.keys.chunk_hash(content) == entry.hash);
        match content.map(record::decode) {
            Some(Ok(records)) => Ok(records),
            _ => Err(self.storage.damaged(&codec.name, &format!("the chunk at byte {offset} differs from its index"))),
        }
    }
}

/// Returns ranges of packs that contain all frames of the entries and do not overlap.
fn coalesce(entries: &[Entry]) -> Vec<(u32, Range<u64>)> {
    let mut places: Vec<Place> = entries.iter().map(|entry| entry.place).collect();
    places.sort_unstable_by_key(|place| (place.pack, place.offset));
    let mut ranges: Vec<(u32, Range<u64>)> = Vec::new();
    let mut spare_bytes = MAX_UNUSED_BYTES;
    for place in places {
        let (start, end) = (u64::from(place.offset), u64::from(place.offset) + u64::from(place.length));
        match ranges.last_mut() {
            Some((pack, range)) if *pack == place.pack && start <= range.end + MAX_GAP_BYTES.min(spare_bytes) => {
                spare_bytes -= start.saturating_sub(range.end);
                range.end = range.end.max(end);
            }
            _ => ranges.push((place.pack, start..end)),
        }
    }
    ranges
}
