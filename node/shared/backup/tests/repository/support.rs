//! Places for repositories, and a model of a store that writes and restores backups.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use annulus_backup::{
    Backup, ChainPosition, Error, Location, Moment, Part, PartitionState, Point, Repository, Started, Target, Verified,
};
use annulus_test_s3::Server;
use annulus_types::key::Key;
use annulus_types::keyspace::Settings;
use annulus_types::keyspace_record::{Entry, KeyState, Origin, Row, Summary};
use annulus_types::record::{Content, LIST_BYTES, Record};
use annulus_types::ring::partition_of;
use annulus_types::tally::Tally;
use bytes::Bytes;
use futures_util::stream;
use tempfile::TempDir;

pub const KEY: &[u8] = b"0123456789abcdef0123456789abcdef";

/// The keys of a restored store. Deadlines are remaining times.
pub type Restored = BTreeMap<Key, Content>;

/// The keys and values of each keyspace. Each one also has [`LEASE`].
pub type Keyspaces = BTreeMap<Origin, BTreeMap<Bytes, KeyState>>;

const LEASE: Row = Row::Lease { lease: -7, ttl_ms: Some(60_000) };

/// A location, and the folder that has its objects.
pub struct Place {
    pub location: Location,
    pub folder: PathBuf,
    server: Option<Server>,
    _temporary: Option<TempDir>,
}

impl Place {
    pub fn folder(key: Option<&[u8]>) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().join("new folder");
        let location = Location::new(folder.to_str().unwrap(), [], key).unwrap();
        Self { location, folder, server: None, _temporary: Some(temporary) }
    }

    pub fn bucket(key: Option<&[u8]>) -> Self {
        let server = Server::start();
        let location = Location::new(&server.url("a/b"), server.environment(), key).unwrap();
        Self { location, folder: server.folder().join("a/b"), server: Some(server), _temporary: None }
    }

    pub fn all() -> [Self; 4] {
        [Self::folder(None), Self::folder(Some(KEY)), Self::bucket(None), Self::bucket(Some(KEY))]
    }

    pub fn server(&self) -> &Server {
        self.server.as_ref().unwrap()
    }

    pub async fn open(&self) -> Repository {
        Repository::open_or_create(&self.location).await.unwrap()
    }

    /// Returns the names of all objects.
    pub fn objects(&self) -> Vec<String> {
        files(&self.folder).iter().map(|it| it.strip_prefix(&self.folder).unwrap().to_str().unwrap().into()).collect()
    }

    pub fn stored_bytes(&self) -> u64 {
        files(&self.folder).iter().map(|file| file.metadata().unwrap().len()).sum()
    }
}

pub fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

/// Returns bytes that cannot be compressed and depend only on the seed.
pub fn noise(seed: u64, length: usize) -> Bytes {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    Bytes::from(bytes).slice(..length)
}

pub fn position(chain: &str, number: u64) -> Option<ChainPosition> {
    Some(ChainPosition { chain: chain.into(), number })
}

/// The content of a store. The clock of partition `p` is `time_ms + 1000 * p`.
#[derive(Clone)]
pub struct Store {
    pub time_ms: u64,
    pub version: u64,
    pub id: &'static str,
    partitions: Vec<BTreeMap<Key, Content>>,
    changed: BTreeSet<Key>,
    /// Whether keys have the partitions of a real store. The fixtures have other ones.
    uses_ring: bool,
    /// The keyspaces, which are all in the last partition.
    pub keyspaces: Keyspaces,
    /// The keyspaces at the last point of the chain.
    pub archived: Keyspaces,
}

impl Store {
    pub fn new(partitions: usize) -> Self {
        Self {
            time_ms: 1000,
            version: 0,
            id: "store",
            partitions: vec![BTreeMap::new(); partitions],
            changed: BTreeSet::new(),
            uses_ring: false,
            keyspaces: Keyspaces::new(),
            archived: Keyspaces::new(),
        }
    }

    pub fn with_ring(partitions: usize) -> Self {
        Self { uses_ring: true, ..Self::new(partitions) }
    }

    pub fn filled(partitions: usize, keys: u64, value_bytes: usize) -> Self {
        let mut store = Self::new(partitions);
        (0..keys).for_each(|number| store.change(number, value_bytes));
        store
    }

