//! Writes one backup, or resumes an interrupted one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use annulus_backup::{Backup, Found, Location, Part, Repository, Section, Started, format_time, logical_bytes};
use annulus_client::backup::Moment;
use futures_util::future::try_join_all;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::clocks::{Clocks, Readings, now_ms, unix_ms};
use crate::error::{Error, StoreFailure};
use crate::observer::{Event, Observer, Transfer};
use crate::primary::RoleCheck;
use crate::store::{Store, describe};

const RENEW_EVERY: Duration = Duration::from_secs(60);
/// Number of parts of each leader that are written at the same time.
const PARTS_PER_MEMBER: usize = 2;
/// Number of parts that this process uploads at the same time. Each needs memory.
const LOCAL_PARTS: usize = 4;
/// Number of earlier incomplete backups that keep their moments. A command that fails often must not use up the moments of the store.
const MAX_RESUMABLE: usize = 3;
/// A member can need a long time for a part, because it yields to clients. So this process checks that the member is alive.
const PART_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const CHECK_MEMBER_EVERY: Duration = Duration::from_secs(3);
/// Number of failed checks in a row after which this process writes the part itself.
const MAX_FAILED_CHECKS: u32 = 3;

/// Writes backups of one store to one repository.
pub struct Writer {
    pub(crate) store: Store,
    pub(crate) repository: Repository,
    pub(crate) observer: Box<dyn Observer>,
    pub(crate) clocks: RefCell<Clocks>,
    do_clocks_agree: Cell<bool>,
    location: Location,
    upload_here: bool,
    local_parts: Semaphore,
}

/// The result of [`Writer::create`].
#[derive(Debug)]
pub enum Created {
    /// This call has completed the backup.
    Written(Backup),
    /// An earlier call has completed the backup. Nothing was changed.
    Existing(Backup),
}

/// Returns a name for a backup of this time.
pub(crate) fn time_name(time_ms: u64) -> String {
    format_time(time_ms).replace(['-', ':'], "")
}

impl Writer {
    /// Opens the repository, or creates it. With `upload_here`, all data passes through this process.
    pub async fn open(
        store: Store,
        location: Location,
        upload_here: bool,
        observer: Box<dyn Observer>,
    ) -> Result<Self, Error> {
        let repository = Repository::open_or_create(&location).await?;
        let (clocks, do_clocks_agree, local_parts) = (RefCell::default(), Cell::new(true), Semaphore::new(LOCAL_PARTS));
        Ok(Self { store, repository, observer, clocks, do_clocks_agree, location, upload_here, local_parts })
    }

    /// Awaits the request for a new moment, and replaces the member's time if other clocks contradict it.
    pub(crate) async fn dated(
        &self,
        request: impl Future<Output = Result<Moment, annulus_client::Error>>,
    ) -> Result<Moment, Error> {
        let before_ms = now_ms();
        let mut moment = request.await?;
        let (member_ms, local_ms, bucket_ms) = (moment.time_ms, now_ms(), self.repository.server_time().map(unix_ms));
        let readings = Readings { member_ms, local_ms: (before_ms, local_ms), bucket_ms };
        moment.time_ms = self.clocks.borrow_mut().choose(readings, Instant::now());
        if self.do_clocks_agree.replace(readings.agree()) && !readings.agree() {
            self.observer.notify(Event::ClocksDiffer { member_ms, local_ms, chosen_ms: moment.time_ms });
        }
        Ok(moment)
    }

