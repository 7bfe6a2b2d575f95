//! `annulus backup restore` and `cancel-restore`.

use std::ffi::OsStr;
use std::io::Write;
use std::time::{Duration, Instant};

use annulus_backup::{Point, Repository, Surprise, format_time};
use annulus_backup_coordinator::access;
use annulus_backup_coordinator::restore::{self, Keyspace, Options, Prefix, Replaces, Request, Restored};
use annulus_command::exit::Failure;
use annulus_command::output::{self, keys, span};
use annulus_command::{eprintln, input};
use annulus_types::keyspace::Name;
use serde_json::json;

use super::meter::Stderr;
use super::notices::surprise_text;
use super::open;
use super::report::{Report, counts, failure, repository_failure, size};
use crate::args::{AdminConnect, RestoreBackup};

/// Restores a backup, or a part of it.
pub(super) async fn run(arguments: &RestoreBackup) -> Result<Report, Failure> {
    let began = Instant::now();
    let target = open::target(arguments.name.as_deref(), arguments.time.as_ref());
    let repository = open::repository(&arguments.storage).await?;
    let request = Request { target, store: arguments.store_id.as_deref() };
    if let Some((prefix, into)) = arguments.prefix.as_deref().zip(arguments.into.as_deref()) {
        return restore_prefix(&repository, &request, prefix, into, arguments).await;
    }
    if let Some(name) = &arguments.keyspace {
        return restore_keyspace(&repository, &request, name, arguments).await;
    }
    if arguments.dry_run {
        let (point, surprises) = request.resolve(&repository, &Stderr).await.map_err(failure)?;
        repository.check_packs(&point.backup).await.map_err(repository_failure)?;
        let (backup, time) = (describe_backup(&point), format_time(point.time_ms));
        let text = format!(
            "would restore {backup}, as of {time}; nothing was changed; its objects exist, and `annulus backup verify` \
             checks their content"
        );
        let mut report =
            report(&point, &warnings(&surprises), known_keys(&point), point.backup.bytes, Duration::ZERO, text);
        let keyspaces = repository.keyspaces(&point).await.map_err(repository_failure)?;
        report.json["keyspace_names"] = keyspaces.keys().map(|origin| origin.name.as_str()).collect();
        report
            .lines
            .extend(keyspaces.iter().map(|(origin, it)| format!("keyspace `{}`: {}", origin.name, keys(it.keys))));
        return Ok(report);
    }
    let store = open::store(&arguments.store).await?;
    let options = Options {
        skips_if_restored: arguments.skip_if_restored,
        allows_open: arguments.allow_open,
        restores_policy: !arguments.no_policy,
    };
    let Restored { point, surprises, bytes, was_finished, has_policy } =
        restore::run(&store, &repository, &request, options, &Stderr).await.map_err(failure)?;
    let warnings = warnings(&surprises);
    if was_finished {
        let text =
            format!("the store was already restored from `{}`, and has keys; nothing was changed", point.backup.name);
        return if arguments.skip_if_restored {
            Ok(report(&point, &warnings, known_keys(&point), bytes, Duration::ZERO, text))
        } else {
            Err(Failure::Refused(text).see("store-not-empty"))
        };
    }
    let (backup, took, time) = (describe_backup(&point), span(began.elapsed()), format_time(point.time_ms));
    let text = format!("restored {backup} in {took}; the store has {} as of {time}", size(bytes));
    let mut report = report(&point, &warnings, known_keys(&point), bytes, began.elapsed(), text);
    report.json["policy"] = json!(has_policy);
    report.lines.extend(has_policy.then(|| "restored the access rules, limits and credentials".to_owned()));
    Ok(report)
}

fn describe_backup(point: &Point) -> String {
    let changes = if point.marks.is_empty() { "" } else { " and the changes after it" };
    format!("`{}` with {}{changes}", point.backup.name, counts(&point.backup))
}

fn warnings(surprises: &[Surprise]) -> Vec<String> {
    surprises.iter().map(surprise_text).collect()
}

/// Returns the number of keys, unless archived changes may have added or deleted some.
fn known_keys(point: &Point) -> Option<u64> {
    point.marks.is_empty().then_some(point.backup.keys)
}

fn report(point: &Point, warnings: &[String], keys: Option<u64>, bytes: u64, took: Duration, text: String) -> Report {
    let (name, store, time) = (&point.backup.name, &point.backup.moment.store, format_time(point.time_ms));
    let json = json!({
        "name": name, "store": store, "time": time, "keys": keys, "bytes": bytes, "seconds": took.as_secs_f64(),
        "warnings": warnings,
    });
    Report { json, lines: vec![text] }
}