    /// Gives the key with this number a new value.
    pub fn change(&mut self, number: u64, value_bytes: usize) {
        self.put(format!("key/{number:06}"), noise(self.version, value_bytes), None);
    }

    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>, ttl_ms: Option<u64>) {
        let key = Key::new(key.into()).unwrap();
        let partition = self.partition(&key);
        self.version += 1;
        let deadline_ms = ttl_ms.map(|ttl_ms| self.clock_ms(partition) + ttl_ms);
        self.changed.insert(key.clone());
        self.partitions[partition].insert(key, Content { version: self.version, deadline_ms, value: value.into() });
    }

    pub fn delete(&mut self, key: impl Into<Bytes>) {
        let key = Key::new(key.into()).unwrap();
        let partition = self.partition(&key);
        self.partitions[partition].remove(&key);
        self.changed.insert(key);
    }

    pub fn put_in(&mut self, origin: &Origin, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.version += 1;
        let state =
            KeyState { create_revision: 1, mod_revision: self.version, version: 2, lease: -7, value: value.into() };
        self.keyspaces.entry(origin.clone()).or_default().insert(key.into(), state);
    }

    /// Returns the records that differ from an earlier state.
    fn keyspace_records(&self, earlier: &Keyspaces) -> Vec<Record> {
        let deleted = earlier.keys().filter(|origin| !self.keyspaces.contains_key(origin));
        let mut records: Vec<_> = deleted.map(|origin| Entry::Summary(None).encode(origin)).collect();
        for (origin, keys) in self.keyspaces.iter().filter(|(origin, keys)| earlier.get(origin) != Some(keys)) {
            let before = earlier.get(origin).cloned().unwrap_or_default();
            let changed: BTreeSet<_> =
                keys.keys().chain(before.keys()).filter(|it| keys.get(*it) != before.get(*it)).collect();
            let rows = changed.into_iter().map(|key| Row::Key { key: key.clone(), state: keys.get(key).cloned() });
            records.push(Entry::Summary(Some(summary(keys))).encode(origin));
            records.extend(rows.chain([LEASE]).map(|row| Entry::Row(row).encode(origin)));
        }
        records
    }

    pub fn moment(&self) -> Moment {
        let state = |partition| PartitionState {
            clock_ms: self.clock_ms(partition),
            highest_version: self.version,
            bytes: 0,
            keyspaces: if partition + 1 == self.partitions.len() { self.keyspaces.len() as u32 } else { 0 },
        };
        let partitions = (0..self.partitions.len()).map(state).collect();
        let id = format!("{:016x}", self.time_ms);
        Moment { store: self.id.into(), id, time_ms: self.time_ms, partitions, audience: Default::default() }
    }

    /// Returns the result that a restore of the current state must have.
    pub fn expected(&self) -> Restored {
        let mut expected: Restored = self.partitions.iter().flat_map(Clone::clone).collect();
        for (key, content) in &mut expected {
            let clock_ms = self.clock_ms(self.partition(key));
            content.deadline_ms = content.deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(clock_ms).max(1));
        }
        expected
    }

    pub fn pages(&self, partition: u32) -> Vec<Result<Vec<Record>, Error>> {
        if partition as usize >= self.partitions.len() {
            return vec![Ok(self.keyspace_records(&Keyspaces::new()))];
        }
        let records = self.partitions[partition as usize].iter();
        let records: Vec<_> = records.map(|(key, it)| Record { key: key.clone(), content: Some(it.clone()) }).collect();
        records.chunks(100).map(|page| Ok(page.to_vec())).collect()
    }

    /// Writes the parts that are still missing.
    pub async fn write_parts(&self, repository: &Repository, started: &Started) -> Result<Vec<Part>, Error> {
        let mut parts = Vec::new();
        for partition in self.moment().parts() {
            parts.push(match repository.finished_part(started, partition).await? {
                Some(part) => part,
                None => repository.write_part(started, partition, stream::iter(self.pages(partition))).await?,
            });
        }
        Ok(parts)
    }

    pub async fn complete(&self, repository: &Repository, started: &Started) -> Result<Backup, Error> {
        repository.finish(started, self.write_parts(repository, started).await?, None).await
    }

    /// Writes a backup one second after the previous moment.
    pub async fn back_up(&mut self, repository: &Repository, name: &str) -> Result<Backup, Error> {
        self.time_ms += 1000;
        self.complete(repository, &repository.begin(name, self.moment(), None).await?).await
    }

    /// Writes a backup of the current moment into a chain.
    pub async fn back_up_in_chain(&mut self, repository: &Repository, name: &str, chain: &str, number: u64) {
        self.changed.clear();
        self.archived = self.keyspaces.clone();
        let started = repository.begin(name, self.moment(), position(chain, number)).await.unwrap();
        self.complete(repository, &started).await.unwrap();
    }

    /// Writes a mark one second after the previous moment.
    pub async fn mark(&mut self, repository: &Repository, chain: &str, number: u64) {
        self.time_ms += 1000;
        let earlier = std::mem::replace(&mut self.archived, self.keyspaces.clone());
        let pages = std::mem::take(&mut self.changed).into_iter().map(|key| {
            let partition = self.partition(&key);
            Ok((partition as u32, vec![Record { content: self.partitions[partition].get(&key).cloned(), key }]))
        });
        let pages = pages.chain([Ok((2 * self.partitions.len() as u32 - 1, self.keyspace_records(&earlier)))]);
        repository
            .write_mark(&position(chain, number).unwrap(), &self.moment(), None, stream::iter(pages))
            .await
            .unwrap();
    }

    fn partition(&self, key: &Key) -> usize {
        if self.uses_ring {
            return partition_of(key.bytes(), self.partitions.len() as u32).0 as usize;
        }
        key.bytes().iter().map(|byte| usize::from(*byte)).sum::<usize>() % self.partitions.len()
    }

    fn clock_ms(&self, partition: usize) -> u64 {
        self.time_ms + 1000 * partition as u64
    }
}

