//! `annulus backup create --continuous`: archives the changes between moments, as a chain of marks.
//!
//! ```text
//!  moments   0 ──── 1 ──── 2 ──── 3 ──── 4 ──── 5 …
//!  marks        1      2      3      4      5          the changes since the previous moment
//!  backups   0 ═══════╗           3 ═══════╗           written while the marks continue
//! ```
//!
//! The store keeps the last archived moment until the next mark is stored. If that moment is lost, or this process
//! restarts, a new chain starts with a new backup. That backup uploads only the chunks that have changed.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use annulus_backup::{ChainPosition, Found};
use annulus_client::backup::Moment;
use annulus_http::response::text;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use http::StatusCode;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::create::{Writer, time_name};
use super::report::{Report, StoreFailure, size, time};
use super::store::{MOMENT_LEASE, describe};
use crate::args::CreateBackup;
use crate::exit::Failure;
use crate::output::keys;

/// The start of the names of backups, without `--name`.
const DEFAULT_NAME: &str = "continuous";
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The archive is behind if its next mark is this late.
const BEHIND_AFTER: Duration = Duration::from_secs(50);
/// The command fails if all attempts at a mark have failed for this time.
const FAIL_AFTER: Duration = Duration::from_secs(300);
/// Delay after a full backup that has failed.
const BACKUP_RETRY_DELAY: Duration = Duration::from_secs(300);
/// Number of partitions whose changes are read at the same time.
const CONCURRENCY: usize = 16;

/// The time at which the archive is behind, unless another mark is stored. `None` until a point can be restored.
#[derive(Clone, Default)]
struct Due(Arc<Mutex<Option<Instant>>>);

impl Due {
    fn get(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, due: Option<Instant>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = due;
    }
}

/// One chain that is being written.
struct Chain<'a> {
    writer: &'a Writer,
    arguments: &'a CreateBackup,
    due: &'a Due,
    id: String,
    last: RefCell<Archived>,
    /// Name of the backup that the next mark needs. `None` until the first one has begun.
    backup: RefCell<Option<String>>,
}

/// A moment in the chain. Its last owner ends it.
#[derive(Clone)]
struct Archived {
    moment: Rc<Moment>,
    number: u64,
    at: Instant,
}

/// Archives until an error or a signal.
pub(super) async fn run(arguments: &CreateBackup) -> Result<Report, Failure> {
    if arguments.interval > MAX_INTERVAL {
        return Err(Failure::Usage("--interval must be at most 1m".to_owned()));
    }
    let due = Due::default();
    let archive = async {
        let writer = Writer::open(arguments).await?;
        loop {
            let moment = writer.store.admin.create_moment(MOMENT_LEASE).await?;
            let id = time_name(moment.time_ms);
            let last = RefCell::new(Archived { moment: Rc::new(moment), number: 0, at: Instant::now() });
            let chain = Chain { writer: &writer, arguments, due: &due, id, last, backup: RefCell::default() };
            let ended = tokio::select! {
                ended = chain.write_marks() => ended,
                failure = chain.write_backups() => Err(failure),
            };
            // A process that restarts often must not use up the moments of the store. If this fails, the moment expires.
            let _ = writer.store.admin.end_moment(chain.last.into_inner().moment.id).await;
            ended?;
            due.set(None);
            eprintln!(
                "annulus: the archive has lost its last moment or its last backup; starting again with a full backup"
            );
        }
    };
    let Some(address) = arguments.listen else { return archive.await };
    let probed = due.clone();
    let answer = move |path: &str| match path {
        "/healthz" => text(StatusCode::OK, "ok"),
        "/readyz" if probed.get().is_some_and(|due| Instant::now() < due) => text(StatusCode::OK, "ready"),
        "/readyz" => text(StatusCode::SERVICE_UNAVAILABLE, "the archive has no recent point that can be restored"),
        _ => text(StatusCode::NOT_FOUND, "this port has /healthz and /readyz"),
    };
    tokio::select! {
        result = archive => result,
        Err(error) = annulus_http::probes::serve(address, "archiver", None, answer) => {
            Err(Failure::system(format!("cannot listen on {address}"), &error))
        }
    }
}