/// Restores one keyspace into a running store.
async fn restore_keyspace(
    repository: &Repository,
    request: &Request<'_>,
    name: &Name,
    arguments: &RestoreBackup,
) -> Result<Report, Failure> {
    let (began, into) = (Instant::now(), arguments.new_name.as_ref().unwrap_or(name));
    let (point, mut surprises) = request.resolve(repository, &Stderr).await.map_err(failure)?;
    let (keyspaces, time) =
        (repository.keyspaces(&point).await.map_err(repository_failure)?, format_time(point.time_ms));
    let Some((origin, summary)) = keyspaces.iter().find(|(origin, _)| origin.name == *name) else {
        return Err(Failure::Usage(format!(
            "there is no keyspace `{name}` as of {time}; choose another state with --time or --name, or list the keyspaces \
             with --dry-run in place of --keyspace; nothing was changed"
        )));
    };
    let mut summary = *summary;
    if let Some(quota_bytes) = arguments.quota {
        summary.settings.quota_bytes = quota_bytes;
        if summary.bytes > quota_bytes {
            let (needed, quota) = (size(summary.bytes), size(quota_bytes));
            return Err(Failure::Usage(format!(
                "`{name}` has {needed} as of {time}, and the quota is {quota}; raise the quota; nothing was changed"
            )));
        }
    }
    if summary.keys == 0 {
        eprintln!("annulus: `{name}` has no keys as of {time}; --time or --name selects an earlier state");
    }
    let what = format!("the keyspace `{into}` with {} from `{}` as of {time}", keys(summary.keys), point.backup.name);
    let (text, revision) = if arguments.dry_run {
        repository.check_packs(&point.backup).await.map_err(repository_failure)?;
        (format!("would restore {what}; nothing was changed"), None)
    } else {
        let (store, keyspace) = (open::store(&arguments.store).await?, Keyspace { origin, summary: &summary, into });
        if !arguments.allow_open {
            access::check_keyspace(&store, &point, name, into).await.map_err(failure)?;
        }
        let replaces =
            if arguments.replace { arguments.if_id.map_or(Replaces::Any, Replaces::Id) } else { Replaces::None };
        let restored = restore::restore_keyspace(&store, repository, &point, keyspace, replaces, &Stderr);
        let (revision, unrecorded) = restored.await.map_err(failure)?;
        surprises.extend(unrecorded);
        (format!("restored {what}; its revision is {revision}"), Some(revision))
    };
    let mut report = report(&point, &warnings(&surprises), Some(summary.keys), summary.bytes, began.elapsed(), text);
    (report.json["keyspace"], report.json["revision"]) = (json!(into.as_str()), json!(revision));
    Ok(report)
}

/// Restores the keys with a prefix into a running store.
async fn restore_prefix(
    repository: &Repository,
    request: &Request<'_>,
    prefix: &OsStr,
    into: &OsStr,
    arguments: &RestoreBackup,
) -> Result<Report, Failure> {
    let (began, prefix, into) = (Instant::now(), input::name(prefix), input::name(into));
    let (point, surprises) = request.resolve(repository, &Stderr).await.map_err(failure)?;
    let copied = if arguments.dry_run {
        restore::count_prefix(repository, &point, &prefix).await
    } else {
        let selected = Prefix { from: &prefix, into: &into, if_absent: arguments.if_absent };
        let client = arguments.store.connect.client()?;
        if !arguments.allow_open {
            access::check_keys(&client, &point).await.map_err(failure)?;
        }
        restore::copy_prefix(&client, repository, &point, selected, &Stderr).await
    };
    let (copied, mut warnings) = (copied.map_err(failure)?, warnings(&surprises));
    if copied.keys + copied.skipped == 0 {
        let warning = no_keys(repository, &point, &prefix).await;
        eprintln!("annulus: warning: {warning}");
        warnings.push(warning);
    }
    let (count, into, time) = (keys(copied.keys), output::name(&into), format_time(point.time_ms));
    let what = format!("{count} under `{into}` from `{}` as of {time}", point.backup.name);
    let text = match (arguments.dry_run, arguments.if_absent) {
        (true, true) => format!("would restore up to {what}; nothing was changed"),
        (true, false) => format!("would restore {what}; nothing was changed"),
        (false, true) => format!("restored {what}; existing keys that kept their values: {}", copied.skipped),
        (false, false) => format!("restored {what}"),
    };
    let mut report = report(&point, &warnings, Some(copied.keys), copied.bytes, began.elapsed(), text);
    report.json["skipped"] = json!(copied.skipped);
    Ok(report)
}

/// Explains that a point has no key with a prefix.
async fn no_keys(repository: &Repository, point: &Point, prefix: &[u8]) -> String {
    let remedy = match restore::last_backup_with(repository, point, prefix).await {
        Some(backup) => {
            format!("the backup of {} has some: use --name {}", format_time(backup.moment.time_ms), backup.name)
        }
        None => "check the prefix, or choose an earlier state with --time".to_owned(),
    };
    format!("no key starts with `{}` as of {}; {remedy}", output::name(prefix), format_time(point.time_ms))
}

/// Removes the keys of an unfinished restore.
pub(super) async fn cancel(arguments: &AdminConnect) -> Result<(), Failure> {
    let text = match restore::cancel(&open::store(arguments).await?, &Stderr).await.map_err(failure)? {
        true => "the restore is cancelled, and its keys are removed",
        false => "the store has no unfinished restore; nothing was changed",
    };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
