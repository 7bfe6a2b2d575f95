//! Restores a point into an empty store, or one keyspace or some keys into a running store.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use annulus_backup::{Backup, Point, Repository, Surprise, Target, logical_bytes};
use annulus_client::admin::Admin;
use annulus_client::backup::{LoadMode, Restore, Stage};
use annulus_client::record::Record;
use annulus_client::{Client, Condition, PutOptions, partition_of};
use futures_util::TryStreamExt;
use futures_util::stream::iter;

use crate::access;
use crate::clocks::now_ms;
use crate::error::{Error, StoreFailure};
pub use crate::keyspaces::Keyspace;
use crate::keyspaces::{Loads, check_support};
use crate::observer::{Event, Observer, Transfer};
use crate::role::check_primary;
use crate::store::Store;

/// Number of ordinary writes that each list of records sends at the same time.
const CONCURRENT_PUTS: usize = 16;
/// Number of earlier backups that are searched for a prefix without keys.
const SEARCHED_BACKUPS: usize = 8;
/// These bits of a restore's id are random, and the others identify the point. So the store rejects the delayed requests of a
/// restore that was cancelled, also if the same point is restored again.
const RUN_BITS: u64 = (1 << 24) - 1;

/// The state that the user has asked for.
#[derive(Debug)]
pub struct Request<'a> {
    pub target: Target,
    /// The start of the id of the store whose backups count. `None`: all stores.
    pub store: Option<&'a str>,
}

/// The options of [`run`].
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// A finished restore that fits the target counts as this one, even if the repository has newer points.
    pub skips_if_restored: bool,
    /// The store may admit clients that the store of the backup has kept out.
    pub allows_open: bool,
    pub restores_policy: bool,
}

/// The result of [`run`].
#[derive(Debug)]
pub struct Restored {
    pub point: Point,
    pub surprises: Vec<Surprise>,
    /// Size of the keys and values in the store.
    pub bytes: u64,
    /// The store had already finished this restore. Nothing was changed.
    pub was_finished: bool,
    /// Whether the store has received rules or credentials of the backup.
    pub has_policy: bool,
}

/// The amount that [`copy_prefix`] has written.
#[derive(Debug, Clone, Copy, Default)]
pub struct Copied {
    pub keys: u64,
    pub bytes: u64,
    /// Number of keys that were not written, because they exist.
    pub skipped: u64,
}

/// The keys that [`copy_prefix`] writes.
#[derive(Debug, Clone, Copy)]
pub struct Prefix<'a> {
    pub from: &'a [u8],
    /// Replaces `from` in each key.
    pub into: &'a [u8],
    /// Whether existing keys keep their values.
    pub if_absent: bool,
}

impl Request<'_> {
    /// Returns the point, and its surprises. The observer receives these too.
    pub async fn resolve(
        &self,
        repository: &Repository,
        observer: &dyn Observer,
    ) -> Result<(Point, Vec<Surprise>), Error> {
        let point = repository.resolve_in(self.store, &self.target).await?;
        let surprises = self.surprises(repository, &point, observer).await?;
        Ok((point, surprises))
    }

    async fn surprises(
        &self,
        repository: &Repository,
        point: &Point,
        observer: &dyn Observer,
    ) -> Result<Vec<Surprise>, Error> {
        if matches!(self.target, Target::Name(_)) {
            return Ok(Vec::new());
        }
        let listing = repository.list().await?;
        if self.store.is_none() {
            repository.check_unambiguous(&listing, &self.target, point).await?;
        }
        let surprises = listing.surprises(&self.target, self.store.is_some(), point, now_ms());
        surprises.iter().for_each(|surprise| observer.notify(Event::Surprise(surprise)));
        Ok(surprises)
    }
}

