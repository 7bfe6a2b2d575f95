//! `annulus backup create`: writes one backup, or resumes an interrupted one.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use annulus_backup::{Backup, Error, Found, Location, Part, Repository, Started, check_name};
use annulus_client::backup::Moment;
use futures_util::future::try_join_all;
use futures_util::stream::iter;
use futures_util::{StreamExt, TryStreamExt};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::meter::Meter;
use super::report::{Report, StoreFailure, size, time};
use super::store::{Store, content_bytes, describe, location};
use crate::args::CreateBackup;
use crate::exit::Failure;
use crate::output::{keys, span};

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
pub(super) struct Writer {
    pub(super) store: Store,
    pub(super) repository: Repository,
    location: Location,
    upload_here: bool,
    local_parts: Semaphore,
}

/// Creates a backup.
pub(super) async fn run(arguments: &CreateBackup) -> Result<Report, Failure> {
    let (began, writer) = (Instant::now(), Writer::open(arguments).await?);
    writer.remove_abandoned().await?;
    let found = match &arguments.name {
        Some(name) => writer.repository.find(name).await?,
        None => Found::Nothing,
    };
    let (started, moment) = match found {
        Found::Complete(backup) if arguments.skip_if_exists => return writer.existing(&backup).await,
        Found::Complete(backup) => return Err(Error::Exists { name: backup.name }.into()),
        Found::Incomplete(started) => writer.resume(started).await?,
        Found::Nothing => writer.begin(arguments.name.clone()).await?,
    };
    eprintln!("annulus: writing the backup `{}`; if this stops, repeat the command with --name {0}", started.name);
    let backup = writer.write(&started, &moment).await?;
    // If this fails, the moment expires.
    let _ = writer.store.admin.end_moment(moment.id).await;
    let text = format!("{} uploaded in {}", size(backup.uploaded_bytes), span(began.elapsed()));
    Ok(report(&backup, began.elapsed(), &text))
}

fn report(backup: &Backup, took: Duration, result: &str) -> Report {
    let Backup { name, keys: count, bytes, stored_bytes, uploaded_bytes, .. } = backup;
    let time = time(backup.moment.time_ms);
    let line = format!("{name}: {}, {} as of {time}; {result}", keys(*count), size(*bytes));
    let json = json!({
        "name": name, "time": time, "keys": count, "bytes": bytes, "stored_bytes": stored_bytes,
        "uploaded_bytes": uploaded_bytes, "seconds": took.as_secs_f64(),
    });
    Report { json, lines: vec![line] }
}

/// Returns a name for a backup of this time.
pub(super) fn time_name(time_ms: u64) -> String {
    time(time_ms).replace(['-', ':'], "")
}

impl Writer {
    /// Connects to the store and to the storage.
    pub(super) async fn open(arguments: &CreateBackup) -> Result<Self, Failure> {
        arguments.name.as_deref().map(check_name).transpose()?;
        let (location, store) = (location(&arguments.storage)?, Store::connect(&arguments.store).await?);
        let repository = Repository::open_or_create(&location).await?;
        Ok(Self {
            store,
            repository,
            location,
            upload_here: arguments.upload_here,
            local_parts: Semaphore::new(LOCAL_PARTS),
        })
    }

    /// Reports a backup that an earlier run has completed.
    async fn existing(&self, backup: &Backup) -> Result<Report, Failure> {
        self.check_store(&backup.name, &backup.moment).await?;
        Ok(report(backup, Duration::ZERO, "the backup already existed, and nothing was changed"))
    }

