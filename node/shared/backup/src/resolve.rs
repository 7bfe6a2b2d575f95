//! Chooses the backup and the marks for a restore.
//!
//! Damage never causes a silent choice of an older point. The user gets an error, and can then name an older point.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::catalog::Unreadable;
use crate::chain::{self, Candidate, Marks, Timeline};
use crate::error::Error;
use crate::header::sha256;
use crate::mark::MarkReader;
use crate::model::{Backup, Found, Listing, Mark, Moment, Point, Target};
use crate::names::MARKS;
use crate::repository::Repository;
use crate::roles::RoleLog;
use crate::storage::PARALLEL_REQUESTS;
use crate::time::format_time;

/// A candidate, with its chain if it has one.
type Choice<'a> = (Option<&'a Timeline<'a>>, Candidate<'a>);

impl Repository {
    /// Returns the point for a target, among all stores in the repository.
    pub async fn resolve(&self, target: &Target) -> Result<Point, Error> {
        self.resolve_in(None, target).await
    }

    /// Like [`Self::resolve`], but only for the store whose id starts with `store`. A name needs no store.
    pub async fn resolve_in(&self, store: Option<&str>, target: &Target) -> Result<Point, Error> {
        match target {
            Target::Name(name) => self.point(self.complete_backup(name).await?, Vec::new()).await,
            Target::Latest => self.newest_point(store, u64::MAX).await,
            Target::Time(time_ms) => self.newest_point(store, *time_ms).await,
        }
    }

    /// Fails if the point is one of several stores that fit the target, unless its store continues another one. A new, empty store that writes
    /// to the URL of a lost one would otherwise be restored in its place.
    pub async fn check_unambiguous(&self, listing: &Listing, target: &Target, point: &Point) -> Result<(), Error> {
        let limit_ms = if let Target::Time(time_ms) = *target { time_ms } else { u64::MAX };
        let (chosen, backups) = (&point.backup.moment, listing.complete.iter());
        let last: BTreeMap<_, _> =
            backups.filter(|it| it.moment.time_ms <= limit_ms).map(|it| (&it.moment.store, it)).collect();
        if last.keys().all(|store| **store == chosen.store)
            || RoleLog::read(self).await?.promotions().any(|(_, promotion)| promotion.successor == chosen.store)
            || self.has_restored(chosen).await?
        {
            return Ok(());
        }
        let describe = |backup: &Backup| {
            let (Moment { store, time_ms, .. }, keys) = (&backup.moment, backup.keys);
            format!("{store:.8} (last backup at {}, with {keys} keys)", format_time(*time_ms))
        };
        let (url, stores) = (&self.storage.url, Vec::from_iter(last.into_values().map(describe)).join(", "));
        Err(Error::NoPoint(format!(
            "{url} has backups of several stores: {stores}; choose one with --store, or with `store` on Kubernetes"
        )))
    }

    pub(crate) async fn complete_backup(&self, name: &str) -> Result<Backup, Error> {
        match self.find(name).await? {
            Found::Complete(backup) => Ok(backup),
            Found::Incomplete(_) => Err(Error::Incomplete { name: name.to_owned() }),
            Found::Nothing => Err(Error::NotFound { name: name.to_owned() }),
        }
    }

    /// Returns the error for a missing mark. It names the last time before the gap.
    pub(crate) fn gap(&self, timeline: &Timeline, number: u64) -> Error {
        let before = timeline.candidates.iter().rfind(|candidate| candidate.number < number);
        let time = format_time(before.map_or(0, |candidate| candidate.time_ms));
        let reason = format!("mark {number} is missing, and the last point before it is at {time}");
        self.storage.damaged(&format!("{MARKS}/{}", timeline.chain), &reason)
    }

    async fn newest_point(&self, store: Option<&str>, limit_ms: u64) -> Result<Point, Error> {
        let mut catalog = self.catalog().await?;
        if let Some(store) = store {
            self.keep_store(&mut catalog.complete, store)?;
        }
        let marks = chain::marks(&self.storage.list(MARKS).await?);
        let timelines = chain::timelines(&catalog.complete, &marks);
        let single = catalog.complete.iter().filter(|it| it.chain.is_none() && it.moment.time_ms <= limit_ms);
        let single =
            single.map(|backup| (None, Candidate { number: 0, time_ms: backup.moment.time_ms, backup, missing: None }));
        // Within a chain the numbers decide, because the writer's clock may have been set back.
        let chained = timelines.iter().filter_map(|timeline| {
            Some((Some(timeline), *timeline.candidates.iter().rfind(|candidate| candidate.time_ms <= limit_ms)?))
        });
        let mut choices: Vec<Choice> = single.chain(chained).collect();
        choices.sort_by_key(|(_, candidate)| candidate.time_ms);
        let newest = if limit_ms == u64::MAX { self.newest_state(&choices, &marks).await? } else { choices.pop() };
        let newest_ms = newest.map_or(0, |(_, candidate)| candidate.time_ms);
        let may_be_newer = |unreadable: &Unreadable| match unreadable.time_ms {
            Some(time_ms) => (newest_ms..=limit_ms).contains(&time_ms),
            None => newest.is_none_or(|(_, candidate)| !catalog.is_offline_before(unreadable, candidate.backup)),
        };
        // An unreadable backup may also be the start of a chain whose marks are newer.
        let has_newer_marks =
            marks.values().flat_map(|it| it.values()).any(|it| (newest_ms + 1..=limit_ms).contains(&it.time_ms));
        if let Some(unreadable) = catalog.unreadable.iter().find(|it| has_newer_marks || may_be_newer(it)) {
            return Err(unreadable.error.clone());
        }
        let Some((timeline, candidate)) = newest else {
            return Err(self.no_point(limit_ms, &catalog.complete, &timelines));
        };
        let mut following = Vec::new();
        if let (Some(timeline), Some(position)) = (timeline, &candidate.backup.chain) {
            if let Some(number) = candidate.missing {
                return Err(self.gap(timeline, number));
            }
            following.extend((position.number..candidate.number).map(|before| marks[timeline.chain][&(before + 1)]));
        }
        self.point(candidate.backup.clone(), following).await
    }

