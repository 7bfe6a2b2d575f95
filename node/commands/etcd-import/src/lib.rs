//! `annulus keyspaces import`: copies a running etcd, or a snapshot file of one, into a keyspace.
//!
//! ```text
//!  copy ─▶ follow, until the user switches ─▶ compare ─▶ leases ─▶ the store verifies the tally, and serves the keyspace
//!
//!  source: pages and events ─▶ mirror ───┬─▶ load: only the rows that differ from the ledger ─▶ Target
//!  or a file, checked first ─▶ snapshot ─┘
//! ```
//!
//! # Invariants
//!
//! - Clients see no imported key before all are compared and verified.
//! - The import only reads the source.
//! - All progress is in the store, so the command continues on any machine.

mod ledger;
mod load;
mod mirror;
mod needs;
mod pager;
mod progress;
mod receiver;
mod roles;
mod snapshot;
mod source;
mod switch;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::keyspaces::Import;
use annulus_command::output::{self, Format};
use annulus_etcd::Code;
use annulus_etcd_client::Failure as CallFailure;
use annulus_etcd_snapshot::{Role, User};
use indicatif::BinaryBytes;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

pub use load::Target;
use load::{Copied, Load};
use mirror::Mirror;
use needs::Needs;
use progress::Progress;
use roles::Rules;
use source::Source;
use switch::SWITCH;

/// Exit code after Ctrl-C.
const INTERRUPTED: u8 = 130;
const CONTINUES: &str = "The store keeps the copied keys for a day, and the same command continues the import.";
const RAISE: &str = "Pass these options, or change the keyspace or its StorageKeyspace.";
/// Time without a put after which the clients of the source count as stopped.
const QUIET: Duration = Duration::from_secs(2);
const MAX_COMPARISONS: usize = 3;

