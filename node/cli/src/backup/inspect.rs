//! `annulus backup list`, `verify` and `delete`. They need no store.

use std::io::Write;
use std::time::{Duration, Instant};

use annulus_backup::{
    Backup, Chain, Damaged, Deleted, Error, Finding, Found, Listing, Repository, Started, Verified, format_time,
};
use annulus_backup_coordinator::Transfer;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, escape_line, keys, span};
use serde_json::{Value, json};

use super::meter::Meter;
use super::open;
use super::report::{Report, repository_failure, size};
use crate::args::{DeleteBackup, Storage, VerifyBackup};

/// Lists the backups and the archived periods.
pub(super) async fn list(storage: &Storage) -> Result<Report, Failure> {
    let (listing, gaps) = open::repository(storage).await?.list_with_gaps().await.map_err(repository_failure)?;
    let (mut json, mut lines) = (listing_json(&listing), listing_lines(&listing));
    json["damaged_periods"] = gaps.iter().map(|gap| json!({ "error": gap.to_string() })).collect();
    lines.extend(gaps.iter().map(|gap| escape_line(gap.to_string().as_bytes())));
    Ok(Report { json, lines })
}

fn listing_json(Listing { complete, incomplete, chains, damaged }: &Listing) -> Value {
    let complete = complete.iter().map(|Backup { name, moment, keys, bytes, stored_bytes, uploaded_bytes, .. }| {
        json!({
            "name": name, "state": "complete", "store": moment.store, "time": format_time(moment.time_ms), "keys": keys, "bytes": bytes,
            "stored_bytes": stored_bytes, "uploaded_bytes": uploaded_bytes,
            "keyspaces": moment.keyspaces(),
        })
    });
    let incomplete = incomplete.iter().map(|Started { name, moment, .. }| {
        json!({ "name": name, "state": "incomplete", "store": moment.store, "time": format_time(moment.time_ms) })
    });
    let damaged =
        damaged.iter().map(|Damaged { name, message }| json!({ "name": name, "state": "damaged", "error": message }));
    json!({ "backups": complete.chain(incomplete).chain(damaged).collect::<Vec<_>>(), "periods": periods_json(chains) })
}

/// Describes the periods that can be restored.
pub(super) fn periods_json(chains: &[Chain]) -> Value {
    let periods = chains.iter().map(|Chain { store, marks, first_time_ms, last_time_ms, .. }| {
        json!({ "store": store, "from": format_time(*first_time_ms), "to": format_time(*last_time_ms), "points": marks + 1 })
    });
    periods.collect()
}

fn listing_lines(Listing { complete, incomplete, chains, damaged }: &Listing) -> Vec<String> {
    let short = |store: &str| escape_line(store.split('-').next().unwrap_or_default().as_bytes());
    let start = |name: &str, state: &str, moment: &annulus_backup::Moment| {
        vec![escape_line(name.as_bytes()), state.to_owned(), short(&moment.store), format_time(moment.time_ms)]
    };
    let complete = complete.iter().map(|backup| {
        let sizes = vec![backup.keys.to_string(), size(backup.bytes), size(backup.uploaded_bytes)];
        [start(&backup.name, "complete", &backup.moment), sizes].concat()
    });
    let rows: Vec<_> = complete.chain(incomplete.iter().map(|it| start(&it.name, "incomplete", &it.moment))).collect();
    let mut lines = match rows.is_empty() {
        true => vec!["no backups".to_owned()],
        false => output::table(&["name", "state", "store", "time", "keys", "size", "uploaded"], &[4, 5, 6], &rows),
    };
    lines.extend(chains.iter().enumerate().map(|(place, chain)| {
        let (store, from, to) =
            (short(&chain.store), format_time(chain.first_time_ms), format_time(chain.last_time_ms));
        let before_ms = chains[..place].iter().filter(|it| it.store == chain.store).map(|it| it.last_time_ms).max();
        let gap = before_ms.and_then(|before_ms| chain.first_time_ms.checked_sub(before_ms)).map(Duration::from_millis);
        let gap = gap.map(|gap| format!(", after a gap of {}", span(gap))).unwrap_or_default();
        format!("changes of store {store} are archived from {from} to {to}{gap}")
    }));
    lines.extend(
        damaged.iter().map(|it| escape_line(format!("`{}` can't be read: {}", it.name, it.message).as_bytes())),
    );
    lines
}