    async fn check_store(&self, name: &str, moment: &annulus_backup::Moment) -> Result<(), Failure> {
        if self.store.id().await? == moment.store {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "the backup `{name}` is of another store; choose another name. Nothing was changed."
        )))
    }

    async fn begin(&self, name: Option<String>) -> Result<(Started, Moment), Failure> {
        let moment = self.store.first_moment().await?;
        let name = name.unwrap_or_else(|| time_name(moment.time_ms));
        let started = self.repository.begin(&name, describe(&moment), None).await;
        // If these calls fail, the moment expires.
        match started {
            Ok(_) => drop(self.store.renew(moment.id).await),
            Err(_) => drop(self.store.admin.end_moment(moment.id).await),
        }
        Ok((started?, moment))
    }

    async fn resume(&self, started: Started) -> Result<(Started, Moment), Failure> {
        self.check_store(&started.name, &started.moment).await?;
        if let Ok(id) = started.moment.id.parse()
            && let Some(moment) = self.store.renew(id).await?
        {
            return Ok((started, moment));
        }
        self.repository.delete(&started.name).await?;
        self.begin(Some(started.name)).await
    }

    /// Removes the incomplete backups of this store whose moments have ended. If there are many others, it also ends the oldest.
    pub(super) async fn remove_abandoned(&self) -> Result<(), Failure> {
        let incomplete = self.repository.list().await?.incomplete;
        if incomplete.is_empty() {
            return Ok(());
        }
        let (store, moments, mut resumable) = (self.store.id().await?, self.store.admin.moments().await?, 0);
        for started in incomplete.iter().rev().filter(|started| started.moment.store == store) {
            if let Some(id) = moments.iter().find(|id| id.to_string() == started.moment.id) {
                resumable += 1;
                if resumable <= MAX_RESUMABLE || started.chain.is_some() {
                    continue;
                }
                self.store.admin.end_moment(*id).await?;
            }
            self.finish_or_remove(started).await?;
        }
        Ok(())
    }

    /// Finishes a backup that has all its parts, and removes any other. Such a backup has lost its manifest, or its writer is
    /// about to write it.
    async fn finish_or_remove(&self, started: &Started) -> Result<(), Failure> {
        let mut parts = Vec::new();
        for partition in (0..).take(started.moment.partitions.len()) {
            let Some(part) = self.repository.finished_part(started, partition).await? else {
                eprintln!("annulus: removing the incomplete backup `{}`, which can no longer be resumed", started.name);
                return Ok(self.repository.delete(&started.name).await.map(drop)?);
            };
            parts.push(part);
        }
        eprintln!("annulus: completing the backup `{}`, which has all its parts", started.name);
        match self.repository.finish(started, parts).await {
            Ok(_) | Err(Error::Deleted { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes the missing parts of a backup, and completes it.
    pub(super) async fn write(&self, started: &Started, moment: &Moment) -> Result<Backup, Failure> {
        let meter = Meter::new(moment.partitions.iter().map(|partition| partition.bytes).sum());
        let mut by_leader: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for (number, partition) in (0..).zip(&moment.partitions) {
            by_leader.entry(&partition.leader).or_default().push(number);
        }
        let write = async {
            let of_leader = |(leader, partitions)| self.write_parts(started, moment, (leader, partitions), &meter);
            let parts = try_join_all(by_leader.into_iter().map(of_leader)).await?;
            Ok(self.repository.finish(started, parts.concat()).await?)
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
        (leader, partitions): (&str, Vec<u32>),
        meter: &Meter,
    ) -> Result<Vec<Part>, Failure> {
        let member_uploads = Cell::new(self.may_send_secrets(leader));
        let write = async |partition| {
            if let Some(part) = self.repository.finished_part(started, partition).await? {
                meter.skip(part.bytes);
                return Ok(part);
            }
            if member_uploads.get() {
                match self.upload_at_member(leader, started, partition).await {
                    Ok(part) => {
                        meter.add(part.bytes);
                        return Ok(part);
                    }
                    Err(reason) if member_uploads.replace(false) => {
                        meter.notice(&format!(
                            "the member at {leader} could not upload, so this process takes over: {reason}"
                        ));
                    }
                    Err(_) => {}
                }
            }
            self.upload(started, moment, partition, meter).await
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

    async fn upload(&self, started: &Started, moment: &Moment, partition: u32, meter: &Meter) -> Result<Part, Failure> {
        let _turn = self.local_parts.acquire().await.expect("the semaphore is never closed");
        let failure = StoreFailure::default();
        let pages = self.store.pages(moment, None, partition).inspect_ok(|records| meter.add(content_bytes(records)));
        let part = self.repository.write_part(started, partition, pages.map_err(|error| failure.keep(error))).await;
        part.map_err(|error| failure.or(error))
    }
}
