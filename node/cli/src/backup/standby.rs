//! `annulus standby`: follows an archive, promotes a standby, or hands a primary over.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use annulus_api::route::Route;
use annulus_backup::{Error, Repository, format_time};
use annulus_backup_coordinator::Writer;
use annulus_backup_coordinator::standby::{Follower, HandOver, Options, Plan, Promoted, Promoter, Wish};
use annulus_command::confirm::confirmed;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::span;
use annulus_http::response::text;
use http::StatusCode;
use serde_json::json;

use super::meter::Stderr;
use super::report::{Report, failure, repository_failure};
use super::{finish, open};
use crate::args::{self, StandbyCommand};

/// A standby is behind if its point is this much older than its delay: two of the longest intervals of an archive.
const BEHIND_AFTER: Duration = Duration::from_secs(120);
/// Time for which a follower waits for the repository, because it may start together with the archiver.
const REPOSITORY_WAIT: Duration = Duration::from_secs(30);
const REPOSITORY_POLL: Duration = Duration::from_millis(100);
/// Delay after a temporary error of a promotion that waits.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const LOG_RETRY_EVERY: Duration = Duration::from_secs(30);
const HEALTH: &str = Route::Health.path();
const READY: &str = Route::Ready.path();
const UNCHANGED: &str = "Nothing was changed.";

/// Runs a subcommand, and prints its result.
pub(crate) async fn run(command: StandbyCommand) -> Result<(), Failure> {
    match &command {
        StandbyCommand::Follow(arguments) => finish(&arguments.storage, follow(arguments)).await,
        StandbyCommand::Promote(arguments) if arguments.wait => {
            finish(&arguments.storage, promote_after_hand_over(arguments)).await
        }
        StandbyCommand::Promote(arguments) => finish(&arguments.storage, promote(arguments)).await,
        StandbyCommand::HandOver(arguments) => finish(&arguments.storage, hand_over(arguments)).await,
    }
}

/// Returns the time since a Unix time.
pub(crate) fn age(time_ms: u64) -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(Duration::from_millis(time_ms))
}

/// Follows until a promotion, an error or a signal. Serves the probes meanwhile.
async fn follow(arguments: &args::Follow) -> Result<Report, Failure> {
    let (delay, point_ms) = (arguments.delay.unwrap_or_default(), Arc::new(AtomicU64::new(0)));
    let follow = async {
        let (repository, store) = (await_repository(&arguments.storage).await?, open::store(&arguments.store).await?);
        let (primary, discards) = (arguments.primary.as_deref(), arguments.discard_writes);
        let options = Options { store: primary, is_for_promotion: false, delay, discards };
        let mut follower = Follower::new(&store, &repository, options, &Stderr).await.map_err(failure)?;
        let followed = follower.run(|point| point_ms.store(point.map_or(0, |it| it.time_ms), Ordering::Relaxed));
        followed.await.map_err(failure)?;
        Ok(Report {
            json: json!({"promoted": true}),
            lines: vec!["the store was promoted, and follows no archive".into()],
        })
    };
    let Some(address) = arguments.listen else { return follow.await };
    let probed = Arc::clone(&point_ms);
    let respond = move |path: &str| match path {
        HEALTH => text(StatusCode::OK, "ok"),
        READY if age(probed.load(Ordering::Relaxed)) < delay + BEHIND_AFTER => text(StatusCode::OK, "ready"),
        READY => text(StatusCode::SERVICE_UNAVAILABLE, "the standby has no recent point"),
        _ => text(StatusCode::NOT_FOUND, "this port has /healthz and /readyz"),
    };
    tokio::select! {
        result = follow => result,
        Err(error) = annulus_http::probes::serve(address, "follower", None, respond) => {
            Err(Failure::system(format!("cannot listen on {address}"), &error))
        }
    }
}

async fn await_repository(storage: &args::Storage) -> Result<Repository, Failure> {
    let (location, started) = (open::location(storage)?, Instant::now());
    let mut is_reported = false;
    loop {
        match Repository::open(&location).await {
            Err(Error::NoRepository { url }) if started.elapsed() < REPOSITORY_WAIT => {
                if !std::mem::replace(&mut is_reported, true) {
                    eprintln!(
                        "annulus: {url} has no backups; waiting up to {} for its archiver",
                        span(REPOSITORY_WAIT)
                    );
                }
                tokio::time::sleep(REPOSITORY_POLL).await;
            }
            opened => return opened.map_err(repository_failure),
        }
    }
}

async fn promote(arguments: &args::Promote) -> Result<Report, Failure> {
    let &args::Promote { planned, latest, separate, yes, .. } = arguments;
    let store = open::store(&arguments.store).await?;
    let repository = match Repository::open(&open::location(&arguments.storage)?).await {
        Err(error) if separate && !latest => {
            let error = repository_failure(error);
            eprintln!(
                "annulus: warning: the new versions rely on the clock alone, because the archive can't be read: {error}"
            );
            None
        }
        Err(error) if !separate && may_be_lost(&error) => {
            eprintln!("annulus: if the archive is lost, stop the primary, and promote with --separate");
            return Err(repository_failure(error));
        }
        opened => Some(opened.map_err(repository_failure)?),
    };
    let wish = Wish { is_separate: separate, is_latest: latest, needs_hand_over: planned };
    let mut promoter = Promoter::new(&store, repository.as_ref(), wish, &Stderr).await.map_err(failure)?;
    let Some(plan) = promoter.plan().await.map_err(failure)? else { return promoted_earlier(&promoter).await };
    eprintln!("annulus: {}", plan_text(&plan, separate));
    ask("Promote the standby?", yes)?;
    Ok(promotion_report(promoter.run(&plan).await.map_err(failure)?, separate))
}