    fn keep_store(&self, complete: &mut Vec<Backup>, store: &str) -> Result<(), Error> {
        let all: BTreeSet<&str> = complete.iter().map(|backup| backup.moment.store.as_str()).collect();
        let matching = all.iter().filter(|id| id.starts_with(store)).count();
        if matching != 1 && !all.is_empty() {
            let (url, all) = (&self.storage.url, Vec::from_iter(all).join(", "));
            let problem = if matching == 0 { "no store" } else { "several stores" };
            return Err(Error::NoPoint(format!(
                "{url} has {problem} whose id starts with {store:?}; choose one of {all}"
            )));
        }
        complete.retain(|backup| backup.moment.store.starts_with(store));
        Ok(())
    }

    /// Finds the choice with the highest versions of each store, and returns the one with the latest time. `choices` is
    /// sorted by time.
    async fn newest_state<'a>(&self, choices: &[Choice<'a>], marks: &Marks) -> Result<Option<Choice<'a>>, Error> {
        let order = async |(place, choice): (usize, &Choice<'a>)| {
            let (timeline, Candidate { number, backup, .. }) = *choice;
            let is_mark = backup.chain.as_ref().is_some_and(|position| position.number != number);
            let Some(chain) = timeline.filter(|_| is_mark).map(|it| it.chain) else {
                return Ok((backup.moment.order(), *choice));
            };
            match MarkReader::open(self, chain, marks[chain][&number], None).await {
                Ok(reader) => Ok((reader.moment.order(), *choice)),
                // Damage of an earlier chain must not prevent the restore of a later one.
                Err(error) if error.unreadable_object().is_some() && place + 1 < choices.len() => {
                    Ok((backup.moment.order(), *choice))
                }
                Err(error) => Err(error),
            }
        };
        let orders = stream::iter(choices.iter().enumerate()).map(&order).buffered(PARALLEL_REQUESTS);
        let mut orders: Vec<_> = orders.try_collect().await?;
        orders.sort_by_key(|(order, _)| *order);
        let of_stores: BTreeMap<_, _> = orders.into_iter().map(|(_, it)| (&it.1.backup.moment.store, it)).collect();
        Ok(of_stores.into_values().max_by_key(|(_, candidate)| candidate.time_ms))
    }

    pub(crate) async fn point(&self, backup: Backup, marks: Vec<Mark>) -> Result<Point, Error> {
        let mut moment = backup.moment.clone();
        if let (Some(position), Some(last)) = (&backup.chain, marks.last()) {
            moment = MarkReader::open(self, &position.chain, *last, Some(backup.moment.partitions.len())).await?.moment;
        }
        let number = marks.last().map_or(0, |mark| mark.number);
        let hash = sha256(&[backup.id.as_bytes(), &number.to_le_bytes(), &moment.time_ms.to_le_bytes()]);
        let partitions = moment.partitions.iter().chain(&backup.moment.partitions);
        Ok(Point {
            time_ms: moment.time_ms,
            highest_version: partitions.map(|partition| partition.highest_version).max().unwrap_or(0),
            id: u64::from_le_bytes(*hash.first_chunk().expect("a hash has 32 bytes")),
            clocks_ms: moment.partitions.iter().map(|partition| partition.clock_ms).collect(),
            keyspaces: moment.keyspaces(),
            audience: moment.audience.clone(),
            backup,
            marks,
        })
    }

    fn no_point(&self, limit_ms: u64, complete: &[Backup], timelines: &[Timeline]) -> Error {
        let url = &self.storage.url;
        let (Some(first), Some(last)) = (complete.first(), complete.last()) else {
            return Error::NoPoint(format!("{url} has no complete backup; check the URL, or create a backup there"));
        };
        let last_ms = timelines.iter().map(|it| it.period().last_time_ms).fold(last.moment.time_ms, u64::max);
        let [limit, first, last] = [limit_ms, first.moment.time_ms, last_ms].map(format_time);
        Error::NoPoint(format!("{url} has no backup at or before {limit}; choose a time from {first} to {last}"))
    }
}
