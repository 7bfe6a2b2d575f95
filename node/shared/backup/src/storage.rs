//! Reads, writes, lists and removes the objects of a repository, with retries.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutMode};

use crate::connect::{Backend, Bucket, connect};
use crate::error::Error;
use crate::location::Location;
use crate::object::Object;
use crate::transport::Transport;
use crate::url::Provider;
use crate::{failure, folder};

/// Maximum number of small requests that one operation sends at the same time.
pub(crate) const PARALLEL_REQUESTS: usize = 16;
const FIRST_PAUSE_MS: u64 = 20;
const MAX_PAUSE_MS: u64 = 5_000;
/// The limit of S3 for one request.
const MAX_REMOVED_OBJECTS: usize = 1000;

/// The bucket or folder of a repository. All names are relative to the repository.
pub(crate) struct Storage {
    pub store: Arc<dyn ObjectStore>,
    pub backend: Backend,
    pub url: String,
    pub transport: Transport,
    /// Whether a backup reads the packs that it reuses.
    pub reads_back: bool,
    root: Path,
    retry_limit: Duration,
    is_in_pod: bool,
}

impl Storage {
    /// Sends no request. Creates a missing folder only if `may_create` is true.
    pub(crate) fn new(location: &Location, may_create: bool) -> Result<Self, Error> {
        location.check()?;
        let url = location.to_string();
        let mut root = Path::default();
        if location.provider != Provider::Folder {
            root = Path::parse(&location.path).expect("the location was checked");
        } else if std::fs::metadata(&location.path).is_ok_and(|metadata| !metadata.is_dir()) {
            return Err(Error::Setting { object: url, reason: "it is a file".into(), remedy: "name a folder".into() });
        } else if may_create {
            folder::create(location.path.as_ref()).map_err(|error| failure::of_folder(url.clone(), &error))?;
        } else if std::fs::exists(&location.path).is_ok_and(|exists| !exists) {
            return Err(Error::NoRepository { url });
        }
        let transport = Transport::default();
        let (store, backend) = connect(location, transport.clone()).map_err(|error| match location.provider {
            Provider::Folder => failure::of_folder(url.clone(), &error),
            _ => Error::Invalid(format!("the options for {url} are invalid: {error}")),
        })?;
        let (reads_back, is_in_pod) = (!location.skips_read_back, location.is_in_pod);
        let retry_limit = Duration::from_millis(location.retry_limit_ms);
        Ok(Self { store, backend, url, transport, reads_back, root, retry_limit, is_in_pod })
    }

    pub(crate) fn path(&self, name: &str) -> Path {
        self.root.parts().chain(Path::from(name).parts()).collect()
    }

    pub(crate) fn damaged(&self, name: &str, reason: &str) -> Error {
        Error::Damaged { object: self.url_of(name), reason: reason.to_owned() }
    }

    pub(crate) fn missing(&self, name: &str) -> Error {
        self.damaged(name, "it is missing")
    }

    pub(crate) fn failure(&self, name: &str, error: &object_store::Error) -> Error {
        match self.backend {
            Backend::Bucket(_) => failure::of_bucket(self.url_of(name), error),
            Backend::Folder(_) => failure::of_folder(self.url_of(name), error),
        }
    }

    /// Repeats an idempotent request until it succeeds, fails permanently, or reaches the time limit.
    pub(crate) async fn retry<'a, T>(
        &self,
        name: &str,
        request: &(dyn Fn() -> BoxFuture<'a, object_store::Result<T>> + Sync),
    ) -> Result<T, Error> {
        let start = Instant::now();
        let mut pause_ms = FIRST_PAUSE_MS;
        loop {
            let error = match request().await {
                Ok(result) => return Ok(result),
                Err(error) => self.failure(name, &error),
            };
            let is_temporary = error.is_temporary() || (self.is_in_pod && matches!(error, Error::NoIdentity { .. }));
            // The first attempt can be late because the caller did not poll it, so it is always repeated.
            if !is_temporary || (start.elapsed() >= self.retry_limit && pause_ms > FIRST_PAUSE_MS) {
                return Err(error);
            }
            tracing::debug!(%error, "retrying a request to the backup storage");
            tokio::time::sleep(Duration::from_millis(rand::random_range(pause_ms / 2..=pause_ms))).await;
            pause_ms = MAX_PAUSE_MS.min(pause_ms * 2);
        }
    }

    /// Returns the bytes that exist in the range, and the size of the object. Returns `None` for a missing object.
    pub(crate) async fn get(&self, name: &str, range: Range<u64>) -> Result<Option<(Bytes, u64)>, Error> {
        let path = self.path(name);
        let get = || async {
            let options = GetOptions { range: Some(range.clone().into()), ..GetOptions::default() };
            let response = self.store.get_opts(&path, options).await?;
            let size = response.meta.size;
            Ok((response.bytes().await?, size))
        };
        self.retry(name, &|| get().map(if_exists).boxed()).await
    }

    /// Returns exactly the bytes of the range.
    pub(crate) async fn get_exact(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let length = range.end - range.start;
        let (bytes, _) = self.get(name, range).await?.ok_or_else(|| self.missing(name))?;
        if bytes.len() as u64 == length { Ok(bytes) } else { Err(self.damaged(name, "it is truncated")) }
    }

