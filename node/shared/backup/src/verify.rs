//! Reads backups and marks completely, and checks every hash and count.
//!
//! A deletion may run at the same time. Objects that it has removed are no damage.

use std::collections::{BTreeMap, BTreeSet};

use annulus_types::record::Record;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::chain;
use crate::counts::Counts;
use crate::error::Error;
use crate::index::{Index, Pack};
use crate::mark::MarkReader;
use crate::model::{Backup, Finding, Mark, Moment, Part, Section, Verified};
use crate::names::{self, MARKS};
use crate::repository::Repository;
use crate::storage::PARALLEL_REQUESTS;

const PARALLEL_PACKS: usize = 4;

impl Repository {
    /// Checks one backup, or all complete backups and all marks. The result lists each object that is damaged or offline.
    ///
    /// `progress` receives the size of the keys and values that were checked since its last call.
    pub async fn verify(&self, name: Option<&str>, progress: impl Fn(u64)) -> Result<Verified, Error> {
        let verifier =
            Verifier { repository: self, progress: &progress, verified: Verified::default(), packs: BTreeSet::new() };
        verifier.run(name).await
    }

    /// Checks that the packs of a backup exist, are online and have their sizes. It does not read their content.
    pub async fn check_packs(&self, backup: &Backup) -> Result<(), Error> {
        let check = async |part: &Part| {
            let packs = Index::of_part(self, &backup.id, part).await?.summary.packs;
            let checks = stream::iter(&packs).map(|pack| pack.check(self, false));
            checks.buffered(PARALLEL_PACKS).try_collect::<()>().await
        };
        stream::iter(&backup.parts).map(&check).buffered(PARALLEL_PACKS).try_collect().await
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
        for unreadable in catalog.unreadable {
            self.record(unreadable.error, Some(&unreadable.name));
        }
        let objects = repository.storage.list(MARKS).await?;
        for gap in repository.gaps(&catalog.complete, &chain::marks(&objects)).await? {
            self.record(gap, None);
        }
        for backup in &catalog.complete {
            self.check_backup(backup).await?;
        }
        let marks = stream::iter(objects.iter().filter_map(|object| names::parse_mark(&object.name, object.bytes)));
        let open = async |(chain, mark)| (chain, mark, MarkReader::open(repository, chain, mark, None).await);
        let mut readers = marks.map(&open).buffered(PARALLEL_REQUESTS);
        while let Some((chain, mark, reader)) = readers.next().await {
            self.check_mark(chain, mark, reader).await?;
        }
        Ok(self.verified)
    }

    async fn check_mark(&mut self, chain: &str, mark: Mark, reader: Result<MarkReader, Error>) -> Result<(), Error> {
        let read = async {
            let (mut reader, mut counts) = (reader?, Counts::default());
            while let Some((part, records)) = reader.next().await? {
                self.count(&mut counts, &reader.moment, part, &records);
            }
            self.verified.keys += counts.keys;
            self.verified.bytes += counts.bytes;
            Ok(())
        };
        match unreadable(read.await)? {
            None => self.verified.marks += 1,
            Some(_) if self.is_deleted(&names::mark(chain, mark.number, mark.time_ms)).await => {}
            Some(error) => self.record(error, None),
        }
        Ok(())
    }

    async fn check_backup(&mut self, backup: &Backup) -> Result<(), Error> {
        let (repository, mut errors) = (self.repository, Vec::new());
        let is_damaged = unreadable(self.check_chunks(backup, &backup.parts).await)?.is_some();
        // The chunks end at the first damage, so each part and each pack is then read on its own.
        for part in backup.parts.chunks(1).filter(|_| is_damaged) {
            errors.extend(unreadable(self.check_chunks(backup, part).await)?);
        }
        let indexes = stream::iter(&backup.parts).map(|part| Index::of_part(repository, &backup.id, part));
        let (mut indexes, mut packs) = (indexes.buffered(PARALLEL_REQUESTS), Vec::new());
        while let Some(index) = indexes.next().await {
            match index {
                Ok(index) => packs.extend(index.summary.packs),
                Err(error) => errors.extend(unreadable(Err(error))?),
            }
        }
        packs.retain(|pack| self.packs.insert(pack.name.clone()) || is_damaged);
        let check = async |pack: Pack| pack.check(repository, is_damaged || pack.used_bytes < pack.bytes).await;
        let mut checks = stream::iter(packs).map(&check).buffered(PARALLEL_PACKS);
        while let Some(result) = checks.next().await {
            errors.extend(unreadable(result)?);
        }
        if !errors.is_empty() && self.is_deleted(&names::manifest(&backup.name, &backup.id)).await {
            return Ok(());
        }
        errors.into_iter().for_each(|error| self.record(error, Some(&backup.name)));
        self.verified.backups += 1;
        self.verified.keys += backup.keys;
        self.verified.bytes += backup.bytes;
        Ok(())
    }

    async fn check_chunks(&self, backup: &Backup, parts: &[Part]) -> Result<(), Error> {
        let mut counts = BTreeMap::<u32, Counts>::new();
        let mut chunks = self.repository.chunks(&backup.id, parts, b"");
        while let Some(chunk) = chunks.try_next().await? {
            self.count(counts.entry(chunk.partition).or_default(), &backup.moment, chunk.partition, &chunk.records);
        }
        for part in parts {
            let found = counts.remove(&part.partition).unwrap_or_default();
            if (part.keys, part.bytes) != (found.keys, found.bytes)
                || found.check(&backup.moment, part.partition).is_err()
            {
                let index = names::index(&backup.id, part.partition);
                return Err(self.repository.storage.damaged(&index, "its counts differ from those of its chunks"));
            }
        }
        Ok(())
    }

    async fn is_deleted(&self, object: &str) -> bool {
        self.repository.storage.size(object).await == Ok(None)
    }

    /// Adds an object to the findings once, with all backups that use it.
    fn record(&mut self, error: Error, backup: Option<&String>) {
        let findings = &mut self.verified.findings;
        let is_same =
            |known: &Finding| backup.is_some() && known.error.unreadable_object() == error.unreadable_object();
        match findings.iter_mut().rfind(|known| is_same(known)) {
            Some(known) if known.backups.last() == backup => {}
            Some(known) => known.backups.extend(backup.cloned()),
            None => findings.push(Finding { error, backups: Vec::from_iter(backup.cloned()) }),
        }
    }

    /// Counts records of a part, and reports the progress.
    fn count(&self, counts: &mut Counts, moment: &Moment, part: u32, records: &[Record]) {
        let ((section, _), before) = (Section::of_part(part, moment.partitions.len()), counts.bytes);
        records.iter().for_each(|record| counts.add(section, record));
        (self.progress)(counts.bytes - before);
    }
}

/// Returns the error of a single object as a value. Any other error ends the check.
fn unreadable(result: Result<(), Error>) -> Result<Option<Error>, Error> {
    match result {
        Err(error) if error.unreadable_object().is_some() => Ok(Some(error)),
        result => result.map(|()| None),
    }
}
