//! Deletes backups, and then the indexes, packs and marks that no backup needs.
//!
//! # Invariants
//!
//! There are no locks. The order of the requests protects the data of other backups.
//!
//! - A backup writes its start before its data. A deletion lists the data before it reads the backups. So the owner of
//!   each listed object is either seen or deleted.
//! - A backup reuses chunks only if its parent's manifest exists after its own start was written. A deletion keeps
//!   the packs of the parent of each incomplete backup.
//! - A listing is not atomic, so one listing can miss both a new backup and its deleted parent. A second listing then
//!   has the new backup. A deletion keeps all data that either listing needs.
//! - If the needs of any backup are unknown, no data is removed.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};

use crate::catalog::Catalog;
use crate::chain;
use crate::error::Error;
use crate::index::Index;
use crate::model::{ChainPosition, Deleted, Moment};
use crate::names::{self, BACKUPS, DATA, MARKS, check_name, final_name};
use crate::object::Object;
use crate::repository::Repository;
use crate::storage::PARALLEL_REQUESTS;

/// The data that the remaining backups need.
#[derive(Default)]
struct Needed {
    /// Indexes and packs.
    objects: BTreeSet<String>,
    /// Ids of incomplete backups, which need all objects that they have written.
    writers: BTreeSet<String>,
    /// The number of the oldest backup of each chain. The marks after it are needed.
    chains: BTreeMap<String, u64>,
}

impl Repository {
    /// Deletes a complete, incomplete or damaged backup, and all data that no other backup needs.
    ///
    /// Any later call continues an interrupted one.
    pub async fn delete(&self, name: &str) -> Result<Deleted, Error> {
        check_name(name)?;
        let mut deleted = Deleted::default();
        self.remove_backup(name, &mut deleted).await?;
        self.remove_unused(&mut deleted).await?;
        Ok(deleted)
    }

    /// Deletes the backups in chains that no point from `keep_from_ms` on needs.
    ///
    /// Only backups of this store and with this prefix are deleted. The complete one with the latest time always
    /// remains, and so does the one with the highest versions.
    /// A name with another `-` after the prefix belongs to another archiver.
    pub async fn expire_chains(
        &self,
        store_or_any: Option<&str>,
        name_prefix: &str,
        keep_from_ms: u64,
    ) -> Result<Deleted, Error> {
        let catalog = self.catalog().await?;
        let marks = chain::marks(&self.storage.list(MARKS).await?);
        let is_selected = |name: &str, moment: &Moment, chain: &Option<ChainPosition>| {
            let is_own = name.strip_prefix(name_prefix).is_some_and(|rest| !rest.contains('-'));
            chain.is_some() && is_own && store_or_any.is_none_or(|store| store == moment.store)
        };
        let mut complete: Vec<_> =
            catalog.complete.iter().filter(|it| is_selected(&it.name, &it.moment, &it.chain)).collect();
        let mut deleted = Deleted::default();
        let highest = complete.iter().max_by_key(|it| it.moment.order()).map(|it| &it.id);
        let Some(newest) = complete.pop() else { return Ok(deleted) };
        complete.retain(|it| Some(&it.id) != highest);
        let candidates = chain::timelines(&catalog.complete, &marks).into_iter().flat_map(|it| it.candidates);
        let needed: BTreeSet<_> =
            candidates.filter(|it| it.time_ms >= keep_from_ms).map(|it| &it.backup.name).collect();
        for backup in complete.iter().filter(|it| it.moment.time_ms < keep_from_ms && !needed.contains(&it.name)) {
            self.remove_backup(&backup.name, &mut deleted).await?;
        }
        let abandoned_before_ms = keep_from_ms.min(newest.moment.time_ms);
        for started in catalog.incomplete.iter().filter(|it| is_selected(&it.name, &it.moment, &it.chain)) {
            if started.moment.time_ms < abandoned_before_ms {
                self.remove_backup(&started.name, &mut deleted).await?;
            }
        }
        if deleted.existed {
            self.remove_unused(&mut deleted).await?;
        }
        Ok(deleted)
    }

