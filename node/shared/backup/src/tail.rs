//! Finds the next point for a standby.
//!
//! | the archive has | the standby gets |
//! | --- | --- |
//! | the next marks of the standby's chain | their changes |
//! | a later point that these don't reach | a full backup to compare with its own keys, and the marks that it needs |
//!
//! A poll lists only the backups and the next marks, so its cost does not grow with the archive.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::advance::{Advance, Cause, Position};
use crate::chain;
use crate::error::Error;
use crate::mark::MarkReader;
use crate::model::{Backup, ChainPosition, Mark, Moment, Point, Target};
use crate::names::{self, BACKUPS};
use crate::repository::Repository;
use crate::roles::RoleLog;

/// Maximum stored size of the marks of one advance. A larger mark is an advance of its own.
const MAX_MARK_BYTES: u64 = 8 * 1024 * 1024;
/// Number of marks whose names differ only in the last two digits.
const MARKS_PER_LISTING: u64 = 100;
/// Interval of the listings of all marks, while the standby's chain does not continue.
const SEARCH_EVERY: Duration = Duration::from_secs(60);
/// The first interval after a backup without a chain, which then doubles. A running archiver soon has a later point.
const FIRST_SEARCH_AFTER: Duration = Duration::from_secs(2);

/// The limits on the next point.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// The id of the primary.
    pub store: &'a str,
    /// The standby's point.
    pub after: Option<&'a Position>,
    /// Points up to this version are too old, also if the standby has no point.
    pub outdated_version: u64,
    /// Unix time of the latest point that is allowed.
    pub until_ms: u64,
    /// Whether a backup without a chain may follow a chain. The marks of that chain are then useless.
    pub leaves_chain: bool,
}

impl Wanted<'_> {
    /// Returns the version that the next point must exceed. Those of a successor are above those of its predecessor.
    fn version(&self) -> u64 {
        self.after.map_or(self.outdated_version, |after| after.version)
    }
}

/// The newest part of a repository.
#[derive(Debug)]
pub struct Tail {
    repository: Repository,
    /// The objects of the backups at the last refresh.
    listed: Vec<String>,
    /// The complete backups, oldest first.
    backups: Vec<Backup>,
    /// The last point that was returned, with its moment.
    last: Option<(Position, Moment)>,
    /// The time at which it was returned.
    last_at: Instant,
    /// The time of a search without a result, and the number of backups that it could use.
    searched: Option<(Instant, usize)>,
}

impl Tail {
    /// Sends no request.
    pub fn new(repository: &Repository) -> Self {
        let (listed, backups, last, searched) = Default::default();
        Self { repository: repository.clone(), listed, backups, last, last_at: Instant::now(), searched }
    }

