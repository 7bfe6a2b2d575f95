//! Writes and reads marks. A mark has the changes between two moments of a chain.

use std::pin::{Pin, pin};

use annulus_types::record::{self, LIST_BYTES, Record};
use bytes::{Buf, BufMut, Bytes};
use futures_util::stream::LocalBoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use serde_json::Value;

use crate::error::Error;
use crate::frame::{Codec, Reader};
use crate::model::{ChainPosition, Mark, Moment, Point, WithPolicy};
use crate::names::{self, check_name};
use crate::repository::Repository;
use crate::storage::PARALLEL_REQUESTS;
use crate::upload::Upload;

const FIRST_READ_BYTES: u64 = 512 * 1024;

type Changes<'a> = Pin<&'a mut (dyn Stream<Item = Result<(u32, Vec<Record>), Error>> + 'a)>;

impl Repository {
    /// Writes the changes since the previous mark, and returns the size of the object.
    ///
    /// `changes` returns pages of records with the numbers of their parts, and each key at most once. A failed mark may be
    /// written again with a later moment. Of two marks with the same number, readers use the later one. `policy` is needed only if it has
    /// changed since the previous mark.
    pub async fn write_mark(
        &self,
        position: &ChainPosition,
        moment: &Moment,
        policy: Option<&Value>,
        changes: impl Stream<Item = Result<(u32, Vec<Record>), Error>>,
    ) -> Result<u64, Error> {
        self.upload_mark(position, WithPolicy { description: moment, policy }, pin!(changes)).await
    }

    /// Opens these marks of a point, from the newest to the oldest.
    pub(crate) fn newest_first<'a>(
        &'a self,
        point: &'a Point,
        marks: &'a [Mark],
    ) -> LocalBoxStream<'a, Result<MarkReader, Error>> {
        let chain = point.backup.chain.as_ref().map_or("", |position| &position.chain);
        let open = move |mark: &Mark| MarkReader::open(self, chain, *mark, Some(point.clocks_ms.len()));
        stream::iter(marks.iter().rev()).map(open).buffered(PARALLEL_REQUESTS).boxed_local()
    }

    async fn upload_mark(
        &self,
        position: &ChainPosition,
        first: WithPolicy<'_, Moment>,
        changes: Changes<'_>,
    ) -> Result<u64, Error> {
        let moment = first.description;
        check_name(&position.chain)?;
        if position.number == 0 {
            return Err(Error::Invalid("the first mark of a chain has the number 1, not 0".into()));
        }
        self.raise_version(moment).await?;
        let codec = self.codec(names::mark(&position.chain, position.number, moment.time_ms));
        let mut upload = Upload::new(self.storage.clone(), codec.name.clone());
        let result = write_frames(&codec, &mut upload, first, changes).await;
        upload.abort().await;
        result.map(|()| upload.bytes())
    }
}

async fn write_frames(
    codec: &Codec,
    upload: &mut Upload,
    first: WithPolicy<'_, Moment>,
    mut changes: Changes<'_>,
) -> Result<(), Error> {
    let moment = first.description;
    upload.write(&codec.encode_json(&first)).await?;
    let mut frame = Vec::new();
    while let Some((partition, records)) = changes.try_next().await? {
        if !is_part(moment, partition) {
            return Err(Error::Invalid(format!("the moment {} has no partition {partition}", moment.id)));
        }
        let mut records = records.iter().peekable();
        while records.peek().is_some() {
            let mut group = Vec::new();
            while let Some(record) = records.next_if(|_| frame.len() + group.len() < LIST_BYTES) {
                record.write(&mut group);
            }
            frame.put_u32_le(partition);
            frame.put_u32_le(group.len() as u32);
            frame.put_slice(&group);
            if frame.len() >= LIST_BYTES {
                upload.write(&codec.encode(upload.bytes(), &frame)).await?;
                frame.clear();
                tokio::task::yield_now().await;
            }
        }
    }
    if !frame.is_empty() {
        upload.write(&codec.encode(upload.bytes(), &frame)).await?;
    }
    // An empty frame is the end, so that a reader detects a truncated mark.
    upload.write(&codec.encode(upload.bytes(), &[])).await?;
    upload.finish().await
}

/// A partition without keyspaces can also have changes of keyspaces: the deletion of its last one.
fn is_part(moment: &Moment, part: u32) -> bool {
    (part as usize) < 2 * moment.partitions.len()
}

/// A stored mark that is being read.
pub(crate) struct MarkReader {
    pub moment: Moment,
    reader: Reader,
    frame: Bytes,
}

impl MarkReader {
    /// Reads the moment of a mark, which must have this number of partitions if it is given.
    pub(crate) async fn open(
        repository: &Repository,
        chain: &str,
        mark: Mark,
        partitions: Option<usize>,
    ) -> Result<Self, Error> {
        let name = names::mark(chain, mark.number, mark.time_ms);
        let reader = repository.reader(name.clone(), FIRST_READ_BYTES).await?;
        let mut reader = reader.ok_or_else(|| repository.storage.missing(&name))?;
        let moment: Moment = reader.next_json().await?;
        if partitions.is_some_and(|partitions| partitions != moment.partitions.len()) {
            return Err(reader.damaged("its number of partitions differs from that of its backup"));
        }
        Ok(Self { moment, reader, frame: Bytes::new() })
    }

    /// Returns the next changes with the number of their part. The caller stops at the first `None`.
    pub(crate) async fn next(&mut self) -> Result<Option<(u32, Vec<Record>)>, Error> {
        if self.frame.is_empty() {
            self.frame = self.reader.next().await?;
        }
        if self.frame.is_empty() {
            return self.reader.expect_end().map(|()| None);
        }
        self.read_group().map(Some).ok_or_else(|| self.reader.damaged("a list of changes is invalid"))
    }

    fn read_group(&mut self) -> Option<(u32, Vec<Record>)> {
        let partition = self.frame.try_get_u32_le().ok().filter(|it| is_part(&self.moment, *it))?;
        let length = Some(self.frame.try_get_u32_le().ok()? as usize).filter(|it| *it <= self.frame.len())?;
        Some((partition, record::decode(self.frame.split_to(length)).ok()?))
    }
}
