//! `annulus keyspaces import`: copies a running etcd into a keyspace.
//!
//! ```text
//!  copy ─▶ follow, until the user switches ─▶ compare ─▶ leases ─▶ the store verifies the tally, and serves the keyspace
//!
//!  source: pages and events ─▶ mirror ─▶ load: only the rows that differ from the ledger ─▶ Target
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
mod progress;
mod source;

use std::io::{self, Write};
use std::time::Duration;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::keyspaces::Import;
use annulus_command::output::{self, Format};
use indicatif::BinaryBytes;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use load::Load;
pub use load::Target;
use mirror::Mirror;
use progress::Progress;
use source::Source;

/// Exit code after Ctrl-C.
const INTERRUPTED: u8 = 130;
/// The word with which the user ends `--follow`.
const SWITCH: &str = "switch";
/// Time without a put after which the clients of the source count as stopped.
const QUIET: Duration = Duration::from_secs(2);
const MAX_COMPARISONS: usize = 3;

/// Runs the command.
pub async fn run(arguments: &Import, format: Format, target: &impl Target) -> Result<(), Failure> {
    if arguments.cancel {
        load::cancel(target, &arguments.name).await?;
        return Ok(writeln!(io::stdout(), "{} has no unfinished import", arguments.name)?);
    }
    let handler = |kind| signal(kind).map_err(|error| Failure::system("signal handlers can't be installed", &error));
    let (mut interrupt, mut terminate) = (handler(SignalKind::interrupt())?, handler(SignalKind::terminate())?);
    let mut user_signal = handler(SignalKind::user_defined1())?;
    let switched = async {
        tokio::select! {
            _ = user_signal.recv() => {}
            Ok(()) = typed(SWITCH) => {}
        }
    };
    tokio::select! {
        result = import(arguments, format, target, switched) => return result,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    eprintln!(
        "annulus: interrupted. The store keeps the copied keys for a day, and the same command continues the import."
    );
    Err(Failure::Code(INTERRUPTED))
}

async fn import(
    arguments: &Import,
    format: Format,
    target: &impl Target,
    switched: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let (source, progress) = (Source::new(arguments)?, Progress::new());
    // First, so that a wrong address or password changes nothing in the store.
    source.revision().await?;
    let load = Load::begin(target, arguments, &progress).await?;
    let mut mirror = Mirror::start(&source, load, &progress).await?;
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
    let (copied, revision) = mirror.finish().await?;
    let latest = source.revision_once().await;
    drop(progress);
    if let Some(latest) = latest.filter(|latest| *latest > copied.revision) {
        eprintln!(
            "annulus: warning: the source is now at revision {latest}, and the keyspace lacks its changes after {}. If a client has \
             made them, stop it, and repeat the import with --replace",
            copied.revision
        );
    }
    let (name, mirror::Copied { keys, leases, bytes, revision: source_revision }) = (arguments.name.as_str(), copied);
    let text = match format {
        Format::Json => json!({
            "name": name, "keys": keys, "leases": leases, "bytes": bytes, "revision": revision,
            "source_revision": source_revision, "latest_source_revision": latest,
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

/// Waits until standard input has a line with this word. Fails at the end of the input.
async fn typed(word: &'static str) -> Result<(), oneshot::error::RecvError> {
    let (sender, receiver) = oneshot::channel();
    // A thread of the runtime would delay the exit until the next line.
    std::thread::spawn(move || {
        if io::stdin().lines().map_while(Result::ok).any(|line| line.trim() == word) {
            let _ = sender.send(());
        }
    });
    receiver.await
}
