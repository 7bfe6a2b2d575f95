//! Opens a repository, and begins and finishes backups.
//!
//! ```text
//! nothing ─begin─▶ incomplete ─finish─▶ complete
//!    ▲               │    ▲                │
//!    └────delete─────┘    └─────delete─────┘
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::error::Error;
use crate::frame::{Codec, Reader};
use crate::header::{self, Keys, MAX_HEADER_BYTES};
use crate::location::Location;
use crate::model::{Backup, ChainPosition, Found, Moment, Parent, Part, Started, WithPolicy};
use crate::names::{self, BACKUPS, DATA, check_name};
use crate::object::HEADER;
use crate::storage::Storage;

const DESCRIPTION_READ_BYTES: u64 = 1024 * 1024;

/// The backups and marks at one URL. Clones share their connections.
#[derive(Clone)]
pub struct Repository {
    pub(crate) storage: Arc<Storage>,
    pub(crate) keys: Arc<Keys>,
    /// The header from which the keys are derived.
    header: Bytes,
    /// The header that must be stored before the first keyspace.
    newer_header: Arc<Mutex<Option<Bytes>>>,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.storage.url)
    }
}

impl Repository {
    /// Opens an existing repository, and checks its format version and the key.
    pub async fn open(location: &Location) -> Result<Self, Error> {
        Self::connect(location, false).await
    }

    /// Opens a repository, and creates it first if it does not exist. Several callers may do this at the same time.
    pub async fn open_or_create(location: &Location) -> Result<Self, Error> {
        Self::connect(location, true).await
    }

    async fn connect(location: &Location, may_create: bool) -> Result<Self, Error> {
        let storage = Storage::new(location, may_create)?;
        let key = location.key.as_deref();
        let mut stored = storage.get(HEADER, 0..MAX_HEADER_BYTES).await?;
        let mut has_backups = false;
        if stored.is_none() {
            // A new header would have a new salt, which does not match existing backups.
            has_backups = storage.list(BACKUPS).await?.iter().any(|object| names::parse_backup(&object.name).is_some());
            if may_create && !has_backups {
                storage.put_if_absent(HEADER, header::encode(key)).await?;
            }
            stored = storage.get(HEADER, 0..MAX_HEADER_BYTES).await?;
        }
        let Some((stored, _)) = stored else {
            return Err(if has_backups { storage.missing(HEADER) } else { Error::NoRepository { url: storage.url } });
        };
        let keys = match (header::decode(&storage, &stored, key), &location.older_key) {
            (Err(Error::KeyWrong { .. }), Some(older)) => header::decode(&storage, &stored, Some(older))?,
            (keys, _) => keys?,
        };
        if may_create {
            // A server that ignores ranges would accept a backup that can't be restored.
            storage.size(HEADER).await?;
        }
        let newer_header = Arc::new(Mutex::new(header::with_keyspaces(&stored)));
        Ok(Self { keys: Arc::new(keys), storage: Arc::new(storage), header: stored, newer_header })
    }

    /// Stores the header again if it was deleted, and fails if it was replaced. Otherwise a writer that runs for a long time would
    /// store unreadable objects.
    pub async fn keep_header(&self) -> Result<(), Error> {
        let mut stored = self.storage.get(HEADER, 0..MAX_HEADER_BYTES).await?;
        if stored.is_none() {
            *self.newer_header.lock().await = header::with_keyspaces(&self.header);
            self.storage.put_if_absent(HEADER, self.header.clone()).await?;
            stored = self.storage.get(HEADER, 0..MAX_HEADER_BYTES).await?;
        }
        if stored.is_some_and(|(stored, _)| header::has_same_keys(&stored, &self.header)) {
            return Ok(());
        }
        let object = self.storage.url_of(HEADER);
        Err(Error::Invalid(format!("{object} was replaced while this command ran; start the command again")))
    }

    /// Raises the format version if the moment has keyspaces, so that older releases ask for a newer one.
    ///
    /// Some credentials can't replace an object. Older releases then report the parts of keyspaces as damage.
    pub(crate) async fn raise_version(&self, moment: &Moment) -> Result<(), Error> {
        let mut newer_header = self.newer_header.lock().await;
        let Some(header) = newer_header.clone().filter(|_| moment.keyspaces() > 0) else { return Ok(()) };
        match self.storage.put(HEADER, header).await {
            Err(error) if error.is_temporary() => return Err(error),
            Err(error) => tracing::warn!(%error, "the header keeps its format version"),
            Ok(()) => {}
        }
        *newer_header = None;
        Ok(())
    }

    /// Returns the time on the clock of the bucket's server. A folder has none.
    pub fn server_time(&self) -> Option<SystemTime> {
        self.storage.transport.server_time()
    }

    /// Returns the state of one backup.
    pub async fn find(&self, name: &str) -> Result<Found, Error> {
        check_name(name)?;
        let Some(started) = self.read_started(name).await? else { return Ok(Found::Nothing) };
        Ok(self.read_manifest(&started).await?.map_or(Found::Incomplete(started), Found::Complete))
    }

    /// Begins a backup. Fails if a complete or incomplete backup has this name.
    pub async fn begin(&self, name: &str, moment: Moment, chain: Option<ChainPosition>) -> Result<Started, Error> {
        let started = self.new_start(name, moment, chain).await?;
        if self.read_started(name).await?.is_none() {
            self.create_description(names::started(name), &started).await?;
        }
        if self.is_current(&started).await? { Ok(started) } else { Err(Error::Exists { name: started.name }) }
    }

