//! `annulus slow`: the latest slow requests of a store.

use annulus_api::activity::{SlowRequest, SlowRequests};
use annulus_api::route::Route;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{Format, table};
use clap::{Args, value_parser};

use crate::cells;
use crate::source::{GATHER_TIME, Report, Source};

/// Arguments of `slow`.
#[derive(Debug, Args)]
#[command(after_help = "\
Times are in milliseconds:
  queue      the upload, the network, and the wait for a thread or for memory
  consensus  the wait for a majority of the replicas, or for a leader
  disk       the wait for the leader's disk
  holds      the wait for a key or lock that a transaction holds
`member` has received the request. `waited for` names another member that was slow to reply.
See docs/incidents.md")]
pub struct Arguments {
    /// Maximum number of requests
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..=1000), value_name = "ROWS")]
    limit: u16,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

pub(crate) async fn run(source: &impl Source, Arguments { limit, output }: &Arguments) -> Result<(), Failure> {
    let report =
        Report::<SlowRequests>::get(source, &format!("{}?limit={limit}", Route::Slow.path()), GATHER_TIME).await?;
    let SlowRequests { coverage, threshold_ms, requests } = &report.body;
    let head = [
        "time",
        "total ms",
        "queue",
        "consensus",
        "disk",
        "holds",
        "status",
        "request",
        "member",
        "client",
        "traceparent",
        "waited for",
    ];
    let rows = Vec::from_iter(requests.iter().map(row));
    report.print(*output, |_| if rows.is_empty() { Vec::new() } else { table(&head, &[1, 2, 3, 4, 5], &rows) })?;
    if rows.is_empty() && *output == Format::Text {
        eprintln!("No request of {threshold_ms} ms or longer is visible to you.");
    }
    cells::missing(coverage).inspect(|warning| eprintln!("annulus: {warning}"));
    Ok(())
}

fn row(request: &SlowRequest) -> Vec<String> {
    let times = [request.total_ms, request.queue_ms, request.consensus_ms, request.disk_ms, request.holds_ms];
    let (operation, name) = (cells::text(&request.operation), request.name.bytes().map(|name| cells::key(&name)));
    let described = match (name, operation.split_once('{').zip(operation.split_once('}'))) {
        (Some(name), Some(((before, _), (_, after)))) => format!("{before}{name}{after}"),
        (Some(name), None) => format!("{operation} {name}"),
        (None, _) => operation.clone(),
    };
    let mut row = vec![cells::time(&request.time)];
    row.extend(times.map(|time_ms| format!("{time_ms:.0}")));
    row.extend([
        request.status.map_or_else(|| "disconnected".to_owned(), |status| status.to_string()),
        cells::in_keyspace(described, request.keyspace.as_deref()),
        cells::text(&request.member),
        cells::client(request.client.as_ref()),
        cells::text(request.traceparent.as_deref().unwrap_or("-")),
        cells::text(request.waited_for.as_deref().unwrap_or("-")),
    ]);
    row
}