    /// Reads the backups again if they have changed.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        let listed: Vec<_> = self.repository.storage.list(BACKUPS).await?.into_iter().map(|it| it.name).collect();
        if listed != self.listed {
            let mut catalog = self.repository.catalog().await?;
            // Without any readable backup, a standby would wait and not report the damage.
            if let Some(unreadable) = catalog.unreadable.pop().filter(|_| catalog.complete.is_empty()) {
                return Err(unreadable.error);
            }
            (self.backups, self.listed, self.searched) = (catalog.complete, listed, None);
        }
        Ok(())
    }

    /// Returns the stores with backups. Each has `true` if a promotion has replaced it since its last backup.
    pub fn stores(&self, log: &RoleLog) -> BTreeMap<&str, bool> {
        let mut versions = BTreeMap::new();
        for Backup { moment, .. } in &self.backups {
            let version = versions.entry(moment.store.as_str()).or_default();
            *version = moment.highest_version().max(*version);
        }
        versions.into_iter().map(|(store, version)| (store, log.replacement(store, version).is_some())).collect()
    }

    /// Returns the next point, if there is one.
    pub async fn next(&mut self, wanted: Wanted<'_>) -> Result<Option<Advance>, Error> {
        let Some(after) = wanted.after else { return self.search(wanted, Cause::FirstCopy, false).await };
        if after.store != wanted.store {
            return self.search(wanted, Cause::NewPrimary, false).await;
        }
        if after.chain.is_empty() {
            return self.search(wanted, Cause::Gap, false).await;
        }
        let marks = self.marks_from(after).await?;
        if marks.get(&after.number).is_some_and(|mark| mark.time_ms != after.time_ms) {
            return self.full(wanted, Cause::MarkReplaced).await;
        }
        let (mut next, mut bytes) = (Vec::new(), 0);
        for mark in (after.number + 1..).map_while(|number| marks.get(&number)) {
            bytes += mark.stored_bytes;
            if mark.time_ms > wanted.until_ms || bytes > MAX_MARK_BYTES && !next.is_empty() {
                break;
            }
            next.push(*mark);
        }
        if next.is_empty() {
            let later = marks.range(after.number + 1..).next();
            return match later {
                Some((number, _)) if *number == after.number + 1 => Ok(None),
                later => {
                    self.search(wanted, Cause::Gap, later.is_some_and(|(_, it)| it.time_ms <= wanted.until_ms)).await
                }
            };
        }
        let Some(before) = self.moment_of(after, marks.get(&after.number)).await? else {
            return self.full(wanted, Cause::Gap).await;
        };
        let advance = Advance::of_marks(&self.repository, &after.chain, &before, next).await?;
        Ok(Some(self.keep(advance)))
    }

    /// Returns the next point with a full backup, if there is one. Unless the cause is [`Cause::Damage`], that backup can be older
    /// than the standby's point.
    pub async fn full(&mut self, wanted: Wanted<'_>, cause: Cause) -> Result<Option<Advance>, Error> {
        if self.usable(wanted).next().is_none() {
            return Ok(None);
        }
        let target = if wanted.until_ms == u64::MAX { Target::Latest } else { Target::Time(wanted.until_ms) };
        let version = wanted.version();
        // A backup that is later than the standby's point needs no mark, so no gap after it matters.
        let later = self.usable(wanted).filter(|backup| backup.moment.highest_version() > version);
        let later = later.filter(|backup| wanted.leaves_chain || backup.chain.is_some());
        let point = match later.max_by_key(|backup| backup.moment.highest_version()) {
            Some(backup)
                if cause != Cause::Damage
                    && let Some(point) = self.chained_after(backup, &target).await =>
            {
                point
            }
            Some(backup) => self.repository.point(backup.clone(), Vec::new()).await?,
            None if cause == Cause::Damage => return Ok(None),
            None => self.repository.resolve_in(Some(wanted.store), &target).await?,
        };
        if point.highest_version <= version || point.backup.chain.is_none() && !wanted.leaves_chain {
            return Ok(None);
        }
        let advance = Advance::of_point(&self.repository, point, wanted.after, cause).await?;
        Ok(Some(self.keep(advance)))
    }

    /// Returns the point of a chain that replaces a backup without one. That backup would lead to no further point.
    async fn chained_after(&self, backup: &Backup, target: &Target) -> Option<Point> {
        if backup.chain.is_some() || !self.has_chain(&backup.moment.store) {
            return None;
        }
        // If the chain has a gap or is damaged, the backup is still useful.
        let point = self.repository.resolve_in(Some(&backup.moment.store), target).await.ok()?;
        (point.backup.chain.is_some() && point.highest_version >= backup.moment.highest_version()).then_some(point)
    }

    /// Makes the next call search the whole archive, if the standby's chain does not continue.
    pub fn search_again(&mut self) {
        self.searched = Some((Instant::now(), usize::MAX));
    }

    /// Whether a store has a chain.
    pub fn has_chain(&self, store: &str) -> bool {
        self.backups.iter().any(|backup| backup.moment.store == store && backup.chain.is_some())
    }

    /// Whether a standby at this point follows this archive: it has the point's chain, or something later that replaces it.
    /// Backups at another URL of the same store have no such chain.
    pub async fn continues(&self, position: &Position) -> Result<bool, Error> {
        let has_chain = !position.chain.is_empty();
        let is_source = |backup: &Backup| match &backup.chain {
            Some(place) if place.chain == position.chain => true,
            None if has_chain => false,
            _ => backup.moment.time_ms >= position.time_ms,
        };
        Ok(self.backups.iter().any(|backup| backup.moment.store == position.store && is_source(backup))
            || has_chain && !self.marks_from(position).await?.is_empty())
    }

    /// Returns the Unix time of a store's oldest backup above a version.
    pub fn oldest_time_ms(&self, store: &str, version: u64) -> Option<u64> {
        let moments = self.backups.iter().map(|backup| &backup.moment);
        moments.filter(|it| it.store == store && it.highest_version() > version).map(|it| it.time_ms).min()
    }

    /// Returns the moment of a store's newest point. This lists all marks.
    pub async fn newest(&mut self, store: &str) -> Result<Moment, Error> {
        let point = self.repository.resolve_in(Some(store), &Target::Latest).await?;
        let advance = Advance::of_point(&self.repository, point, None, Cause::FirstCopy).await?;
        Ok(self.keep(advance).moment)
    }

    /// Returns the moment of a store's newest complete backup.
    pub fn newest_backup(&self, store: &str) -> Option<&Moment> {
        self.backups.iter().map(|backup| &backup.moment).filter(|it| it.store == store).max_by_key(|it| it.order())
    }

    /// Returns the moment of a point, unless the archive has lost it.
    pub async fn moment_at(&self, position: &Position) -> Result<Option<Moment>, Error> {
        if position.chain.is_empty() {
            let mut moments = self.backups.iter().map(|backup| &backup.moment);
            return Ok(moments.find(|it| it.store == position.store && it.time_ms == position.time_ms).cloned());
        }
        self.moment_of(position, self.marks_from(position).await?.get(&position.number)).await
    }

    /// Like [`Self::newest`], but it only continues from the previous result.
    pub async fn newest_after_last(&mut self, store: &str) -> Result<Moment, Error> {
        self.refresh().await?;
        while let Some((last, moment)) = self.last.clone() {
            let wanted =
                Wanted { store, after: Some(&last), outdated_version: 0, until_ms: u64::MAX, leaves_chain: false };
            if self.next(wanted).await?.is_none() {
                return Ok(moment);
            }
        }
        self.newest(store).await
    }

    /// Like [`Self::full`], but only if something has changed, or some time has passed.
    async fn search(&mut self, wanted: Wanted<'_>, cause: Cause, has_gap: bool) -> Result<Option<Advance>, Error> {
        let version = wanted.version();
        let later = self.usable(wanted).filter(|backup| backup.moment.highest_version() > version);
        let later = later.filter(|backup| wanted.leaves_chain || backup.chain.is_some()).count();
        let (since, searched) = *self.searched.get_or_insert((Instant::now(), 0));
        let awaits_chain = wanted.after.is_some_and(|after| after.chain.is_empty()) && self.has_chain(wanted.store);
        let waited = since.saturating_duration_since(self.last_at);
        let pause = if awaits_chain { waited.clamp(FIRST_SEARCH_AFTER, SEARCH_EVERY) } else { SEARCH_EVERY };
        if !has_gap && later == searched && since.elapsed() < pause {
            return Ok(None);
        }
        let found = self.full(wanted, cause).await?;
        self.searched = found.is_none().then(|| (Instant::now(), later));
        // The next mark can appear during the search. It needs no full backup.
        let is_reached =
            |place: &ChainPosition| wanted.after.is_some_and(|it| it.chain == place.chain && it.number >= place.number);
        Ok(found.filter(|advance| {
            !advance.backup().is_some_and(|(backup, _)| backup.chain.as_ref().is_some_and(is_reached))
        }))
    }

    fn usable<'a>(&'a self, wanted: Wanted<'a>) -> impl Iterator<Item = &'a Backup> {
        self.backups.iter().filter(move |it| it.moment.store == wanted.store && it.moment.time_ms <= wanted.until_ms)
    }

    fn keep(&mut self, advance: Advance) -> Advance {
        (self.last, self.searched) = (Some((advance.position.clone(), advance.moment.clone())), None);
        self.last_at = Instant::now();
        advance
    }

    /// Lists the mark of a position, and some of the next ones.
    async fn marks_from(&self, position: &Position) -> Result<BTreeMap<u64, Mark>, Error> {
        let mut objects = Vec::new();
        for hundreds in position.number / MARKS_PER_LISTING..=(position.number + 2) / MARKS_PER_LISTING {
            let (folder, start) = names::hundred_marks(&position.chain, hundreds);
            objects.extend(self.repository.storage.list_starting(&folder, &start).await?);
        }
        Ok(chain::marks(&objects).remove(&position.chain).unwrap_or_default())
    }

    async fn moment_of(&self, position: &Position, mark: Option<&Mark>) -> Result<Option<Moment>, Error> {
        if let Some((_, moment)) = self.last.as_ref().filter(|(last, _)| last == position) {
            return Ok(Some(moment.clone()));
        }
        if let Some(mark) = mark {
            return Ok(Some(MarkReader::open(&self.repository, &position.chain, *mark, None).await?.moment));
        }
        let place = Some(ChainPosition { chain: position.chain.clone(), number: position.number });
        let backup = self.backups.iter().find(|it| it.chain == place && it.moment.time_ms == position.time_ms);
        Ok(backup.map(|backup| backup.moment.clone()))
    }
}