    /// Returns `None` for a missing object.
    pub(crate) async fn size(&self, name: &str) -> Result<Option<u64>, Error> {
        // The response to HEAD has no body, so it would not show the reason for a failure.
        Ok(self.get(name, 0..1).await?.map(|(_, size)| size))
    }

    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.put_with_mode(name, bytes, PutMode::Overwrite).await
    }

    /// Writes an object unless it exists. The caller must read it to find out which writer was first.
    pub(crate) async fn put_if_absent(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        match (&self.backend, self.put_with_mode(name, bytes.clone(), PutMode::Create).await) {
            // Some buckets have no conditional writes. A file system without hard links may report a missing permission.
            (_, Err(Error::Storage { .. })) | (Backend::Folder(_), Err(Error::Setting { .. })) => {
                if self.size(name).await?.is_some() { Ok(()) } else { self.put(name, bytes).await }
            }
            (_, result) => result,
        }
    }

    /// Returns the objects below a folder, sorted by name. On a disk, this includes unfinished files.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        self.list_starting(prefix, "").await
    }

    /// Like [`Self::list`], but only the names with this start inside the folder.
    pub(crate) async fn list_starting(&self, prefix: &str, start: &str) -> Result<Vec<Object>, Error> {
        let mut objects = match &self.backend {
            Backend::Bucket(bucket) => self.list_pages(bucket.as_ref(), prefix, start).await?,
            Backend::Folder(root) => {
                let (root, name, start, mut objects) = (root.clone(), prefix.to_owned(), start.to_owned(), Vec::new());
                self.on_disk(prefix, move || folder::list(&root, &name, &start, &mut objects).map(|()| objects)).await?
            }
        };
        objects.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(objects)
    }

    /// Removes objects in any order, and ignores missing ones.
    pub(crate) async fn remove(&self, names: Vec<String>) -> Result<(), Error> {
        let Some(first) = names.first().cloned() else { return Ok(()) };
        if let Backend::Folder(root) = &self.backend {
            let root = root.clone();
            return self.on_disk(&first, move || folder::remove(&root, &names)).await;
        }
        for names in names.chunks(MAX_REMOVED_OBJECTS) {
            let remove = || {
                let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
                let results = self.store.delete_stream(stream::iter(paths).boxed());
                results.map(if_exists).try_for_each(|_| async { Ok(()) }).boxed()
            };
            self.retry(&names[0], &remove).await.map_err(|error| match error {
                Error::Storage { object, reason } if reason.starts_with("501") || reason.starts_with("405") => {
                    let remedy = "the server can't delete several objects at once; set AWS_DISABLE_BULK_DELETE=true";
                    Error::Setting { object, reason, remedy: remedy.to_owned() }
                }
                error => error,
            })?;
        }
        Ok(())
    }

    /// Retries each page separately, so that a long listing ends even if failures are frequent.
    async fn list_pages(&self, bucket: &dyn Bucket, prefix: &str, start: &str) -> Result<Vec<Object>, Error> {
        let folder = format!("{}/", self.path(prefix));
        let start = format!("{folder}{start}");
        let (mut objects, mut options) = (Vec::new(), PaginatedListOptions::default());
        loop {
            let page = self.retry(prefix, &|| bucket.list_paginated(Some(&start), options.clone())).await?;
            for entry in page.result.objects {
                let name = entry.location.as_ref().strip_prefix(&folder);
                let (bytes, written_s) = (entry.size, Some(entry.last_modified.timestamp()));
                objects.extend(name.map(|name| Object { name: format!("{prefix}/{name}"), bytes, written_s }));
            }
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(objects);
            }
        }
    }

    async fn put_with_mode(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<(), Error> {
        let path = self.path(name);
        let attempts = AtomicU32::new(0);
        let put = || async {
            attempts.fetch_add(1, Ordering::Relaxed);
            match self.store.put_opts(&path, bytes.clone().into(), mode.clone().into()).await {
                // `object_store` also reports a 409 that asks for a retry in this way.
                Err(error @ object_store::Error::AlreadyExists { .. })
                    if mode == PutMode::Create && !self.asks_for_retry(name, &error) =>
                {
                    Ok(())
                }
                result => result.map(drop),
            }
        };
        let result = self.retry(name, &|| put().boxed()).await;
        // A bucket that forbids overwriting rejects the second attempt, if only the response to the first one was lost.
        let is_rejected = matches!(result, Err(Error::Denied { .. } | Error::Setting { .. }));
        if is_rejected && attempts.into_inner() > 1 && self.size(name).await == Ok(Some(bytes.len() as u64)) {
            return Ok(());
        }
        result
    }

    fn asks_for_retry(&self, name: &str, error: &object_store::Error) -> bool {
        self.failure(name, error).is_temporary()
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let result = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into()));
        result.map_err(|error| failure::of_folder(self.url_of(name), &error))
    }

    pub(crate) fn url_of(&self, name: &str) -> String {
        format!("{}/{name}", self.url.trim_end_matches('/'))
    }
}

fn if_exists<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}
