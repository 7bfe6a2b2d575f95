//! `annulus top`: the busiest names of a store.

use std::io::{self, IsTerminal};
use std::time::Duration;

use annulus_api::activity::{Top, TopRow};
use annulus_api::route::Route;
use annulus_command::exit::Failure;
use annulus_command::live::Live;
use annulus_command::output::{Format, table};
use annulus_command::{eprintln, stdout};
use clap::{Args, ValueEnum, value_parser};

use crate::cells;
use crate::source::{GATHER_TIME, Report, Source, lacks_parameter};

const INTERVAL: Duration = Duration::from_secs(2);
/// One long name must not push the clients of all rows off the screen.
const NAME_WIDTH: usize = 80;
const OLDER_MEMBER: &str =
    "this member runs an older release: it sorts by requests, and counts no bytes or keys of ranges";

/// Arguments of `top`.
#[derive(Debug, Args)]
#[command(
    after_help = "The rates are the means of the last 5 to 10 seconds. On a terminal, the command refreshes until Ctrl-C. See \
                        docs/incidents.md"
)]
pub struct Arguments {
    /// Show only this list
    #[arg(value_enum)]
    list: Option<List>,
    /// Maximum number of rows of each list [default: 3, or 20 for one list or for JSON]
    #[arg(long, value_parser = value_parser!(u16).range(1..=512), value_name = "ROWS")]
    limit: Option<u16>,
    /// Order of the rows. The load is requests + KiB + visited keys / 10
    #[arg(long, value_enum, default_value = "load", value_name = "RATE")]
    sort: Sort,
    /// Print the lists once, also on a terminal
    #[arg(long)]
    once: bool,
    /// Print the lists every two seconds, also into a file or as JSON
    #[arg(long, short, conflicts_with = "once")]
    watch: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum List {
    Keys,
    Prefixes,
    Locks,
    Keyspaces,
    Subjects,
    Conflicts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Sort {
    Load,
    Requests,
    Bytes,
    Keys,
}

/// Returns the name of a value, which is the same on the command line and in the API.
fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Reads the report. Also returns whether it is from an older member, which has rejected the order.
async fn read(source: &impl Source, limit: u16, sort: Sort) -> Result<(Report<Top>, bool), Failure> {
    let path = format!("{}?limit={limit}", Route::Top.path());
    match Report::get(source, &format!("{path}&sort={}", name_of(&sort)), GATHER_TIME).await {
        Err(failure) if lacks_parameter(&failure, "sort") => Ok((Report::get(source, &path, GATHER_TIME).await?, true)),
        report => Ok((report?, false)),
    }
}

pub(crate) async fn run(source: &impl Source, arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { list, limit, sort, once, watch, output } = *arguments;
    let limit = limit.unwrap_or(if list.is_some() || output == Format::Json { 20 } else { 3 });
    let live = (output == Format::Text && !once && io::stdout().is_terminal()).then(Live::on_stdout);
    let show = |(report, is_older): (Report<Top>, bool)| {
        let warning = is_older.then(|| OLDER_MEMBER.to_owned());
        let Some(live) = &live else {
            warning.iter().for_each(|warning| eprintln!("annulus: {warning}"));
            return report.print(output, |top| lines(top, list));
        };
        live.show(&Vec::from_iter(warning.into_iter().chain(lines(&report.body, list))));
        Ok(())
    };
    show(read(source, limit, sort).await?)?;
    if live.is_none() && !watch {
        return Ok(());
    }
    let refreshing = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            match (read(source, limit, sort).await, &live) {
                (Ok(report), _) => show(report)?,
                (Err(Failure::Unavailable(reason)), Some(live)) => live.show(&[format!("Retrying: {reason}")]),
                (Err(Failure::Unavailable(reason)), None) => eprintln!("annulus: retrying: {reason}"),
                (Err(failure), _) => return Err(failure),
            }
        }
    };
    stdout::unless_closed(refreshing).await
}