/// Reads and checks one backup, or everything.
pub(super) async fn verify(arguments: &VerifyBackup) -> Result<Report, Failure> {
    let (began, name) = (Instant::now(), arguments.name.as_deref());
    let repository = open::repository(&arguments.storage).await?;
    let Listing { complete, incomplete, .. } = repository.list().await.map_err(repository_failure)?;
    let selected = complete.iter().filter(|backup| name.is_none_or(|name| name == backup.name));
    let meter = Meter::new(selected.map(|backup| backup.bytes).sum());
    let Verified { backups, marks, keys: count, bytes, findings } =
        repository.verify(name, |bytes| meter.add(bytes)).await.map_err(repository_failure)?;
    if !findings.is_empty() {
        return Err(damage(&findings, arguments.storage.output));
    }
    if backups == 0 {
        return Err(Failure::Refused("there is no complete backup to verify".to_owned()));
    }
    for started in incomplete.iter().filter(|_| name.is_none()) {
        meter.notice(&format!("`{}` is incomplete, and was not checked", started.name));
    }
    let (took, counted) = (span(began.elapsed()), format!("{}, {}", keys(count), size(bytes)));
    let line = format!("no damage found in {took}; backups: {backups}, archived points: {marks}; read {counted}");
    let seconds = began.elapsed().as_secs_f64();
    let json = json!({ "backups": backups, "marks": marks, "keys": count, "bytes": bytes, "seconds": seconds });
    Ok(Report { json, lines: vec![line] })
}

/// Lists the objects that can't be read. With JSON output, also prints them for scripts.
fn damage(findings: &[Finding], format: Format) -> Failure {
    if format == Format::Json {
        let objects = findings.iter().map(|Finding { error, backups }| {
            json!({ "object": error.unreadable_object(), "error": error.to_string(), "backups": backups })
        });
        // The failure below matters more than a closed output.
        let _ = writeln!(std::io::stdout(), "{}", json!({ "damaged": objects.collect::<Vec<_>>() }));
    }
    let mut text = format!("objects that can't be read: {}", findings.len());
    for Finding { error, backups } in findings {
        let users = if backups.is_empty() { String::new() } else { format!(" (used by {})", backups.join(", ")) };
        text += &format!("\n  {}", escape_line(format!("{error}{users}").as_bytes()));
    }
    Failure::Refused(text).see("damaged-backup")
}

/// Deletes a backup. Succeeds if it does not exist, so that an interrupted deletion can be repeated.
pub(super) async fn delete(DeleteBackup { storage, name, only_incomplete }: &DeleteBackup) -> Result<Report, Failure> {
    let deleted = match Repository::open(&open::location(storage)?).await {
        Ok(repository)
            if *only_incomplete
                && matches!(repository.find(name).await.map_err(repository_failure)?, Found::Complete(_)) =>
        {
            return Err(Failure::Usage(format!(
                "the backup `{name}` is complete, and can be restored; it was not deleted"
            )));
        }
        Err(Error::NoRepository { .. }) => Deleted::default(),
        repository => repository.map_err(repository_failure)?.delete(name).await.map_err(repository_failure)?,
    };
    if let Some(reason) = &deleted.blocked_by {
        let text =
            format!("`{name}` is no longer listed, but its data remains until the damaged backup is deleted: {reason}");
        return Err(Failure::Refused(text).see("damaged-backup"));
    }
    let result = if deleted.existed { "is deleted" } else { "does not exist" };
    let line = format!("the backup `{name}` {result}; {} freed", size(deleted.bytes));
    Ok(Report {
        json: json!({ "name": name, "existed": deleted.existed, "freed_bytes": deleted.bytes }),
        lines: vec![line],
    })
}
