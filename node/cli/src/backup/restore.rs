//! `annulus backup restore` and `cancel-restore`.

use std::ffi::OsStr;
use std::io::Write;
use std::time::{Duration, Instant};

use annulus_backup::{Point, Repository, Target, format_time};
use annulus_backup_coordinator::restore::{self, Restored};
use annulus_command::exit::Failure;
use annulus_command::output::{self, keys, span};
use annulus_command::{eprintln, input};
use serde_json::json;

use super::meter::Stderr;
use super::open;
use super::report::{Report, failure, repository_failure, size};
use crate::args::{AdminConnect, RestoreBackup};

/// Restores a backup, or a part of it.
pub(super) async fn run(arguments: &RestoreBackup) -> Result<Report, Failure> {
    let began = Instant::now();
    let repository = open::repository(&arguments.storage).await?;
    let target =
        arguments.name.clone().map(Target::Name).or(arguments.time.map(Target::Time)).unwrap_or(Target::Latest);
    if target == Target::Latest {
        warn_about_other_stores(&repository).await?;
    }
    if let Some((prefix, into)) = arguments.prefix.as_deref().zip(arguments.into.as_deref()) {
        let point = repository.resolve(&target).await.map_err(repository_failure)?;
        return restore_prefix(&repository, &point, (prefix, into), arguments).await;
    }
    let store = open::store(&arguments.store).await?;
    let Restored { point, bytes, was_finished } =
        restore::run(&store, &repository, &target, arguments.skip_if_restored, &Stderr).await.map_err(failure)?;
    if was_finished {
        let text =
            format!("the store was already restored from `{}`, and has keys; nothing was changed", point.backup.name);
        return if arguments.skip_if_restored {
            Ok(report(&point, (known_keys(&point), bytes), Duration::ZERO, text))
        } else {
            Err(Failure::Refused(text).see("store-not-empty"))
        };
    }
    let changes = if point.marks.is_empty() { "" } else { " and the changes after it" };
    let text = format!(
        "restored `{}` with {}{changes} in {}; the store has {} as of {}",
        point.backup.name,
        keys(point.backup.keys),
        span(began.elapsed()),
        size(bytes),
        format_time(point.time_ms)
    );
    Ok(report(&point, (known_keys(&point), bytes), began.elapsed(), text))
}

/// The newest backup can be that of a new, empty store.
async fn warn_about_other_stores(repository: &Repository) -> Result<(), Failure> {
    let backups = repository.list().await.map_err(repository_failure)?.complete;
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
    let (name, time) = (&point.backup.name, format_time(point.time_ms));
    let json = json!({ "name": name, "time": time, "keys": keys, "bytes": bytes, "seconds": took.as_secs_f64() });
    Report { json, lines: vec![text] }
}

/// Restores the keys with a prefix into a running store.
async fn restore_prefix(
    repository: &Repository,
    point: &Point,
    (prefix, into): (&OsStr, &OsStr),
    arguments: &RestoreBackup,
) -> Result<Report, Failure> {
    let (began, prefix, into) = (Instant::now(), input::name(prefix), input::name(into));
    let client = arguments.store.connect.client()?;
    let copied = restore::copy_prefix(&client, repository, point, (&prefix, &into), &Stderr).await.map_err(failure)?;
    let (count, into, time) = (keys(copied.keys), output::name(&into), format_time(point.time_ms));
    let text = format!("restored {count} under `{into}` from `{}` as of {time}", point.backup.name);
    Ok(report(point, (Some(copied.keys), copied.bytes), began.elapsed(), text))
}

/// Removes the keys of an unfinished restore.
pub(super) async fn cancel(arguments: &AdminConnect) -> Result<(), Failure> {
    let text = match restore::cancel(&open::store(arguments).await?, &Stderr).await.map_err(failure)? {
        true => "the restore is cancelled, and its keys are removed",
        false => "the store has no unfinished restore; nothing was changed",
    };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
