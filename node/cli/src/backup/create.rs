//! `annulus backup create`: writes one backup, or archives changes with `--continuous`.

use std::time::{Duration, Instant};

use annulus_api::route::Route;
use annulus_backup::{Backup, check_name, format_time};
use annulus_backup_coordinator::archive::{self, Due, Options, Periods};
use annulus_backup_coordinator::{Created, Writer};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::span;
use annulus_http::response::{content, text};
use bytes::Bytes;
use http::StatusCode;
use serde_json::json;

use super::inspect::periods_json;
use super::meter::Stderr;
use super::open;
use super::report::{Report, counts, failure, repository_failure, size};
use crate::args::CreateBackup;

/// The start of the names of an archive's backups, without `--name`.
const DEFAULT_NAME: &str = "continuous";
const MAX_INTERVAL: Duration = Duration::from_secs(60);
const HEALTH: &str = Route::Health.path();
const PERIODS: &str = "/periods";
const READY: &str = Route::Ready.path();

/// Creates a backup.
pub(super) async fn run(arguments: &CreateBackup) -> Result<Report, Failure> {
    let (began, writer) = (Instant::now(), writer(arguments).await?);
    Ok(match writer.create(arguments.name.as_deref(), arguments.skip_if_exists).await.map_err(failure)? {
        Created::Existing(backup) => {
            report(&backup, Duration::ZERO, "the backup already existed, and nothing was changed")
        }
        Created::Written(backup) => {
            let text = format!("{} uploaded in {}", size(backup.uploaded_bytes), span(began.elapsed()));
            report(&backup, began.elapsed(), &text)
        }
    })
}

fn report(backup: &Backup, took: Duration, result: &str) -> Report {
    let Backup { name, keys: count, bytes, stored_bytes, uploaded_bytes, .. } = backup;
    let time = format_time(backup.moment.time_ms);
    let line = format!("{name}: {}, {} as of {time}; {result}", counts(backup), size(*bytes));
    let json = json!({
        "name": name, "time": time, "keys": count, "bytes": bytes, "stored_bytes": stored_bytes,
        "uploaded_bytes": uploaded_bytes, "seconds": took.as_secs_f64(), "keyspaces": backup.moment.keyspaces(),
    });
    Report { json, lines: vec![line] }
}

/// Archives until an error or a signal. Serves the probes meanwhile.
pub(super) async fn archive(arguments: &CreateBackup) -> Result<Report, Failure> {
    let &CreateBackup { interval, full_every, keep_for, .. } = arguments;
    if interval > MAX_INTERVAL {
        return Err(Failure::Usage("--interval must be at most 1m".to_owned()));
    }
    let options = Options { name: arguments.name.as_deref().unwrap_or(DEFAULT_NAME), interval, full_every, keep_for };
    let (due, periods) = (Due::default(), Periods::default());
    let archive = async {
        let Err(error) = archive::run(&writer(arguments).await?, &options, &due, &periods).await;
        Err(failure(error))
    };
    let Some(address) = arguments.listen else { return archive.await };
    let (probed, listed) = (due.clone(), periods.clone());
    let respond = move |path: &str| match path {
        HEALTH => text(StatusCode::OK, "ok"),
        READY if probed.is_met() => text(StatusCode::OK, "ready"),
        READY => text(StatusCode::SERVICE_UNAVAILABLE, "the archive has no recent point that can be restored"),
        PERIODS => match listed.get() {
            Some(periods) => {
                content("application/json", Bytes::from(json!({"periods": periods_json(&periods)}).to_string()))
            }
            None => text(StatusCode::SERVICE_UNAVAILABLE, "the backups are not listed yet"),
        },
        _ => text(StatusCode::NOT_FOUND, "this port has /healthz, /readyz and /periods"),
    };
    tokio::select! {
        result = archive => result,
        Err(error) = annulus_http::probes::serve(address, "archiver", None, respond) => {
            Err(Failure::system(format!("cannot listen on {address}"), &error))
        }
    }
}

/// Connects to the store and to the storage.
async fn writer(arguments: &CreateBackup) -> Result<Writer, Failure> {
    arguments.name.as_deref().map(check_name).transpose().map_err(repository_failure)?;
    let (location, store) = (open::location(&arguments.storage)?, open::store(&arguments.store).await?);
    let location = if arguments.no_read_back { location.without_read_back() } else { location };
    let new_folder = location.folder().filter(|it| !it.exists()).and_then(|it| std::path::absolute(it).ok());
    let writer = Writer::open(store, location, arguments.upload_here, Box::new(Stderr)).await.map_err(failure)?;
    if let Some(folder) = new_folder {
        eprintln!("annulus: created the folder {} on this machine", folder.display());
    }
    Ok(writer)
}