fn lines(top: &Top, only: Option<List>) -> Vec<String> {
    let mut lines = vec![format!("{} requests/s in the last {:.0} s", rate(top.requests_per_second), top.seconds)];
    lines.extend(cells::missing(&top.coverage));
    let lists = [
        (List::Keys, "key", &top.keys),
        (List::Prefixes, "prefix", &top.prefixes),
        (List::Locks, "lock", &top.locks),
        (List::Keyspaces, "keyspace", &top.keyspaces),
        (List::Subjects, "subject", &top.subjects),
        (List::Conflicts, "key", &top.conflicts),
    ];
    let (mut rows, mut cut) = (Vec::new(), Vec::new());
    for (list, title, found) in lists {
        if only.is_some_and(|only| only != list) || found.is_empty() {
            continue;
        }
        let head = match list {
            List::Conflicts => ["conflicts/s", "", "", "", title, "busiest client"],
            _ => ["requests/s", "writes/s", "bytes/s", "keys/s", title, "busiest client"],
        };
        rows.extend([Vec::new(), head.map(str::to_owned).into()]);
        rows.extend(found.iter().map(|found| row(found, list)));
        cut.extend(Some(name_of(&list)).filter(|name| top.cut_lists.contains(name)));
    }
    if rows.is_empty() && top.requests_per_second > 0.0 {
        lines.push("None of them is for a name that this list has and that you may read.".to_owned());
    }
    // One table for all lists aligns their columns.
    lines.extend(table(&[], &[0, 1, 2, 3], &rows).into_iter().skip(1));
    if !cut.is_empty() {
        lines.extend([
            String::new(),
            format!("Only the first rows of {} are shown. --limit shows more.", cut.join(", ")),
        ]);
    }
    lines
}

fn row(row: &TopRow, list: List) -> Vec<String> {
    let whole = cells::name(&row.name);
    let mut name: String = whole.chars().take(NAME_WIDTH).collect();
    name.extend((row.truncated || name.len() < whole.len()).then_some('…'));
    let (writes, bytes, keys) = match list {
        List::Conflicts => Default::default(),
        _ => (rate(row.writes_per_second), cells::bytes(row.bytes_per_second as u64), rate(row.keys_per_second)),
    };
    let (name, client) = (cells::in_keyspace(name, row.keyspace.as_deref()), cells::client(row.client.as_ref()));
    vec![rate(row.requests_per_second), writes, bytes, keys, name, client]
}

fn rate(rate: f64) -> String {
    if rate > 0.0 && rate < 10.0 { format!("{rate:.1}") } else { cells::count(rate.round() as u64) }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    struct OlderMember;

    impl Source for OlderMember {
        async fn delete(&self, path: &str, _: Duration) -> Result<Vec<u8>, Failure> {
            panic!("`top` has deleted {path}")
        }

        async fn get(&self, path: &str, _: Duration) -> Result<Vec<u8>, Failure> {
            if path.contains("sort=") {
                return Err(Failure::Refused("`sort` is not a parameter here; known: limit".to_owned()));
            }
            Ok(serde_json::to_vec(&Top { seconds: 7.0, ..Top::default() }).unwrap())
        }
    }

    #[test]
    fn an_older_member_is_asked_again_without_the_order() {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        let result = std::pin::pin!(read(&OlderMember, 3, Sort::Load)).poll(&mut context);
        assert!(matches!(result, std::task::Poll::Ready(Ok((report, true))) if report.body.seconds > 0.0));
    }

    #[test]
    fn the_lists_share_their_columns_and_names_stay_text() {
        let row = |name: &str, requests: f64| {
            json!({"name": name, "requests_per_second": requests, "writes_per_second": 0.5, "bytes_per_second": 2048,
                   "keys_per_second": 40,
                   "client": {"subject": "alice", "address": "10.0.0.7", "agent": "a\u{1b}[2J\u{202e}"}})
        };
        let top = json!({"members": 3, "missing": ["node-2"], "seconds": 7, "requests_per_second": 12_345.6, "prefixes": [], "locks": [],
                         "cut_lists": ["keys"],
                         "keyspaces": [], "subjects": [], "keys": [row("hot\nkey", 12_000.0)], "conflicts": [row("c", 3.0)]});
        let expected = [
            "12,346 requests/s in the last 7 s",
            "1 of 3 members did not respond (node-2), so the result can be incomplete",
            "",
            " requests/s  writes/s   bytes/s  keys/s  key        busiest client",
            "     12,000       0.5  2.00 KiB      40  hot%0Akey  alice at 10.0.0.7 (a%1B[2J\\u{202e})",
            "",
            "conflicts/s                              key        busiest client",
            "        3.0                              c          alice at 10.0.0.7 (a%1B[2J\\u{202e})",
            "",
            "Only the first rows of keys are shown. --limit shows more.",
        ];
        assert_eq!(lines(&from_value(top).unwrap(), None), expected);
    }
}