/// Restores a point into an empty store, or resumes its restore.
pub async fn run(
    store: &Store,
    repository: &Repository,
    request: &Request<'_>,
    options: Options,
    observer: &dyn Observer,
) -> Result<Restored, Error> {
    let admin = &store.admin;
    let before = admin.restore().await?;
    let is_started = before.stage == Stage::Loading || before.stage == Stage::Finished && options.skips_if_restored;
    if !is_started {
        check_primary(admin).await?;
    }
    let started = if is_started { started_point(repository, request, &before).await } else { None };
    let (point, mut surprises) = match started {
        Some(point) => {
            // Newer points are no surprise when a restore continues.
            let target =
                if request.target == Target::Latest { Target::Time(point.time_ms) } else { request.target.clone() };
            let store = Some(point.backup.moment.store.as_str());
            let surprises = Request { target, store }.surprises(repository, &point, observer).await?;
            (point, surprises)
        }
        None => request.resolve(repository, observer).await?,
    };
    let continues = is_restore_of(&before, &point)
        && (before.stage == Stage::Loading || before.stage == Stage::Finished && before.bytes > 0);
    let id = if continues { before.id } else { point.id & !RUN_BITS | rand::random::<u64>() & RUN_BITS };
    if point.keyspaces > 0 {
        check_support(admin).await?;
    }
    if !options.allows_open && !(continues && before.stage == Stage::Finished) {
        access::check_store(admin, &point).await?;
    }
    let restore = admin.begin_restore(id, point.time_ms).await?;
    if restore.stage == Stage::Finished {
        return Ok(Restored { point, surprises, bytes: restore.bytes, was_finished: true, has_policy: false });
    }
    observer.notify(Event::Restoring { point: &point, is_resumed: continues });
    let transfer = observer.start_transfer(point.backup.bytes);
    transfer.skip(restore.bytes);
    let loaded = load(repository, &point, admin, &restore, &*transfer).await;
    loaded.inspect_err(|_| transfer.notify(Event::RestoreUnfinished))?;
    drop(transfer);
    let bytes = admin.restore().await?.bytes;
    let (floor, unrecorded) = reserve_versions(repository, &point, Some(&before.cluster.to_string())).await?;
    surprises.extend(unrecorded.inspect(|surprise| observer.notify(Event::Surprise(surprise))));
    // This is the last step before the end, so that a cancelled restore leaves no credentials.
    let has_policy = options.restores_policy && access::restore_policy(admin, repository, &point).await?;
    admin.finish_restore(id, floor).await?;
    Ok(Restored { point, surprises, bytes, was_finished: false, has_policy })
}

/// The keyspace that a restore may replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replaces {
    None,
    Any,
    /// Only the one with this id.
    Id(u64),
}

/// Restores one keyspace into a running store. Returns its new revision, and a surprise that the observer receives too.
///
/// A keyspace with the same name is an error, unless `replaces` is set. It then serves until the new one is complete.
pub async fn restore_keyspace(
    store: &Store,
    repository: &Repository,
    point: &Point,
    keyspace: Keyspace<'_>,
    replaces: Replaces,
    observer: &dyn Observer,
) -> Result<(u64, Option<Surprise>), Error> {
    check_primary(&store.admin).await?;
    check_support(&store.admin).await?;
    let mode = if replaces == Replaces::None { LoadMode::New } else { LoadMode::Replace };
    let loads = Loads::begin(&store.admin, rand::random(), mode, [keyspace]).await?;
    let restore = async {
        // The start of this load has cancelled any earlier one, so that one can't finish after the check.
        if let Replaces::Id(id) = replaces
            && store.admin.keyspace(keyspace.into.as_str()).await?.id != Some(id)
        {
            return Err(Error::KeyspaceReplaced);
        }
        loads.send(repository, point, &*observer.start_transfer(keyspace.summary.bytes)).await?;
        let (floor, unrecorded) = reserve_versions(repository, point, None).await?;
        Ok((loads.finish(floor).await?, unrecorded.inspect(|surprise| observer.notify(Event::Surprise(surprise)))))
    };
    let result = restore.await;
    if result.is_err() {
        loads.cancel().await;
    }
    result
}

/// Returns a version that no earlier store has reached, and records it for later restores if the credentials allow that.
async fn reserve_versions(
    repository: &Repository,
    point: &Point,
    successor: Option<&str>,
) -> Result<(u64, Option<Surprise>), Error> {
    let now_ms = now_ms();
    let (floor, recorded) = match repository.version_floor(point, now_ms).await {
        Ok(floor) => (floor, repository.record_restore(point, successor, floor, now_ms).await),
        Err(error) if error.is_temporary() => return Err(error.into()),
        Err(error) => (point.version_floor(now_ms), Err(error)),
    };
    Ok((floor, recorded.err().map(Surprise::NotRecorded)))
}

/// Returns the point of the store's latest restore, if it fits the target. Newer points may have been archived since then.
async fn started_point(repository: &Repository, request: &Request<'_>, restore: &Restore) -> Option<Point> {
    let fits = match &request.target {
        Target::Latest => true,
        Target::Time(time_ms) => restore.time_ms <= *time_ms && restore.stage == Stage::Finished,
        Target::Name(_) => false,
    };
    if !fits || restore.stage == Stage::None {
        return None;
    }
    repository
        .resolve_in(request.store, &Target::Time(restore.time_ms))
        .await
        .ok()
        .filter(|point| is_restore_of(restore, point))
}

fn is_restore_of(restore: &Restore, point: &Point) -> bool {
    restore.time_ms == point.time_ms && restore.id & !RUN_BITS == point.id & !RUN_BITS
}