/// Runs the command.
pub async fn run(arguments: &Import, format: Format, target: &impl Target) -> Result<(), Failure> {
    if arguments.cancel {
        let name = &arguments.name;
        let text = match (format, load::cancel(target, name).await?) {
            (Format::Json, cancelled) => json!({"name": name.as_str(), "cancelled": cancelled}).to_string(),
            (Format::Text, true) => format!("removed the unfinished import of `{name}`"),
            (Format::Text, false) => format!("`{name}` has no unfinished import"),
        };
        return Ok(writeln!(io::stdout(), "{text}")?);
    }
    let handler = |kind| signal(kind).map_err(|error| Failure::system("signal handlers can't be installed", &error));
    let (mut interrupt, mut terminate) = (handler(SignalKind::interrupt())?, handler(SignalKind::terminate())?);
    let mut user_signal = handler(SignalKind::user_defined1())?;
    let switched = async {
        tokio::select! {
            _ = user_signal.recv() => {}
            Ok(()) = switch::typed() => {}
        }
    };
    let importing = async {
        match &arguments.from_snapshot {
            Some(path) => import_file(arguments, format, target, path).await,
            None => import(arguments, format, target, switched).await,
        }
    };
    tokio::select! {
        result = importing => return result,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    eprintln!("annulus: interrupted. {CONTINUES}");
    Err(Failure::Code(INTERRUPTED))
}

async fn import_file(arguments: &Import, format: Format, target: &impl Target, path: &Path) -> Result<(), Failure> {
    let progress = Progress::new();
    // First, so that a damaged file changes nothing in the store.
    let (mut snapshot, needs) = snapshot::open(path, &progress).await?;
    if !arguments.allow_empty && snapshot.key_count() == 0 {
        return Err(empty_source(arguments, "--from-snapshot"));
    }
    let settings = load::settings(target, arguments, None).await?;
    match needs.options(settings) {
        // The keys fit without a higher limit on operations.
        Some(options) if (Needs { operations: 0, ..needs }).options(settings).is_some() => {
            return Err(Failure::Refused(format!(
                "the source exceeds the quota or the limit on requests. Its keys and clients need at least: {options}\n  {RAISE} Nothing was changed."
            )));
        }
        Some(options) => {
            progress.notice(&format!("warning: the clients of the source need at least: {options}\n  {RAISE}"))
        }
        None => {}
    }
    let rules = show_rules(arguments, &progress, snapshot.users_and_roles());
    let load = Load::begin(target, arguments, settings, &progress).await?;
    let copied = snapshot::copy(snapshot, path, load, &progress).await.map_err(with_continuation)?;
    drop(progress);
    print(arguments, format, &copied, None, &rules)
}

async fn import(
    arguments: &Import,
    format: Format,
    target: &impl Target,
    switched: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let (began, progress) = (Instant::now(), Progress::new());
    // First, so that a wrong address or password changes nothing in the store.
    let source = Source::connect(arguments, &progress).await?;
    if !arguments.allow_empty && source.is_empty().await? {
        return Err(empty_source(arguments, "--from"));
    }
    let settings = load::settings(target, arguments, None).await?;
    if let Some(options) = source.needs().await.options(settings) {
        progress.notice(&format!(
            "warning: the source is larger or has higher limits, so it may need: {options}\n  {RAISE}"
        ));
    }
    let rules = match source.users_and_roles().await {
        // The source is a keyspace.
        Err(CallFailure::Status(status)) if status.code == Code::Unimplemented => Rules::default(),
        found => show_rules(arguments, &progress, found),
    };
    let load = Load::begin(target, arguments, settings, &progress).await?;
    let copying = async { copy(Mirror::start(&source, load, &progress).await?, arguments, &progress, switched).await };
    let (copied, has_seen_put) = copying.await.map_err(with_continuation)?;
    // A short import could end between two writes of a forgotten client.
    sleep_until(began + QUIET).await;
    let latest = source.revision_once().await;
    drop(source);
    drop(progress);
    print(arguments, format, &copied, latest, &rules)?;
    let is_changing = latest.is_some_and(|latest| latest.unsigned_abs() > copied.source_revision)
        || (has_seen_put && !arguments.follow);
    if !is_changing {
        return Ok(());
    }
    let lack = format!(
        "the source is still changing, and the keyspace lacks its changes after revision {}. Stop its clients, and repeat the \
         import with --replace",
        copied.source_revision
    );
    if !arguments.allow_changes {
        return Err(Failure::Refused(format!("{lack}. For a trial, add --allow-changes.")));
    }
    eprintln!("annulus: warning: {lack}");
    Ok(())
}

/// Prints the roles of the source before the copy, so that the user can apply them before the switch.
fn show_rules(arguments: &Import, progress: &Progress, found: Result<(Vec<User>, Vec<Role>), impl Display>) -> Rules {
    let warn = |error: &_| progress.notice(&format!("warning: the roles of the source can't be read: {error}"));
    let (users, roles) = found.inspect_err(warn).unwrap_or_default();
    let rules = Rules::of(&arguments.name, &users, &roles);
    if let Some(yaml) = rules.to_yaml() {
        progress.notice(&format!(
            "the source has these roles. Copy the following lines into a file for `annulus access apply`, and give the users \
             passwords with `annulus access password set`:\n{yaml}"
        ));
    }
    rules
}

fn empty_source(arguments: &Import, option: &str) -> Failure {
    let effect = if arguments.replace {
        "so --replace would only delete those of the keyspace"
    } else {
        "and keys of etcd's API v2 can't be imported. For an empty keyspace, add --allow-empty"
    };
    Failure::Refused(format!("the source has no keys, {effect}. Check {option}. Nothing was changed."))
}

fn with_continuation(failure: Failure) -> Failure {
    match failure {
        Failure::Unavailable(message) => Failure::Unavailable(format!("{message}\n  {CONTINUES}")),
        failure => failure,
    }
}

/// `latest` is the revision of a running source after the import.
fn print(
    arguments: &Import,
    format: Format,
    copied: &Copied,
    latest: Option<i64>,
    rules: &Rules,
) -> Result<(), Failure> {
    let (name, &Copied { keys, leases, bytes, source_revision, revision }) = (arguments.name.as_str(), copied);
    let text = match format {
        Format::Json => json!({
            "name": name, "keys": keys, "leases": leases, "bytes": bytes, "revision": revision,
            "source_revision": source_revision, "latest_source_revision": latest, "rules": rules.documents,
            "omitted_rights": rules.omissions,
        })
        .to_string(),
        Format::Text => format!(
            "imported `{name}`: {}, {leases} {}, {}\nthe keyspace equals the source at revision {source_revision}, and continues at \
             revision {revision}",
            output::keys(keys),
            if leases == 1 { "lease" } else { "leases" },
            BinaryBytes(bytes)
        ),
    };
    Ok(writeln!(io::stdout(), "{text}")?)
}

/// Copies, follows and compares. Also returns whether a client has put a key into the source meanwhile.
async fn copy(
    mut mirror: Mirror<'_, impl Target>,
    arguments: &Import,
    progress: &Progress,
    switched: impl Future<Output = ()>,
) -> Result<(Copied, bool), Failure> {
    let mut differences = mirror.pass("copying").await?;
    if arguments.follow {
        progress.notice(&format!(
            "all keys are copied. To switch over, stop the clients of the source, and then type `{SWITCH}` or send SIGUSR1"
        ));
        mirror.follow(switched).await?;
    }
    let mut failed_comparisons = 0;
    while differences > 0 || (arguments.follow && !mirror.is_compared_since_last_put()) {
        if failed_comparisons == MAX_COMPARISONS {
            return Err(Failure::Refused(format!(
                "{differences} keys still differ after {MAX_COMPARISONS} comparisons, and the keyspace was not changed. The \
                 members of the source may have different data: check them with `etcdctl endpoint hashkv --cluster`"
            )));
        }
        if arguments.follow {
            mirror.wait_for_quiet(QUIET).await?;
        }
        differences = mirror.pass("comparing").await?;
        failed_comparisons += usize::from(differences > 0);
    }
    Ok((mirror.finish().await?, mirror.has_seen_put()))
}