    /// Writes a backup, or resumes the incomplete one with this name. The default name is the time.
    ///
    /// A complete backup with this name is an error, unless `skip_if_exists` is set and the backup is of this store.
    pub async fn create(&self, name: Option<&str>, skip_if_exists: bool) -> Result<Created, Error> {
        RoleCheck::new(&self.store, &self.repository, &*self.observer).await?.check_backup().await?;
        self.clean_up().await;
        let found = match name {
            Some(name) => self.repository.find(name).await?,
            None => Found::Nothing,
        };
        let (started, moment) = match found {
            Found::Complete(backup) if skip_if_exists => {
                self.check_store(&backup.name, &backup.moment).await?;
                return Ok(Created::Existing(backup));
            }
            Found::Complete(backup) => return Err(annulus_backup::Error::Exists { name: backup.name }.into()),
            Found::Incomplete(started) => self.resume(started).await?,
            Found::Nothing => self.begin(name.map(str::to_owned), false).await?,
        };
        self.observer.notify(Event::Writing { name: &started.name });
        let backup = self.write(&started, &moment).await?;
        // If this fails, the moment expires.
        let _ = self.store.admin.end_moment(moment.id).await;
        // If this fails, only the console and the metrics lack the backup.
        let _ = self.store.admin.report_backup(&backup.name).await;
        Ok(Created::Written(backup))
    }

    async fn check_store(&self, name: &str, moment: &annulus_backup::Moment) -> Result<(), Error> {
        if self.store.id().await? == moment.store {
            return Ok(());
        }
        Err(Error::OtherStore { name: name.to_owned() })
    }

    /// `replaces`: an incomplete backup with this name may still exist.
    async fn begin(&self, name: Option<String>, replaces: bool) -> Result<(Started, Moment), Error> {
        let moment = self.dated(self.store.first_moment()).await?;
        let name = name.unwrap_or_else(|| time_name(moment.time_ms));
        let started = match replaces {
            true => self.repository.begin_again(&name, describe(&moment)).await,
            false => self.repository.begin(&name, describe(&moment), None).await,
        };
        // If these calls fail, the moment expires.
        match started {
            Ok(_) => drop(self.store.renew(moment.id).await),
            Err(_) => drop(self.store.admin.end_moment(moment.id).await),
        }
        Ok((started?, moment))
    }

    async fn resume(&self, started: Started) -> Result<(Started, Moment), Error> {
        self.check_store(&started.name, &started.moment).await?;
        if let Ok(id) = started.moment.id.parse()
            && let Some(moment) = self.store.renew(id).await?
        {
            // An older release begins a backup without its keyspaces.
            if started.moment.parts().eq(describe(&moment).parts()) {
                return Ok((started, moment));
            }
            self.store.admin.end_moment(id).await?;
        }
        let remains = self.repository.delete(&started.name).await.is_err();
        self.begin(Some(started.name), remains).await
    }

    /// Tries to remove abandoned backups. A failure only wastes space, and some credentials can't delete at all.
    pub(crate) async fn clean_up(&self) {
        if let Err(error) = self.remove_abandoned().await {
            self.observer.notify(Event::CleanupFailed(&error));
        }
    }

    /// Removes the incomplete backups of this store whose moments have ended. If there are many others, it also ends the oldest.
    async fn remove_abandoned(&self) -> Result<(), Error> {
        let incomplete = self.repository.list().await?.incomplete;
        if incomplete.is_empty() {
            return Ok(());
        }
        let (store, moments, mut resumable) = (self.store.id().await?, self.store.admin.moments().await?, 0);
        let mut abandoned = Vec::new();
        for started in incomplete.iter().rev().filter(|started| started.moment.store == store) {
            if let Some(id) = moments.iter().find(|id| id.to_string() == started.moment.id) {
                resumable += 1;
                if resumable <= MAX_RESUMABLE || started.chain.is_some() {
                    continue;
                }
                self.store.admin.end_moment(*id).await?;
            }
            abandoned.push(started);
        }
        for started in abandoned {
            self.finish_or_remove(started).await?;
        }
        Ok(())
    }

