//! Archives the changes between moments, as a chain of marks.
//!
//! ```text
//!  moments   0 ──── 1 ──── 2 ──── 3 ──── 4 ──── 5 …
//!  marks        1      2      3      4      5          the changes since the previous moment
//!  backups   0 ═══════╗           3 ═══════╗           written while the marks continue
//! ```
//!
//! The store keeps the last archived moment until the next mark is stored. If that moment is lost, or this process
//! restarts, a new chain starts with a new backup. That backup uploads only the chunks that have changed.
//!
//! Only a primary is archived. During a switchover, the chain gets one mark after the last write, and then waits.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use annulus_backup::{ChainPosition, Deleted, Found};
use annulus_client::backup::Moment;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use crate::create::{Writer, time_name};
use crate::error::{Error, StoreFailure};
use crate::observer::Event;
use crate::primary::{Duty, RoleCheck};
use crate::reporter::Reporter;
use crate::store::{MOMENT_LEASE, describe};

/// The archive is behind if its next mark is this late.
const BEHIND_AFTER: Duration = Duration::from_secs(50);
/// The archive fails if all attempts at a mark have failed for this time.
const FAIL_AFTER: Duration = Duration::from_secs(300);
/// Delay after a full backup that has failed.
const BACKUP_RETRY_DELAY: Duration = Duration::from_secs(300);
/// The times of a chain always rise. If the clocks are set back by more than this, a new chain starts.
const MAX_SETBACK_MS: u64 = 60_000;
/// Number of partitions whose changes are read at the same time.
const CONCURRENCY: usize = 16;

/// The names and the schedule of an archive.
#[derive(Debug)]
pub struct Options<'a> {
    /// The start of the names of its backups.
    pub name: &'a str,
    /// Time between two marks.
    pub interval: Duration,
    /// Time between two full backups.
    pub full_every: Duration,
    /// Older points are deleted.
    pub keep_for: Duration,
}

/// The time at which the archive is behind, unless another mark is stored. `None` until a point can be restored.
#[derive(Debug, Clone, Default)]
pub struct Due(Arc<Mutex<Option<Instant>>>);

impl Due {
    /// Returns whether the archive has a recent point that can be restored.
    pub fn is_met(&self) -> bool {
        self.get().is_some_and(|due| Instant::now() < due)
    }

    fn get(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, due: Option<Instant>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = due;
    }
}

/// The periods that can be restored from the repository, oldest first.
#[derive(Debug, Clone, Default)]
pub struct Periods(Arc<Mutex<Option<Vec<annulus_backup::Chain>>>>);

impl Periods {
    /// Returns `None` until the repository was listed.
    pub fn get(&self) -> Option<Vec<annulus_backup::Chain>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Keeps the known periods if the listing fails.
    async fn refresh(&self, writer: &Writer) {
        if let Ok(listing) = writer.repository.list().await {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(listing.chains);
        }
    }

    fn extend(&self, chain: &str, time_ms: u64) {
        let mut periods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(period) = periods.iter_mut().flatten().find(|period| period.id == chain) {
            (period.marks, period.last_time_ms) = (period.marks + 1, time_ms);
        }
    }
}

/// One chain that is being written.
struct Chain<'a> {
    writer: &'a Writer,
    options: &'a Options<'a>,
    due: &'a Due,
    periods: &'a Periods,
    reporter: &'a Reporter,
    id: String,
    /// Time of the latest attempt at a mark. Of two marks with one number, readers use the one with the later time.
    attempted_ms: Cell<u64>,
    last: RefCell<Archived>,
    /// Name of the backup that the next mark needs. `None` until the first one has begun.
    backup: RefCell<Option<String>>,
    /// The version of the security policy in the marks so far.
    policy_version: Cell<Option<u64>>,
}

/// A moment in the chain. Its last owner ends it.
#[derive(Clone)]
struct Archived {
    moment: Rc<Moment>,
    number: u64,
    at: Instant,
}

/// Archives until an error ends it.
pub async fn run(writer: &Writer, options: &Options<'_>, due: &Due, periods: &Periods) -> Result<Infallible, Error> {
    let reporter = Reporter::default();
    tokio::select! {
        ended = write_chains(writer, options, due, periods, &reporter) => ended,
        never = reporter.run(&writer.store.admin) => Ok(never),
    }
}