/// Runs all steps of a restore, and checks the rules for steps and lists.
pub async fn restore(repository: &Repository, target: &Target) -> Result<Restored, Error> {
    let point = repository.resolve(target).await?;
    let restored = RefCell::new(Restored::new());
    for step in 0..=point.steps() {
        let seen = RefCell::new(BTreeSet::new());
        let sink = async |list: Vec<Record>| {
            assert!(list.iter().rev().skip(1).map(Record::bytes).sum::<usize>() < LIST_BYTES);
            for Record { key, content } in list {
                assert!(seen.borrow_mut().insert(key.clone()), "step {step} repeats {key:?}");
                match content {
                    Some(content) => restored.borrow_mut().insert(key, content),
                    None => restored.borrow_mut().remove(&key),
                };
            }
            Ok(())
        };
        assert_eq!(repository.read_step(&point, step, sink).await?, step < point.steps());
    }
    Ok(restored.into_inner())
}

pub async fn restore_prefix(repository: &Repository, point: &Point, prefix: &[u8]) -> Restored {
    let restored = RefCell::new(Restored::new());
    let sink = async |list: Vec<Record>| {
        list.into_iter().for_each(|it| assert!(restored.borrow_mut().insert(it.key, it.content.unwrap()).is_none()));
        Ok(())
    };
    repository.read_prefix(point, prefix, sink).await.unwrap();
    restored.into_inner()
}

pub fn origin(name: &str, id: u64) -> Origin {
    Origin { name: name.parse().unwrap(), id }
}

fn summary(keys: &BTreeMap<Bytes, KeyState>) -> Summary {
    let mut tally: Tally = LEASE.tally();
    keys.iter().for_each(|(key, state)| tally += Row::Key { key: key.clone(), state: Some(state.clone()) }.tally());
    let settings = Settings { quota_bytes: 1 << 30, history_ms: 60_000, ..Settings::default() };
    Summary { settings, revision: 1 << 20, keys: keys.len() as u64, bytes: 5, tally }
}

/// Runs all steps for one keyspace or for all, and checks the summaries.
pub async fn restore_keyspaces(repository: &Repository, target: &Target, only: Option<&Origin>) -> Keyspaces {
    let (point, restored) = (repository.resolve(target).await.unwrap(), RefCell::new(Keyspaces::new()));
    let summaries = repository.keyspaces(&point).await.unwrap();
    let sink = async |origin: Origin, records: Vec<Record>| {
        let mut restored = restored.borrow_mut();
        for record in records.iter().filter(|_| summaries.contains_key(&origin)) {
            let keys = restored.entry(origin.clone()).or_default();
            match Entry::decode(record).unwrap().1 {
                Entry::Row(Row::Key { key, state: Some(state) }) => drop(keys.insert(key, state)),
                Entry::Row(Row::Key { key, state: None }) => drop(keys.remove(&key)),
                entry => assert_eq!(entry, Entry::Row(LEASE)),
            }
        }
        Ok(())
    };
    for step in 0..point.keyspace_steps() {
        repository.read_keyspace_step(&point, step, only, &sink).await.unwrap();
    }
    restored.borrow().iter().for_each(|(origin, keys)| assert_eq!(summaries[origin], summary(keys)));
    restored.take()
}

/// Returns the first finding as an error.
pub async fn verify(repository: &Repository, name: Option<&str>) -> Result<Verified, Error> {
    let verified = repository.verify(name, |_| {}).await?;
    verified.findings.first().map_or(Ok(()), |finding| Err(finding.error.clone())).map(|()| verified)
}

/// Checks that the newest point has the store's content, and that the repository has no damage.
pub async fn assert_restores(repository: &Repository, store: &Store) {
    assert!(restore(repository, &Target::Latest).await.unwrap() == store.expected(), "the restored keys differ");
    assert!(restore_keyspaces(repository, &Target::Latest, None).await == store.keyspaces, "the keyspaces differ");
    verify(repository, None).await.unwrap();
}