    /// Removes the manifest before the start, so that an interruption leaves an incomplete backup.
    async fn remove_backup(&self, name: &str, deleted: &mut Deleted) -> Result<(), Error> {
        let start = names::started(name);
        // The second round removes a manifest that was written during the first.
        for _ in 0..2 {
            let mut objects = self.storage.list(&format!("{BACKUPS}/{name}")).await?;
            objects.retain(|object| names::parse_backup(final_name(&object.name)).is_some());
            if objects.is_empty() {
                break;
            }
            deleted.existed |= objects.iter().any(|object| names::parse_backup(&object.name).is_some());
            let (start, others) = objects.into_iter().partition(|object| object.name == start);
            self.remove_objects(others, deleted).await?;
            self.remove_objects(start, deleted).await?;
        }
        Ok(())
    }

    async fn remove_unused(&self, deleted: &mut Deleted) -> Result<(), Error> {
        let (mut data, mut marks) = (self.storage.list(DATA).await?, self.storage.list(MARKS).await?);
        let mut needed = Needed::default();
        for _ in 0..2 {
            match self.add_needs(self.catalog().await?, &data, &mut needed).await {
                Err(error) if error.unreadable_object().is_some() => {
                    tracing::warn!(%error, "keeping unused backup data until the damaged backup is deleted");
                    deleted.blocked_by = Some(error.to_string());
                    return Ok(());
                }
                result => result?,
            }
        }
        data.retain(|object| {
            let owner = names::parse_data(final_name(&object.name));
            owner.is_some_and(|id| !needed.writers.contains(id)) && !needed.objects.contains(&object.name)
        });
        let finished = chain::marks(&marks);
        marks.retain(|object| {
            let Some((chain, mark)) = names::parse_mark(final_name(&object.name), 0) else { return false };
            let is_abandoned = final_name(&object.name) != object.name
                && finished.get(chain).is_some_and(|marks| marks.range(mark.number..).next().is_some());
            is_abandoned || needed.chains.get(chain).is_none_or(|oldest| mark.number <= *oldest)
        });
        data.append(&mut marks);
        self.remove_objects(data, deleted).await
    }

    async fn add_needs(&self, catalog: Catalog, data: &[Object], needed: &mut Needed) -> Result<(), Error> {
        if let Some(unreadable) = catalog.unreadable.first() {
            return Err(unreadable.error.clone());
        }
        let positions =
            catalog.complete.iter().map(|it| &it.chain).chain(catalog.incomplete.iter().map(|it| &it.chain));
        for position in positions.flatten() {
            let oldest = needed.chains.entry(position.chain.clone()).or_insert(position.number);
            *oldest = position.number.min(*oldest);
        }
        for backup in &catalog.complete {
            let indexes = backup.parts.iter().map(|part| names::index(&backup.id, part.partition));
            // An index may be missing only if another process is deleting its backup.
            if let Some(index) = self.add_indexes(indexes.collect(), needed).await?
                && self.storage.size(&names::manifest(&backup.name, &backup.id)).await?.is_some()
            {
                return Err(self.storage.missing(&index));
            }
        }
        for started in &catalog.incomplete {
            needed.writers.insert(started.id.clone());
            let is_own_index =
                |name: &&String| name.ends_with(".index") && names::parse_data(name) == Some(&started.id);
            let mut indexes: BTreeSet<_> =
                data.iter().map(|object| &object.name).filter(is_own_index).cloned().collect();
            if let Some(parent) = &started.parent {
                indexes.extend(started.moment.parts().map(|it| names::index(&parent.id, it)));
            }
            self.add_indexes(indexes, needed).await?;
        }
        Ok(())
    }

    /// Adds indexes and their packs. Returns the name of a missing index, if there is one.
    async fn add_indexes(&self, mut names: BTreeSet<String>, needed: &mut Needed) -> Result<Option<String>, Error> {
        names.retain(|name| !needed.objects.contains(name));
        let indexes = stream::iter(names).map(|name| async move { (Index::open(self, name.clone()).await, name) });
        let mut indexes = indexes.buffered(PARALLEL_REQUESTS);
        let mut missing = None;
        while let Some((index, name)) = indexes.next().await {
            match index? {
                Some(index) => needed.objects.extend(index.summary.packs.into_iter().map(|it| it.name).chain([name])),
                None => missing = Some(name),
            }
        }
        Ok(missing)
    }

    async fn remove_objects(&self, objects: Vec<Object>, deleted: &mut Deleted) -> Result<(), Error> {
        deleted.objects += objects.len() as u64;
        deleted.bytes += objects.iter().map(|object| object.bytes).sum::<u64>();
        self.storage.remove(objects.into_iter().map(|object| object.name).collect()).await
    }
}