async fn write_chains(
    writer: &Writer,
    options: &Options<'_>,
    due: &Due,
    periods: &Periods,
    reporter: &Reporter,
) -> Result<Infallible, Error> {
    periods.refresh(writer).await;
    let mut role = RoleCheck::new(&writer.store, &writer.repository, &*writer.observer).await?;
    loop {
        while matches!(role.duty().await?, Duty::Wait) {
            due.set(None);
            role.changed().await;
        }
        role.check_not_copy().await?;
        writer.repository.keep_header().await?;
        let moment = writer.dated(writer.store.admin.create_moment(MOMENT_LEASE)).await?;
        let (id, attempted_ms) = (time_name(moment.time_ms), Cell::new(moment.time_ms));
        let last = RefCell::new(Archived { moment: Rc::new(moment), number: 0, at: Instant::now() });
        let chain = Chain {
            writer,
            options,
            due,
            periods,
            reporter,
            id,
            attempted_ms,
            last,
            backup: RefCell::default(),
            policy_version: Cell::default(),
        };
        let ended = tokio::select! {
            ended = chain.write_marks(&mut role) => ended,
            error = chain.write_backups() => Err(error),
        };
        // A process that restarts often must not use up the moments of the store. If this fails, the moment expires.
        let _ = writer.store.admin.end_moment(chain.last.into_inner().moment.id).await;
        ended?;
        due.set(None);
        if role.may_archive() {
            writer.observer.notify(Event::ChainLost);
        }
    }
}

