//! `annulus backup restore` and `cancel-restore`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::Write;
use std::time::{Duration, Instant};

use annulus_backup::{Point, Repository, Target};
use annulus_client::admin::Admin;
use annulus_client::backup::{Restore, Stage};
use annulus_client::record::Record;
use annulus_client::{PutOptions, partition_of};
use futures_util::TryStreamExt;
use futures_util::stream::iter;
use serde_json::json;

use super::meter::Meter;
use super::report::{Report, StoreFailure, size, time};
use super::store::{Store, content_bytes, location};
use crate::args::{AdminConnect, RestoreBackup};
use crate::exit::Failure;
use crate::input;
use crate::output::{self, keys, span};

/// Number of ordinary writes that each list of records sends at the same time.
const CONCURRENT_PUTS: usize = 16;
/// These bits of a restore's id are random, and the others identify the point. So the store rejects the delayed requests of a
/// restore that was cancelled, also if the same point is restored again.
const RUN_BITS: u64 = (1 << 24) - 1;

/// Restores a backup, or a part of it.
pub(super) async fn run(arguments: &RestoreBackup) -> Result<Report, Failure> {
    let began = Instant::now();
    let repository = Repository::open(&location(&arguments.storage)?).await?;
    let target =
        arguments.name.clone().map(Target::Name).or(arguments.time.map(Target::Time)).unwrap_or(Target::Latest);
    if target == Target::Latest {
        warn_about_other_stores(&repository).await?;
    }
    if let Some((prefix, into)) = arguments.prefix.as_deref().zip(arguments.into.as_deref()) {
        return restore_prefix(&repository, &repository.resolve(&target).await?, (prefix, into), arguments).await;
    }
    let admin = Store::connect(&arguments.store).await?.admin;
    let before = admin.restore().await?;
    let is_started = before.stage == Stage::Loading || before.stage == Stage::Finished && arguments.skip_if_restored;
    let point = match started_point(&repository, &target, &before).await.filter(|_| is_started) {
        Some(point) => point,
        None => repository.resolve(&target).await?,
    };
    let continues = is_restore_of(&before, &point)
        && (before.stage == Stage::Loading || before.stage == Stage::Finished && before.bytes > 0);
    let id = if continues { before.id } else { point.id & !RUN_BITS | rand::random::<u64>() & RUN_BITS };
    let restore = admin.begin_restore(id, point.time_ms).await?;
    if restore.stage == Stage::Finished {
        let text =
            format!("the store was already restored from `{}`, and has keys; nothing was changed", point.backup.name);
        let report = report(&point, (known_keys(&point), restore.bytes), Duration::ZERO, text.clone());
        return if arguments.skip_if_restored {
            Ok(report)
        } else {
            Err(Failure::Refused(text).see("store-not-empty"))
        };
    }
    let verb = if continues { "resuming the unfinished restore of" } else { "restoring" };
    eprintln!(
        "annulus: {verb} `{}` as of {}; if this stops, repeat the command",
        point.backup.name,
        time(point.time_ms)
    );
    load(&repository, &point, &admin, &restore).await?;
    let bytes = admin.restore().await?.bytes;
    admin.finish_restore(id, point.highest_version).await?;
    let changes = if point.marks.is_empty() { "" } else { " and the changes after it" };
    let text = format!(
        "restored `{}` with {}{changes} in {}; the store has {} as of {}",
        point.backup.name,
        keys(point.backup.keys),
        span(began.elapsed()),
        size(bytes),
        time(point.time_ms)
    );
    Ok(report(&point, (known_keys(&point), bytes), began.elapsed(), text))
}

/// The newest backup can be that of a new, empty store.
async fn warn_about_other_stores(repository: &Repository) -> Result<(), Failure> {
    let backups = repository.list().await?.complete;
    if backups.iter().any(|backup| backup.moment.store != backups[0].moment.store) {
        eprintln!(
            "annulus: this URL has backups of several stores; using the newest. `annulus backup list` shows the others"
        );
    }
    Ok(())
}

/// Returns the number of keys, unless archived changes may have added or deleted some.
fn known_keys(point: &Point) -> Option<u64> {
    point.marks.is_empty().then_some(point.backup.keys)
}

fn report(point: &Point, (keys, bytes): (Option<u64>, u64), took: Duration, text: String) -> Report {
    let (name, time) = (&point.backup.name, time(point.time_ms));
    let json = json!({ "name": name, "time": time, "keys": keys, "bytes": bytes, "seconds": took.as_secs_f64() });
    Report { json, lines: vec![text] }
}

