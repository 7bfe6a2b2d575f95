//! `annulus leases`: lists the leases of a keyspace, and revokes one.

use std::ffi::OsString;
use std::time::Duration;

use annulus_api::owners::{Lease, LeaseList};
use annulus_api::route::Route;
use annulus_command::exit::Failure;
use annulus_command::output::{Format, table};
use annulus_command::{eprintln, input};
use clap::{Args, Subcommand, value_parser};

use crate::cells;
use crate::ending::{Confirmation, end};
use crate::source::{Report, Source, parameter};

/// Time for which a member may read keys and leases, and gather their clients.
pub(crate) const NEEDS: Duration = Duration::from_secs(20);
const HEAD: [&str; 6] = ["lease", "ttl", "left", "age", "client", "keys"];

/// Arguments of `leases`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "`client` is the last client that created or renewed the lease. After a restart of a member, it can be unknown until the next \
                  renewal, and the age is a minimum. See docs/incidents.md"
)]
pub struct Arguments<T: Args> {
    #[command(subcommand)]
    action: Option<Action<T>>,
    /// Only leases that have a key with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// The keyspace, such as `default`
    #[arg(long, value_name = "NAME", required = true)]
    keyspace: Option<String>,
    /// Maximum number of leases
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u16).range(1..=1000), value_name = "ROWS")]
    limit: u16,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    #[command(flatten)]
    store: T,
}

#[derive(Debug, Subcommand)]
enum Action<T: Args> {
    /// Revoke a lease, after a confirmation; this deletes its keys, and so releases its locks
    Revoke {
        /// The id that `leases` and `locks` show, in hexadecimal
        id: String,
        /// The keyspace, such as `default`
        #[arg(long, value_name = "NAME")]
        keyspace: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        store: T,
    },
}

impl<T: Args> Arguments<T> {
    pub(crate) fn selection(&self) -> &T {
        self.action.as_ref().map_or(&self.store, |Action::Revoke { store, .. }| store)
    }
}

pub(crate) async fn run<T: Args>(source: &impl Source, arguments: &Arguments<T>) -> Result<(), Failure> {
    let Arguments { action, prefix, keyspace, limit, output, .. } = arguments;
    if let Some(Action::Revoke { id, keyspace, confirmation, .. }) = action {
        return revoke(source, keyspace, id, confirmation).await;
    }
    let route = path(Route::KeyspaceLeases, keyspace.as_deref().unwrap_or_default())?;
    let path = format!("{route}?limit={limit}&prefix={}", parameter(&input::name(prefix)));
    let report = Report::<LeaseList>::get(source, &path, NEEDS).await?;
    let LeaseList { coverage, leases, total, more } = &report.body;
    report.print(*output, |_| lines(leases))?;
    if *more {
        let total = cells::count(*total);
        eprintln!(
            "annulus: the list is not complete: the keyspace has {total} leases; give a longer PREFIX, or raise --limit"
        );
    } else if leases.is_empty() && *output == Format::Text {
        eprintln!("The keyspace has no lease{} that you may see.", with_prefix(&input::name(prefix)));
    }
    cells::missing(coverage).inspect(|warning| eprintln!("annulus: {warning}"));
    Ok(())
}

async fn revoke(source: &impl Source, keyspace: &str, id: &str, confirmation: &Confirmation) -> Result<(), Failure> {
    let path = format!("{}?id={}", path(Route::KeyspaceLeases, keyspace)?, parameter(id.as_bytes()));
    let LeaseList { leases, .. } = Report::get(source, &path, NEEDS).await?.body;
    let (keyspace, id) = (cells::text(keyspace), cells::text(id));
    if leases.is_empty() {
        let message = format!("the keyspace `{keyspace}` has no lease {id} that you may see. Nothing was changed.");
        return Err(Failure::Refused(message).see("lease-not-found"));
    }
    let question = "Revoke this lease, and delete its keys? Its client may continue to work until it notices that.";
    let done = format!("The lease {id} is revoked, and its keys are deleted.");
    end(source, &path, confirmation, &lines(&leases), question, &done).await
}

/// Returns the words that name the prefix of an empty list. A user can have meant it as a command, such as `list`.
pub(crate) fn with_prefix(prefix: &[u8]) -> String {
    if prefix.is_empty() { String::new() } else { format!(" for the prefix `{}`", cells::key(prefix)) }
}

/// Returns the path of a route for a keyspace.
pub(crate) fn path(route: Route, keyspace: &str) -> Result<String, Failure> {
    if keyspace.is_empty() {
        return Err(Failure::Usage("--keyspace needs a name; `annulus keyspaces` lists them".to_owned()));
    }
    Ok(route.path_with(parameter(keyspace.as_bytes())))
}

/// Formats the age and the client of a lease.
pub(crate) fn origin(lease: &Lease) -> [String; 2] {
    let age = |age_ms| format!("{}{}", if lease.is_age_exact { "" } else { ">=" }, cells::span(age_ms));
    let client = lease.client.as_ref().map_or_else(|| "unknown".to_owned(), |client| cells::client(Some(client)));
    [lease.age_ms.map_or_else(|| "-".to_owned(), age), client]
}

fn lines(leases: &[Lease]) -> Vec<String> {
    let row = |lease: &Lease| {
        let (count, [age, client]) = ((!lease.more_keys).then_some(lease.keys.len() as u64), origin(lease));
        let keys = cells::some_of(lease.keys.iter().map(cells::name), count);
        vec![cells::text(&lease.id), cells::span(lease.ttl_ms), cells::span(lease.left_ms), age, client, keys]
    };
    if leases.is_empty() { Vec::new() } else { table(&HEAD, &[1, 2, 3], &Vec::from_iter(leases.iter().map(row))) }
}
