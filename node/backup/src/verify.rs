//! Reads backups and marks completely, and checks every hash and count.

use std::collections::{BTreeMap, BTreeSet};

use annulus_types::record::Record;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::chain;
use crate::error::Error;
use crate::index::{Index, Pack};
use crate::mark::MarkReader;
use crate::model::{Backup, Verified};
use crate::names::{self, MARKS};
use crate::part::logical_bytes;
use crate::repository::Repository;
use crate::storage::PARALLEL_REQUESTS;

const PARALLEL_PACKS: usize = 4;

impl Repository {
    /// Checks one backup, or all complete backups and all marks. Returns the first damage as an error.
    ///
    /// `progress` receives the size of the keys and values that were checked since its last call.
    pub async fn verify(&self, name: Option<&str>, progress: impl Fn(u64)) -> Result<Verified, Error> {
        let verifier =
            Verifier { repository: self, progress: &progress, verified: Verified::default(), packs: BTreeSet::new() };
        verifier.run(name).await
    }
}

struct Verifier<'a> {
    repository: &'a Repository,
    progress: &'a dyn Fn(u64),
    verified: Verified,
    /// The packs that were checked completely.
    packs: BTreeSet<String>,
}

impl Verifier<'_> {
    async fn run(mut self, name: Option<&str>) -> Result<Verified, Error> {
        let repository = self.repository;
        if let Some(name) = name {
            self.check_backup(&repository.complete_backup(name).await?).await?;
            return Ok(self.verified);
        }
        let catalog = repository.catalog().await?;
        if let Some(unreadable) = catalog.unreadable.first() {
            return Err(unreadable.error.clone());
        }
        let objects = repository.storage.list(MARKS).await?;
        for timeline in chain::timelines(&catalog.complete, &chain::marks(&objects)) {
            timeline.first_gap().map_or(Ok(()), |number| Err(repository.gap(&timeline, number)))?;
        }
        for backup in &catalog.complete {
            self.check_backup(backup).await?;
        }
        let marks = stream::iter(objects.iter().filter_map(|object| names::parse_mark(&object.name, object.bytes)));
        let readers = marks.map(|(chain, mark)| MarkReader::open(repository, chain, mark, None));
        let mut readers = readers.buffered(PARALLEL_REQUESTS);
        while let Some(mut reader) = readers.try_next().await? {
            while let Some((_, records)) = reader.next().await? {
                self.count(&records);
            }
            self.verified.marks += 1;
        }
        Ok(self.verified)
    }

    async fn check_backup(&mut self, backup: &Backup) -> Result<(), Error> {
        let repository = self.repository;
        let mut counts = vec![(0, 0); backup.parts.len()];
        let mut chunks = repository.chunks(&backup.id, &backup.parts, b"");
        while let Some(chunk) = chunks.try_next().await? {
            let (keys, bytes) = &mut counts[chunk.partition as usize];
            *keys += chunk.records.len() as u64;
            *bytes += self.count(&chunk.records);
        }
        if let Some((part, _)) = backup.parts.iter().zip(counts).find(|(part, it)| (part.keys, part.bytes) != *it) {
            let index = names::index(&backup.id, part.partition);
            return Err(repository.storage.damaged(&index, "its counts differ from those of its chunks"));
        }
        let indexes = stream::iter(&backup.parts).map(|part| Index::of_part(repository, &backup.id, part));
        let mut indexes = indexes.buffered(PARALLEL_REQUESTS);
        let mut packs = BTreeMap::new();
        while let Some(index) = indexes.try_next().await? {
            let new = index.summary.packs.into_iter().filter(|pack| self.packs.insert(pack.name.clone()));
            packs.extend(new.map(|pack| (pack.name.clone(), pack)));
        }
        let checks = stream::iter(packs.values()).map(Ok);
        checks.try_for_each_concurrent(PARALLEL_PACKS, |pack| check_unused_bytes(repository, pack)).await?;
        self.verified.backups += 1;
        Ok(())
    }

    /// Returns the size of the keys and values.
    fn count(&mut self, records: &[Record]) -> u64 {
        let bytes = records.iter().map(logical_bytes).sum();
        self.verified.keys += records.len() as u64;
        self.verified.bytes += bytes;
        (self.progress)(bytes);
        bytes
    }
}

/// Checks the size of a pack. If the backup does not use all of its frames, checks these too.
async fn check_unused_bytes(repository: &Repository, pack: &Pack) -> Result<(), Error> {
    let reader = repository.reader(pack.name.clone(), 1).await?;
    let mut reader = reader.ok_or_else(|| repository.storage.missing(&pack.name))?;
    if reader.bytes != pack.bytes {
        return Err(reader.damaged(&format!("it has {} bytes instead of {}", reader.bytes, pack.bytes)));
    }
    while pack.used_bytes < pack.bytes && !reader.is_at_end() {
        reader.next().await?;
    }
    Ok(())
}
