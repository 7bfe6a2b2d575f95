//! `annulus watches`: lists the open watches, and ends one.

use std::time::Duration;

use annulus_api::owners::{OpenWatch, WatchList, WatchedName};
use annulus_api::route::Route;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{Format, table};
use clap::{Args, Subcommand, value_parser};

use crate::cells;
use crate::ending::{Confirmation, end};
use crate::source::{GATHER_TIME, Report, Source, parameter};

const HEAD: [&str; 6] = ["id", "lag", "age", "client", "member", "watches"];
/// Time for the wait until the member can gather, and for the gathering.
const NEEDS: Duration = GATHER_TIME.saturating_mul(2);

/// Arguments of `watches`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "`lag` is the time for which a watch has had events that the member could not send. A stream of the etcd API is one \
                  row, with all its watches. See docs/incidents.md"
)]
pub struct Arguments<T: Args> {
    #[command(subcommand)]
    action: Option<Action<T>>,
    /// Only the watches of this keyspace [default: those of /v1 and of all keyspaces]
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// Maximum number of watches; the highest lag is first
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
    /// End a watch, after a confirmation; its client can reconnect and continue
    End {
        /// The id that `watches` shows
        id: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        store: T,
    },
}

impl<T: Args> Arguments<T> {
    pub(crate) fn selection(&self) -> &T {
        self.action.as_ref().map_or(&self.store, |Action::End { store, .. }| store)
    }
}

pub(crate) async fn run<T: Args>(source: &impl Source, arguments: &Arguments<T>) -> Result<(), Failure> {
    let Arguments { action, keyspace, limit, output, .. } = arguments;
    if let Some(Action::End { id, confirmation, .. }) = action {
        return end_watch(source, id, confirmation).await;
    }
    let filter = keyspace.as_ref().map(|name| format!("&keyspace={}", parameter(name.as_bytes()))).unwrap_or_default();
    let path = format!("{}?limit={limit}{filter}", Route::Watches.path());
    let report = Report::<WatchList>::get(source, &path, NEEDS).await?;
    let WatchList { coverage, watches, total } = &report.body;
    report.print(*output, |_| lines(watches))?;
    if watches.is_empty() && *output == Format::Text {
        match keyspace {
            Some(name) => eprintln!(
                "No open watch in a keyspace `{}` is visible to you; `annulus keyspaces` lists the names.",
                cells::text(name)
            ),
            None => eprintln!("No open watch is visible to you."),
        }
    } else if *total > watches.len() as u64 {
        eprintln!(
            "annulus: the list has {} of {} watches; raise --limit for more",
            watches.len(),
            cells::count(*total)
        );
    }
    cells::missing(coverage).inspect(|warning| eprintln!("annulus: {warning}"));
    Ok(())
}

async fn end_watch(source: &impl Source, id: &str, confirmation: &Confirmation) -> Result<(), Failure> {
    let (route, encoded, id) = (Route::Watches.path(), parameter(id.as_bytes()), cells::text(id));
    let WatchList { coverage, watches, .. } = Report::get(source, &format!("{route}?id={encoded}"), NEEDS).await?.body;
    if watches.is_empty() {
        return Err(match cells::missing(&coverage) {
            Some(warning) => Failure::Unavailable(format!("the watch {id} was not found, but {warning}. Nothing was changed.")),
            None => Failure::Refused(format!(
                "no open watch that you may see has the id {id}; a client that reconnects gets a new one. Nothing was changed."
            ))
            .see("watch-not-found"),
        });
    }
    let (path, done) = (format!("{route}/{encoded}"), format!("The watch {id} is ended. Its client can reconnect."));
    end(source, &path, confirmation, &lines(&watches), "End this watch?", &done).await
}

fn lines(watches: &[OpenWatch]) -> Vec<String> {
    if watches.is_empty() { Vec::new() } else { table(&HEAD, &[1, 2], &Vec::from_iter(watches.iter().map(row))) }
}

fn row(watch: &OpenWatch) -> Vec<String> {
    let lag = match (watch.lag_ms, watch.lag_revisions) {
        (0, _) => "0".to_owned(),
        (lag_ms, None | Some(0)) => cells::span(lag_ms),
        (lag_ms, Some(1)) => format!("{}, 1 revision", cells::span(lag_ms)),
        (lag_ms, Some(revisions)) => format!("{}, {} revisions", cells::span(lag_ms), cells::count(revisions)),
    };
    let name = |WatchedName { name, kind }: &WatchedName| {
        format!("{} {}", cells::text(&kind.replace('_', " ")), cells::name(name))
    };
    let names = cells::some_of(watch.names.iter().map(name), Some(watch.name_count));
    vec![
        cells::text(&watch.id),
        lag,
        cells::span(watch.age_ms),
        cells::client(Some(&watch.client)),
        cells::text(&watch.member),
        cells::in_keyspace(names, watch.keyspace.as_deref()),
    ]
}
