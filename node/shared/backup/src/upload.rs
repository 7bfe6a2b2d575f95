//! Writes an object of unknown size with limited memory. The object appears only when it is finished.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::multipart::PartId;
use object_store::{MultipartUpload, ObjectStoreExt};

use crate::connect::Backend;
use crate::error::Error;
use crate::storage::Storage;

/// Size of all parts except the last. Some providers require equal sizes. A smaller object needs only one request.
const PART_BYTES: usize = 10 * 1024 * 1024;
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// An object that is being written. After a failure, the caller calls [`Self::abort`].
pub(crate) struct Upload {
    storage: Arc<Storage>,
    name: String,
    buffer: Vec<u8>,
    bytes: u64,
    /// The id of the multipart upload in a bucket, from the first part until the end.
    id: Option<String>,
    parts: Vec<PartId>,
    /// The temporary file in a folder, which is removed when it is dropped.
    file: Option<Box<dyn MultipartUpload>>,
}

impl Upload {
    pub(crate) fn new(storage: Arc<Storage>, name: String) -> Self {
        Self { storage, name, buffer: Vec::new(), bytes: 0, id: None, parts: Vec::new(), file: None }
    }

    /// Returns the number of bytes written.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        self.bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            if self.buffer.len() == PART_BYTES {
                self.send_part().await?;
            }
            let space = PART_BYTES - self.buffer.len();
            self.buffer.reserve_exact(space);
            let (now, later) = bytes.split_at(space.min(bytes.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
        }
        Ok(())
    }

    pub(crate) async fn finish(&mut self) -> Result<(), Error> {
        if self.id.is_none() && self.file.is_none() {
            return self.storage.put(&self.name, std::mem::take(&mut self.buffer).into()).await;
        }
        self.send_part().await?;
        let (storage, name) = (&self.storage, &self.name);
        if let (Backend::Bucket(bucket), Some(id)) = (&storage.backend, &self.id) {
            let path = storage.path(name);
            let result = storage.retry(name, &|| bucket.complete_multipart(&path, id, self.parts.clone())).await;
            // If a response was lost, the next attempt fails because the upload has ended.
            if let Err(error) = result
                && (error.is_temporary() || storage.size(name).await != Ok(Some(self.bytes)))
            {
                return Err(error);
            }
            self.id = None;
        } else if let Some(mut file) = self.file.take() {
            file.complete().await.map_err(|error| storage.failure(name, &error))?;
        }
        Ok(())
    }

    /// Tries to remove the parts of an unfinished object.
    pub(crate) async fn abort(&mut self) {
        if let Some(mut file) = self.file.take() {
            let _ = file.abort().await;
        }
        if let Some(id) = self.id.take() {
            abort_in_bucket(self.storage.clone(), self.name.clone(), id).await;
        }
    }

    async fn send_part(&mut self) -> Result<(), Error> {
        let part = Bytes::from(std::mem::take(&mut self.buffer));
        let (storage, name) = (&self.storage, &self.name);
        let path = storage.path(name);
        let Backend::Bucket(bucket) = &storage.backend else {
            let failure = |error| storage.failure(name, &error);
            let file = match &mut self.file {
                Some(file) => file,
                empty => empty.insert(storage.store.put_multipart(&path).await.map_err(failure)?),
            };
            return file.put_part(part.into()).await.map_err(failure);
        };
        let id: &String = match &mut self.id {
            Some(id) => id,
            empty => empty.insert(storage.retry(name, &|| bucket.create_multipart(&path)).await?),
        };
        let number = self.parts.len();
        self.parts.push(storage.retry(name, &|| bucket.put_part(&path, id, number, part.clone().into())).await?);
        Ok(())
    }
}

impl Drop for Upload {
    /// Aborts in the background if the caller has cancelled the upload.
    fn drop(&mut self) {
        if let (Some(id), Ok(runtime)) = (self.id.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(abort_in_bucket(self.storage.clone(), self.name.clone(), id));
        }
    }
}

async fn abort_in_bucket(storage: Arc<Storage>, name: String, id: String) {
    let Backend::Bucket(bucket) = &storage.backend else { return };
    let path = storage.path(&name);
    let abort = || bucket.abort_multipart(&path, &id);
    if tokio::time::timeout(ABORT_TIMEOUT, storage.retry(&name, &abort)).await != Ok(Ok(())) {
        tracing::warn!(object = name, "cannot abort an upload; its parts remain until the bucket's rules remove them");
    }
}