    /// Begins a backup in place of an incomplete one, without the right to delete. A later deletion removes the old data.
    pub async fn begin_again(&self, name: &str, moment: Moment) -> Result<Started, Error> {
        let started = self.new_start(name, moment, None).await?;
        if let Found::Complete(backup) = self.find(name).await? {
            return Err(Error::Exists { name: backup.name });
        }
        let codec = self.codec(names::started(name));
        self.storage.put(&codec.name, codec.encode_json(&started).into()).await?;
        if self.is_current(&started).await? { Ok(started) } else { Err(Error::Exists { name: started.name }) }
    }

    async fn new_start(&self, name: &str, moment: Moment, chain: Option<ChainPosition>) -> Result<Started, Error> {
        check_name(name)?;
        chain.iter().try_for_each(|position| check_name(&position.chain))?;
        self.raise_version(&moment).await?;
        let is_parent = |backup: &Backup| {
            backup.moment.store == moment.store && backup.moment.partitions.len() == moment.partitions.len()
        };
        let parent = self.catalog().await?.complete.into_iter().filter(is_parent).max_by_key(|it| it.moment.order());
        let parent = parent.map(|backup| Parent { name: backup.name, id: backup.id });
        Ok(Started { name: name.to_owned(), id: names::random_id(), moment, chain, parent })
    }

    /// Completes a backup. `parts` has each of [`Moment::parts`], in any order. The call may be repeated.
    pub async fn finish(
        &self,
        started: &Started,
        mut parts: Vec<Part>,
        policy: Option<&Value>,
    ) -> Result<Backup, Error> {
        let Started { name, id, moment, chain, .. } = started.clone();
        parts.sort_unstable_by_key(|part| part.partition);
        if !parts.iter().map(|part| part.partition).eq(moment.parts()) {
            return Err(Error::Invalid(format!("the backup `{name}` needs exactly one part for each partition")));
        }
        let objects = self.storage.list(&format!("{DATA}/{id}")).await?;
        let deleted = Error::Deleted { name: name.clone() };
        if !self.is_current(started).await? {
            return Err(deleted);
        }
        let objects: BTreeSet<String> = objects.into_iter().map(|object| object.name).collect();
        if let Some(index) = parts.iter().map(|it| names::index(&id, it.partition)).find(|it| !objects.contains(it)) {
            return Err(self.storage.missing(&index));
        }
        let sum = |count: fn(&Part) -> u64| parts.iter().map(count).sum();
        let (keys, bytes) = (sum(|part| part.keys), sum(|part| part.bytes));
        let (stored_bytes, uploaded_bytes) = (sum(|part| part.stored_bytes), sum(|part| part.uploaded_bytes));
        let manifest = names::manifest(&name, &id);
        let backup = Backup { name, id, moment, chain, keys, bytes, stored_bytes, uploaded_bytes, parts };
        self.create_description(manifest.clone(), &WithPolicy { description: &backup, policy }).await?;
        // A deletion may have run between the first check and the manifest.
        if !self.is_current(started).await? {
            self.storage.remove(vec![manifest]).await?;
            return Err(deleted);
        }
        self.read_manifest(started).await?.ok_or(deleted)
    }

    pub(crate) fn codec(&self, name: String) -> Codec {
        Codec::new(&self.keys, name)
    }

    /// Returns `None` if the object is missing.
    pub(crate) async fn reader(&self, name: String, first_bytes: u64) -> Result<Option<Reader>, Error> {
        Reader::open(self.storage.clone(), self.codec(name), first_bytes).await
    }

    pub(crate) async fn read_started(&self, name: &str) -> Result<Option<Started>, Error> {
        self.read_description(names::started(name)).await
    }

    pub(crate) async fn read_manifest(&self, started: &Started) -> Result<Option<Backup>, Error> {
        let name = names::manifest(&started.name, &started.id);
        let Some(backup) = self.read_description::<Backup>(name.clone()).await? else { return Ok(None) };
        // An older release that completes this backup omits the keyspaces from the manifest, so the start counts too.
        let has_parts = |moment: &Moment| backup.parts.iter().map(|part| part.partition).eq(moment.parts());
        if !has_parts(&backup.moment) || !has_parts(&started.moment) {
            return Err(self.storage.damaged(&name, "it does not have one part for each partition"));
        }
        Ok(Some(backup))
    }

    /// Returns true if the name still belongs to this backup.
    async fn is_current(&self, started: &Started) -> Result<bool, Error> {
        Ok(self.read_started(&started.name).await?.is_some_and(|stored| stored.id == started.id))
    }

    pub(crate) async fn read_description<T: DeserializeOwned>(&self, name: String) -> Result<Option<T>, Error> {
        let Some(mut reader) = self.reader(name, DESCRIPTION_READ_BYTES).await? else { return Ok(None) };
        let description = reader.next_json().await?;
        reader.expect_end().map(|()| Some(description))
    }

    async fn create_description(&self, name: String, description: &impl Serialize) -> Result<(), Error> {
        let codec = self.codec(name);
        self.storage.put_if_absent(&codec.name, codec.encode_json(description).into()).await
    }
}