/// Sends the remaining steps of the keyspaces, and then those of the keys.
async fn load(
    repository: &Repository,
    point: &Point,
    admin: &Admin,
    restore: &Restore,
    transfer: &dyn Transfer,
) -> Result<(), Error> {
    if restore.step == 0 {
        let keyspaces = repository.keyspaces(point).await?;
        let keyspaces = keyspaces.iter().map(|(origin, summary)| Keyspace { origin, summary, into: &origin.name });
        let loads = Loads::begin(admin, restore.id, LoadMode::Store, keyspaces).await?;
        loads.send(repository, point, transfer).await?;
        loads.finish(point.highest_version).await?;
    }
    let leaders: BTreeMap<&String, Admin> =
        restore.leaders.iter().map(|leader| (leader, admin.preferring(leader))).collect();
    let partitions = u32::try_from(restore.leaders.len()).ok().filter(|count| count.is_power_of_two());
    let partitions = partitions.ok_or(Error::InvalidPartitions)?;
    let failure = StoreFailure::default();
    for step in restore.step..point.steps() {
        let send = async |records: Vec<Record>| {
            let Some(first) = records.first() else { return Ok(()) };
            let leader = &restore.leaders[partition_of(first.key.bytes(), partitions).0 as usize];
            leaders[leader].restore_keys(restore.id, step, &records).await.map_err(|error| failure.keep(error))?;
            transfer.add(records.iter().map(logical_bytes).sum());
            Ok(())
        };
        repository.read_step(point, step, send).await.map_err(|error| failure.or(error))?;
    }
    Ok(())
}

/// Writes the keys with a prefix as ordinary puts.
pub async fn copy_prefix(
    client: &Client,
    repository: &Repository,
    point: &Point,
    Prefix { from: prefix, into, if_absent }: Prefix<'_>,
    observer: &dyn Observer,
) -> Result<Copied, Error> {
    let (transfer, failure, written) =
        (observer.start_transfer(0), StoreFailure::default(), Cell::new(Copied::default()));
    let put = async |record: Record| {
        let bytes = logical_bytes(&record);
        let Some(content) = record.content else { return Ok(()) };
        let key = [into, &record.key.bytes()[prefix.len()..]].concat();
        let ttl = content.deadline_ms.map(Duration::from_millis);
        let options = PutOptions {
            ttl,
            condition: if if_absent { Condition::Absent } else { Condition::Always },
            idempotency_key: Some(format!("{:032x}", rand::random::<u128>())),
            ..PutOptions::default()
        };
        match client.put_with(key, content.value, &options).await {
            Ok(_) => written.update(|sum| Copied { keys: sum.keys + 1, bytes: sum.bytes + bytes, ..sum }),
            Err(annulus_client::Error::ConditionFailed { .. }) => {
                written.update(|sum| Copied { skipped: sum.skipped + 1, ..sum });
            }
            Err(error) => return Err(failure.keep(error)),
        }
        transfer.add(bytes);
        Ok(())
    };
    let send = async |records: Vec<Record>| {
        iter(records.into_iter().map(Ok)).try_for_each_concurrent(CONCURRENT_PUTS, &put).await
    };
    if let Err(error) = repository.read_prefix(point, prefix, send).await {
        transfer.notify(Event::PrefixUnfinished { keys: written.get().keys });
        return Err(failure.or(error));
    }
    Ok(written.get())
}

/// Counts the keys that [`copy_prefix`] would read.
pub async fn count_prefix(repository: &Repository, point: &Point, prefix: &[u8]) -> Result<Copied, Error> {
    let found = Cell::new(Copied::default());
    let count = async |records: Vec<Record>| {
        let (keys, bytes) = (records.len() as u64, records.iter().map(logical_bytes).sum::<u64>());
        found.update(|sum| Copied { keys: sum.keys + keys, bytes: sum.bytes + bytes, ..sum });
        Ok(())
    };
    repository.read_prefix(point, prefix, count).await?;
    Ok(found.get())
}

/// Returns the last backup before a point that has a key with the prefix, if it is among the last few.
pub async fn last_backup_with(repository: &Repository, point: &Point, prefix: &[u8]) -> Option<Backup> {
    let backups = repository.list().await.ok()?.complete.into_iter().rev();
    let earlier =
        backups.filter(|it| it.moment.store == point.backup.moment.store && it.moment.time_ms < point.time_ms);
    for backup in earlier.take(SEARCHED_BACKUPS) {
        if repository.has_prefix(&backup, prefix).await == Ok(true) {
            return Some(backup);
        }
    }
    None
}

/// Removes the keys of an unfinished restore. Returns `false` if the store has none.
pub async fn cancel(store: &Store, observer: &dyn Observer) -> Result<bool, Error> {
    let admin = &store.admin;
    let mut restore = admin.restore().await?;
    if !matches!(restore.stage, Stage::Loading | Stage::Cancelling) {
        return Ok(false);
    }
    let transfer = observer.start_transfer(restore.bytes);
    while matches!(restore.stage, Stage::Loading | Stage::Cancelling) {
        let bytes = restore.bytes;
        restore = admin.cancel_restore().await?;
        transfer.add(bytes.saturating_sub(restore.bytes));
    }
    Ok(true)
}