impl Chain<'_> {
    /// Writes a mark in every interval. Returns `Ok` if the chain can't continue.
    async fn write_marks(&self, role: &mut RoleCheck<'_>) -> Result<(), Error> {
        let mut ticks = interval_at(Instant::now() + self.options.interval, self.options.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_due = tokio::select! {
                _ = ticks.tick() => true,
                () = role.changed() => false,
            };
            // Any deletion removes the marks of a chain that has no backup.
            let Some(backup) = self.backup.borrow().clone() else { continue };
            if self.writer.repository.find(&backup).await == Ok(Found::Nothing)
                && self.backup.borrow().as_ref() == Some(&backup)
            {
                return Ok(());
            }
            let error = match self.write_mark_if_needed(role, is_due).await {
                Ok(true) => continue,
                Ok(false) => return Ok(()),
                Err(error) => error,
            };
            let (id, at) = (self.last.borrow().moment.id, self.last.borrow().at);
            if matches!(self.writer.store.renew(id).await, Ok(None)) {
                return Ok(());
            }
            if at.elapsed() >= FAIL_AFTER {
                return Err(error);
            }
            self.writer.observer.notify(Event::MarkFailed(error));
        }
    }

    /// Returns false if the chain can't continue.
    async fn write_mark_if_needed(&self, role: &mut RoleCheck<'_>, is_due: bool) -> Result<bool, Error> {
        let last = Rc::clone(&self.last.borrow().moment);
        match role.duty().await? {
            Duty::Wait => return Ok(false),
            Duty::Archive if !is_due => return Ok(true),
            Duty::ArchiveLast(closed) if describe(&last).is_after(&closed) => {
                self.last.borrow_mut().at = Instant::now();
                if self.due.get().is_some() {
                    self.report_progress();
                }
                return Ok(!is_due || self.writer.store.renew(last.id).await?.is_some());
            }
            Duty::Archive | Duty::ArchiveLast(_) => drop(last),
        }
        self.write_next_mark().await
    }

    /// Returns false if the clocks were set back.
    async fn write_next_mark(&self) -> Result<bool, Error> {
        let Writer { store, repository, .. } = self.writer;
        repository.keep_header().await?;
        let (since, number) = (Rc::clone(&self.last.borrow().moment), self.last.borrow().number + 1);
        let (mut moment, at) = (self.writer.dated(store.admin.create_moment(MOMENT_LEASE)).await?, Instant::now());
        if moment.time_ms + MAX_SETBACK_MS < self.attempted_ms.get() {
            self.release(Rc::new(moment)).await;
            return Ok(false);
        }
        moment.time_ms = moment.time_ms.max(self.attempted_ms.get() + 1);
        self.attempted_ms.set(moment.time_ms);
        let (moment, failure) = (Rc::new(moment), StoreFailure::default());
        let pages =
            |partition| Box::pin(store.pages(&moment, Some(&since), partition).map_ok(move |page| (partition, page)));
        // A part that only the earlier moment has contains the deletion of its keyspaces.
        let parts: BTreeSet<u32> = describe(&moment).parts().chain(describe(&since).parts()).collect();
        let changes = iter(parts).flat_map_unordered(CONCURRENCY, pages);
        let changes = changes.map_err(|error| failure.keep(error));
        let write = async {
            let policy = store.policy().await.map_err(|error| failure.keep(error))?;
            let version = policy["version"].as_u64();
            let changed = (version != self.policy_version.get()).then_some(&policy);
            repository.write_mark(&self.position(number), &describe(&moment), changed, changes).await.map(|_| version)
        };
        let written = write.await.map(|version| self.policy_version.set(version));
        drop(since);
        if let Err(error) = written {
            self.release(moment).await;
            return Err(failure.or(error));
        }
        self.periods.extend(&self.id, moment.time_ms);
        let previous = self.last.replace(Archived { moment, number, at });
        if self.due.get().is_some() {
            self.report_progress();
            self.reporter.add_point(self.last.borrow().moment.time_ms);
        }
        self.release(previous.moment).await;
        Ok(true)
    }

    /// Writes a full backup now and in every period. Returns only if the first one fails, because the chain is then useless.
    async fn write_backups(&self) -> Error {
        loop {
            let archived = self.last.borrow().clone();
            let (number, written) = (archived.number, self.write_backup(&archived).await);
            self.release(archived.moment).await;
            let delay = match written {
                Ok(()) => self.options.full_every,
                Err(error) if self.due.get().is_none() => return error,
                Err(error) => {
                    self.writer.observer.notify(Event::FullBackupFailed(error));
                    self.options.full_every.min(BACKUP_RETRY_DELAY)
                }
            };
            sleep(delay).await;
            while self.last.borrow().number == number {
                sleep(self.options.interval).await;
            }
        }
    }

    /// Writes a full backup, and deletes the points that are too old.
    async fn write_backup(&self, archived: &Archived) -> Result<(), Error> {
        let (repository, moment, number) = (&self.writer.repository, &*archived.moment, archived.number);
        let prefix = format!("{}-", self.options.name);
        let name = format!("{prefix}{}", time_name(moment.time_ms));
        let keep_from_ms = self.keep_from_ms(moment);
        self.writer.clean_up().await;
        let started = repository.begin(&name, describe(moment), Some(self.position(number))).await?;
        self.backup.borrow_mut().get_or_insert_with(|| name.clone());
        let backup = self.writer.write(&started, moment).await?;
        self.backup.replace(Some(name.clone()));
        self.report_progress();
        let finished_ms = moment.time_ms.saturating_add(millis(archived.at.elapsed()));
        self.reporter.add_backup(&name, finished_ms, self.last.borrow().moment.time_ms);
        self.writer.observer.notify(Event::Archived(&backup));
        match repository.expire_chains(Some(&backup.moment.store), &prefix, keep_from_ms).await {
            Ok(Deleted { blocked_by: Some(reason), .. }) => self.writer.observer.notify(Event::DataKept(&reason)),
            Ok(_) => {}
            Err(error) => self.writer.observer.notify(Event::ExpiryFailed(error)),
        }
        self.periods.refresh(self.writer).await;
        Ok(())
    }

    /// Returns the time of the oldest point that must remain after the backup of this moment.
    fn keep_from_ms(&self, moment: &Moment) -> u64 {
        // A new process has not seen time pass, so a jump of all its clocks must not expire the whole archive.
        let (periods, store) = (self.periods.get().unwrap_or_default(), moment.cluster.to_string());
        let archived_ms = periods.iter().filter(|it| it.store == store).map(|it| it.last_time_ms).max();
        let plausible_ms = archived_ms.unwrap_or_default().saturating_add(millis(self.options.full_every));
        self.writer.clocks.borrow().earliest_ms().min(plausible_ms).saturating_sub(millis(self.options.keep_for))
    }

    fn position(&self, number: u64) -> ChainPosition {
        ChainPosition { chain: self.id.clone(), number }
    }

    fn report_progress(&self) {
        self.due.set(Some(self.last.borrow().at + self.options.interval + BEHIND_AFTER));
    }

    /// Ends a moment, unless the marks or a backup still need it.
    async fn release(&self, moment: Rc<Moment>) {
        if let Some(moment) = Rc::into_inner(moment) {
            // If this fails, the moment expires.
            let _ = self.writer.store.admin.end_moment(moment.id).await;
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