/// The other errors come from an archive that exists.
fn may_be_lost(error: &Error) -> bool {
    !matches!(
        error,
        Error::KeyMissing { .. } | Error::KeyWrong { .. } | Error::KeyNotExpected { .. } | Error::NewerFormat { .. }
    )
}

/// Waits for the repository and for the hand-over. It starts again after each temporary error.
async fn promote_after_hand_over(arguments: &args::Promote) -> Result<Report, Failure> {
    let location = open::location(&arguments.storage)?;
    let attempt = async || {
        let repository = Repository::open(&location).await.map_err(|error| match error {
            Error::NoRepository { url } => Failure::Unavailable(format!("{url} has no backups yet")),
            error => repository_failure(error),
        })?;
        let (store, wish) = (open::store(&arguments.store).await?, Wish { needs_hand_over: true, ..Wish::default() });
        let mut promoter = Promoter::new(&store, Some(&repository), wish, &Stderr).await.map_err(failure)?;
        let announce = |plan: &Plan| eprintln!("annulus: {}", plan_text(plan, false));
        match promoter.run_after_hand_over(announce).await.map_err(failure)? {
            Some(promoted) => Ok(promotion_report(promoted, false)),
            None => promoted_earlier(&promoter).await,
        }
    };
    let mut logged_at: Option<Instant> = None;
    loop {
        match attempt().await {
            Err(Failure::Unavailable(error) | Failure::OutcomeUnknown(error)) => {
                if logged_at.is_none_or(|at| at.elapsed() > LOG_RETRY_EVERY) {
                    eprintln!("annulus: the promotion still waits; retrying: {error}");
                    logged_at = Some(Instant::now());
                }
            }
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn promoted_earlier(promoter: &Promoter<'_>) -> Result<Report, Failure> {
    let earlier = promoter.earlier().await.map_err(failure)?;
    let (time, version) = (earlier.map(|it| format_time(it.time_ms)), earlier.map(|it| it.version));
    let json = json!({"promoted": false, "time": time, "version": version, "planned": earlier.map(|it| it.is_planned)});
    Ok(Report { json, lines: vec!["the store was promoted earlier, and is a primary; nothing was changed".to_owned()] })
}

fn promotion_report(promoted: Promoted, is_separate: bool) -> Report {
    let (time, kind) = (format_time(promoted.time_ms), if is_separate { "a separate primary" } else { "the primary" });
    let line = format!("the store is {kind}, with the state of {time}; new versions are above {}", promoted.version);
    let json = json!({"promoted": true, "time": time, "version": promoted.version, "planned": promoted.is_planned});
    Report { json, lines: vec![line] }
}

fn plan_text(plan: &Plan, is_separate: bool) -> String {
    let (primary, time, age) = (&plan.primary, format_time(plan.time_ms), span(age(plan.time_ms)));
    let mut text = format!("the standby will start from the point of {time}, {age} ago. ");
    text += &match (is_separate, plan.is_planned) {
        (true, _) => format!("It becomes a separate copy, and the store {primary} continues."),
        (false, true) => format!("The store {primary} has handed over at that point, so no write is lost."),
        (false, false) => {
            format!("All later writes of the store {primary} are lost. It stops when its archiver sees the promotion.")
        }
    };
    if plan.is_closing && !is_separate {
        text += " It has begun a switchover: if it still runs, repeat `annulus standby hand-over` there first.";
    }
    if let Some(newest_ms) = plan.newest_ms {
        text += &format!(" The archive has a later point, of {}: --latest applies it first.", format_time(newest_ms));
    }
    text
}

async fn hand_over(arguments: &args::HandOver) -> Result<Report, Failure> {
    // A wrong URL must not create a repository.
    open::repository(&arguments.storage).await?;
    let (location, store) = (open::location(&arguments.storage)?, open::store(&arguments.store).await?);
    let writer = Writer::open(store, location, false, Box::new(Stderr)).await.map_err(failure)?;
    let mut switchover = HandOver::new(&writer).await.map_err(failure)?;
    if arguments.cancel {
        let cancelled = switchover.cancel().await.map_err(failure)?;
        let line = if cancelled {
            "the store accepts writes again"
        } else {
            "the store has no switchover; nothing was changed"
        };
        return Ok(Report { json: json!({"cancelled": cancelled}), lines: vec![line.to_owned()] });
    }
    if !arguments.yes && !switchover.has_archiver().await.map_err(failure)? {
        eprintln!(
            "annulus: warning: no archiver writes to this URL, so check that the standby follows it. The store has no writes \
             while this command writes a full backup."
        );
    }
    ask(&format!("Stop all writes of the store {} until its standby is promoted?", switchover.store()), arguments.yes)?;
    let done = switchover.run().await.map_err(failure)?;
    let time = format_time(done.time_ms);
    let line = format!(
        "the point of {time} has all writes; now run `annulus standby promote --planned` with this URL at the standby, or add --cancel here"
    );
    Ok(Report { json: json!({"time": time, "locks": done.locks}), lines: vec![line] })
}

fn ask(question: &str, is_confirmed: bool) -> Result<(), Failure> {
    if is_confirmed || confirmed(question, UNCHANGED)? {
        Ok(())
    } else {
        Err(Failure::Refused("nothing was changed".into()))
    }
}
