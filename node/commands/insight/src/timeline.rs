//! `annulus timeline`: the load and the events of the last hours.

use std::time::Duration;

use annulus_api::route::Route;
use annulus_api::timeline::{BusiestClient, Event, MAX_SINCE, Period, Timeline};
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, table};
use annulus_command::{eprintln, input};
use clap::{Args, value_parser};

use crate::cells;
use crate::source::{GATHER_TIME, Report, Source, parameter};

/// Default number of periods.
const PERIODS: u32 = 12;

/// Arguments of `timeline`.
#[derive(Debug, Args)]
#[command(after_help = "Members keep the last six hours, also across restarts. See docs/incidents.md")]
pub struct Arguments {
    /// Time to show, counted back from now; at most 6h
    #[arg(long, default_value = "1h", value_parser = since, value_name = "DURATION")]
    since: Duration,
    /// Length of the period of each row, at least 10s [default: a twelfth of --since]
    #[arg(long, value_parser = input::duration, value_name = "DURATION")]
    step: Option<Duration>,
    /// Show only the load and the events of this member
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Maximum number of events; the newest are kept
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u16).range(1..=1000), value_name = "ROWS")]
    limit: u16,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

fn since(text: &str) -> Result<Duration, String> {
    let hours = MAX_SINCE.as_secs() / 3600;
    Some(input::duration(text)?)
        .filter(|since| *since <= MAX_SINCE)
        .ok_or(format!("members keep only the last {hours} hours"))
}

pub(crate) async fn run(source: &impl Source, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { since, step, member, limit, output } = arguments;
    let (since_ms, step_ms) = (since.as_millis(), step.unwrap_or(*since / PERIODS).as_millis().max(1));
    let member = member.as_ref().map(|name| format!("&member={}", parameter(name.as_bytes()))).unwrap_or_default();
    let path = format!("{}?since={since_ms}ms&step={step_ms}ms&limit={limit}{member}", Route::Timeline.path());
    let report = Report::<Timeline>::get(source, &path, GATHER_TIME * 2).await?;
    report.print(*output, text)?;
    if report.body.omitted_events > 0 {
        eprintln!("annulus: older events that are not shown: {}; raise --limit", report.body.omitted_events);
    }
    if report.body.lacks_moves {
        eprintln!("annulus: moves and changes of members are not listed, because the map has no leader");
    }
    cells::missing(&report.body.coverage).inspect(|warning| eprintln!("annulus: {warning}"));
    Ok(())
}

fn text(Timeline { periods, events, step_ms, .. }: &Timeline) -> Vec<String> {
    let head = ["from", "requests/s", "failed/s", "limited/s", "median ms", "p99 ms", "disk", "busiest client"];
    let mut rows = Vec::new();
    for (at, period) in periods.iter().enumerate() {
        let gap_ms = at.checked_sub(1).map(|before| periods[before].start_ms.saturating_add(*step_ms));
        rows.extend(gap_ms.filter(|gap_ms| *gap_ms < period.start_ms).map(gap_row));
        rows.push(period_row(period));
    }
    let load = if rows.is_empty() {
        vec!["No load is recorded yet.".to_owned()]
    } else {
        table(&head, &[1, 2, 3, 4, 5, 6], &rows)
    };
    let rows = Vec::from_iter(events.iter().rev().map(event_row));
    let events = if rows.is_empty() {
        vec!["No event is recorded.".to_owned()]
    } else {
        table(&["time", "event", "details"], &[], &rows)
    };
    [load, vec![String::new()], events].concat()
}

fn time(time_ms: u64) -> String {
    output::date(i64::try_from(time_ms / 1000).unwrap_or(i64::MAX))
}

fn number(number: f64) -> String {
    if number == 0.0 || number >= 100.0 { format!("{number:.0}") } else { format!("{number:.1}") }
}

fn gap_row(start_ms: u64) -> Vec<String> {
    [time(start_ms)].into_iter().chain(["-"; 6].into_iter().chain(["(no records)"]).map(str::to_owned)).collect()
}

fn period_row(period: &Period) -> Vec<String> {
    let rates = [period.requests_per_second, period.errors_per_second, period.limited_per_second].map(Some);
    let numbers = rates.into_iter().chain([period.median_ms, period.p99_ms]).map(|value| value.map(number));
    let disk = period.disk_used.map(|used| format!("{:.0} %", used * 100.0));
    let client = period.busiest.as_ref().map(|BusiestClient { client, requests_per_second, bytes_per_second }| {
        let (requests, bytes) = (number(*requests_per_second), cells::bytes(*bytes_per_second as u64));
        format!("{}: {requests} requests/s, {bytes}/s", cells::client(Some(client)))
    });
    let cells = numbers.chain([disk, client]).map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
    [time(period.start_ms)].into_iter().chain(cells).collect()
}

fn event_row(event: &Event) -> Vec<String> {
    vec![time(event.time_ms), cells::text(&event.kind), cells::text(&event.message)]
}