/// Returns the point of the store's latest restore, if it fits the target. Newer points may have been archived since then.
async fn started_point(repository: &Repository, target: &Target, restore: &Restore) -> Option<Point> {
    let fits = match target {
        Target::Latest => true,
        Target::Time(time_ms) => restore.time_ms <= *time_ms && restore.stage == Stage::Finished,
        Target::Name(_) => false,
    };
    if !fits || restore.stage == Stage::None {
        return None;
    }
    repository.resolve(&Target::Time(restore.time_ms)).await.ok().filter(|point| is_restore_of(restore, point))
}

fn is_restore_of(restore: &Restore, point: &Point) -> bool {
    restore.time_ms == point.time_ms && restore.id & !RUN_BITS == point.id & !RUN_BITS
}

/// Sends the remaining steps.
async fn load(repository: &Repository, point: &Point, admin: &Admin, restore: &Restore) -> Result<(), Failure> {
    let leaders: BTreeMap<&String, Admin> =
        restore.leaders.iter().map(|leader| (leader, admin.preferring(leader))).collect();
    let partitions = u32::try_from(restore.leaders.len()).ok().filter(|count| count.is_power_of_two());
    let partitions =
        partitions.ok_or_else(|| Failure::Refused("the store has reported invalid partitions".to_owned()))?;
    let (meter, failure) = (Meter::new(point.backup.bytes), StoreFailure::default());
    meter.skip(restore.bytes);
    for step in restore.step..point.steps() {
        let send = async |records: Vec<Record>| {
            let Some(first) = records.first() else { return Ok(()) };
            let leader = &restore.leaders[partition_of(first.key.bytes(), partitions).0 as usize];
            leaders[leader].restore_keys(restore.id, step, &records).await.map_err(|error| failure.keep(error))?;
            meter.add(content_bytes(&records));
            Ok(())
        };
        if let Err(error) = repository.read_step(point, step, send).await {
            meter.notice(
                "the restore is unfinished, and the store rejects clients; repeat the command, or empty the store with \
                 `annulus backup cancel-restore`",
            );
            return Err(failure.or(error));
        }
    }
    Ok(())
}

/// Writes the keys with a prefix as ordinary puts.
async fn restore_prefix(
    repository: &Repository,
    point: &Point,
    (prefix, into): (&OsStr, &OsStr),
    arguments: &RestoreBackup,
) -> Result<Report, Failure> {
    let (began, prefix, into) = (Instant::now(), input::name(prefix), input::name(into));
    let client = arguments.store.connect.client()?;
    let (meter, failure, written) = (Meter::new(0), StoreFailure::default(), Cell::new((0, 0)));
    let put = async |record: Record| {
        let bytes = content_bytes(std::slice::from_ref(&record));
        let Some(content) = record.content else { return Ok(()) };
        let key = [&into, &record.key.bytes()[prefix.len()..]].concat();
        let ttl = content.deadline_ms.map(Duration::from_millis);
        let options = PutOptions {
            ttl,
            idempotency_key: Some(format!("{:032x}", rand::random::<u128>())),
            ..PutOptions::default()
        };
        client.put_with(key, content.value, &options).await.map_err(|error| failure.keep(error))?;
        written.update(|(count, total)| (count + 1, total + bytes));
        meter.add(bytes);
        Ok(())
    };
    let send = async |records: Vec<Record>| {
        iter(records.into_iter().map(Ok)).try_for_each_concurrent(CONCURRENT_PUTS, &put).await
    };
    if let Err(error) = repository.read_prefix(point, &prefix, send).await {
        meter.notice(&format!(
            "the restore has stopped after {}; correct the cause, then repeat it",
            keys(written.get().0)
        ));
        return Err(failure.or(error));
    }
    let (count, into, time) = (keys(written.get().0), output::name(&into), time(point.time_ms));
    let text = format!("restored {count} under `{into}` from `{}` as of {time}", point.backup.name);
    Ok(report(point, (Some(written.get().0), written.get().1), began.elapsed(), text))
}

/// Removes the keys of an unfinished restore.
pub(super) async fn cancel(arguments: &AdminConnect) -> Result<(), Failure> {
    let admin = Store::connect(arguments).await?.admin;
    let mut restore = admin.restore().await?;
    if !matches!(restore.stage, Stage::Loading | Stage::Cancelling) {
        return Ok(writeln!(std::io::stdout(), "the store has no unfinished restore; nothing was changed")?);
    }
    let meter = Meter::new(restore.bytes);
    while matches!(restore.stage, Stage::Loading | Stage::Cancelling) {
        let bytes = restore.bytes;
        restore = admin.cancel_restore().await?;
        meter.add(bytes.saturating_sub(restore.bytes));
    }
    drop(meter);
    Ok(writeln!(std::io::stdout(), "the restore is cancelled, and its keys are removed")?)
}