    /// Finishes a backup that has all its parts, and removes any other. Such a backup has lost its manifest, or its writer is
    /// about to write it.
    async fn finish_or_remove(&self, started: &Started) -> Result<(), Error> {
        let mut parts = Vec::new();
        for partition in started.moment.parts() {
            let Some(part) = self.repository.finished_part(started, partition).await? else {
                self.observer.notify(Event::RemovingIncomplete { name: &started.name });
                return Ok(self.repository.delete(&started.name).await.map(drop)?);
            };
            parts.push(part);
        }
        self.observer.notify(Event::CompletingIncomplete { name: &started.name });
        match self.repository.finish(started, parts, Some(&self.store.policy().await?)).await {
            Ok(_) | Err(annulus_backup::Error::Deleted { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes the missing parts of a backup, and completes it.
    pub(crate) async fn write(&self, started: &Started, moment: &Moment) -> Result<Backup, Error> {
        let transfer = self.observer.start_transfer(moment.partitions.iter().map(|partition| partition.bytes).sum());
        let mut by_leader: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for part in started.moment.parts() {
            let (_, partition) = Section::of_part(part, moment.partitions.len());
            by_leader.entry(&moment.partitions[partition as usize].leader).or_default().push(part);
        }
        let write = async {
            let of_leader = |(leader, partitions)| self.write_parts(started, moment, leader, partitions, &*transfer);
            let parts = try_join_all(by_leader.into_iter().map(of_leader)).await?;
            Ok(self.repository.finish(started, parts.concat(), Some(&self.store.policy().await?)).await?)
        };
        let renew = async {
            loop {
                sleep(RENEW_EVERY).await;
                // If the moment has ended, the next read reports it.
                let _ = self.store.renew(moment.id).await;
            }
        };
        tokio::select! {
            result = write => result,
            result = renew => result,
        }
    }

    /// Writes the partitions of one leader.
    async fn write_parts(
        &self,
        started: &Started,
        moment: &Moment,
        leader: &str,
        partitions: Vec<u32>,
        transfer: &dyn Transfer,
    ) -> Result<Vec<Part>, Error> {
        let member_uploads = Cell::new(self.may_send_secrets(leader));
        let write = async |partition| {
            if let Some(part) = self.repository.finished_part(started, partition).await? {
                transfer.skip(part.bytes);
                return Ok(part);
            }
            if member_uploads.get() {
                match self.upload_at_member(leader, started, partition).await {
                    Ok(part) => {
                        transfer.add(part.bytes);
                        return Ok(part);
                    }
                    Err(reason) if member_uploads.replace(false) => {
                        transfer.notify(Event::MemberUploadFailed { address: leader, reason: &reason });
                    }
                    Err(_) => {}
                }
            }
            self.upload(started, moment, partition, transfer).await
        };
        iter(partitions).map(&write).buffer_unordered(PARTS_PER_MEMBER).try_collect().await
    }

    /// Whether this member can get the credentials and the key. They never cross a network without TLS.
    fn may_send_secrets(&self, address: &str) -> bool {
        let is_local = address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
        !self.upload_here && self.location.is_self_contained() && (self.store.admin.uses_tls() || is_local)
    }

    async fn upload_at_member(&self, address: &str, started: &Started, partition: u32) -> Result<Part, String> {
        let request = json!({ "location": self.location, "backup": started, "partition": partition });
        let unresponsive = async {
            let mut failed = 0;
            while failed < MAX_FAILED_CHECKS {
                sleep(CHECK_MEMBER_EVERY).await;
                failed = if matches!(self.store.nodes.healthy(address).await, Ok(true)) { 0 } else { failed + 1 };
            }
        };
        tokio::select! {
            part = self.store.admin.write_backup_part(address, &request, PART_TIMEOUT) => part.map_err(|error| error.to_string()),
            () = unresponsive => Err("it does not respond".to_owned()),
        }
    }

    async fn upload(
        &self,
        started: &Started,
        moment: &Moment,
        partition: u32,
        transfer: &dyn Transfer,
    ) -> Result<Part, Error> {
        let _turn = self.local_parts.acquire().await.expect("the semaphore is never closed");
        let failure = StoreFailure::default();
        let pages = self
            .store
            .pages(moment, None, partition)
            .inspect_ok(|records| transfer.add(records.iter().map(logical_bytes).sum()));
        let part = self.repository.write_part(started, partition, pages.map_err(|error| failure.keep(error))).await;
        part.map_err(|error| failure.or(error))
    }
}
