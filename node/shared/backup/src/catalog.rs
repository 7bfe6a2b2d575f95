//! Lists the backups of a repository.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};

use crate::chain::{self, Marks, Timeline};
use crate::error::Error;
use crate::model::{Backup, Damaged, Listing, Started};
use crate::names::{self, BACKUPS, MARKS};
use crate::repository::Repository;
use crate::storage::PARALLEL_REQUESTS;

/// All backups, oldest first.
#[derive(Default)]
pub(crate) struct Catalog {
    pub complete: Vec<Backup>,
    pub incomplete: Vec<Started>,
    pub unreadable: Vec<Unreadable>,
    /// Time at which the bucket received the start of each backup.
    started_s: BTreeMap<String, i64>,
}

impl Catalog {
    /// Returns whether `unreadable` is offline, and was not started after `backup`. It compares the times of the bucket.
    pub(crate) fn is_offline_before(&self, unreadable: &Unreadable, backup: &Backup) -> bool {
        let times = self.started_s.get(&unreadable.name).zip(self.started_s.get(&backup.name));
        matches!(unreadable.error, Error::Offline { .. })
            && times.is_some_and(|(offline_s, other_s)| offline_s <= other_s)
    }
}

/// A backup whose start or manifest is damaged or offline.
pub(crate) struct Unreadable {
    pub name: String,
    /// Known if only the manifest is damaged.
    pub time_ms: Option<u64>,
    pub error: Error,
}

enum Entry {
    Complete(Backup),
    Incomplete(Started),
    Unreadable(Unreadable),
    Removed,
}

impl Repository {
    /// Lists the backups, and the periods that can be restored.
    pub async fn list(&self) -> Result<Listing, Error> {
        Ok(self.list_with_marks().await?.0)
    }

    /// Like [`Self::list`], and also returns an error for each range of missing marks.
    pub async fn list_with_gaps(&self) -> Result<(Listing, Vec<Error>), Error> {
        let (listing, marks) = self.list_with_marks().await?;
        let gaps = self.gaps(&listing.complete, &marks).await?;
        Ok((listing, gaps))
    }

    /// Returns an error for each range of missing marks. `complete` was listed before `marks`.
    pub(crate) async fn gaps(&self, complete: &[Backup], marks: &Marks) -> Result<Vec<Error>, Error> {
        let mut gaps = Vec::new();
        if chain::timelines(complete, marks).iter().any(|timeline| timeline.gaps().next().is_some()) {
            // A deletion removes a backup before its marks, so a second look at the backups shows only real gaps.
            for timeline in chain::timelines(&self.catalog().await?.complete, marks) {
                gaps.extend(timeline.gaps().map(|number| self.gap(&timeline, number)));
            }
        }
        Ok(gaps)
    }

    async fn list_with_marks(&self) -> Result<(Listing, Marks), Error> {
        let catalog = self.catalog().await?;
        let marks = chain::marks(&self.storage.list(MARKS).await?);
        let mut chains: Vec<_> = chain::timelines(&catalog.complete, &marks).iter().map(Timeline::period).collect();
        chains.sort_by_key(|chain| chain.first_time_ms);
        let damaged = catalog.unreadable.into_iter().map(|it| Damaged { name: it.name, message: it.error.to_string() });
        let (complete, incomplete) = (catalog.complete, catalog.incomplete);
        Ok((Listing { complete, incomplete, chains, damaged: damaged.collect() }, marks))
    }

    pub(crate) async fn catalog(&self) -> Result<Catalog, Error> {
        let objects = self.storage.list(BACKUPS).await?;
        let (mut backups, mut catalog) = (BTreeMap::new(), Catalog::default());
        for object in &objects {
            if let Some(name) = names::parse_backup(&object.name) {
                backups.entry(name).or_insert(object.name.as_str());
                let started_s = object.written_s.filter(|_| object.name == names::started(name));
                catalog.started_s.extend(started_s.map(|started_s| (name.to_owned(), started_s)));
            }
        }
        let entries = stream::iter(backups).map(|(name, object)| self.entry(name, object));
        let mut entries = entries.buffered(PARALLEL_REQUESTS);
        while let Some(entry) = entries.next().await {
            match entry? {
                Entry::Complete(backup) => catalog.complete.push(backup),
                Entry::Incomplete(started) => catalog.incomplete.push(started),
                Entry::Unreadable(unreadable) => catalog.unreadable.push(unreadable),
                Entry::Removed => {}
            }
        }
        catalog.complete.sort_by_key(|backup| backup.moment.time_ms);
        catalog.incomplete.sort_by_key(|started| started.moment.time_ms);
        Ok(catalog)
    }

    /// Reads a backup. `object` is its listed manifest, or else its start.
    async fn entry(&self, name: &str, object: &str) -> Result<Entry, Error> {
        let (time_ms, error) = match self.read_started(name).await {
            Ok(Some(started)) => match self.read_manifest(&started).await {
                Ok(backup) => return Ok(backup.map_or(Entry::Incomplete(started), Entry::Complete)),
                Err(error) => (Some(started.moment.time_ms), error),
            },
            // A deletion removes the manifest first, so a manifest without a start is damage.
            Ok(None) if object.ends_with(".manifest") && self.storage.size(object).await != Ok(None) => {
                (None, self.storage.missing(&names::started(name)))
            }
            Ok(None) => return Ok(Entry::Removed),
            Err(error) => (None, error),
        };
        if error.unreadable_object().is_none() {
            return Err(error);
        }
        Ok(Entry::Unreadable(Unreadable { name: name.to_owned(), time_ms, error }))
    }
}