impl Chain<'_> {
    /// Writes a mark in every interval. Returns `Ok` if the chain can't continue, because it has lost its last moment or its backup.
    async fn write_marks(&self) -> Result<(), Failure> {
        let mut ticks = interval_at(Instant::now() + self.arguments.interval, self.arguments.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            // Any deletion removes the marks of a chain that has no backup.
            let Some(backup) = self.backup.borrow().clone() else { continue };
            if self.writer.repository.find(&backup).await == Ok(Found::Nothing)
                && self.backup.borrow().as_ref() == Some(&backup)
            {
                return Ok(());
            }
            let Err(failure) = self.write_next_mark().await else { continue };
            let (id, at) = (self.last.borrow().moment.id, self.last.borrow().at);
            if matches!(self.writer.store.renew(id).await, Ok(None)) {
                return Ok(());
            }
            if at.elapsed() >= FAIL_AFTER {
                return Err(failure);
            }
            eprintln!("annulus: the latest changes are not archived yet; retrying: {failure}");
        }
    }

    async fn write_next_mark(&self) -> Result<(), Failure> {
        let Writer { store, repository, .. } = self.writer;
        let (since, number) = (Rc::clone(&self.last.borrow().moment), self.last.borrow().number + 1);
        let (mut moment, at) = (store.admin.create_moment(MOMENT_LEASE).await?, Instant::now());
        // The time comes from any member, and their clocks differ.
        moment.time_ms = moment.time_ms.max(since.time_ms + 1);
        let (moment, failure) = (Rc::new(moment), StoreFailure::default());
        let pages =
            |partition| Box::pin(store.pages(&moment, Some(&since), partition).map_ok(move |page| (partition, page)));
        let changes = iter((0..).take(moment.partitions.len())).flat_map_unordered(CONCURRENCY, pages);
        let changes = changes.map_err(|error| failure.keep(error));
        let written = repository.write_mark(&self.position(number), &describe(&moment), changes).await;
        drop(since);
        if let Err(error) = written {
            self.release(moment).await;
            return Err(failure.or(error));
        }
        let previous = self.last.replace(Archived { moment, number, at });
        if self.due.get().is_some() {
            self.report_progress();
        }
        self.release(previous.moment).await;
        Ok(())
    }

    /// Writes a full backup now and in every period. Returns only if the first one fails, because the chain is then useless.
    async fn write_backups(&self) -> Failure {
        loop {
            let Archived { moment, number, .. } = self.last.borrow().clone();
            let written = self.write_backup(&moment, number).await;
            self.release(moment).await;
            let delay = match written {
                Ok(()) => self.arguments.full_every,
                Err(failure) if self.due.get().is_none() => return failure,
                Err(failure) => {
                    eprintln!(
                        "annulus: a full backup has failed, and is repeated later; the archive continues: {failure}"
                    );
                    self.arguments.full_every.min(BACKUP_RETRY_DELAY)
                }
            };
            sleep(delay).await;
            while self.last.borrow().number == number {
                sleep(self.arguments.interval).await;
            }
        }
    }

    /// Writes a full backup, and deletes the points that are too old.
    async fn write_backup(&self, moment: &Moment, number: u64) -> Result<(), Failure> {
        let repository = &self.writer.repository;
        let prefix = format!("{}-", self.arguments.name.as_deref().unwrap_or(DEFAULT_NAME));
        let name = format!("{prefix}{}", time_name(moment.time_ms));
        self.writer.remove_abandoned().await?;
        let started = repository.begin(&name, describe(moment), Some(self.position(number))).await?;
        self.backup.borrow_mut().get_or_insert_with(|| name.clone());
        let backup = self.writer.write(&started, moment).await?;
        self.backup.replace(Some(name.clone()));
        self.report_progress();
        let (count, bytes, time) = (keys(backup.keys), size(backup.bytes), time(moment.time_ms));
        eprintln!("annulus: {name}: {count}, {bytes} as of {time}; archiving the changes after it");
        let keep_for_ms = u64::try_from(self.arguments.keep_for.as_millis()).unwrap_or(u64::MAX);
        let keep_from_ms = moment.time_ms.saturating_sub(keep_for_ms);
        if let Err(error) = repository.expire_chains(Some(&backup.moment.store), &prefix, keep_from_ms).await {
            eprintln!("annulus: old points were not deleted; retrying after the next full backup: {error}");
        }
        Ok(())
    }

    fn position(&self, number: u64) -> ChainPosition {
        ChainPosition { chain: self.id.clone(), number }
    }

    fn report_progress(&self) {
        self.due.set(Some(self.last.borrow().at + self.arguments.interval + BEHIND_AFTER));
    }

    /// Ends a moment, unless the marks or a backup still need it.
    async fn release(&self, moment: Rc<Moment>) {
        if let Some(moment) = Rc::into_inner(moment) {
            // If this fails, the moment expires.
            let _ = self.writer.store.admin.end_moment(moment.id).await;
        }
    }
}
